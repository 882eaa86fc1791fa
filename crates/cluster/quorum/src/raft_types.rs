//! Type parameters of the Raft library.

use crate::raft_runtime::Tokio;
use millstream_metadata::Record;
use millstream_types::{BrokerId, DirectoryId};
use openraft::impls::leader_id_std;
use openraft::rt::deterministic_rng::DeterministicRng;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// Id of a quorum member: a node *and its data folder*. A node that lost its disk returns as a new
/// member, not as a voter that has forgotten its votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaId {
    pub node: BrokerId,
    pub directory: DirectoryId,
}

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.node, self.directory)
    }
}

/// Error for a text that is not a [`ReplicaId`].
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not a quorum member id of the form NODE@DIRECTORY")]
pub struct InvalidReplicaId(String);

impl FromStr for ReplicaId {
    type Err = InvalidReplicaId;

    fn from_str(text: &str) -> Result<Self, InvalidReplicaId> {
        let parse = || {
            let (node, directory) = text.split_once('@')?;
            Some(Self {
                node: BrokerId(node.parse().ok()?),
                directory: directory.parse().ok()?,
            })
        };
        parse().ok_or_else(|| InvalidReplicaId(text.to_owned()))
    }
}

/// Serialized as text, because it is the key of maps that are stored as JSON.
impl Serialize for ReplicaId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ReplicaId {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}

/// Address of a quorum member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// `HOST:PORT` of its node-to-node listener, or empty.
    pub address: String,
}

/// Payload of a log entry: the records of one decision, and the term of the controller that made
/// it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Proposal {
    /// Term of the controller. The records are valid only in an entry of the same term, because
    /// they depend on the image of that controller.
    pub term: u64,
    /// Records, which are applied all together or not at all.
    #[serde(with = "shared")]
    pub records: Arc<Vec<Record>>,
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} records of term {}", self.records.len(), self.term)
    }
}

/// Result of applying an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The records were applied to the image.
    Applied,
    /// The entry is from a controller whose term had ended. Nothing was changed.
    Stale,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

mod shared {
    use super::{Arc, Deserialize, Record, Serialize};

    pub(super) fn serialize<S: serde::Serializer>(
        records: &Arc<Vec<Record>>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        records.as_ref().serialize(to)
    }

    pub(super) fn deserialize<'de, D: serde::Deserializer<'de>>(
        from: D,
    ) -> Result<Arc<Vec<Record>>, D::Error> {
        Vec::deserialize(from).map(Arc::new)
    }
}

// The library's random numbers (election timeouts) come from a seed that `Service::start` takes
// from the runtime's random port. Its timers are tokio timers, which a simulation can pause. Its
// tasks run on the caller's tokio runtime and end with `Raft::shutdown`. They are the only tasks
// that `runtime::Tasks` does not own.

openraft::declare_raft_types!(
    /// Type parameters of the Raft library.
    pub TypeConfig:
        D = Proposal,
        R = Outcome,
        NodeId = ReplicaId,
        Node = Peer,
        Term = u64,
        LeaderId = leader_id_std::LeaderId<u64, ReplicaId>,
        AsyncRuntime = DeterministicRng<Tokio>,
);

/// Runtime of the Raft library with seeded random numbers.
pub(crate) type RaftRuntime = DeterministicRng<Tokio>;
pub(crate) type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
pub(crate) type Payload = openraft::type_config::alias::EntryPayloadOf<TypeConfig>;
pub(crate) type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
pub(crate) type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, bytes::Bytes>;

/// Creates the log id of `index` in `term`.
pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new_term_index(term, index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    /// The library's storage test suite numbers its members.
    impl From<u64> for ReplicaId {
        fn from(number: u64) -> Self {
            let node = BrokerId(i32::try_from(number).unwrap());
            Self {
                node,
                directory: DirectoryId(Uuid::from_u128(u128::from(number))),
            }
        }
    }

    #[test]
    fn a_members_id_survives_as_text() {
        let id = ReplicaId::from(7);
        assert_eq!(id.to_string().parse::<ReplicaId>().unwrap(), id);
        assert!("7".parse::<ReplicaId>().is_err());
        assert!("x@AAAAAAAAAAAAAAAAAAAAAA".parse::<ReplicaId>().is_err());
    }
}
