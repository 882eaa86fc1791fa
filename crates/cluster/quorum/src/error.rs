//! Errors of the quorum: storage, leadership and rejected decisions.

use millstream_types::{BrokerId, ErrorKind};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The metadata rules reject the decision.
    #[error(transparent)]
    Refused(#[from] millstream_metadata::Error),
    /// A disk operation failed.
    #[error("{action} {path}: {source}", path = path.display())]
    Disk {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// The disk of the metadata is full. Pending writes wait for free space, so the last decisions
    /// may still be committed.
    #[error("the disk of {path} is full: metadata can't be changed; free some space, then check whether the change was made before you repeat it", path = path.display())]
    DiskFull { path: PathBuf },
    /// The disk of the controller, which is another node, is full.
    #[error("the controller: {reason}")]
    ControllerFull { reason: String },
    /// Stored data is damaged.
    #[error("{path} is damaged at byte {position}: {reason}; restore the file from a copy, or run `millstream log repair {folder}`, which shows what a repair loses", path = path.display(), folder = data_folder(path).display())]
    Corrupt {
        path: PathBuf,
        position: u64,
        reason: String,
    },
    /// Damage that no repair can mend.
    #[error("the metadata in {path} can't be repaired: {reason}; otherwise restore the folder from a copy", path = path.display())]
    Unrepairable { path: PathBuf, reason: &'static str },
    /// A newer version of Millstream wrote the file.
    #[error("{path} has format {found}, but this version of Millstream reads up to {supported}; start the newer version", path = path.display())]
    NewerFormat {
        path: PathBuf,
        found: u32,
        supported: u32,
    },
    /// The data folder belongs to another node or cluster.
    #[error("{path} belongs to {what} {stored}, not {given}; name the right data folder, or an empty one", path = path.display())]
    WrongFolder {
        path: PathBuf,
        what: &'static str,
        stored: String,
        given: String,
    },
    /// A node that does not form a cluster needs the id of the cluster that it joins.
    #[error("the data folder {path} is new, and its node does not form a cluster; set the id of the cluster to join", path = path.display())]
    NoClusterId { path: PathBuf },
    /// The data folder was used before, but its metadata log is empty.
    #[error("the data folder {path} has data, but the metadata in its folder `metadata` are missing; if the cluster has other nodes, start with --join HOST:PORT of one of them to copy the metadata; otherwise restore that folder from a backup, or start with an empty data folder", path = path.display())]
    MetadataMissing { path: PathBuf },
    /// The node ran alone on a copy of its data folder that was made before the other nodes joined.
    #[error("the data folder {path} is an old copy from before the cluster had other nodes, and they have newer data. Records that this node has accepted on the copy exist only in this folder, so keep it: to read them, run `millstream cluster accept-copy {path}` and start a node on it without --join and with another cluster.listener. If its partitions are offline, run `millstream cluster accept-loss` on that node. To return to the cluster, start node {node} with an empty data folder and --join", path = path.display())]
    OldCopy { path: PathBuf, node: BrokerId },
    /// A majority that included an undetected disk snapshot has overwritten entries that this node
    /// has committed.
    #[error("the other nodes have continued without changes that are committed in the data folder {path}, because one of them was restored from a snapshot while this node was away. Some acknowledged records may exist only in this folder, so keep it: Kafka's kafka-dump-log.sh reads its files. To return to the cluster, start node {node} with an empty data folder and --join", path = path.display())]
    Forked { path: PathBuf, node: BrokerId },
    /// This node was removed or replaced while it was paused or cut off.
    #[error(
        "node {node} was removed from its cluster, or a copy of its data folder has taken its id, so it stops. To add it again, start it with an empty data folder and --join"
    )]
    Removed { node: BrokerId },
    /// No address leads to a cluster that this node may join.
    #[error("can't join the cluster: {reason}")]
    NotJoined { reason: String },
    /// Another process uses the data folder.
    #[error("the data folder {path} is in use by another process; stop that process, or choose another folder", path = path.display())]
    FolderInUse { path: PathBuf },
    /// Another node is the controller.
    #[error("broker {leader} is the controller; send the request there")]
    NotLeader { leader: BrokerId },
    /// No controller is elected.
    #[error(
        "no controller was elected within {waited:?}; a majority of the quorum's nodes must be reachable"
    )]
    NoLeader { waited: Duration },
    /// The controller reaches less than a majority of the voters. The decision may still be
    /// committed.
    #[error(
        "the change is not confirmed after {waited:?}, because less than a majority of the nodes {voters} answers; start more of them, then check whether the change was made before you repeat it"
    )]
    NoMajority { waited: Duration, voters: String },
    /// Leadership was lost before the decision was committed. It may still be committed.
    #[error(
        "the controller changed before the decision was committed; it may or may not have been made: check before you repeat it"
    )]
    Unknown,
    /// Leadership was lost before the decision entered the log.
    #[error("the controller changed before the decision was made; try again")]
    Superseded,
    /// The quorum has stopped, by request or after a fatal error.
    #[error("the metadata quorum has stopped: {reason}")]
    Stopped { reason: String },
}

impl Error {
    /// Returns whether the controller is missing or can't store a decision for now. A start waits
    /// and repeats its idempotent command, because the cause is not on this node.
    #[must_use]
    pub const fn is_controller_unavailable(&self) -> bool {
        matches!(
            self,
            Self::NoLeader { .. }
                | Self::NoMajority { .. }
                | Self::Unknown
                | Self::ControllerFull { .. }
        )
    }

    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Refused(refused) => refused.kind(),
            Self::DiskFull { .. } | Self::ControllerFull { .. } => ErrorKind::Exhausted,
            Self::Disk { source, .. } if source.kind() == io::ErrorKind::StorageFull => {
                ErrorKind::Exhausted
            }
            Self::Disk { .. } | Self::NoLeader { .. } | Self::Superseded | Self::Stopped { .. } => {
                ErrorKind::Unavailable
            }
            Self::Corrupt { .. }
            | Self::Unrepairable { .. }
            | Self::MetadataMissing { .. }
            | Self::OldCopy { .. }
            | Self::Forked { .. } => ErrorKind::Corrupt,
            Self::NewerFormat { .. }
            | Self::WrongFolder { .. }
            | Self::NoClusterId { .. }
            | Self::NotJoined { .. } => ErrorKind::Invalid,
            Self::FolderInUse { .. } | Self::Removed { .. } => ErrorKind::Conflict,
            Self::NotLeader { .. } => ErrorKind::NotLeader,
            Self::Unknown | Self::NoMajority { .. } => ErrorKind::Timeout,
        }
    }
}

/// Returns the data folder of a file of the metadata.
fn data_folder(path: &Path) -> &Path {
    let is_metadata = |folder: &&Path| folder.ends_with(crate::lifecycle::service::FOLDER);
    let folder = path.parent().unwrap_or(path);
    Some(folder)
        .filter(is_metadata)
        .and_then(Path::parent)
        .unwrap_or(folder)
}

/// Adds the operation and the path to a disk error.
pub(crate) trait DiskContext<T> {
    fn disk_context(self, action: &'static str, path: &std::path::Path) -> Result<T, Error>;
}

impl<T> DiskContext<T> for io::Result<T> {
    fn disk_context(self, action: &'static str, path: &std::path::Path) -> Result<T, Error> {
        self.map_err(|source| Error::Disk {
            action,
            path: path.to_owned(),
            source,
        })
    }
}
