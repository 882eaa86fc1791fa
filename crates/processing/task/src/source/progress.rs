//! Progress that a source reports for its status: its phase, its tables and its distance from the
//! external system.

use serde::{Deserialize, Serialize};

/// Phase of a source, or of one of its tables.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The source connects, or the table waits for its snapshot or is held back.
    #[default]
    Waiting,
    /// The existing rows are being copied.
    Snapshot,
    /// The existing rows are copied, and changes follow.
    Streaming,
}

impl Phase {
    /// Returns the phase's name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Snapshot => "snapshot",
            Self::Streaming => "streaming",
        }
    }
}

/// Progress of a source that reads a database.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceProgress {
    /// Address of the database, without user and password.
    pub origin: Option<String>,
    /// Phase of the whole source. It has not caught up before [`Phase::Streaming`].
    pub phase: Phase,
    /// Tables that the source reads.
    pub tables: Vec<TableProgress>,
    /// Age of the last change that was read, or 0 if no change waits.
    pub behind_ms: Option<u64>,
    /// Size of the log that the database keeps for this source.
    pub retained_bytes: Option<u64>,
    /// Set if that log exceeds a limit of the database.
    #[serde(default)]
    pub retains_too_much: bool,
    /// Conditions that need attention now.
    pub warnings: Vec<String>,
    /// Number of the first `warnings` that say that a topic may differ from its table.
    #[serde(default)]
    pub differences: usize,
    /// Index of a warning about a difference that only a user can end. `wait` fails with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocking_warning: Option<usize>,
}

impl SourceProgress {
    /// Removes the measurements of a reader that has ended, which would look current.
    pub(crate) fn outdate(&mut self) {
        self.behind_ms = None;
        self.warn_of_retention();
        self.retained_bytes = None;
        self.retains_too_much = false;
    }

    /// Adds the warning for a source that does not read, if the database keeps its log for it.
    pub(crate) fn warn_of_retention(&mut self) {
        if self.retained_bytes.is_some() {
            let warning = "the source does not read now, so the database keeps its log for it, which can fill its disk";
            self.warnings.push(warning.to_owned());
        }
    }
}

/// Progress of one table.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableProgress {
    /// Name of the table in its database.
    pub table: String,
    /// Topic with its rows.
    pub topic: String,
    /// Phase of the table.
    pub phase: Phase,
    /// Rows that the snapshot has copied.
    pub copied_rows: u64,
    /// The database's estimate of all rows, which can be too low.
    pub estimated_rows: Option<u64>,
}
