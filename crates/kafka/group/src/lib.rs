//! Consumer groups as pure decisions: the classic protocol, the consumer protocol (KIP-848), share
//! groups (KIP-932, [`share`]), committed offsets, and Kafka's record layouts for all of them.
//!
//! The caller passes requests, the time and random numbers, and performs the returned [`Effects`]:
//! records to write and responses to send. [`Shard`] is the entry point. It holds all groups of one
//! partition of `__consumer_offsets`.

mod classic;
mod cluster;
mod config;
mod consumer;
mod context;
mod effects;
mod error;
mod group;
pub mod layout;
mod member;
mod offsets;
mod request;
mod reserved;
mod shard;
pub mod share;
mod state;
pub mod subscription;
mod timers;

pub use cluster::{Cluster, ClusterWatch, GroupOverrides, NoTopics, Topic};
pub use config::{Config, ConsumerConfig, Migration, ShareConfig, UnknownMigrationPolicy};
pub use consumer::assignor::{Assignor, GroupSpec, Subscriber};
pub use consumer::member::{
    ClassicMember, Current, JOIN_EPOCH, LEAVE_EPOCH, MemberMetadata, MemberState, Owned,
    Partitions, STATIC_LEAVE_EPOCH,
};
pub use consumer::regex::{RegexMatches, Resolve, TopicFilter, resolve};
pub use consumer::stored::{
    ConsumerChange, GroupEpoch, Resolved, ShareTopics, SharedTopic, TargetEpoch,
};
pub use effects::{Effects, Producer, Reply, Write, WriteError};
pub use error::Error;
pub use layout::Change;
pub use millstream_record::StoredRecord;
pub use millstream_types::{Now, Ticket, Waiter};
pub use request::{
    AlterShares, AlteredTopic, ByTopic, CommitRequest, ConsumerDescription,
    ConsumerHeartbeatRequest, DeletedTopic, DescribedConsumer, DescribedMember, Description,
    FetchRequest, FetchedOffset, GroupType, HeartbeatRequest, HeartbeatResponse, JoinRefused,
    JoinRequest, JoinResponse, JoinedMember, LeaveRequest, LeaveResult, LeavingMember, ListFilter,
    Listed, OffsetCommit, OffsetDeleteRequest, PartitionResult, PersisterRequest,
    PersisterResponse, Protocol, ShareHeartbeatRequest, ShareStart, SyncRequest, SyncResponse,
    UNKNOWN_MEMBER,
};
pub use reserved::deployment_of;
pub use shard::Shard;
pub use state::GroupState;
