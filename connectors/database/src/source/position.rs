//! The stored position of a database source. Its field names are stored: never rename.

use super::doubt::{ARCHIVE, Doubt, MORE, RESTARTED, UNCOPIED};
use super::outline::Outline;
use super::renames::{RENAMED, is_rename};
use super::{Database, Settings, TableName};
use crate::names::suffixed_topic;
use millstream_connect::{Error, Phase, SourceProgress, TableProgress};
use millstream_types::ErrorKind;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of changes that the warning of one table lists.
const DOUBTS_MAX: usize = 8;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Position<P> {
    /// End of the last transaction whose changes are all written.
    pub log: P,
    /// Number of written changes of the next transaction.
    pub changes: u64,
    /// Timestamp of the last records, in milliseconds. It is 0 in a position of 0.1.0.
    #[serde(default)]
    pub time: i64,
    pub tables: BTreeMap<String, TablePosition>,
    /// The errors of queries by the id of their topic. The task runtime reads this field.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub incomplete_topics: BTreeMap<String, String>,
    /// The same for the current rows of the tables that are held back.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub held_topics: BTreeMap<String, String>,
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
#[serde(default)]
pub(super) struct TablePosition {
    /// Id of the topic that this position describes.
    pub topic_id: String,
    /// Set if the topic's name has a suffix, because another table had that name first.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_suffix: bool,
    /// Hash of the table's description, which shows a new reader whether the table was altered.
    pub shape: u64,
    /// Number of rows that the last snapshot has read.
    pub copied: u64,
    pub stage: Stage,
    /// See [`Table::id`](super::Table::id).
    pub table_id: u64,
    pub coverage: Coverage,
    /// Set until the first snapshot has read all rows.
    pub is_first: bool,
    /// Set if the columns have changed since a snapshot last read all rows.
    pub is_reshaped: bool,
    /// Hash of all that determines the keys of records. It is 0 in a position of 0.1.0.
    pub key_shape: u64,
    /// Like `is_reshaped`, for `key_shape`.
    pub is_rekeyed: bool,
    /// Hashes of the keys whose changes a hold has left out during the first snapshot.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub left_out: BTreeSet<u64>,
    /// Reason why the marks of a snapshot can be wrong or missing, until a user accepts it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uncompared: Option<String>,
    /// Set if a sweep has written tombstones after the rows of a snapshot.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_swept: bool,
    /// Columns that were written while the catalog did not have them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unregistered: BTreeSet<String>,
    /// Set if the topic has events without keys.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_keyless: bool,
    /// Set once such a topic has an update or a delete.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_updates: bool,
    /// Set if the table was captured without a snapshot, and so is copied only on request.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
    /// See [`Table::is_limited`](super::Table::is_limited).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_limited: bool,
    /// The table's `storage` and `revision`.
    pub revision: (u64, u64),
    pub outline: Outline,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold: Option<Hold>,
    /// The part of [`Table::left_out`](super::Table::left_out) that `exclude_columns` names.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub excluded: BTreeMap<String, usize>,
    /// The same part of [`Table::left_out_ids`](super::Table::left_out_ids).
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub excluded_ids: BTreeMap<String, u32>,
    /// See [`Table::renamed`](super::Table::renamed).
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub renamed: BTreeMap<String, Option<String>>,
    /// Changes since the last snapshot after which the topic may differ from the table. Each waits
    /// for its repair, or for a user.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub doubts: Vec<String>,
    /// See [`Table::gaps`](super::Table::gaps).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<String>,
    /// The gaps that a user has accepted, and [`ARCHIVE`] for the rows of dropped partitions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accepted: Vec<String>,
}

/// The part of a table's changes that its topic has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Coverage {
    /// Any change can be missing.
    #[default]
    Unknown,
    /// Only changes that the running snapshot will bring are missing.
    Filling,
    /// No change since the start of the capture is missing.
    Complete,
}

