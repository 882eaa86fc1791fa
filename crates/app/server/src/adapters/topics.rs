//! Topic access for tasks, connectors and queries, based on partitions, quorum and coordinator.

use super::controller::new_topic_id;
use super::producer::LogProducer;
use async_trait::async_trait;
use millstream_coordinator::Error as CoordinatorError;
use millstream_coordinator::Handle as Coordinator;
use millstream_coordinator::group::{ByTopic, OffsetCommit};
use millstream_metadata::topics::{Create, Delete, Layout, TopicRef};
use millstream_metadata::{AUTOMATIC, Image, Topic};
use millstream_partition::{
    AppendOptions, Bounds as PartitionBounds, Error as PartitionError, Origin, PartitionHandle,
    Partitions, TimeQuery,
};
use millstream_quorum::Handle as Quorum;
use millstream_record::{Codec, Columns, ValidationRules, encode};
use millstream_runtime::Runtime;
use millstream_task::{
    Bounds, CommittedOffset, Compaction, Error, Fetched, Producer, RecordCount, TopicView, Topics,
    check_not_internal,
};
use millstream_types::{
    BrokerId, ErrorKind, LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId, TopicPartition,
};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Longest wait for a new partition to open.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest wait for a new leader to learn its high watermark from its followers.
const HIGH_WATERMARK_TIMEOUT: Duration = Duration::from_secs(2);
/// Time that one request may spend on scans to count records.
const REQUEST_COUNT_TIME: Duration = Duration::from_secs(1);
/// The same for a count of one partition through the port, whose callers count many.
const PARTITION_COUNT_TIME: Duration = Duration::from_millis(50);
/// Longest wait for the followers to delete the records that their leader has deleted.
const DELETION_TIMEOUT: Duration = Duration::from_secs(30);

/// Upper bound for the bytes of a batch with one record, apart from its key, value and headers.
const BATCH_OVERHEAD_BYTES: usize = 128;
/// Upper bound for the two length fields of a record header.
const HEADER_OVERHEAD_BYTES: usize = 10;

/// Topics of this node.
#[derive(Clone)]
pub struct LogTopics {
    /// Metadata, for topic names and the creation of topics.
    pub quorum: Quorum,
    pub partitions: Partitions,
    /// Coordinator, for committed offsets and transactions.
    pub coordinator: Coordinator,
    /// Source of new topic ids.
    pub runtime: Runtime,
}

/// Converts an error of a partition to one of a task.
pub fn partition_error(error: &PartitionError) -> Error {
    match error.damaged_offsets() {
        Some(offsets) => Error::damaged(offsets, error.to_string()),
        None => Error::new(error.kind(), error.to_string()),
    }
}

/// Converts an error of a coordinator to one of a task.
pub fn coordinator_error(error: &CoordinatorError) -> Error {
    let kind = match error {
        // A client would retry after this error.
        CoordinatorError::Transaction(millstream_txn::Error::ConcurrentTransactions { .. }) => {
            ErrorKind::Unavailable
        }
        _ => error.kind(),
    };
    Error::new(kind, error.to_string())
}

/// Converts the reason why a topic refuses a batch to an error of a task.
pub fn refusal_error(topic: &str, error: &millstream_record::Error) -> Error {
    let message = match error {
        millstream_record::Error::TooLarge { bytes, option, .. } => {
            let needed = bytes.next_multiple_of(1 << 20);
            format!(
                "{error}; to raise it: millstream topic alter {topic} --config {option}={needed}"
            )
        }
        _ => error.to_string(),
    };
    Error::new(ErrorKind::Invalid, message)
}

fn view(topic: &Topic) -> TopicView {
    TopicView {
        id: topic.id,
        name: topic.name.to_string(),
        partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
        configs: topic.overrides.clone(),
    }
}

