//! The port to consumer groups, with its types.

use async_trait::async_trait;
use millstream_task::Error;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// A consumer group in a list.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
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
    /// Total lag in records, over all partitions that are assigned or have a committed offset.
    pub lag: i64,
    /// True if `lag` is an estimate.
    pub lag_estimated: bool,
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
    /// Partitions that are assigned or have a committed offset.
    pub offsets: Vec<GroupOffset>,
}

impl GroupDetail {
    /// Creates a group with these members and no offsets.
    #[must_use]
    pub fn new(row: GroupRow, members: Vec<GroupMember>) -> Self {
        Self {
            row: GroupRow {
                members: members.len(),
                ..row
            },
            member_details: members,
            offsets: Vec::new(),
        }
    }

    /// Sets the lags of the row from those of the partitions.
    pub fn add_up_lags(&mut self) {
        self.row.topics.clear();
        for one in &self.offsets {
            *self.row.topics.entry(one.topic.clone()).or_default() += one.lag.unwrap_or(0);
        }
        self.row.lag = self.row.topics.values().sum();
        // The topics of a group without commits and assignments are unknown.
        self.row.lag_estimated =
            self.offsets.is_empty() || self.offsets.iter().any(|one| one.lag_estimated);
    }
}

/// A member of a group.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct GroupMember {
    /// Member id.
    pub member_id: String,
    /// Client id.
    pub client_id: String,
    /// Host from which the client connects.
    pub client_host: String,
}

/// Position of a group in one partition.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct GroupOffset {
    /// Topic name.
    pub topic: String,
    /// Partition number.
    pub partition: i32,
    /// Committed offset: the next one to read. Null without a commit.
    pub offset: Option<i64>,
    /// High watermark; null if the topic does not exist.
    pub high_watermark: Option<i64>,
    /// Records that a read_committed consumer gets from `offset` on, or all without a commit.
    pub lag: Option<i64>,
    /// True if `lag` is an estimate.
    pub lag_estimated: bool,
    /// Id of the member to which the partition is assigned.
    pub member: Option<String>,
}

/// Options of a group.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GroupOptions {
    /// Values by Kafka's names. In a request, null restores the default.
    pub configs: BTreeMap<String, Option<String>>,
}

#[async_trait]
pub trait Groups: Send + Sync + 'static {
    /// Describes all groups, sorted by id.
    async fn describe_all(&self) -> Result<Vec<GroupDetail>, Error>;
    async fn describe(&self, group: &str) -> Result<GroupDetail, Error>;
    /// Changes options of a group, which need not exist. Returns all options that are set.
    async fn alter(&self, group: &str, change: GroupOptions) -> Result<GroupOptions, Error>;
    /// Deletes a group, which must have no members.
    async fn delete(&self, group: &str) -> Result<(), Error>;
}