/// Reason why the changes of a table are left out for now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Hold {
    Missing,
    /// The database or the schema registry refuses the table as it is defined.
    Definition(String),
    /// A row has no record.
    Row(String),
}

impl TablePosition {
    pub fn topic(&self, name: &TableName, prefix: &str) -> String {
        let plain = name.topic(prefix);
        if self.has_suffix {
            suffixed_topic(&plain, name)
        } else {
            plain
        }
    }

    /// Returns whether a snapshot may start without a request. Without keys it would add all rows
    /// a second time.
    pub fn can_copy(&self) -> bool {
        !(self.is_partial || self.is_keyless && self.stage == Stage::Done)
    }

    /// Returns whether the source ends a doubt by itself.
    pub fn repairs(&self, doubt: &str) -> bool {
        !(self.is_keyless || self.is_partial || Doubt::of(doubt) == Doubt::Partition)
    }

    /// Returns whether the topic keeps the rows of a dropped partition, so that no key is stale.
    pub fn is_archive(&self) -> bool {
        self.accepted.iter().any(|it| it == ARCHIVE)
            || (self.doubts.iter()).any(|it| Doubt::of(it) == Doubt::Partition)
    }

    /// Starts a new snapshot into a topic that may have records. One of a table without a key
    /// continues instead.
    pub fn restart(&mut self) {
        self.coverage = Coverage::Filling;
        if !self.is_keyless {
            self.copied = 0;
            self.stage = Stage::Start;
        }
        self.has_swept = false;
        self.is_partial = false;
        self.doubts.retain(|it| Doubt::of(it) == Doubt::Partition);
        if self.doubts.is_empty() && self.is_archive() {
            self.doubts.push(ARCHIVE.to_owned());
        }
    }

    /// Adds what 0.1.0 did not store to a position with the table's shape, which implies the same
    /// table. `skips_no_rows` is set if the error policy has let no row be left out.
    pub fn complete_0_1(&mut self, table_id: u64, skips_no_rows: bool) {
        self.table_id = table_id;
        if self.stage == Stage::Done && self.doubts.is_empty() && skips_no_rows {
            self.coverage = Coverage::Complete;
        }
    }

    /// Adds a change to the table's warning.
    pub fn doubt(&mut self, change: &str) {
        self.coverage = Coverage::Unknown;
        let change = match self.doubts.len() {
            ..DOUBTS_MAX => change,
            _ => MORE,
        };
        if !self.doubts.iter().any(|known| known == change) {
            self.doubts.push(change.to_owned());
        }
    }

    pub fn progress(&self, table: String, topic: String) -> TableProgress {
        TableProgress {
            table,
            topic,
            phase: match self.stage {
                _ if self.hold.is_some() => Phase::Waiting,
                Stage::First | Stage::Start => Phase::Waiting,
                Stage::Rows { .. } | Stage::Sweep { .. } => Phase::Snapshot,
                Stage::Done => Phase::Streaming,
            },
            copied_rows: self.copied,
            estimated_rows: None,
        }
    }

    pub fn is_copying(&self) -> bool {
        self.hold.is_none() && self.stage != Stage::Done
    }

    /// Returns whether a snapshot runs, or will follow a hold.
    pub fn lacks_rows(&self) -> bool {
        self.is_copying() || matches!(self.hold, Some(Hold::Definition(_) | Hold::Row(_)))
    }

