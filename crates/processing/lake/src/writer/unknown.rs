//! Finds fields of JSON records that the schema lacks. The table has no column for them.

use millstream_record::Columns;
use millstream_schema::layout::Layout;
use millstream_schema::{
    BadRow, FieldShape, IdHeader, SchemaLookup, SchemaType, Shape, TableSchema, wire,
};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Number of names that a status shows.
pub(super) const NAMES_MAX: usize = 10;
/// A pass checks its first records up to this size, and later one record of each stride.
const FIRST_BYTES: usize = 64 << 10;
const STRIDE: usize = 101;

pub(super) struct Sample {
    table: Arc<TableSchema>,
    schemas: Arc<dyn SchemaLookup>,
    checked_bytes: usize,
    pub names: BTreeSet<String>,
}

impl Sample {
    /// Returns `None` unless the topic's records can have more fields than its schema. A database
    /// source registers a column before it writes it.
    pub fn new(layout: &Layout, schemas: Arc<dyn SchemaLookup>) -> Option<Self> {
        let table = layout.values.clone()?;
        let is_open = table.schema_type() == SchemaType::Json && layout.former_values.is_none();
        (is_open && table.is_record()).then(|| Self {
            table,
            schemas,
            checked_bytes: 0,
            names: BTreeSet::new(),
        })
    }

    /// Checks some of the records that are not among `bad`, which ascend.
    pub fn add(&mut self, records: &Columns, bad: &[BadRow]) {
        let values = IdHeader::Value.prefixed(records, self.schemas.as_ref());
        for index in 0..records.len() {
            let is_due = self.checked_bytes < FIRST_BYTES
                || (records.len() - 1 - index).is_multiple_of(STRIDE);
            let place = |row: &BadRow| row.index as usize;
            if !is_due || bad.binary_search_by_key(&index, place).is_ok() {
                continue;
            }
            let value = wire::split(values.get(index).unwrap_or_default());
            // A record of an older version can have a field that was removed on purpose.
            if value.id.is_some_and(|id| id != self.table.id()) {
                continue;
            }
            self.checked_bytes += value.payload.len();
            if let Ok(json) = serde_json::from_slice::<Value>(value.payload) {
                check_members(&json, self.table.fields(), "", &mut self.names);
            }
        }
    }
}

fn check_members(json: &Value, known: &[FieldShape], prefix: &str, names: &mut BTreeSet<String>) {
    for (name, value) in json.as_object().into_iter().flatten() {
        match known.iter().find(|field| field.name == *name) {
            Some(field) if value.is_object() || value.is_array() => {
                check(value, &field.shape, &format!("{prefix}{name}."), names);
            }
            None if !value.is_null() && names.len() < NAMES_MAX => {
                names.insert(format!("{prefix}{name:.60}"));
            }
            _ => {}
        }
    }
}

fn check(json: &Value, shape: &Shape, prefix: &str, names: &mut BTreeSet<String>) {
    match (shape, json) {
        (Shape::Struct(known), _) => check_members(json, known, prefix, names),
        (Shape::List(item), Value::Array(items)) => {
            for one in items {
                check(one, item, prefix, names);
            }
        }
        (Shape::Map(item), Value::Object(entries)) => {
            for one in entries.values() {
                check(one, item, prefix, names);
            }
        }
        _ => {}
    }
}
