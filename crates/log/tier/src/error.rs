//! Errors of cold storage.

use millstream_store::Error as StoreError;
use millstream_types::{ErrorKind, LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use std::ops::Range;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Records that are not on the local disk are not in the store either.
    #[error(
        "{topic}-{partition}: records {first} to {last} are neither on this node's disk nor in {store}: set tier.url to the store that has them, or restore its objects; to go on without them, run `millstream tier offload {topic} --accept-loss`"
    )]
    Lost {
        topic: String,
        partition: PartitionIndex,
        first: Offset,
        last: Offset,
        store: String,
    },
    /// An object of a segment or page can't be read.
    #[error(
        "{topic}-{partition}: records {} to {} can't be read: {cause}{}",
        offsets.start,
        offsets.end + -1,
        way_out(topic, cause)
    )]
    Unreadable {
        topic: String,
        partition: PartitionIndex,
        offsets: Range<Offset>,
        cause: Box<Self>,
    },
    /// The manifest of a partition lacks records that a checkpoint needs.
    #[error(
        "the manifest in {folder} lacks the records {first} to {last}; restore it from a copy of the bucket"
    )]
    Incomplete {
        folder: String,
        first: Offset,
        last: Offset,
    },
    /// Another controller or cluster has used the number of a checkpoint.
    #[error("another node or cluster has written {object} first; try again")]
    CheckpointExists { object: String },
    /// Another cluster has written the newest checkpoint.
    #[error(
        "{object} is not changed: the checkpoints in {store} belong to another cluster; give each cluster its own prefix in tier.url, or take this one over with `millstream tier restore`"
    )]
    Foreign { object: String, store: String },
    /// The store of a follower lacks records that its leader has dropped.
    #[error(
        "{partition}: the leader has moved offset {offset} to its object store, but {store} does not have it, so this node keeps its local copy; give all nodes one tier.url that they all reach"
    )]
    NotShared {
        partition: String,
        offset: Offset,
        store: String,
    },
    /// An object differs from what was uploaded.
    #[error(
        "object {object} is corrupt: {problem}; it is not served, restore it from a copy of the bucket"
    )]
    Corrupt { object: String, problem: String },
    /// A newer version wrote the object.
    #[error(
        "object {object} has format {found}; this version knows up to {known}; upgrade this node"
    )]
    NewerFormat {
        object: String,
        /// Format version of the object.
        found: u32,
        /// Newest supported format version.
        known: u32,
    },
    /// A newer leader has written manifests.
    #[error(
        "{partition}: a leader of epoch {theirs} writes its manifests; this one, of epoch {ours}, stops; if this lasts after `cluster recover-quorum`, run `millstream tier offload TOPIC --accept-loss`"
    )]
    Fenced {
        partition: String,
        ours: LeaderEpoch,
        theirs: LeaderEpoch,
    },
    /// Another writer has used the number of a manifest.
    #[error("{partition}: another writer stored its manifest first; the node retries")]
    Contended { partition: String },
    /// The local log does not match the object store.
    #[error(
        "{partition}: the object store ends at offset {remote_end}, {problem}; nothing is copied, because the records in the store may be the right ones; `millstream tier restore TOPIC` on empty nodes reads them; if no other cluster uses this store, `millstream tier offload TOPIC --accept-loss` deletes them and goes on"
    )]
    Diverged {
        partition: String,
        /// End offset of the manifest.
        remote_end: Offset,
        problem: String,
    },
    /// The local log could not be read or changed.
    #[error("{partition}: {message}")]
    Source {
        partition: String,
        kind: ErrorKind,
        /// Message for users.
        message: String,
    },
    /// A local disk operation failed.
    #[error("{action} {}: {source}", path.display())]
    Disk {
        action: &'static str,
        path: PathBuf,
        source: std::io::Error,
    },
    /// The nodes' settings do not match.
    #[error("{name}: {problem}")]
    Settings {
        /// Name of the option.
        name: String,
        /// Error and expected value.
        problem: String,
    },
    /// The node is starting and has not registered the partition yet.
    #[error("partition {partition} is not registered with cold storage yet; try again in a moment")]
    Unregistered { partition: TopicPartition },
    /// The store has no topic with this name.
    #[error(
        "{store} has no manifest of topic {topic:?}; `millstream tier restore` lists what it has"
    )]
    UnknownTopic { topic: String, store: String },
}

impl Error {
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::Store(error) => error.kind(),
            Self::Unreadable { cause, .. } => cause.kind(),
            // An upgrade or another leader ends a newer format, so clients must keep their offsets.
            Self::NewerFormat { .. }
            | Self::Contended { .. }
            | Self::CheckpointExists { .. }
            | Self::Disk { .. }
            | Self::Unregistered { .. } => ErrorKind::Unavailable,
            Self::Lost { .. }
            | Self::Incomplete { .. }
            | Self::Corrupt { .. }
            | Self::Diverged { .. } => ErrorKind::Corrupt,
            Self::NotShared { .. } | Self::Settings { .. } => ErrorKind::Invalid,
            Self::Foreign { .. } => ErrorKind::Conflict,
            Self::Fenced { .. } => ErrorKind::Fenced,
            Self::Source { kind, .. } => *kind,
            Self::UnknownTopic { .. } => ErrorKind::NotFound,
        }
    }

    pub(crate) fn is_failed_request(&self) -> bool {
        match self {
            Self::Unreadable { cause, .. } => cause.is_failed_request(),
            _ => matches!(self, Self::Store(StoreError::Request { .. })),
        }
    }

    pub(crate) fn corrupt(object: impl ToString, problem: impl Into<String>) -> Self {
        Self::Corrupt {
            object: object.to_string(),
            problem: problem.into(),
        }
    }

    pub(crate) fn storage(partition: &str, error: &millstream_storage::Error) -> Self {
        Self::Source {
            partition: partition.to_owned(),
            kind: error.kind(),
            message: error.to_string(),
        }
    }
}

fn way_out(topic: &str, cause: &Error) -> String {
    let command = format!("run `millstream tier offload {topic} --accept-loss`");
    match cause {
        Error::Store(StoreError::Missing { .. }) => {
            format!("; to give up all these records, {command}")
        }
        Error::Corrupt { .. } => format!("; to give up all these records, delete it and {command}"),
        _ => String::new(),
    }
}
