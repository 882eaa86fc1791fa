//! The port to consumer groups, with its types.

use async_trait::async_trait;
use millstream_task::Error;
use serde::Serialize;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// A consumer group in a list.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct GroupRow {
    /// Group id.
    pub group: String,
    /// Group state, with Kafka's names.
    pub state: String,
    /// Protocol type; `consumer` for groups of consumers.
    pub protocol_type: String,
    /// Group protocol: `classic` or `consumer` (KIP-848).
    pub group_type: String,
    /// Number of members.
    pub members: usize,
    /// Total lag in records, over all partitions with a committed offset.
    pub lag: i64,
    /// Lag by topic.
    pub topics: BTreeMap<String, i64>,
}

/// A consumer group with its members and offsets.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct GroupDetail {
    #[serde(flatten)]
    pub row: GroupRow,
    /// Members of the group.
    pub member_details: Vec<GroupMember>,
    /// Committed offsets.
    pub offsets: Vec<GroupOffset>,
}

/// A member of a group.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct GroupMember {
    /// Member id.
    pub member_id: String,
    /// Client id.
    pub client_id: String,
    /// Host from which the client connects.
    pub client_host: String,
}

/// Committed offset of a group in one partition.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct GroupOffset {
    /// Topic name.
    pub topic: String,
    /// Partition number.
    pub partition: i32,
    /// Committed offset: the next one to read.
    pub offset: i64,
    /// High watermark; null if the topic does not exist.
    pub high_watermark: Option<i64>,
    /// Lag: the high watermark minus the committed offset.
    pub lag: Option<i64>,
    /// Id of the member to which the partition is assigned.
    pub member: Option<String>,
}

#[async_trait]
pub trait Groups: Send + Sync + 'static {
    async fn list(&self) -> Result<Vec<GroupRow>, Error>;
    async fn describe(&self, group: &str) -> Result<GroupDetail, Error>;
    /// Deletes a group, which must have no members.
    async fn delete(&self, group: &str) -> Result<(), Error>;
}
