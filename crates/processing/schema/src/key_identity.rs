//! Identity of record keys for `latest()`. A serializer writes the id of its schema into each key,
//! so a new version of the schema gives the same key other bytes. It can also name the schema in
//! a header, which then counts as that prefix.

use crate::layout::{Layout, header_item};
use crate::rows::record_bytes;
use crate::{IdHeader, JsonForm, Schema, SchemaLookup, SchemaType, key_subject, wire};
use arrow::array::{ArrayRef, AsArray, StringArray};
use arrow::compute::cast;
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use millstream_record::Columns;
use parking_lot::Mutex;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// Maximum number of cached schemas.
const WRITERS_MAX: usize = 128;

/// Converts values of `_key` to texts that are equal for equal keys.
pub struct KeyIdentity {
    /// `None` for a topic without a schema for its keys.
    schemas: Option<Arc<dyn SchemaLookup>>,
    subject: String,
    needs_headers: bool,
    writers: Mutex<HashMap<i32, Option<Writer>>>,
}

/// A schema that has written keys.
struct Writer {
    form: JsonForm,
    /// The Avro schemas of the subject that were registered before it, oldest first.
    older: Vec<JsonForm>,
}

impl std::fmt::Debug for KeyIdentity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("KeyIdentity")
    }
}

impl KeyIdentity {
    #[must_use]
    pub fn new(layout: &Layout, schemas: &Arc<dyn SchemaLookup>) -> Self {
        Self {
            schemas: layout.keys.as_ref().map(|_| schemas.clone()),
            subject: key_subject(&layout.topic),
            needs_headers: (layout.keys.as_ref())
                .is_some_and(|keys| keys.schema_type() != SchemaType::Json),
            writers: Mutex::default(),
        }
    }

    /// Returns whether a header can change an identity. That of a JSON key is its text.
    #[must_use]
    pub const fn needs_headers(&self) -> bool {
        self.needs_headers
    }

    /// Returns the identities of rows, given their column `_key`, and `_headers` if it is needed.
    ///
    /// # Errors
    /// `headers` has another type.
    pub fn of_rows(
        &self,
        keys: &ArrayRef,
        headers: Option<&ArrayRef>,
    ) -> Result<ArrayRef, ArrowError> {
        let plain = self.identities(keys);
        let Some(headers) = headers.filter(|_| self.needs_headers) else {
            return Ok(plain);
        };
        let lists = cast(headers, &DataType::List(header_item()))?;
        let lists = lists.as_list::<i32>();
        let [names, values] =
            [0, 1].map(|at| lists.values().as_struct().column(at).as_string::<i32>());
        let name = IdHeader::Key.name();
        if !names.iter().any(|other| other == Some(name)) {
            return Ok(plain);
        }
        let mut records = Columns::default();
        for (key, ends) in keys
            .as_string::<i32>()
            .iter()
            .zip(lists.value_offsets().windows(2))
        {
            let mut places = (ends[0]..ends[1]).filter_map(|at| usize::try_from(at).ok());
            let place = places.rfind(|at| names.value(*at) == name);
            let header = place.map(|at| record_bytes(values.value(at)));
            let key = key.map(record_bytes);
            records.push(
                0,
                key.as_deref(),
                None,
                std::iter::once((name, header.as_deref())),
            );
        }
        Ok(self.with_headers(&plain, &records).unwrap_or(plain))
    }

    /// Corrects `plain`, the [`Self::identities`] of records, for keys whose schema is named in a
    /// header. Returns `None` if there is no such key.
    pub fn with_headers(&self, plain: &ArrayRef, records: &Columns) -> Option<ArrayRef> {
        let schemas = self.schemas.as_deref().filter(|_| self.needs_headers)?;
        let Cow::Owned(keys) = IdHeader::Key.prefixed(records, schemas) else {
            return None;
        };
        let pairs = keys.iter().zip(plain.as_string::<i32>().iter());
        let identities = pairs.map(|(key, plain)| {
            let identity = self.identity(key?, schemas);
            identity.map(Cow::Owned).or(plain.map(Cow::Borrowed))
        });
        Some(Arc::new(identities.collect::<StringArray>()))
    }

    /// Returns the identities of keys without regard to headers.
    pub fn identities(&self, keys: &ArrayRef) -> ArrayRef {
        let (Some(schemas), Some(texts)) = (&self.schemas, keys.as_string_opt::<i32>()) else {
            return keys.clone();
        };
        let identities = texts.iter().map(|key| {
            let key = key?;
            let bytes = match key.strip_prefix("\\x") {
                Some(digits) => Cow::Owned(hex::decode(digits).unwrap_or_default()),
                None => Cow::Borrowed(key.as_bytes()),
            };
            let identity = self.identity(&bytes, schemas.as_ref());
            Some(identity.map_or(Cow::Borrowed(key), Cow::Owned))
        });
        Arc::new(identities.collect::<StringArray>())
    }

    /// Returns `None` for a key that no registered schema has written.
    fn identity(&self, key: &[u8], schemas: &dyn SchemaLookup) -> Option<String> {
        let framed = wire::split(key);
        let id = framed.id?;
        let mut writers = self.writers.lock();
        if writers.len() > WRITERS_MAX {
            writers.clear();
        }
        let load = || Writer::load(id, &self.subject, schemas);
        let writer = writers.entry(id).or_insert_with(load).as_ref()?;
        match writer.form.schema().schema_type() {
            SchemaType::Json => String::from_utf8(framed.payload.to_vec()).ok(),
            SchemaType::Protobuf => Some(format!("\0{}", hex::encode(framed.payload))),
            SchemaType::Avro => Some(format!("\0{}", writer.oldest_form(framed.payload)?)),
        }
    }
}

impl Writer {
    fn load(id: i32, subject: &str, schemas: &dyn SchemaLookup) -> Option<Self> {
        let form = |id: i32| JsonForm::new(Schema::of(&schemas.by_id(id)?, schemas).ok()?).ok();
        let ids = BTreeSet::from_iter(schemas.version_ids(subject).into_iter().map(|it| it.1));
        let older = ids.range(..id).copied().filter_map(form);
        Some(Self {
            form: form(id)?,
            older: older
                .filter(|older| older.schema().schema_type() == SchemaType::Avro)
                .collect(),
        })
    }

    /// Returns an Avro key in the oldest version that loses nothing of it, which lacks the newer
    /// fields that have their defaults. Later versions do not change this form, which views store.
    fn oldest_form(&self, payload: &[u8]) -> Option<String> {
        let own = self.form.decode(payload).ok()?;
        // A null in a field with another default makes a new key.
        let mut keeps_nulls = false;
        for older in &self.older {
            let Ok(old) = self.form.decode_for(older, payload) else {
                continue;
            };
            let Ok(written) = older.encode(&old) else {
                continue;
            };
            let back = older.decode_for(&self.form, &written);
            if back.is_ok_and(|back| by_name(&back, true) == by_name(&own, true)) {
                return by_name(&old, keeps_nulls);
            }
            keeps_nulls = true;
        }
        by_name(&own, keeps_nulls)
    }
}

/// Sorts the fields of a record and can leave out those that are null, because another version can
/// reorder fields and add optional ones.
fn by_name(json: &[u8], keeps_nulls: bool) -> Option<String> {
    let Ok(mut fields) = serde_json::from_slice::<BTreeMap<String, &RawValue>>(json) else {
        return String::from_utf8(json.to_vec()).ok();
    };
    fields.retain(|_, value| keeps_nulls || value.get() != "null");
    serde_json::to_string(&fields).ok()
}