    pub fn warnings(&self, connector: &str, table: &TableName) -> Vec<String> {
        let accept = || format!("`millstream connector accept {connector} {table}`");
        let then = if self.can_copy() {
            "it is copied again"
        } else {
            "its changes continue"
        };
        let mut warnings = Vec::from_iter(self.hold.as_ref().map(|hold| match hold {
            Hold::Missing => format!(
                "table {table} no longer exists, and its topic keeps the last rows; {then} when it is back. Otherwise remove it from `tables`, or run {} if a * has selected it",
                accept()
            ),
            Hold::Definition(reason) | Hold::Row(reason) => format!(
                "table {table} is held back, so its topic gets no changes: {reason}. Once that is corrected, {then}"
            ),
        }));
        warnings.extend(self.difference(connector, table));
        warnings.extend(self.uncompared.iter().map(|reason| format!(
            "a snapshot of table {table} could not tell whether rows had changed ({reason}), so readers of events can have got them twice or never; {} ends this warning",
            accept()
        )));
        let gaps = self.gaps.iter().filter(|gap| !self.accepted.contains(gap));
        warnings.extend(gaps.map(|gap| format!("{gap}; {} ends this warning", accept())));
        warnings
    }

    /// Returns the warning about the doubts that only a user can end.
    pub fn difference(&self, connector: &str, table: &TableName) -> Option<String> {
        let lasting = self.doubts.iter().filter(|it| !self.repairs(it));
        let lasting = Vec::from_iter(lasting.map(String::as_str));
        if lasting.is_empty() {
            return None;
        }
        let remedy = if self.is_keyless {
            "To copy a table without a key again, pause the connector, delete the topic and resume"
                .to_owned()
        } else {
            format!(
                "`millstream connector snapshot {connector} {table}` copies it again, and deletes the rows that it lacks"
            )
        };
        Some(format!(
            "the topic of table {table} may differ from it: {}. {remedy}; `millstream connector accept {connector} {table}` keeps the topic as it is",
            lasting.join("; "),
        ))
    }

    /// Returns whether rows of a table without a key could not be copied, so that queries fail.
    pub fn is_incomplete(&self) -> bool {
        let is_uncopied = |it: &String| it.starts_with(UNCOPIED) || it == RESTARTED;
        self.is_keyless && self.doubts.iter().any(is_uncopied)
    }

    /// Returns the error for the queries of a table that is held back. The reason itself can quote
    /// a row that the reader of a view may not read.
    pub fn hold_error(&self, connector: &str, table: &TableName) -> Option<String> {
        matches!(self.hold, Some(Hold::Definition(_) | Hold::Row(_))).then(|| format!(
            "the source {connector} holds back table {table}, so its rows are out of date; `millstream connector describe {connector}` has the reason and the remedy"
        ))
    }

