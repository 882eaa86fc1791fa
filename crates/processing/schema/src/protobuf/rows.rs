//! Reads the values of a table as JSON. Protobuf resolves versions by field number, so the writer's
//! schema is needed only for the name of the message.

use super::Parsed;
use crate::mismatch::{DecodeResult, Mismatch};
use crate::schema::{Body, Schema};
use crate::{SchemaLookup, wire};
use std::collections::HashMap;
use std::sync::Arc;

/// Maximum number of cached writer schemas.
const WRITERS_MAX: usize = 128;

pub(crate) struct Rows {
    table: Parsed,
    table_id: i32,
    lookup: Arc<dyn SchemaLookup>,
    writers: HashMap<i32, Body>,
}

impl Rows {
    pub(crate) fn new(table: Parsed, table_id: i32, lookup: Arc<dyn SchemaLookup>) -> Self {
        Self {
            table,
            table_id,
            lookup,
            writers: HashMap::new(),
        }
    }

    /// Returns a value as the JSON of the table's message.
    pub(crate) fn json(&mut self, value: &[u8]) -> DecodeResult<Vec<u8>> {
        let framed = wire::split(value);
        let Some(id) = framed.id else {
            return self.table.to_json(self.table.first()?, value);
        };
        self.load(id);
        let writer = match self.writers.get(&id) {
            Some(Body::Protobuf(writer)) => writer,
            Some(_) => return Err(Mismatch::new(format!("its schema {id} is not Protobuf"))),
            None => &self.table,
        };
        let (written, bytes) = writer.split(framed.payload)?;
        let read = self.table.first()?;
        if written.name != read.name {
            return Err(Mismatch::new(format!(
                "it is a {0}, but the rows are of {1}, the first message of the topic's schema; to query it, register a version that begins with {0}",
                written.name, read.name
            )));
        }
        self.table.to_json(read, bytes)
    }

    fn load(&mut self, id: i32) {
        if id == self.table_id || self.writers.contains_key(&id) {
            return;
        }
        if self.writers.len() >= WRITERS_MAX {
            self.writers.clear();
        }
        let registered = self.lookup.by_id(id);
        let schema = registered.and_then(|found| Schema::of(&found, self.lookup.as_ref()).ok());
        self.writers.extend(schema.map(|schema| (id, schema.body)));
    }
}
