//! Gives the stored rows of a view the present names of its columns.
//!
//! A view writes all columns of a row in their order, so the old names do not matter, and a row
//! that already has the new names stays the same.

use crate::Error;
use millstream_types::ErrorKind;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::json;
use serde_json::value::RawValue;

/// Names of the columns of a view.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ColumnNames {
    /// Identifies the names; 0 for those with which the state began. If the last checkpoint has
    /// another id, the task writes all rows again.
    pub id: i32,
    /// Names of the members of a row in JSON.
    pub members: Vec<String>,
    /// Start of a row in Avro, where only the id of the schema names the columns.
    pub avro_prefix: Option<Vec<u8>>,
}

impl ColumnNames {
    /// Returns the row with these names.
    pub(super) fn apply(&self, row: &[u8]) -> Result<Vec<u8>, Error> {
        if let Some(prefix) = &self.avro_prefix {
            let values = row.get(prefix.len()..).unwrap_or_default();
            return Ok([prefix.as_slice(), values].concat());
        }
        let renamed = serde_json::Deserializer::from_slice(row).deserialize_map(self);
        renamed.map(String::into_bytes).map_err(|error| {
            let message = format!(
                "the view's topic has a row that the view has not written ({error}), so its columns can't be renamed: reset it to earliest to compute it again"
            );
            Error::new(ErrorKind::Invalid, message)
        })
    }
}

impl<'de> Visitor<'de> for &ColumnNames {
    type Value = String;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "an object with {} members", self.members.len())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut row: A) -> Result<String, A::Error> {
        let mut members = Vec::new();
        for name in &self.members {
            let Some((_, value)) = row.next_entry::<String, &RawValue>()? else {
                return Err(serde::de::Error::invalid_length(members.len(), &self));
            };
            members.push(format!("{}:{value}", json!(name)));
        }
        Ok(format!("{{{}}}", members.join(",")))
    }
}
