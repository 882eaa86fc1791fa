//! The port to links, which copy other clusters, with its types.

use async_trait::async_trait;
use millstream_metadata::access::Acl;
use millstream_task::Error;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The topics, groups and schemas of a link.
#[derive(Debug, Clone, Default, Serialize, ToSchema)]
pub struct LinkReport {
    /// Offsets up to the high watermarks of the source; null if unknown.
    pub lag: Option<u64>,
    pub topics: Vec<LinkTopic>,
    pub groups: Vec<LinkGroup>,
    /// Number of subjects in the source's schema registry; null if the link reads none.
    pub subjects: Option<usize>,
    /// Conditions that need attention, each with its remedy.
    pub warnings: Vec<String>,
}

/// A topic of a link.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct LinkTopic {
    pub topic: String,
    pub state: LinkTopicState,
    pub partitions: usize,
    /// Offsets up to the high watermarks of the source; null if unknown.
    pub lag: Option<u64>,
    /// Offsets that the source has beyond those of the promotion.
    pub late_offsets: u64,
    /// Cause of the state, or a current error.
    pub reason: Option<String>,
    /// Options of the source's topic that are not copied.
    pub options_left_out: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LinkTopicState {
    /// The topic follows the source, and is read-only.
    Copying,
    /// The source differs from the copy.
    Stopped,
    /// The link has not created the topic.
    NotCopied,
    /// The topic is writable.
    Promoted,
}

/// A consumer group of a link's source.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct LinkGroup {
    pub group: String,
    pub state: LinkGroupState,
    /// Number of members in the source.
    pub source_members: usize,
    /// Number of members in this cluster.
    pub members: usize,
    /// Cause of the state, or a limit of the copy.
    pub reason: Option<String>,
    #[serde(skip)]
    pub cause: Option<LinkGroupCause>,
}

/// A reason of a [`LinkGroup`] that decides whether the link warns of the group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkGroupCause {
    /// The group has no offsets in the topics of the link.
    Unrelated,
    /// The link can't tell which offsets are right, so consumers could skip records here.
    Unclear,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LinkGroupState {
    /// The group is empty in the source, and its offsets are equal.
    Ready,
    /// The group runs here, or has committed here.
    Moved,
    /// The group is empty in the source, and its offsets are not equal yet.
    Behind,
    /// The group has members in the source.
    Active,
    /// The group has members in both clusters.
    Both,
    /// Some or all of its offsets are not copied.
    NotCopied,
}

/// Request to make linked topics writable.
#[derive(Debug, Clone, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PromotionRequest {
    /// Topics to promote; all linked topics if empty.
    #[serde(default)]
    pub topics: Vec<String>,
    /// Promotes at once, without the records that are not copied yet.
    #[serde(default)]
    pub force: bool,
    /// Longest wait for the last records, at most 600. The default is 60.
    #[serde(default)]
    pub timeout_seconds: Option<u64>,
}

/// Outcome of a promotion.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct Promotion {
    /// Name of the link.
    pub name: String,
    pub promoted: Vec<PromotedTopic>,
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct PromotedTopic {
    pub topic: String,
    /// Offset of the next record in each partition.
    pub end_offsets: Vec<i64>,
}

/// Preview or outcome of the copy of ACLs.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct AclCopy {
    pub applied: bool,
    pub acls: Vec<LinkAcl>,
    /// Users in the ACLs who have no password here. Kafka never returns passwords.
    pub users_to_create: Vec<String>,
    pub warnings: Vec<String>,
}

/// An ACL of a link's source.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct LinkAcl {
    pub principal: String,
    pub host: String,
    pub permission: String,
    pub operation: String,
    pub resource_type: String,
    pub pattern_type: String,
    /// Name or prefix of the resources.
    pub name: String,
    pub state: AclState,
    /// Cause of the state `unsupported`.
    pub reason: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AclState {
    New,
    Exists,
    Unsupported,
}

/// Port to the links that this node owns. The routes check the rights.
#[async_trait]
pub trait Links: Send + Sync + 'static {
    /// Describes a link. Of one that does not run here, it knows only the topics.
    fn report(&self, link: &str) -> LinkReport;
    async fn promote(&self, link: &str, request: PromotionRequest) -> Result<Promotion, Error>;
    /// Compares the ACLs of the source with ours. Returns the preview and the new ACLs, of which
    /// those that deny come first.
    async fn compare_acls(&self, link: &str) -> Result<(AclCopy, Vec<Acl>), Error>;
}
