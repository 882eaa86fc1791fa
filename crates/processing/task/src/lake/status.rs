//! Status of Iceberg tables.

use crate::State;
use millstream_types::{BrokerId, TimestampMs};
use serde::{Deserialize, Serialize};

/// The table of a topic with `lake.enable`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LakeTable {
    /// Name of the topic and of its table.
    pub topic: String,
    /// Node that writes the table.
    pub node: BrokerId,
    /// State of the writer.
    pub state: State,
    /// Error that blocks the writer.
    pub error: Option<String>,
    /// Committed records that the table does not have yet.
    pub lag: Option<u64>,
    /// Differences between the table and its topic, each with its remedy.
    pub warnings: Vec<String>,
    /// Facts that need no action.
    pub notices: Vec<String>,
    /// Default until the writer has opened the table.
    #[serde(flatten)]
    pub content: LakeContent,
}

/// The current snapshot of a table.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LakeContent {
    /// URL of the table's folder.
    pub location: String,
    /// URL of the current metadata file.
    pub metadata_location: String,
    /// Set if the table has only the newest row of each key.
    pub is_upsert: bool,
    /// Unset if the table has the values only as text.
    pub has_schema: bool,
    /// Time of the last commit.
    pub committed_at: Option<TimestampMs>,
    /// Number of data files.
    pub files: u64,
    /// Size of the data files.
    pub bytes: u64,
    /// Number of rows, without deleted ones.
    pub rows: u64,
    /// Records that are left out because they do not fit the schema.
    pub bad_records: u64,
    /// Ids of the snapshots that keep the rows of records which the log has lost.
    #[serde(default)]
    pub kept_snapshots: Vec<String>,
    /// Set if rows were erased in the table.
    #[serde(default)]
    pub has_erased: bool,
}

/// The part of a deployment's status that the writer of a table reports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LakeStatus {
    /// As in [`LakeTable`].
    pub content: LakeContent,
    /// As in [`LakeTable`].
    pub warnings: Vec<String>,
    /// As in [`LakeTable`].
    pub notices: Vec<String>,
    /// Ids of requests to commit now.
    pub(crate) waiting_requests: Vec<u64>,
    pub(crate) served_requests: Vec<u64>,
    pub(crate) failed_attempts: u64,
}