    /// Notes that a snapshot has read all rows.
    pub fn finish_rows(&mut self) {
        self.is_first = false;
        self.is_reshaped = false;
        self.is_rekeyed = false;
        self.left_out.clear();
        if self.coverage == Coverage::Filling {
            self.coverage = Coverage::Complete;
        }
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
    /// Rows are copied. All records carry `id`, if stale keys must be found afterwards. Without a
    /// key, `after` is the hash of the copied rows.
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

/// Changes a stored position so that tables are copied again; all with a key if `tables` is empty.
///
/// # Errors
/// A table is not selected or has no key, or the position is invalid.
pub(super) fn snapshot<D: Database>(
    settings: &Settings,
    position: Value,
    tables: &[String],
) -> Result<Value, Error> {
    let mut position = Position::<Value>::parse(&position)?;
    for name in find::<D>(settings, &position, tables)? {
        match position.tables.get_mut(&name) {
            Some(table) if !table.is_keyless => {
                table.doubts.clear();
                table.accepted.retain(|it| it != ARCHIVE);
                table.restart();
            }
            Some(_) if !tables.is_empty() => {
                let message = format!(
                    "table {name} has no key, so a snapshot would add its rows a second time: to copy it again, pause the connector, delete the table's topic and resume"
                );
                return Err(Error::external(ErrorKind::Invalid, message));
            }
            Some(_) | None => {}
        }
    }
    Ok(serde_json::json!(position))
}

/// Removes the lasting warnings of tables from a stored position; of all if `tables` is empty.
///
/// # Errors
/// A table is not selected, or the position is invalid.
pub(super) fn accept<D: Database>(
    settings: &Settings,
    position: Value,
    tables: &[String],
) -> Result<Value, Error> {
    let mut position = Position::<Value>::parse(&position)?;
    let named = settings.scope_in(&schema::<D>(settings, &position)).names;
    for name in find::<D>(settings, &position, tables)? {
        let Some(table) = position.tables.get_mut(&name) else {
            continue;
        };
        let archive = table.is_archive().then(|| ARCHIVE.to_owned());
        let scheduled = table.doubts.iter().filter(|it| table.repairs(it));
        table.doubts = scheduled.cloned().collect();
        table.uncompared = None;
        let is_kept = |it: &&String| *it == RENAMED;
        let kept = table.accepted.iter().find(is_kept).cloned();
        table.accepted = table
            .gaps
            .iter()
            .cloned()
            .chain(archive)
            .chain(kept)
            .collect();
        // Only a user who names the table says that its excluded column was not renamed.
        if !tables.is_empty() && is_rename(table.hold.as_ref()) {
            table.excluded.clear();
            table.excluded_ids.clear();
            table.renamed.values_mut().for_each(|old| *old = None);
            table.accepted.push(RENAMED.to_owned());
        }
        position.incomplete_topics.remove(&table.topic_id);
        if table.hold == Some(Hold::Missing) && !named.iter().any(|it| it.to_string() == name) {
            position.tables.remove(&name);
        }
    }
    Ok(serde_json::json!(position))
}

/// Returns the progress and the lasting warnings of a source that does not run.
#[must_use]
pub(super) fn stored_progress(
    settings: &Settings,
    connector: &str,
    position: Option<&Value>,
) -> SourceProgress {
    let mut progress = SourceProgress::default();
    let Some(position) = position.and_then(|it| Position::<Value>::parse(it).ok()) else {
        return progress;
    };
    progress.phase = if position.tables.values().any(TablePosition::is_copying) {
        Phase::Snapshot
    } else {
        Phase::Streaming
    };
    for (text, table) in position.tables {
        let name = TableName::parse(&text, "").unwrap_or_default();
        let topic = table.topic(&name, settings.prefix.as_deref().unwrap_or(connector));
        progress.warnings.extend(table.warnings(connector, &name));
        progress.tables.push(table.progress(text, topic));
    }
    progress.differences = progress.warnings.len();
    progress
}

/// Returns the full names of tables that a user has named, or of all if there are none.
fn find<D: Database>(
    settings: &Settings,
    position: &Position<Value>,
    tables: &[String],
) -> Result<Vec<String>, Error> {
    let schema = schema::<D>(settings, position);
    let named = settings.scope_in(&schema).names;
    let named = named.iter().map(ToString::to_string);
    let all: BTreeSet<String> = named.chain(position.tables.keys().cloned()).collect();
    let all = Vec::from_iter(all);
    if tables.is_empty() {
        return Ok(all);
    }
    let find = |text: &String| {
        let name = TableName::parse(text, &schema).map(|name| name.to_string());
        name.filter(|name| all.contains(name)).ok_or_else(|| {
            let known = all.join(", ");
            let message = format!("the connector has no table {text:?}; its tables are {known}");
            Error::external(ErrorKind::NotFound, message)
        })
    };
    tables.iter().map(find).collect()
}

/// Returns the default schema. A URL that refers to a secret does not tell it, but the stored names
/// do.
fn schema<D: Database>(settings: &Settings, position: &Position<Value>) -> String {
    let schema = D::default_schema(settings);
    if !schema.is_empty() {
        return schema;
    }
    let written = settings.scope_in("");
    let is_completed = |name: &TableName| {
        let short = TableName::new("", &name.name);
        !written.names.contains(name)
            && (written.names.contains(&short) || written.wildcards.contains(&None))
    };
    let stored = position.tables.keys();
    let mut stored = stored.filter_map(|text| TableName::parse(text, ""));
    let found = stored.find(is_completed);
    found.map(|name| name.schema).unwrap_or_default()
}
