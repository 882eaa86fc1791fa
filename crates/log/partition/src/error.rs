//! Errors of partitions and data folders.

use crate::{CheckError, ColdError};
use millstream_types::{
    DirectoryId, ErrorKind, FolderIdentity, InvalidFolderIdentity, Offset, TopicPartition,
};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Error of a partition or a data folder. Cheap to clone, because one failed write answers many
/// appends.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The partition does not exist, or this broker has no replica of it.
    #[error("partition {partition} is not on this broker: refresh the metadata")]
    NotHere { partition: TopicPartition },
    /// The partition was just created or assigned, and its log is not open yet.
    #[error("partition {partition} is not open on this broker yet: try again")]
    NotOpen { partition: TopicPartition },
    /// The partition was deleted or moved away while a request was waiting for it.
    #[error("partition {name} has been closed on this broker: refresh the metadata")]
    Closed {
        /// Folder name of the partition: `<topic>-<partition>`.
        name: Arc<str>,
    },
    /// The replica state does not allow the request: leadership, epochs, offsets or in-sync
    /// replicas.
    #[error("partition {name}: {source}")]
    Replica {
        /// Folder name of the partition.
        name: Arc<str>,
        source: millstream_replica::Error,
    },
    /// The epoch or sequence number of the producer is not the expected one.
    #[error("partition {name}: {source}")]
    Producer {
        /// Folder name of the partition.
        name: Arc<str>,
        source: millstream_txn::Error,
    },
    /// The records have not passed the check on produce.
    #[error("partition {name}: {source}")]
    Check {
        /// Folder name of the partition.
        name: Arc<str>,
        source: CheckError,
    },
    /// The log rejected the operation, or it failed.
    #[error("partition {name}: {source}")]
    Storage {
        /// Folder name of the partition.
        name: Arc<str>,
        source: Arc<millstream_storage::Error>,
    },
    /// Records are damaged here, and another replica may have them.
    #[error(
        "partition {name} waits for another replica to repair it; try again, and start all nodes: {source}"
    )]
    Healing {
        /// Folder name of the partition.
        name: Arc<str>,
        source: Arc<millstream_storage::Error>,
    },
    /// Cold data could not be read.
    #[error("partition {name}: {source}")]
    Cold {
        /// Folder name of the partition.
        name: Arc<str>,
        source: ColdError,
    },
    /// The replicas did not confirm an append or a deletion in time. It is in the log and may still
    /// reach all of them.
    #[error(
        "partition {name}: the replicas did not confirm within {waited:?}; the outcome is unknown; `millstream cluster status` shows whether a majority of the nodes runs, which is needed to go on without a replica"
    )]
    Timeout {
        /// Folder name of the partition.
        name: Arc<str>,
        waited: Duration,
    },
    /// The queue of appends is full.
    #[error(
        "partition {name}: {queued} appends are queued, which is the limit: send less, or retry later"
    )]
    Busy {
        /// Folder name of the partition.
        name: Arc<str>,
        /// Number of queued appends.
        queued: usize,
    },
    /// `DeleteRecords` on a topic without the cleanup policy `delete`.
    #[error(
        "partition {name}: records of a topic with cleanup.policy=compact can't be deleted by offset"
    )]
    OnlyCompacted {
        /// Folder name of the partition.
        name: Arc<str>,
    },
    /// A checkpoint file is malformed.
    #[error("{} is not a checkpoint (version, count, then `topic partition offset` lines): delete it to recover without it", path.display())]
    Checkpoint { path: PathBuf },
    /// The partition's data folder is offline.
    #[error("partition {name} is offline because its data folder {} is offline: {cause}; it returns without a restart once the folder is usable", path.display())]
    FolderOffline {
        /// Folder name of the partition.
        name: Arc<str>,
        /// The data folder.
        path: PathBuf,
        cause: String,
    },
    /// The partition is in a data folder that the node was started without.
    #[error("partition {name} is offline: it is in the data folder {} (directory id {id}), but the node was started without that folder; add it to log.dirs again. If the folder is lost, delete the topic, or stop the node and delete {} to create its partitions again, empty", path.display(), record.display())]
    FolderGone {
        /// Folder name of the partition.
        name: Arc<str>,
        /// Last known path of the data folder.
        path: PathBuf,
        /// Directory id of the data folder.
        id: DirectoryId,
        /// File that lists the data folder.
        record: PathBuf,
    },
    #[error("partition {name} would take the folder of a topic whose name differs only in case, which the file system of {} ignores; choose another name for the topic, or another file system", folder.display())]
    CaseCollision { name: Arc<str>, folder: PathBuf },
    /// The partition was found in two data folders.
    #[error("partition {name} is in two data folders, {} and {}; stop the node and move one of the two away", first.display(), second.display())]
    TwoFolders {
        /// Folder name of the partition.
        name: Arc<str>,
        first: PathBuf,
        second: PathBuf,
    },
    /// A data folder that had content is empty.
    #[error("{} has no {}, but it had partitions: mount its disk. If the disk is lost, a node of a cluster gets its records back from the others: start it with --join on new, empty data folders. Keep the old folders until `millstream cluster status --wait` has succeeded. On a single node, delete the topics that were in it", path.display(), FolderIdentity::FILE)]
    FolderEmpty { path: PathBuf },
    /// A data folder was replaced by another one at the same path.
    #[error("{} is not the data folder that was there before: its directory id is {found}, expected {expected}; mount the right disk", path.display())]
    FolderReplaced {
        path: PathBuf,
        expected: DirectoryId,
        found: DirectoryId,
    },
    /// A data folder belongs to another node or another cluster.
    #[error("{} belongs to {what} {stored}, not {given}; name the right data folder, or an empty one", path.display())]
    WrongFolder {
        path: PathBuf,
        /// The property that differs.
        what: &'static str,
        /// Value in the data folder.
        stored: String,
        /// Value of this node.
        given: String,
    },
    /// Another process uses the data folder.
    #[error("the data folder {} is in use by another process, or configured twice; stop that process, or configure another folder", path.display())]
    FolderInUse { path: PathBuf },
    /// Two data folders have the same directory id.
    #[error("the data folders {} and {} have the same directory id: one is a copy of the other; configure only one of them", first.display(), second.display())]
    SameFolder { first: PathBuf, second: PathBuf },
    /// The identity file of a data folder is malformed.
    #[error("the identity of the data folder {} can't be read: {source}", path.display())]
    FolderIdentity {
        path: PathBuf,
        source: InvalidFolderIdentity,
    },
    /// The first data folder's list of the other data folders is malformed.
    #[error("{} is damaged: {problem}; mount all data folders, then delete the file: a partition whose folder is missing at that time is created again, empty", path.display())]
    FolderList { path: PathBuf, problem: String },
    /// A disk operation outside of a log failed.
    #[error("{}: {source}", path.display())]
    Io {
        path: PathBuf,
        source: Arc<io::Error>,
    },
}