/// Returns the reason why a topic refuses a record. Only records that are close to a limit are
/// encoded for this.
fn refusal(
    records: &Columns,
    at: usize,
    rules: &ValidationRules,
) -> Option<millstream_record::Error> {
    let len = |part: Option<&[u8]>| part.map_or(0, <[u8]>::len);
    let key = records.keys.get(at);
    let headers: usize = records
        .headers
        .get(at)
        .map(|(name, value)| HEADER_OVERHEAD_BYTES + name.len() + len(value))
        .sum();
    let bytes = BATCH_OVERHEAD_BYTES + len(key) + len(records.values.get(at)) + headers;
    let time = records.timestamps[at];
    let has_valid_timestamp = time < 0
        || rules
            .timestamps
            .as_ref()
            .is_none_or(|valid| valid.contains(&time));
    // Compression can make a record somewhat larger.
    if bytes <= rules.batch_bytes_max / 2
        && has_valid_timestamp
        && (key.is_some() || !rules.keys_required)
    {
        return None;
    }
    let mut single = Columns::default();
    single.push_from(records, at);
    let checked = encode(&single, Codec::None)
        .and_then(|batch| millstream_record::check(batch.into_bytes(), rules));
    checked.err()
}

impl LogTopics {
    /// Returns the partition if its topic exists. Waits for a new partition to open, and for a new
    /// leader to take its role.
    pub async fn partition(&self, partition: TopicPartition) -> Result<PartitionHandle, Error> {
        let handle = self.wait_until_open(partition).await?;
        if !handle.bounds().is_leader {
            self.wait_for_leader_role(&handle).await;
        }
        Ok(handle)
    }

    async fn wait_until_open(&self, partition: TopicPartition) -> Result<PartitionHandle, Error> {
        if let Ok(handle) = self.partitions.get(partition) {
            return Ok(handle);
        }
        if self.quorum.image().partition(partition).is_none() {
            return Err(Error::new(
                ErrorKind::NotFound,
                format!("partition {partition} does not exist: its topic was deleted"),
            ));
        }
        let opened = self.partitions.ready(partition, OPEN_TIMEOUT).await;
        opened.map_err(|error| {
            self.describe_remote_partition(partition).map_or_else(
                || partition_error(&error),
                |why| Error::new(error.kind(), why),
            )
        })
    }

    /// Explains where a partition is, if this node has no replica of it.
    pub fn describe_remote_partition(&self, id: TopicPartition) -> Option<String> {
        let image = self.quorum.image();
        let own = self.quorum.node_id();
        let state = image
            .partition(id)
            .filter(|state| !state.replicas.contains(&own))?;
        let name = format!("{}-{}", image.topic(id.topic)?.name, id.partition);
        Some(match state.leader {
            BrokerId::NONE => format!(
                "{name} is offline, and node {own} has no replica; `millstream cluster status` says which node to start"
            ),
            leader => format!(
                "node {leader} leads {name}, and node {own} has no replica; use a Kafka client, or `millstream topic` with --brokers"
            ),
        })
    }

    /// Waits while only the image names this node as the leader. A request can reach a new home
    /// node before its replicas lead.
    async fn wait_for_leader_role(&self, handle: &PartitionHandle) {
        let mut changes = self.partitions.changes();
        let is_elected = || {
            self.quorum
                .image()
                .partition(handle.id())
                .is_some_and(|now| now.leader == self.quorum.node_id())
        };
        let applied = async {
            while !handle.bounds().is_leader && is_elected() && changes.changed().await.is_ok() {}
        };
        tokio::select! {
            biased;
            () = applied => {}
            () = self.runtime.clock.sleep(HIGH_WATERMARK_TIMEOUT) => {}
        }
    }

    /// Returns the offsets of a partition. After a failover the high watermark is only a lower
    /// bound until the followers have fetched (KIP-207), so a query or a restore that ended there
    /// would miss acknowledged records.
    async fn settled_bounds(&self, handle: &PartitionHandle) -> Result<PartitionBounds, Error> {
        if handle.check_high_watermark().is_err() {
            let mut high_watermark = handle.high_watermark();
            let known = async {
                while handle.check_high_watermark().is_err()
                    && high_watermark.changed().await.is_ok()
                {}
            };
            tokio::select! {
                () = known => {}
                () = self.runtime.clock.sleep(HIGH_WATERMARK_TIMEOUT) => {}
            }
            handle
                .check_high_watermark()
                .map_err(|error| partition_error(&error))?;
        }
        Ok(handle.bounds())
    }

