//! Stops a dataflow when a database source drops a column that it reads. The column would be NULL in
//! all later rows, and after a rename also in the existing ones.

use crate::dataflow::Source;
use crate::{Error, StreamSpec};
use millstream_schema::{Registered, SchemaLookup, value_subject};
use serde_json::Value;

/// Watch over the value schema of one source.
pub(super) struct DroppedColumns {
    subject: String,
    /// The read columns that the source table had when the statement ran.
    read: Vec<String>,
    /// Id of the last schema that had all of them.
    checked: Option<i32>,
}

impl DroppedColumns {
    pub(super) fn new(spec: &StreamSpec, source: &Source, schemas: &dyn SchemaLookup) -> Self {
        let subject = value_subject(&source.topic);
        let pinned = spec
            .state
            .as_ref()
            .and_then(|state| *state.schema_ids.get(&subject)?);
        let schema = pinned.and_then(|id| schemas.by_id(id));
        let present = schema.as_ref().map(table_columns).unwrap_or_default();
        let names = source
            .projection
            .iter()
            .map(|at| source.layout.schema.field(*at).name());
        Self {
            subject,
            read: names
                .filter(|name| present.contains(name))
                .cloned()
                .collect(),
            checked: pinned,
        }
    }

    /// Checks the latest schema, which a source registers before it writes records with it.
    pub(super) fn check(&mut self, schemas: &dyn SchemaLookup) -> Result<(), Error> {
        if self.read.is_empty() {
            return Ok(());
        }
        let latest = schemas.latest(&self.subject);
        let Some(latest) = latest.filter(|latest| Some(latest.id) != self.checked) else {
            return Ok(());
        };
        let present = table_columns(&latest);
        if let Some(name) = self.read.iter().find(|name| !present.contains(name)) {
            let reason = format!(
                "the query reads the column {name:?} of {:?}, which was dropped or renamed in the database; correct the query with CREATE OR REPLACE",
                self.subject.strip_suffix("-value").unwrap_or_default()
            );
            return Err(Error::Invalid { reason });
        }
        self.checked = Some(latest.id);
        Ok(())
    }
}

/// Returns the present columns of a database source's table, and none for any other schema.
fn table_columns(schema: &Registered) -> Vec<String> {
    let root: Value = serde_json::from_str(&schema.text).unwrap_or_default();
    let properties = root["properties"].as_object().into_iter().flatten();
    properties
        .filter(|(_, column)| {
            column["millstream.native"].is_string() && column["deprecated"] != true
        })
        .map(|(name, _)| name.clone())
        .collect()
}
