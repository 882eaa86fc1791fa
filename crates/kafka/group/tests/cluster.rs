//! A cluster in which a test creates, extends and deletes topics.

use millstream_group::{Cluster, ClusterWatch, GroupOverrides, Topic};
use millstream_types::TopicId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use uuid::Uuid;

#[derive(Clone, Default)]
struct ClusterState {
    version: u64,
    made: u128,
    topics: BTreeMap<String, Topic>,
    times: BTreeMap<String, GroupOverrides>,
}

/// A cluster for tests. Clones share their state.
#[derive(Clone, Default)]
pub struct TestCluster(Arc<Mutex<ClusterState>>);

impl TestCluster {
    /// Creates or replaces a topic.
    pub fn create_topic(&self, name: &str, partitions: i32) -> TopicId {
        let mut known = self.0.lock().unwrap();
        known.version += 1;
        known.made += 1;
        let id = TopicId(Uuid::from_u128(known.made));
        known
            .topics
            .insert(name.to_owned(), Topic { id, partitions });
        id
    }

    pub fn grow(&self, name: &str, partitions: i32) {
        let mut known = self.0.lock().unwrap();
        known.version += 1;
        known.topics.get_mut(name).unwrap().partitions = partitions;
    }

    pub fn delete(&self, name: &str) {
        let mut known = self.0.lock().unwrap();
        known.version += 1;
        known.topics.remove(name);
    }

    pub fn set_overrides(&self, group: &str, times: GroupOverrides) {
        self.0.lock().unwrap().times.insert(group.to_owned(), times);
    }
}

impl ClusterWatch for TestCluster {
    fn latest(&self) -> Arc<dyn Cluster> {
        Arc::new(self.0.lock().unwrap().clone())
    }
}

impl Cluster for ClusterState {
    fn version(&self) -> u64 {
        self.version
    }

    fn topic(&self, name: &str) -> Option<Topic> {
        self.topics.get(name).copied()
    }

    fn name_of(&self, id: TopicId) -> Option<String> {
        self.topics
            .iter()
            .find(|(_, topic)| topic.id == id)
            .map(|(name, _)| name.clone())
    }

    fn names(&self) -> Vec<String> {
        self.topics.keys().cloned().collect()
    }

    fn overrides_of(&self, group: &str) -> GroupOverrides {
        self.times.get(group).copied().unwrap_or_default()
    }
}
