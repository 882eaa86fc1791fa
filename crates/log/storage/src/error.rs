//! Errors of the storage layer.

use millstream_runtime::is_file_shortage;
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TopicId};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// I/O error.
    #[error("{action} {}: {source}{}", path.display(), remedy(source))]
    Io {
        /// The failed operation, as a verb.
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// The stored bytes differ from what was written.
    #[error("{} is damaged at byte {position}{}: {problem}; {}", path.display(), describe_offsets(offsets.as_ref()), repair(path))]
    Corrupt {
        path: PathBuf,
        /// Position in the file.
        position: u64,
        /// Offsets that cannot be read, if known. Other offsets of the file are still readable.
        offsets: Option<Range<Offset>>,
        problem: String,
    },
    /// A metadata file cannot be parsed.
    #[error("{} does not parse: {problem}", path.display())]
    Format { path: PathBuf, problem: String },
    /// The offset is outside the log.
    #[error("offset {offset} is out of range: the log has {start} to {end}")]
    OutOfRange {
        offset: Offset,
        /// Log start offset.
        start: Offset,
        /// Log end offset.
        end: Offset,
    },
    /// The offset is only available in remote storage.
    #[error(
        "offset {offset} is not on this disk, which has {local_start} and later; read it from the object store"
    )]
    NotLocal {
        offset: Offset,
        /// First offset on the local disk.
        local_start: Offset,
    },
    /// The batch is larger than a segment.
    #[error(
        "a batch of {bytes} bytes does not fit in a segment of {segment_bytes} bytes (segment.bytes)"
    )]
    BatchTooLarge {
        /// Size of the batch.
        bytes: usize,
        /// `segment.bytes`.
        segment_bytes: i32,
    },
    /// A replicated batch does not continue the log.
    #[error("a replicated batch begins at offset {found}; expected {expected} or later")]
    OutOfOrder {
        /// Log end offset.
        expected: Offset,
        /// Base offset of the batch.
        found: Offset,
    },
    /// The batches belong to an older leader epoch than the newest one in the log.
    #[error(
        "a batch of leader epoch {given} can't follow one of epoch {newest}: refresh the metadata"
    )]
    StaleEpoch {
        given: LeaderEpoch,
        newest: LeaderEpoch,
    },
    /// The folder belongs to another topic.
    #[error("{} belongs to topic id {found}; expected {expected}; move the folder away or restore the right data", path.display())]
    WrongTopic {
        path: PathBuf,
        found: TopicId,
        expected: TopicId,
    },
    /// An fsync or a rollback failed, so the content of the disk is unknown.
    #[error("{} rejects writes since its disk failed ({cause}); free some space on the disk or repair it: the log is then reopened automatically", path.display())]
    Failed {
        /// Folder of the log.
        path: PathBuf,
        /// First failure.
        cause: String,
    },
    /// The log was deleted.
    #[error("{} was deleted", path.display())]
    Deleted {
        /// Former folder of the log.
        path: PathBuf,
    },
}

impl Error {
    /// Returns the category of the error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Io { source, .. } => match source.kind() {
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ErrorKind::Exhausted,
                io::ErrorKind::NotFound => ErrorKind::NotFound,
                _ => ErrorKind::Unavailable,
            },
            Self::Corrupt { .. } | Self::Format { .. } | Self::WrongTopic { .. } => {
                ErrorKind::Corrupt
            }
            Self::OutOfRange { .. } | Self::BatchTooLarge { .. } | Self::OutOfOrder { .. } => {
                ErrorKind::Invalid
            }
            Self::NotLocal { .. } | Self::Deleted { .. } => ErrorKind::NotFound,
            Self::Failed { .. } => ErrorKind::Unavailable,
            Self::StaleEpoch { .. } => ErrorKind::NotLeader,
        }
    }

    /// Returns whether no file could be opened, which says nothing about the disk.
    #[must_use]
    pub fn is_file_shortage(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_file_shortage(source))
    }

    /// Converts an I/O error into an error that names the file.
    pub(crate) fn io<'a>(
        action: &'static str,
        path: &'a Path,
    ) -> impl FnOnce(io::Error) -> Self + 'a {
        move |source| Self::Io {
            action,
            path: path.to_owned(),
            source,
        }
    }

    pub(crate) fn corrupt(path: &Path, position: u64, problem: impl Into<String>) -> Self {
        Self::Corrupt {
            path: path.to_owned(),
            position,
            offsets: None,
            problem: problem.into(),
        }
    }

    pub(crate) fn format(path: &Path, problem: impl Into<String>) -> Self {
        Self::Format {
            path: path.to_owned(),
            problem: problem.into(),
        }
    }
}

fn describe_offsets(offsets: Option<&Range<Offset>>) -> String {
    match offsets {
        None => String::new(),
        Some(Range { start, end }) if end.0 - start.0 <= 1 => format!(" (offset {start})"),
        Some(Range { start, end }) => format!(" (offsets {start} to {})", *end + -1),
    }
}

/// Returns the command that lists the damage of the partition that contains the file.
fn repair(path: &Path) -> String {
    let folder = path.parent().unwrap_or(path);
    format!(
        "`millstream log check {}` lists the damaged batches and explains the repair",
        folder.display()
    )
}

fn remedy(source: &io::Error) -> &'static str {
    match source.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            "; free some space on the disk, and try again"
        }
        _ if is_file_shortage(source) => {
            "; try again, and raise the node's limit of open files (`ulimit -n`) if this lasts"
        }
        _ => "",
    }
}
