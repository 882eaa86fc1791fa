//! Converts the values of a rule's input to JSON, and contents back to the input's schemas.

use millstream_record::Columns;
use millstream_schema::{
    Error, IdHeader, Registry, SchemaCache, SubjectReader, value_subject, wire,
};
use millstream_task::{Failure, Output};
use parking_lot::{Mutex, MutexGuard};
use std::borrow::Cow;

pub struct Values {
    cache: SchemaCache,
    subject: String,
    reader: Mutex<SubjectReader>,
}

impl Values {
    pub fn new(cache: &SchemaCache, topic: &str) -> Self {
        let subject = value_subject(topic);
        Self {
            cache: cache.clone(),
            reader: Mutex::new(cache.reader(&subject)),
            subject,
        }
    }

    /// Returns a value as JSON. It is borrowed if it needs no schema.
    pub fn json<'a>(&self, records: &'a Columns, at: usize) -> Result<Cow<'a, [u8]>, Error> {
        let value = self.prefixed(records, at);
        if value.starts_with(b"{") {
            return Ok(value);
        }
        Ok(self.reader_of(&value).decode(&value)?.into_owned().into())
    }

    /// Waits for the schemas of records, which can reach this node before their registration.
    pub async fn catch_up(&self, records: &Columns, registry: &dyn Registry) -> Result<(), Error> {
        let lacks_schema = (0..records.len()).any(|at| {
            let id = wire::split(&self.prefixed(records, at)).id;
            id.is_some() && self.reader.lock().form(id).is_err()
        });
        if lacks_schema {
            registry.catch_up().await?;
        }
        Ok(())
    }

    /// Encodes each content with the schema of its event. One that does not fit becomes a failure.
    pub fn encode(
        &self,
        input: &Columns,
        contents: &Output,
        failures: &mut Vec<Failure>,
    ) -> Output {
        let records = &contents.records;
        let mut output = Output::default();
        for (at, place) in contents.inputs.iter().enumerate() {
            let stored = self.prefixed(input, *place as usize);
            let framed = wire::split(&stored);
            let encode = |json: &[u8]| -> Result<Vec<u8>, Error> {
                let form = self.reader_of(&stored).form(framed.id)?;
                form.map_or_else(|| Ok(json.to_vec()), |form| form.rewrite(framed, json))
            };
            match records.values.get(at).map(encode).transpose() {
                Ok(value) => {
                    let key = records.keys.get(at);
                    output.records.push(records.timestamps[at], key, value.as_deref(), records.headers.get(at));
                    output.inputs.push(*place);
                }
                Err(error) => failures.push(Failure {
                    input: *place,
                    message: format!("its content can't be encoded: {error}; correct the target, or remove same_schema"),
                }),
            }
        }
        IdHeader::Value.remove(&mut output.records);
        output
    }

    fn prefixed<'a>(&self, records: &'a Columns, at: usize) -> Cow<'a, [u8]> {
        let value = IdHeader::Value.prefixed_at(records, at, self.cache.lookup());
        value.unwrap_or_default()
    }

    /// A rule has no batches, so the reader starts again where its answer may have changed.
    fn reader_of(&self, value: &[u8]) -> MutexGuard<'_, SubjectReader> {
        let mut reader = self.reader.lock();
        let id = wire::split(value).id;
        if id.is_none() || reader.form(id).is_err() {
            *reader = self.cache.reader(&self.subject);
        }
        reader
    }
}
