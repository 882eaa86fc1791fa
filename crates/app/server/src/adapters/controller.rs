//! Implements the coordinator's port to the controller, and tells the coordinator when this node
//! gains or loses leadership of its partitions.

use async_trait::async_trait;
use millstream_coordinator::{Controller, ControllerError, CoordinatorLog, Handle as Coordinator};
use millstream_metadata::producer_ids::AllocateBlock;
use millstream_metadata::topics::{Create, Ensure, Layout};
use millstream_metadata::{AUTOMATIC, Image};
use millstream_partition::{PartitionHandle, Partitions};
use millstream_quorum::{Error as QuorumError, Handle as Quorum};
use millstream_router::new_topic_id;
use millstream_runtime::Runtime;
use millstream_types::internal_topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use millstream_types::{BrokerEpoch, LeaderEpoch, PartitionIndex, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// Kafka's segment size for internal topics. Small segments keep compaction cheap.
const INTERNAL_SEGMENT_BYTES: (&str, &str) = ("segment.bytes", "104857600");

/// Implements the coordinator's port to the controller with the metadata quorum.
pub struct QuorumController {
    pub quorum: Quorum,
    /// Source of new topic ids.
    pub runtime: Runtime,
    /// `offsets.topic.num.partitions`.
    pub offsets_partitions: i32,
    /// `transaction.state.log.num.partitions`.
    pub transactions_partitions: i32,
    /// `share.coordinator.state.topic.num.partitions`.
    pub share_states_partitions: i32,
}

/// Options for a new internal topic, the same as in Kafka. The share coordinator deletes old
/// records of its topic itself.
fn internal_options(topic: &str) -> &'static [(&'static str, &'static str)] {
    match topic {
        SHARE_STATE_TOPIC => &[
            ("cleanup.policy", "delete"),
            ("compression.type", "producer"),
            INTERNAL_SEGMENT_BYTES,
            ("retention.ms", "-1"),
        ],
        TRANSACTIONS_TOPIC => &[
            ("cleanup.policy", "compact"),
            ("compression.type", "uncompressed"),
            INTERNAL_SEGMENT_BYTES,
            ("unclean.leader.election.enable", "false"),
        ],
        _ => &[
            ("cleanup.policy", "compact"),
            ("compression.type", "producer"),
            INTERNAL_SEGMENT_BYTES,
        ],
    }
}

/// Options for a topic that a metadata repair recreates. Internal topics need their special
/// options.
#[must_use]
pub fn options_of_lost_topic(topic: &str) -> &'static [(&'static str, &'static str)] {
    match topic {
        OFFSETS_TOPIC | TRANSACTIONS_TOPIC | SHARE_STATE_TOPIC => internal_options(topic),
        _ => &[],
    }
}

fn controller_error(what: &'static str, error: &QuorumError) -> ControllerError {
    ControllerError {
        what,
        why: error.to_string(),
        kind: error.kind(),
    }
}

#[async_trait]
impl Controller for QuorumController {
    fn internal_topic(&self, name: &str) -> Option<i32> {
        self.quorum
            .image()
            .topic_named(name)
            .and_then(|topic| i32::try_from(topic.partitions.len()).ok())
    }

    async fn ensure_internal_topic(&self, name: &str) -> Result<i32, ControllerError> {
        if let Some(partitions) = self.internal_topic(name) {
            return Ok(partitions);
        }
        let set = internal_options(name);
        let create = Create {
            name: name.to_owned(),
            id: new_topic_id(&self.runtime),
            layout: Layout::Counts {
                partitions: match name {
                    TRANSACTIONS_TOPIC => self.transactions_partitions,
                    SHARE_STATE_TOPIC => self.share_states_partitions,
                    _ => self.offsets_partitions,
                },
                replication_factor: AUTOMATIC,
                draw: self.runtime.random.next_u64(),
            },
            configs: set
                .iter()
                .map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned())))
                .collect(),
            validate_only: false,
        };
        // Concurrent calls are possible: the second call waits until the first has created the
        // topic.
        let created = self.quorum.ask(Ensure(create)).await;
        created
            .map(|created| created.partitions)
            .map_err(|error| controller_error("create an internal topic", &error))
    }

    async fn allocate_producer_ids(&self) -> Result<Range<i64>, ControllerError> {
        let broker = self.quorum.node_id();
        let epoch = self.quorum.broker_epoch().unwrap_or(BrokerEpoch::NONE);
        let block = self.quorum.ask(AllocateBlock { broker, epoch }).await;
        block.map_err(|error| controller_error("allocate producer ids", &error))
    }
}

