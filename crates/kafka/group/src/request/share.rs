//! Requests to share groups (KIP-932), and their requests to the share coordinator.

use crate::Error;
use crate::consumer::member::{JOIN_EPOCH, LEAVE_EPOCH, MemberMetadata, Partitions};
use crate::request::PartitionResult;
use millstream_types::TopicId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// ShareGroupHeartbeat. `None` means unchanged since the member's last request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareHeartbeatRequest {
    pub group: String,
    /// Member id, which the member generates.
    pub member: String,
    /// Member epoch; 0 to join, -1 to leave.
    pub epoch: i32,
    pub rack: Option<String>,
    /// Topics subscribed to by name.
    pub topics: Option<BTreeSet<String>>,
    /// Client id of the request header.
    pub client_id: String,
    /// Client address in Kafka's format (`/127.0.0.1`).
    pub client_host: String,
}

impl ShareHeartbeatRequest {
    pub(crate) const fn leaves(&self) -> bool {
        self.epoch == LEAVE_EPOCH
    }

    /// Checks that the fields are consistent.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let wrong = if self.member.is_empty() {
            Some("the member id is empty")
        } else if self.group.is_empty() {
            Some("the group id is empty")
        } else if self.rack.as_ref().is_some_and(String::is_empty) {
            Some("the rack is empty: omit it or set a value")
        } else if self.epoch == JOIN_EPOCH && self.topics.as_ref().is_none_or(BTreeSet::is_empty) {
            Some("a joining member must subscribe to topics")
        } else if self.epoch < LEAVE_EPOCH {
            Some("the member epoch is below -1")
        } else {
            None
        };
        wrong.map_or(Ok(()), |why| {
            Err(Error::InvalidRequest {
                group: self.group.clone(),
                why,
            })
        })
    }

    /// Member data after this request.
    pub(crate) fn updated(&self, before: &MemberMetadata) -> MemberMetadata {
        MemberMetadata {
            rack: self.rack.clone().or_else(|| before.rack.clone()),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            topics: self.topics.clone().unwrap_or_else(|| before.topics.clone()),
            ..MemberMetadata::default()
        }
    }
}

/// AlterShareGroupOffsets: new start offsets, by topic name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterShares {
    /// The group. It is created if it does not exist.
    pub group: String,
    /// Start offset of each partition, in the order of the request.
    pub topics: Vec<(String, Vec<(i32, i64)>)>,
}

/// Result of AlterShareGroupOffsets for one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlteredTopic {
    pub name: String,
    /// Topic id, or `None` for an unknown topic.
    pub id: Option<TopicId>,
    /// Results in the order of the request.
    pub partitions: Vec<PartitionResult>,
}

/// Result of DeleteShareGroupOffsets for one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeletedTopic {
    pub name: String,
    /// Topic id, or `None` for an unknown topic.
    pub id: Option<TopicId>,
    pub result: Result<(), Error>,
}

/// Start offset of a share group's partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShareStart {
    pub topic: TopicId,
    pub partition: i32,
    /// First offset that is not completed, or -1 if the partition leader must determine it.
    pub start: i64,
}

/// Request to the share coordinator for a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PersisterRequest {
    /// Initialize partitions, then report the result ([`crate::Shard::persister_completed`]).
    Initialize {
        group: Arc<str>,
        /// Epoch of the new state.
        state_epoch: i32,
        starts: Vec<ShareStart>,
    },
    /// Delete the state of partitions, then report the result.
    Delete {
        group: Arc<str>,
        partitions: Partitions,
    },
    /// Delete the state of partitions of deleted topics, without a report.
    Forget {
        group: Arc<str>,
        partitions: Partitions,
    },
}

/// Result of a request to the share coordinator.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PersisterResponse {
    /// Successful partitions.
    pub done: Partitions,
    /// Failed partitions with their errors.
    pub failed: BTreeMap<TopicId, BTreeMap<i32, Error>>,
}
