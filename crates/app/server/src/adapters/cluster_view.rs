//! Topics, brokers and options for the group coordinator, from the metadata that this node has
//! applied.

use millstream_coordinator::group::{Cluster, ClusterWatch, GroupOverrides, Topic};
use millstream_metadata::Image;
use millstream_quorum::Handle as Quorum;
use millstream_types::TopicId;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::watch;

/// Cached view of the latest metadata image.
pub struct ClusterView(Mutex<CachedCluster>);

struct CachedCluster {
    metadata: watch::Receiver<Arc<Image>>,
    latest: Arc<Snapshot>,
}

/// Data of one image, and the number of images before it.
struct Snapshot {
    image: Arc<Image>,
    version: u64,
}

impl ClusterView {
    /// Creates the view from the metadata of `quorum`.
    #[must_use]
    pub fn new(quorum: &Quorum) -> Self {
        let mut metadata = quorum.watch();
        let image = metadata.borrow_and_update().clone();
        Self(Mutex::new(CachedCluster {
            metadata,
            latest: Arc::new(Snapshot { image, version: 0 }),
        }))
    }
}

impl ClusterWatch for ClusterView {
    fn latest(&self) -> Arc<dyn Cluster> {
        let mut cached = self.0.lock();
        let cached = &mut *cached;
        // `has_changed` fails after the quorum has stopped; the metadata then no longer changes.
        if cached.metadata.has_changed().unwrap_or(false) {
            let image = cached.metadata.borrow_and_update().clone();
            cached.latest = Arc::new(Snapshot {
                image,
                version: cached.latest.version + 1,
            });
        }
        cached.latest.clone()
    }
}

impl Cluster for Snapshot {
    fn version(&self) -> u64 {
        self.version
    }

    fn topic(&self, name: &str) -> Option<Topic> {
        let topic = self.image.topic_named(name)?;
        Some(Topic {
            id: topic.id,
            partitions: i32::try_from(topic.partitions.len()).ok()?,
        })
    }

    fn name_of(&self, id: TopicId) -> Option<String> {
        self.image.topic(id).map(|topic| topic.name.to_string())
    }

    fn names(&self) -> Vec<String> {
        self.image
            .topics()
            .map(|topic| topic.name.to_string())
            .collect()
    }

    fn overrides_of(&self, group: &str) -> GroupOverrides {
        let group_option = |name: &str| {
            self.image
                .group_config(group)?
                .get(name)?
                .trim()
                .parse()
                .ok()
        };
        // The assignment intervals are the only group options of the broker that can change at
        // runtime.
        let broker_option = |name: &str| {
            self.image
                .broker_option(self.image.node()?, name)?
                .trim()
                .parse()
                .ok()
        };
        let interval = |kind: &str| {
            group_option(&format!("{kind}.assignment.interval.ms"))
                .or_else(|| broker_option(&format!("group.{kind}.assignment.interval.ms")))
        };
        GroupOverrides {
            session_timeout_ms: group_option("consumer.session.timeout.ms"),
            heartbeat_interval_ms: group_option("consumer.heartbeat.interval.ms"),
            share_session_timeout_ms: group_option("share.session.timeout.ms"),
            share_heartbeat_interval_ms: group_option("share.heartbeat.interval.ms"),
            assignment_interval_ms: interval("consumer"),
            share_assignment_interval_ms: interval("share"),
        }
    }
}
