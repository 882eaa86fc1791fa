//! The stored position of a database source. Its field names are stored: never rename.

use super::{Database, Settings, TableName};
use millstream_connect::Error;
use millstream_types::ErrorKind;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Position<P> {
    /// End of the last transaction whose changes are all written.
    pub log: P,
    /// Number of written changes of the next transaction.
    pub changes: u64,
    pub tables: BTreeMap<String, TablePosition>,
}

impl<P: DeserializeOwned> Position<P> {
    pub fn parse(position: &Value) -> Result<Self, Error> {
        Self::deserialize(position).map_err(|error| {
            let message = format!(
                "the stored position is not one of this connector type ({error}): reset the connector to start again"
            );
            Error::external(ErrorKind::Invalid, message)
        })
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct TablePosition {
    /// Hash of the table's description, which shows a new reader whether the table was altered.
    pub shape: u64,
    /// Number of rows that the last snapshot has read.
    pub copied: u64,
    pub stage: Stage,
    /// Set if a sweep has written tombstones after the rows of a snapshot.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_swept: bool,
    /// Columns that were written while the catalog did not have them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unregistered: BTreeSet<String>,
}

impl TablePosition {
    /// Starts a new snapshot into a topic that may have records.
    pub fn restart(&mut self) {
        self.copied = 0;
        self.stage = Stage::Start;
        self.has_swept = false;
    }

    /// Ends the sweep of a snapshot. After tombstones the rows are copied once more, because a
    /// target may take an old key for a new one, such as `1` for `"1"`, and have deleted its row.
    pub fn finish_sweep(&mut self) {
        self.stage = Stage::Done;
        if std::mem::take(&mut self.has_swept) {
            self.copied = 0;
            self.stage = Stage::Rows {
                after: None,
                id: None,
            };
        }
    }
}

/// Progress of a table's snapshot.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stage {
    /// Like `Start`, for a topic that was empty and so cannot have stale keys.
    First,
    /// The log may still have changes from before the reason of the snapshot, with other columns or
    /// keys. They must not count as part of it, so the log is first followed up to a marker.
    #[default]
    Start,
    /// Rows are copied. All records carry `id`, if stale keys must be found afterwards.
    Rows {
        after: Option<Value>,
        id: Option<String>,
    },
    /// Keys without a record that carries `id` get a tombstone.
    Sweep {
        id: String,
    },
    Done,
}

impl Stage {
    pub fn id(&self) -> Option<&str> {
        match self {
            Self::Rows { id, .. } => id.as_deref(),
            Self::Sweep { id } => Some(id),
            Self::First | Self::Start | Self::Done => None,
        }
    }
}

/// Changes a stored position so that tables are copied again; all of them if `tables` is empty.
///
/// # Errors
/// A table is not selected, or the position is invalid.
pub fn snapshot<D: Database>(
    settings: &Settings,
    position: Value,
    tables: &[String],
) -> Result<Value, Error> {
    let mut position = Position::<Value>::parse(&position)?;
    let schema = match D::default_schema(settings) {
        schema if schema.is_empty() => schema_in(&position, settings).unwrap_or_default(),
        schema => schema,
    };
    let selected = settings.table_names(&schema);
    let find = |text: &String| {
        let name = TableName::parse(text, &schema).filter(|name| selected.contains(name));
        name.ok_or_else(|| {
            let known: Vec<String> = selected.iter().map(ToString::to_string).collect();
            let known = known.join(", ");
            let message = format!("the connector has no table {text:?}; its tables are {known}");
            Error::external(ErrorKind::NotFound, message)
        })
    };
    let wanted = match tables {
        [] => selected.clone(),
        tables => tables.iter().map(find).collect::<Result<_, _>>()?,
    };
    for name in wanted {
        if let Some(table) = position.tables.get_mut(&name.to_string()) {
            table.restart();
        }
    }
    Ok(serde_json::json!(position))
}

/// Finds the default schema among the stored names. A URL that refers to a secret does not tell it.
fn schema_in(position: &Position<Value>, settings: &Settings) -> Option<String> {
    let written = settings.table_names("");
    let is_completed = |name: &TableName| {
        !written.contains(name) && written.contains(&TableName::new("", &name.name))
    };
    let stored = position.tables.keys();
    let mut stored = stored.filter_map(|text| TableName::parse(text, ""));
    stored.find(is_completed).map(|name| name.schema)
}
