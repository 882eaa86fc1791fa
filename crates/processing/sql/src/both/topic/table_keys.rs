//! The record keys that the rows of a table must have. Keys compare as bytes, so under any spelling
//! but that of `INSERT`, a row would stay beside the one that it should replace.

use crate::RecordWriter;
use crate::both::session::command::Insert;
use millstream_record::{BinaryColumn, Columns};
use millstream_schema::{
    Decoder, SchemaCache, SchemaLookup, SchemaType, TableSchema, value_subject,
};
use std::sync::Arc;

/// Computes the keys of one table, with one version of its schema.
pub struct TableKeys {
    /// The columns of the key.
    columns: Arc<TableSchema>,
    writer: RecordWriter,
    schemas: Arc<dyn SchemaLookup>,
}

impl TableKeys {
    /// Returns `None` unless the topic has a JSON Schema with all columns of `key`.
    #[must_use]
    pub fn of(topic: &str, key: &[String], schemas: Arc<dyn SchemaLookup>) -> Option<Self> {
        let lookup = schemas.as_ref();
        let latest = lookup.latest(&value_subject(topic))?;
        let columns = TableSchema::of(&latest, lookup).ok()?.with_only(key);
        if latest.schema_type != SchemaType::Json || columns.fields().len() != key.len() {
            return None;
        }
        let insert = Insert {
            topic: topic.to_owned(),
            columns: columns.fields().iter().map(|it| it.name.clone()).collect(),
            query: String::new(),
        };
        let forms = SchemaCache::new(schemas.clone());
        let writer = RecordWriter::new(&insert, &columns.arrow(), lookup, &forms).ok()?;
        Some(Self {
            columns: Arc::new(columns),
            writer,
            schemas,
        })
    }

    /// See [`RecordWriter::partitions`].
    #[must_use]
    pub fn partitions(&self, of_topic: i32) -> i32 {
        self.writer.partitions(of_topic)
    }

    /// Returns the right key of each record, or the reason why it has none. A tombstone has no row,
    /// so the values come from its own key.
    #[must_use]
    pub fn expected(&self, records: &Columns) -> Vec<Result<Vec<u8>, String>> {
        let mut objects = BinaryColumn::new();
        for (key, value) in records.keys.iter().zip(records.values.iter()) {
            objects.push(value.or(key));
        }
        let all = Vec::from_iter(0..self.columns.fields().len());
        let mut decoder = Decoder::new(self.columns.clone(), &all, self.schemas.clone());
        let decoded = match decoder.decode(&objects) {
            Ok(decoded) => decoded,
            Err(error) => return vec![Err(error.to_string()); records.len()],
        };
        let mut bad = decoded.bad.into_iter().peekable();
        let mut keys = self.writer.keys(&decoded.batch).into_iter();
        let key = |at: usize| match bad.next_if(|row| row.index as usize == at) {
            Some(row) => Err(row.reason),
            None => match keys.next() {
                Some(Err(error)) => Err(error.to_string()),
                found => Ok(found.and_then(Result::ok).flatten().unwrap_or_default()),
            },
        };
        (0..records.len()).map(key).collect()
    }
}