/// Tells the coordinator which partitions of its topics this node leads and which topics were
/// deleted, until the node stops.
pub async fn track_leadership(quorum: Quorum, partitions: Partitions, coordinator: Coordinator) {
    let mut images = quorum.watch();
    let mut changes = partitions.changes();
    let mut led = BTreeMap::new();
    let mut led_txn = BTreeMap::new();
    let mut led_shares = BTreeMap::new();
    let mut known = quorum.image();
    loop {
        let image = images.borrow_and_update().clone();
        changes.borrow_and_update();
        let offsets = LeadershipCallbacks {
            elected: &|index, log| coordinator.elected(index, log),
            resigned: &|index| coordinator.resigned(index),
        };
        offsets.notify_changes(led_partitions(&partitions, &image, OFFSETS_TOPIC), &mut led);
        let transactions = LeadershipCallbacks {
            elected: &|index, log| coordinator.txn_elected(index, log),
            resigned: &|index| coordinator.txn_resigned(index),
        };
        transactions.notify_changes(
            led_partitions(&partitions, &image, TRANSACTIONS_TOPIC),
            &mut led_txn,
        );
        let shares = LeadershipCallbacks {
            elected: &|index, log| coordinator.share_elected(index, log),
            resigned: &|index| coordinator.share_resigned(index),
        };
        shares.notify_changes(
            led_partitions(&partitions, &image, SHARE_STATE_TOPIC),
            &mut led_shares,
        );
        let changed = image.changed_topics(&known).into_iter();
        let removed = changed.filter(|one| one.after.is_none() && **one.name != *OFFSETS_TOPIC);
        let deleted: Arc<BTreeSet<Arc<str>>> =
            Arc::new(removed.map(|one| one.name.clone()).collect());
        known = image;
        // A new topic with the same name must not inherit the committed offsets of the deleted one.
        if !deleted.is_empty()
            && let Err(error) = coordinator.topics_deleted(&deleted).await
        {
            tracing::warn!(topics = ?deleted, %error, "could not delete the offsets of deleted topics");
        }
        let open = tokio::select! {
            biased;
            changed = images.changed() => changed.is_ok(),
            changed = changes.changed() => changed.is_ok(),
        };
        if !open {
            return;
        }
    }
}

/// A led partition, and the epoch in which this node leads it. A node that lost and regained a
/// partition has another epoch, and its log may have records that another leader wrote in between.
type LedPartition = (PartitionHandle, LeaderEpoch);

/// Callbacks for gained and lost leadership.
struct LeadershipCallbacks<'a> {
    elected: &'a (dyn Fn(PartitionIndex, Arc<dyn CoordinatorLog>) + Sync),
    resigned: &'a (dyn Fn(PartitionIndex) + Sync),
}

impl LeadershipCallbacks<'_> {
    fn notify_changes(
        &self,
        now: Vec<LedPartition>,
        led: &mut BTreeMap<PartitionIndex, LedPartition>,
    ) {
        let now: BTreeMap<PartitionIndex, LedPartition> = now
            .into_iter()
            .map(|led| (led.0.id().partition, led))
            .collect();
        // A partition that was closed and opened again counts as a different one.
        let contains = |of: &BTreeMap<PartitionIndex, LedPartition>,
                        index: &PartitionIndex,
                        (one, epoch): &LedPartition| {
            of.get(index)
                .is_some_and(|(other, before)| other.is_same(one) && before == epoch)
        };
        led.iter()
            .filter(|(index, before)| !contains(&now, index, before))
            .for_each(|(index, _)| (self.resigned)(*index));
        for (index, (handle, _)) in now.iter().filter(|(index, one)| !contains(led, index, one)) {
            (self.elected)(*index, Arc::new(handle.clone()));
        }
        *led = now;
    }
}

fn led_partitions(partitions: &Partitions, image: &Image, topic: &str) -> Vec<LedPartition> {
    let led = |handle: PartitionHandle| {
        let bounds = handle.bounds();
        bounds.is_leader.then_some((handle, bounds.leader_epoch))
    };
    let Some(topic) = image.topic_named(topic) else {
        return Vec::new();
    };
    let ids = topic
        .partitions()
        .map(|(index, _)| TopicPartition::new(topic.id, index));
    ids.filter_map(|id| led(partitions.get(id).ok()?)).collect()
}