    /// Creates a topic with these numbers of partitions and replicas.
    pub async fn create_replicated(
        &self,
        name: &str,
        (partitions, replication_factor): (i32, i16),
        configs: &BTreeMap<String, String>,
    ) -> Result<TopicView, Error> {
        let create = Create {
            name: name.to_owned(),
            id: new_topic_id(&self.runtime),
            layout: Layout::Counts {
                partitions,
                replication_factor,
                draw: self.runtime.random.next_u64(),
            },
            configs: configs
                .iter()
                .map(|(name, value)| (name.clone(), Some(value.clone())))
                .collect(),
            validate_only: false,
        };
        let created = self.quorum.ask(create).await;
        let created = created.map_err(|error| Error::new(error.kind(), error.to_string()))?;
        let first = TopicPartition::new(created.id, PartitionIndex(0));
        self.partition(first).await?;
        self.topic(name).ok_or_else(|| {
            Error::new(
                ErrorKind::NotFound,
                format!("topic {name:?} was deleted immediately after its creation"),
            )
        })
    }

    /// Returns the time after which one request estimates the records that it has not counted.
    pub fn count_deadline(&self) -> Duration {
        self.runtime.clock.elapsed() + REQUEST_COUNT_TIME
    }

    /// Groups offsets by topic for the coordinator.
    pub fn by_topic(
        &self,
        offsets: &[CommittedOffset],
    ) -> Result<Vec<ByTopic<OffsetCommit>>, Error> {
        let image = self.quorum.image();
        let mut topics: BTreeMap<String, Vec<OffsetCommit>> = BTreeMap::new();
        for one in offsets {
            topics
                .entry(Self::name(&image, one.partition.topic)?)
                .or_default()
                .push(OffsetCommit {
                    partition: one.partition.partition.0,
                    offset: one.offset,
                    leader_epoch: one.leader_epoch,
                    metadata: one.metadata.clone(),
                    topic_id: one.partition.topic,
                });
        }
        Ok(topics
            .into_iter()
            .map(|(topic, partitions)| ByTopic { topic, partitions })
            .collect())
    }

    fn name(image: &Image, id: TopicId) -> Result<String, Error> {
        let topic = image.topic(id).map(|topic| topic.name.to_string());
        topic.ok_or_else(|| {
            Error::new(
                ErrorKind::NotFound,
                format!("the topic with the id {id} was deleted"),
            )
        })
    }
}

#[async_trait]
impl Topics for LogTopics {
    fn topic(&self, name: &str) -> Option<TopicView> {
        self.quorum
            .image()
            .topic_named(name)
            .map(|topic| view(topic))
    }

    fn topics(&self) -> Vec<TopicView> {
        let mut topics: Vec<TopicView> = self
            .quorum
            .image()
            .topics()
            .map(|topic| view(topic))
            .collect();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        topics
    }

    async fn create(
        &self,
        name: &str,
        partitions: i32,
        configs: &BTreeMap<String, String>,
    ) -> Result<TopicView, Error> {
        self.create_replicated(name, (partitions, AUTOMATIC), configs)
            .await
    }

    async fn delete(&self, topic: &TopicView) -> Result<(), Error> {
        let deleted = self
            .quorum
            .ask(Delete {
                topic: TopicRef::Id(topic.id),
            })
            .await;
        deleted
            .map(drop)
            .map_err(|error| Error::new(error.kind(), error.to_string()))
    }

