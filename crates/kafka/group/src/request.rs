//! Requests to a group and their responses: Kafka's messages without their wire versions.

mod consumer;
mod share;

pub use consumer::{
    ConsumerDescription, ConsumerHeartbeatRequest, DescribedConsumer, HeartbeatResponse,
};
pub use share::{
    AlterShares, AlteredTopic, DeletedTopic, PersisterRequest, PersisterResponse,
    ShareHeartbeatRequest, ShareStart,
};

use crate::GroupState;
use bytes::Bytes;
use millstream_types::{LeaderEpoch, Offset, TopicId};
use serde::{Deserialize, Serialize};

/// Member id in requests of members without one.
pub const UNKNOWN_MEMBER: &str = "";

/// Assignor that a member supports, with its subscription.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Protocol {
    /// Name of the assignor.
    pub name: String,
    /// Subscription, opaque to the group.
    pub metadata: Bytes,
}

/// JoinGroup.
#[derive(Debug, Clone)]
pub struct JoinRequest {
    pub group: String,
    /// Member id, empty at the first join.
    pub member: String,
    /// `group.instance.id` of a static member.
    pub instance: Option<String>,
    /// Client id of the request header.
    pub client_id: String,
    /// Client address in Kafka's format (`/127.0.0.1`).
    pub client_host: String,
    /// `consumer`, `connect` and others.
    pub protocol_type: String,
    /// Supported protocols, in order of preference.
    pub protocols: Vec<Protocol>,
    pub session_timeout_ms: i32,
    /// Rebalance timeout. Version 0 has none and uses the session timeout.
    pub rebalance_timeout_ms: i32,
    /// Version 4 and later: a dynamic member without an id gets one and must join again.
    pub requires_known_member: bool,
    /// Version 9 and later: a static leader that returns can be told to skip the assignment.
    pub supports_skipping_assignment: bool,
    /// 128 random bits for a new member id.
    pub random: u128,
}

/// A member in the leader's join response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinedMember {
    pub member: String,
    /// Instance id of a static member.
    pub instance: Option<String>,
    /// Subscription under the selected protocol.
    pub metadata: Bytes,
}

/// Response to a successful join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinResponse {
    pub generation: i32,
    pub protocol_type: Option<String>,
    /// Selected protocol.
    pub protocol: Option<String>,
    /// Member id of the leader.
    pub leader: String,
    /// Member id of the member that joined.
    pub member: String,
    /// Tells the leader not to assign partitions again.
    pub skip_assignment: bool,
    /// All members, only in the leader's response.
    pub members: Vec<JoinedMember>,
}

/// Response to a failed join, with the member id that Kafka returns beside the error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{error}")]
pub struct JoinRefused {
    /// Member id in the response.
    pub member: String,
    pub error: crate::Error,
}

/// SyncGroup.
#[derive(Debug, Clone)]
pub struct SyncRequest {
    pub group: String,
    pub member: String,
    /// Instance id of a static member.
    pub instance: Option<String>,
    pub generation: i32,
    /// Protocol type that the member expects (version 5 and later).
    pub protocol_type: Option<String>,
    /// Protocol that the member expects (version 5 and later).
    pub protocol: Option<String>,
    /// Assignments by member id, only from the leader.
    pub assignments: Vec<(String, Bytes)>,
}

/// Response to a successful sync.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncResponse {
    pub protocol_type: Option<String>,
    pub protocol: Option<String>,
    /// Assignment of this member.
    pub assignment: Bytes,
}

/// Heartbeat.
#[derive(Debug, Clone)]
pub struct HeartbeatRequest {
    pub group: String,
    pub member: String,
    /// Instance id of a static member.
    pub instance: Option<String>,
    pub generation: i32,
}

/// One member in a LeaveGroup request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeavingMember {
    /// Member id, or empty when an administrator removes a static member by its instance id.
    pub member: String,
    /// Instance id of a static member.
    pub instance: Option<String>,
}

/// LeaveGroup.
#[derive(Debug, Clone)]
pub struct LeaveRequest {
    pub group: String,
    pub members: Vec<LeavingMember>,
}

/// Result for one leaving member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaveResult {
    /// Member id of the request.
    pub member: String,
    /// Instance id of the request.
    pub instance: Option<String>,
    pub result: Result<(), crate::Error>,
}

