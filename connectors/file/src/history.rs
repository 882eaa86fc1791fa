//! Rotated files that were read to their end. Many tools give a log a new inode and a new
//! modification time when they compress it, so that only its content shows that it is not a later
//! file.

use crate::position::{Fingerprint, Position};
use serde::{Deserialize, Serialize};

/// Number of finished files that are recognized.
const FINISHED_MAX: usize = 16;
const WARNINGS_MAX: usize = 4;

/// The part of a position that is kept when the source moves to the next file. Stored: fields are
/// only ever added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    /// Ends of the finished files, newest first.
    finished: Vec<End>,
    /// Modification time of the original while a copy is read. Unread files can be older than the
    /// copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub original_us: Option<i64>,
    /// Subfolder in which a rotated file was found, as with logrotate's `olddir`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_folder: Option<String>,
    /// Messages about lines that may be lost. They stay until the user accepts them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct End {
    offset: u64,
    line: u64,
    head: Fingerprint,
    tail: Fingerprint,
}

impl History {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Keeps a warning, and returns it. The first warnings stay, because they date the first loss.
    pub fn warn(&mut self, warning: String) -> String {
        if !self.warnings.contains(&warning) {
            self.warnings.truncate(WARNINGS_MAX - 1);
            self.warnings.push(warning.clone());
        }
        warning
    }

    /// Adds the file that ends at this position.
    pub fn finish(&mut self, done: &Position) {
        let end = End {
            offset: done.offset,
            line: done.line,
            head: done.head,
            tail: done.tail,
        };
        if end.offset > 0 {
            self.finished.retain(|known| *known != end);
            self.finished.insert(0, end);
            self.finished.truncate(FINISHED_MAX);
        }
    }

    /// Notes that the source continues in a copy of the file at this position.
    pub fn continue_in_copy(&mut self, original: &Position) {
        self.original_us = self.original_us.or(original.modified_us);
    }

    /// Returns the end of each finished file, newest first. Fields that do not describe content are
    /// copied from `last`.
    pub fn ends(&self, last: &Position) -> impl Iterator<Item = Position> {
        self.finished.iter().map(
            |&End {
                 offset,
                 line,
                 head,
                 tail,
             }| Position {
                offset,
                line,
                head,
                tail,
                ..last.clone()
            },
        )
    }
}