    /// Records of open transactions stay, because they would be missing after their commit.
    async fn empty(&self, partition: TopicPartition) -> Result<Offset, Error> {
        let end = self.bounds(partition).await?.high_watermark;
        let handle = self.partition(partition).await?;
        let start = handle.delete_records(end).await.map_err(|error| match error {
            PartitionError::OnlyCompacted { .. } => {
                let name = handle.topic();
                let message = format!(
                    "topic {name:?} is only compacted, so its records can't be deleted: first run `millstream topic alter {name} --config cleanup.policy=compact,delete --config retention.ms=-1`"
                );
                Error::new(ErrorKind::Invalid, message)
            }
            error => partition_error(&error),
        })?;
        // A follower that takes over must not bring the records back.
        let replicated = handle.wait_for_low_watermark(start, DELETION_TIMEOUT).await;
        replicated.map_err(|error| partition_error(&error))?;
        Ok(start)
    }

    fn check_writable(&self, name: &str) -> Result<(), Error> {
        check_not_internal(name)?;
        let refusal = millstream_broker::view_refusal(&self.quorum.image(), name);
        refusal.map_or(Ok(()), |message| {
            Err(Error::new(ErrorKind::Invalid, message))
        })
    }

    async fn compaction(&self, partition: TopicPartition) -> Result<Option<Compaction>, Error> {
        let handle = self.partition(partition).await?;
        let config = handle.config();
        Ok(config.compact.then(|| Compaction {
            cleaned_to: handle.log().cleaned_to().unwrap_or(Offset::ZERO),
            tombstone_retention: Duration::from_millis(
                u64::try_from(config.delete_retention_ms).unwrap_or(0),
            ),
        }))
    }

    async fn bounds(&self, partition: TopicPartition) -> Result<Bounds, Error> {
        let handle = self.partition(partition).await?;
        let bounds = self.settled_bounds(&handle).await?;
        if !bounds.is_leader {
            // This happens while the node starts: only the leader knows the high watermark.
            return Err(Error::new(
                ErrorKind::NotLeader,
                format!(
                    "this node does not lead {}-{} yet",
                    handle.topic(),
                    partition.partition
                ),
            ));
        }
        Ok(Bounds {
            log_start: bounds.log_start,
            high_watermark: bounds.last_stable,
            leader_epoch: bounds.leader_epoch,
        })
    }

    async fn log_end(&self, partition: TopicPartition) -> Result<Offset, Error> {
        self.bounds(partition).await?;
        Ok(self.partition(partition).await?.bounds().high_watermark)
    }

    async fn count(
        &self,
        partition: TopicPartition,
        offsets: Range<Offset>,
    ) -> Result<RecordCount, Error> {
        let handle = self.partitions.get(partition);
        let handle = handle.map_err(|error| partition_error(&error))?;
        let deadline = self.runtime.clock.elapsed() + PARTITION_COUNT_TIME;
        let count = handle.count_records(offsets, deadline).await;
        Ok(RecordCount {
            records: count.records,
            is_estimate: count.is_estimate,
        })
    }

    async fn read(
        &self,
        partition: TopicPartition,
        from: Offset,
        max_bytes: usize,
    ) -> Result<Fetched, Error> {
        let handle = self.partition(partition).await?;
        let (batches, bounds) = handle
            .read_committed(from, max_bytes)
            .await
            .map_err(|error| partition_error(&error))?;
        Ok(Fetched {
            batches: batches
                .into_iter()
                .map(millstream_record::Batch::into_bytes)
                .collect(),
            bounds: Bounds {
                log_start: bounds.log_start,
                high_watermark: bounds.last_stable,
                leader_epoch: bounds.leader_epoch,
            },
        })
    }

    async fn readable(&self, partition: TopicPartition, from: Offset) -> Result<(), Error> {
        self.partition(partition)
            .await?
            .readable(from)
            .await
            .map_err(|error| partition_error(&error))
    }

