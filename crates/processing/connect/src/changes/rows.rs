//! Whole rows, as a [`RowTarget`](super::RowTarget) gets them.

use super::inference::type_of;
use super::members::for_each_member;
use super::{ColumnType, RecordSchema};
use crate::Failure;
use std::collections::HashMap;
use std::sync::Arc;

/// A row to store or to delete.
pub struct Row {
    /// Index of the record in its batch.
    pub input: u32,
    /// For a compacted topic and for Debezium's envelopes the key as text, such as `42` or `eu:42`.
    /// Otherwise topic id, partition and offset. It is never empty.
    pub id: String,
    /// The key as a JSON object, which is empty unless the key gives the id.
    pub key: String,
    /// A JSON object on one line, or `None` for a delete.
    pub document: Option<String>,
    pub(super) key_schema: Option<Arc<RecordSchema>>,
    pub(super) value_schema: Option<Arc<RecordSchema>>,
}

/// Rows in the order of the log. Each id occurs once.
pub struct Rows<'a> {
    pub rows: Vec<&'a Row>,
}

/// A field of some rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowField {
    pub name: String,
    pub kind: ColumnType,
    pub is_key: bool,
    /// Cleared if the type was inferred from values.
    pub is_declared: bool,
}

impl Row {
    /// Returns the failure of the row's record, for the error policy.
    pub fn failure(&self, message: impl Into<String>) -> Failure {
        Failure {
            input: self.input,
            message: message.into(),
        }
    }

    /// Returns the names and JSON texts of the document's members. A delete has none.
    pub fn members(&self) -> Vec<(String, &str)> {
        self.document.as_deref().map_or_else(Vec::new, members_of)
    }

    /// Like [`Self::members`], for the key.
    pub fn key_members(&self) -> Vec<(String, &str)> {
        members_of(&self.key)
    }
}

impl Rows<'_> {
    /// Returns the fields of the keys, and then those of the documents. The last schema that has a
    /// field decides its type. Otherwise the first value does, and a field of nulls is left out.
    pub fn fields(&self) -> Vec<RowField> {
        let keys = self
            .rows
            .iter()
            .map(|row| (row.key_members(), &row.key_schema, true));
        let values = self
            .rows
            .iter()
            .map(|row| (row.members(), &row.value_schema, false));
        let mut fields: Vec<RowField> = Vec::new();
        let mut positions = HashMap::<String, usize>::new();
        for (members, schema, is_key) in keys.chain(values) {
            for (hint, (name, json)) in members.into_iter().enumerate() {
                let declared = schema.as_deref().and_then(|schema| {
                    Some(schema.fields[schema.position(&name, hint)?].kind.clone())
                });
                let is_declared = declared.is_some();
                let Some(kind) = declared.or_else(|| type_of(json.as_bytes())) else {
                    continue;
                };
                let Some(&at) = positions.get(&name) else {
                    positions.insert(name.clone(), fields.len());
                    fields.push(RowField {
                        name,
                        kind,
                        is_key,
                        is_declared,
                    });
                    continue;
                };
                let known = &mut fields[at];
                let is_wider = matches!(known.kind, ColumnType::Integer(_)) && kind.is_number();
                if is_declared || (is_wider && !known.is_declared) {
                    known.kind = kind;
                    known.is_declared = is_declared;
                }
            }
        }
        fields
    }
}

fn members_of(object: &str) -> Vec<(String, &str)> {
    let mut members = Vec::new();
    // The object was validated when the row was made.
    let _ = for_each_member(object.as_bytes(), str::to_owned, |name, json| {
        members.push((name, std::str::from_utf8(json).unwrap_or_default()));
        Ok(())
    });
    members
}