impl Error {
    /// Kind of the error, which decides how callers react.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::NotHere { .. }
            | Self::NotOpen { .. }
            | Self::Closed { .. }
            | Self::Healing { .. } => ErrorKind::NotLeader,
            Self::Replica { source, .. } => source.kind(),
            Self::Producer { source, .. } => source.kind(),
            Self::Check { source, .. } => match source {
                CheckError::Rejected(_) => ErrorKind::Invalid,
                CheckError::Unavailable(_) => ErrorKind::Unavailable,
            },
            Self::Storage { source, .. } => source.kind(),
            Self::Cold { source, .. } => source.kind,
            Self::Timeout { .. } => ErrorKind::Timeout,
            Self::Busy { .. } => ErrorKind::Throttled,
            Self::OnlyCompacted { .. } => ErrorKind::Invalid,
            Self::Checkpoint { .. }
            | Self::TwoFolders { .. }
            | Self::SameFolder { .. }
            | Self::FolderIdentity { .. }
            | Self::FolderList { .. } => ErrorKind::Corrupt,
            Self::WrongFolder { .. } | Self::CaseCollision { .. } => ErrorKind::Invalid,
            Self::FolderInUse { .. } => ErrorKind::Conflict,
            Self::Io { .. }
            | Self::FolderOffline { .. }
            | Self::FolderGone { .. }
            | Self::FolderEmpty { .. }
            | Self::FolderReplaced { .. } => ErrorKind::Unavailable,
        }
    }

    /// Offsets that cannot be read because their batches are damaged. A reader that may skip them
    /// continues after this range.
    #[must_use]
    pub fn damaged_offsets(&self) -> Option<Range<Offset>> {
        match self {
            Self::Storage { source, .. } => match &**source {
                millstream_storage::Error::Corrupt { offsets, .. } => offsets.clone(),
                _ => None,
            },
            _ => None,
        }
    }

    pub(crate) fn io(path: &Path, error: io::Error) -> Self {
        Self::Io {
            path: path.to_owned(),
            source: Arc::new(error),
        }
    }
}