/// Values per partition, grouped by topic name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ByTopic<T> {
    /// Name of the topic. Kafka's layout stores offsets under it.
    pub topic: String,
    pub partitions: Vec<T>,
}

/// One offset to commit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetCommit {
    pub partition: i32,
    /// Next offset that the group reads.
    pub offset: Offset,
    /// Leader epoch of the last record read.
    pub leader_epoch: LeaderEpoch,
    /// Metadata text of the client.
    pub metadata: String,
    /// Topic id if the request has one, otherwise [`TopicId::ZERO`].
    pub topic_id: TopicId,
}

/// OffsetCommit.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CommitRequest {
    pub group: String,
    /// Member id, empty for commits without membership.
    pub member: String,
    /// Instance id of a static member.
    pub instance: Option<String>,
    /// Generation or member epoch, negative for commits without membership.
    pub generation: i32,
    /// Set if the request version has member epochs (version 9 and later).
    pub has_member_epoch: bool,
    /// Retention time of the offsets, in versions 2 to 4.
    pub retention_ms: Option<i64>,
    pub topics: Vec<ByTopic<OffsetCommit>>,
}

impl CommitRequest {
    /// Commit of a client that does not use the group's membership.
    #[must_use]
    pub fn without_member(group: &str, topics: Vec<ByTopic<OffsetCommit>>) -> Self {
        Self {
            group: group.to_owned(),
            member: UNKNOWN_MEMBER.to_owned(),
            instance: None,
            generation: -1,
            has_member_epoch: true,
            retention_ms: None,
            topics,
        }
    }
}

/// Result for one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionResult {
    pub partition: i32,
    pub result: Result<(), crate::Error>,
}

/// OffsetFetch for one group.
#[derive(Debug, Clone)]
pub struct FetchRequest {
    pub group: String,
    /// Member id and member epoch, if the request has them.
    pub member: Option<(String, i32)>,
    /// Requested partitions, or `None` for all with an offset.
    pub topics: Option<Vec<ByTopic<i32>>>,
    /// Refuses offsets that an open transaction may change.
    pub require_stable: bool,
}

/// One committed offset in a response. Offset and leader epoch are -1 if nothing was committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedOffset {
    pub partition: i32,
    /// Next offset to read, or [`Offset::NONE`].
    pub offset: Offset,
    /// Leader epoch of the last record read.
    pub leader_epoch: LeaderEpoch,
    /// Metadata text of the client.
    pub metadata: String,
    /// Set if an open transaction may change the offset and the request refuses such offsets.
    /// Offset and leader epoch are -1.
    pub is_unstable: bool,
}

/// OffsetDelete.
#[derive(Debug, Clone)]
pub struct OffsetDeleteRequest {
    pub group: String,
    pub topics: Vec<ByTopic<i32>>,
}

/// One member of a described group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedMember {
    pub member: String,
    /// Instance id of a static member.
    pub instance: Option<String>,
    pub client_id: String,
    pub client_host: String,
    /// Subscription, empty unless the group is stable.
    pub metadata: Bytes,
    /// Assignment. During a rebalance it is the previous one.
    pub assignment: Bytes,
}

/// Response to DescribeGroups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    pub group: String,
    pub state: GroupState,
    /// Protocol type, or empty.
    pub protocol_type: String,
    /// Protocol, empty unless the group is stable.
    pub protocol: String,
    pub generation: i32,
    /// Members, sorted by id.
    pub members: Vec<DescribedMember>,
}

/// Filters of ListGroups. An empty list matches everything. Names are case-insensitive.
#[derive(Debug, Clone, Default)]
pub struct ListFilter {
    /// Names of states.
    pub states: Vec<String>,
    /// Names of group types (`classic`, `consumer`, `share`).
    pub types: Vec<String>,
}

/// Type of a group, as in ListGroups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupType {
    /// Group of the classic protocol.
    Classic,
    /// Group of the consumer protocol (KIP-848).
    Consumer,
    /// Share group (KIP-932).
    Share,
}

impl GroupType {
    /// Kafka's name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
        }
    }
}

/// One group in the response to ListGroups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub group: String,
    /// Protocol type, or empty.
    pub protocol_type: String,
    pub state: GroupState,
    pub group_type: GroupType,
}