    async fn append(&self, partition: TopicPartition, records: &Columns) -> Result<Offset, Error> {
        let handle = self.partition(partition).await?;
        // Batches of tasks must pass the same checks as those of a producer, such as the size limit
        // and the required keys of compacted topics.
        let invalid = |error| refusal_error(handle.topic(), &error);
        let batch = encode(records, Codec::None).map_err(invalid)?;
        let batches = millstream_record::check(batch.into_bytes(), &handle.validation_rules())
            .map_err(invalid)?;
        let appended = handle
            .append(batches, AppendOptions::new(Origin::Internal))
            .await;
        appended
            .map(|appended| appended.base_offset)
            .map_err(|error| partition_error(&error))
    }

    async fn refusals(&self, topic: &str, records: &Columns) -> Vec<(usize, String)> {
        // The append reports a missing topic or partition.
        let Some(topic) = self.topic(topic) else {
            return Vec::new();
        };
        let open = topic
            .topic_partitions()
            .find(|one| self.partitions.get(*one).is_ok());
        let any = open.unwrap_or(TopicPartition::new(topic.id, PartitionIndex(0)));
        let Ok(handle) = self.partition(any).await else {
            return Vec::new();
        };
        let rules = handle.validation_rules();
        (0..records.len())
            .filter_map(|at| Some((at, refusal(records, at, &rules)?)))
            .map(|(at, error)| (at, refusal_error(&topic.name, &error).message))
            .collect()
    }

    fn retention_ms(&self, topic: &TopicView) -> Option<i64> {
        let config = topic
            .topic_partitions()
            .find_map(|one| self.partitions.get(one).ok())?
            .config();
        (config.delete && !config.log_append_time && config.retention_ms >= 0)
            .then_some(config.retention_ms)
    }

    async fn offset_for_time(
        &self,
        partition: TopicPartition,
        time: TimestampMs,
    ) -> Result<Option<Offset>, Error> {
        let found = self
            .partition(partition)
            .await?
            .offset_for_time(TimeQuery::At(time), LeaderEpoch::NONE)
            .await;
        found
            .map(|found| found.map(|at| at.offset))
            .map_err(|error| partition_error(&error))
    }

    async fn commit(&self, group: &str, offsets: &[CommittedOffset]) -> Result<(), Error> {
        let topics = self.by_topic(offsets)?;
        self.coordinator
            .commit_as_admin(group, topics)
            .await
            .map_err(|error| coordinator_error(&error))
    }

    /// The id is the same on every node, so that the node that takes over a task ends its open
    /// transaction.
    async fn producer(&self, id: &str, timeout: Duration) -> Result<Arc<dyn Producer>, Error> {
        let producer = LogProducer::take_over(self.clone(), id.to_owned(), timeout).await?;
        Ok(Arc::new(producer))
    }

    async fn abort(&self, id: &str) -> Result<(), Error> {
        self.coordinator
            .abort_as_admin(id)
            .await
            .map_err(|error| coordinator_error(&error))
    }

    async fn committed(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<Option<Offset>>, Error> {
        let image = self.quorum.image();
        let fetched = self
            .coordinator
            .fetch_as_admin(group, None)
            .await
            .map_err(|error| coordinator_error(&error))?;
        let find = |partition: &TopicPartition| {
            let name = image
                .topic(partition.topic)
                .map(|topic| topic.name.clone())?;
            let of_topic = fetched.iter().find(|topic| topic.topic == *name)?;
            let found = of_topic
                .partitions
                .iter()
                .find(|one| one.partition == partition.partition.0)?;
            Some(found.offset).filter(|offset| *offset >= Offset::ZERO)
        };
        Ok(partitions.iter().map(find).collect())
    }

    async fn delete_group(&self, group: &str) -> Result<(), Error> {
        match self.coordinator.delete_as_admin(group).await {
            // Without the offsets topic there are no committed offsets to delete.
            Err(CoordinatorError::NoOffsetsTopic { .. }) | Ok(()) => Ok(()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(coordinator_error(&error)),
        }
    }
}

/// Returns whether a topic is internal.
pub fn is_internal(name: &str) -> bool {
    name.starts_with("__")
}
