//! A record of a view as a message of the protocol. It is encoded once for all pages.

use crate::error::Error;
use crate::filter::Filter;
use arrow::array::RecordBatch;
use millstream_record::Columns;
use millstream_sql::LiveView;
use millstream_sql_dialect::ClientValues;
use millstream_types::Offset;
use serde_json::Value;

/// Estimated memory of a change without its texts, with its entries in a tail.
const OVERHEAD_BYTES: usize = 400;

#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) offset: Offset,
    /// The text of each key column.
    pub(crate) key: Vec<Option<String>>,
    pub(crate) is_delete: bool,
    /// The `key` of the message as JSON, by which clients identify the row.
    id: String,
    /// `"name":"text"` of each column, without separators. A delete has only the key columns.
    members: String,
    member_ends: Vec<usize>,
}

/// The columns of a batch, with their names as JSON.
struct Texts(Vec<(String, ClientValues)>);

impl Change {
    /// Encodes the records that `filter` matches.
    pub(crate) fn all(
        view: &LiveView,
        records: &Columns,
        filter: &Filter,
    ) -> Result<Vec<Self>, Error> {
        let mut changes = Vec::new();
        if records.is_empty() {
            return Ok(changes);
        }
        let rows = view.decode(records)?;
        let keys = Texts::of(&rows.keys)?;
        let values = Texts::of(&rows.values)?;
        for at in 0..records.len() {
            let key = keys.row(at)?;
            if !filter.matches(&key) {
                continue;
            }
            let is_delete = records.values.get(at).is_none();
            let mut change = Self::new(&view.name, Offset(records.offsets[at]), key, is_delete);
            let columns = if is_delete { &keys } else { &values };
            for ((name, _), text) in columns.0.iter().zip(columns.row(at)?) {
                change.add_member(name, text);
            }
            changes.push(change);
        }
        Ok(changes)
    }

    /// Creates a change without members.
    pub(crate) fn new(
        view: &str,
        offset: Offset,
        key: Vec<Option<String>>,
        is_delete: bool,
    ) -> Self {
        let mut id = format!("\"public\".\"{view}\"");
        for text in &key {
            id += &format!("/{}", Value::from(text.clone()));
        }
        Self {
            offset,
            key,
            is_delete,
            id: Value::from(id).to_string(),
            members: String::new(),
            member_ends: Vec::new(),
        }
    }

    /// Returns the text of the first key column.
    pub(crate) fn owner(&self) -> Option<&String> {
        self.key.first()?.as_ref()
    }

    pub(crate) fn bytes(&self) -> usize {
        let members = self.members.capacity() + size_of_val(self.member_ends.as_slice());
        OVERHEAD_BYTES + 3 * self.id.len() + members
    }

    /// Appends the message. A changed row is an `insert` too, because TanStack DB ignores an
    /// `update` of a row that it lacks.
    pub(crate) fn write(&self, columns: &[usize], out: &mut String) {
        out.extend(["{\"key\":", &self.id, ",\"value\":{"]);
        let mut start = 0;
        let mut separator = "";
        for (at, end) in self.member_ends.iter().enumerate() {
            if self.is_delete || columns.binary_search(&at).is_ok() {
                out.extend([separator, &self.members[start..*end]]);
                separator = ",";
            }
            start = *end;
        }
        let operation = if self.is_delete { "delete" } else { "insert" };
        out.extend(["},\"headers\":{\"operation\":\"", operation, "\"}}"]);
    }

    fn add_member(&mut self, name: &str, text: Option<String>) {
        let value = Value::from(text).to_string();
        self.members.extend([name, ":", &value]);
        self.member_ends.push(self.members.len());
    }
}

impl Texts {
    fn of(batch: &RecordBatch) -> Result<Self, Error> {
        let mut columns = Vec::new();
        for (field, array) in batch.schema_ref().fields().iter().zip(batch.columns()) {
            let name = Value::from(field.name().as_str()).to_string();
            columns.push((name, ClientValues::new(field, array, None)?));
        }
        Ok(Self(columns))
    }

    fn row(&self, at: usize) -> Result<Vec<Option<String>>, Error> {
        let text = |(name, values): &(String, ClientValues)| {
            if values.is_null(at) {
                return Ok(None);
            }
            let out_of_range = || Error::unavailable(format!("a value of {name} is out of range"));
            let text = values.text(at).ok_or_else(out_of_range);
            text.map(|text| Some(text.into_owned()))
        };
        self.0.iter().map(text).collect()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use std::sync::Arc;

    /// Creates a change of a view with the key `(a, b)`.
    pub(crate) fn change(offset: i64, key: [u8; 2], is_delete: bool) -> Arc<Change> {
        let key = Vec::from(key.map(|number| Some(number.to_string())));
        Arc::new(Change::new("v", Offset(offset), key, is_delete))
    }

    #[test]
    fn a_message_has_the_chosen_columns() {
        let mut change = Change::new("v", Offset(0), vec![Some("a\"".into()), None], false);
        for (name, text) in [("\"a\"", Some("\n")), ("\"b\"", Some("")), ("\"c\"", None)] {
            change.add_member(name, text.map(str::to_owned));
        }
        let mut text = String::new();
        change.write(&[0, 2], &mut text);
        let expected = serde_json::json!({
            "key": r#""public"."v"/"a\""/null"#,
            "value": {"a": "\n", "c": null},
            "headers": {"operation": "insert"},
        });
        assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), expected);
    }
}
