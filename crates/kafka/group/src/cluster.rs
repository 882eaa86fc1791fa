//! Cluster state that groups need: topics with their partitions, and group configs.

use millstream_types::TopicId;
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Topic {
    pub id: TopicId,
    /// Number of partitions.
    pub partitions: i32,
}

/// Group configs, where they differ from the broker's defaults.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GroupOverrides {
    /// `consumer.session.timeout.ms`.
    pub session_timeout_ms: Option<i32>,
    /// `consumer.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: Option<i32>,
    /// `share.session.timeout.ms`.
    pub share_session_timeout_ms: Option<i32>,
    /// `share.heartbeat.interval.ms`.
    pub share_heartbeat_interval_ms: Option<i32>,
    /// `consumer.assignment.interval.ms`.
    pub assignment_interval_ms: Option<i32>,
    /// `share.assignment.interval.ms`.
    pub share_assignment_interval_ms: Option<i32>,
}

/// Source of the current cluster state. Each decision takes one snapshot, so that the state does
/// not change within it.
pub trait ClusterWatch: Send + Sync + 'static {
    /// Current snapshot.
    fn latest(&self) -> Arc<dyn Cluster>;
}

/// A cluster state that never changes.
impl<C: Cluster + Clone> ClusterWatch for C {
    fn latest(&self) -> Arc<dyn Cluster> {
        Arc::new(self.clone())
    }
}

/// Snapshot of the cluster state.
pub trait Cluster: Send + Sync + 'static {
    /// Incremented whenever the state may have changed.
    fn version(&self) -> u64;
    fn topic(&self, name: &str) -> Option<Topic>;
    fn name_of(&self, id: TopicId) -> Option<String>;
    /// Names of all topics.
    fn names(&self) -> Vec<String>;
    /// Group configs of one group.
    fn overrides_of(&self, group: &str) -> GroupOverrides;
}

/// A cluster without topics and group configs.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoTopics;

impl Cluster for NoTopics {
    fn version(&self) -> u64 {
        0
    }

    fn topic(&self, _: &str) -> Option<Topic> {
        None
    }

    fn name_of(&self, _: TopicId) -> Option<String> {
        None
    }

    fn names(&self) -> Vec<String> {
        Vec::new()
    }

    fn overrides_of(&self, _: &str) -> GroupOverrides {
        GroupOverrides::default()
    }
}
