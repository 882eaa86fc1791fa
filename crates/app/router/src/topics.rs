//! The port `Topics`: names and options come from the metadata, and everything else from calls.

use crate::appends::{Append, Empty, refusal};
use crate::conditional_appends::ConditionalAppend;
use crate::error::{coordinator_error, refusal_error};
use crate::figures::Measure;
use crate::offsets::{Commit, Committed, DeleteOffsets};
use crate::producer::LogProducer;
use crate::reads::{
    CompactionAnswer, GetBounds, GetCompaction, GetEpochEnd, OffsetForTime, OffsetsAfter,
    READ_BYTES_MAX, Read,
};
use crate::report::partitions_of;
use crate::table_keys::Role;
use crate::{Failure, Router, retention};
use async_trait::async_trait;
use millstream_metadata::beginnings::SetBeginnings;
use millstream_metadata::configs::{Alter, IncrementalAlter, Operation, Resource};
use millstream_metadata::features::LEVEL_OF_TABLES;
use millstream_metadata::topics::{
    Create, Created, Delete, Ensure, EnsureWithin, Layout, Renew, TopicRef,
};
use millstream_metadata::{AUTOMATIC, Batch, Request, Topic};
use millstream_partition::{CheckTarget, validation_rules};
use millstream_peer::{Api, Call};
use millstream_record::{Columns, encode};
use millstream_runtime::Runtime;
use millstream_task::{
    Bounds, CommittedOffset, Compaction, Error, Fetched, Fork, KeptHistory, NewTopic, Producer,
    RecordCount, TopicView, Topics, check_not_internal,
};
use millstream_types::{
    Beginning, ErrorKind, LeaderEpoch, Offset, PRIMARY_KEY, PartitionIndex, TimestampMs, TopicId,
    TopicPartition, primary_key_option,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Time for scans to count the records of one partition. Callers of the port count many.
const PARTITION_COUNT_TIME: Duration = Duration::from_millis(50);
/// Longest wait for changed topic options to take effect.
const CONFIG_APPLY_TIMEOUT: Duration = Duration::from_secs(5);
const CONFIG_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Generates a random topic id.
pub fn new_topic_id(runtime: &Runtime) -> TopicId {
    TopicId::generate(runtime.clock.now(), runtime.random.next_u128())
}

fn view(topic: &Topic) -> TopicView {
    TopicView {
        id: topic.id,
        name: topic.name.to_string(),
        partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
        configs: topic.overrides.clone(),
        beginning: topic.beginning.clone(),
    }
}

impl Router {
    async fn alter_option(
        &self,
        (id, name): (TopicId, &str),
        option: &str,
        operation: Operation,
    ) -> Result<(), Error> {
        let request = IncrementalAlter {
            resource: Resource::Topic(TopicRef::Id(id)),
            changes: vec![Alter {
                name: option.to_owned(),
                operation,
            }],
            validate_only: false,
        };
        let altered = self.quorum.ask(request).await;
        altered.map_err(|error| Error::new(error.kind(), error.to_string()))?;
        self.wait_for_config(name).await;
        Ok(())
    }

    /// Creates a topic with these numbers of partitions and replicas.
    ///
    /// # Errors
    /// `Conflict` if the topic exists. This node knows the topic by then, also if another call is
    /// creating it at the same time.
    pub async fn create_replicated(
        &self,
        name: &str,
        counts: (i32, i16),
        configs: &BTreeMap<String, String>,
    ) -> Result<TopicView, Error> {
        let create = self.creation(name, counts, configs);
        let id = create.id;
        // `Ensure` waits until this node knows an existing topic. `Create` would fail without waiting.
        let created = self.quorum.ask(Ensure(create)).await;
        self.await_own(name, id, created).await
    }

    /// Waits for the topic with the id `id`, unless the controller has answered with another one.
    async fn await_own(
        &self,
        name: &str,
        id: TopicId,
        created: Result<Created, millstream_quorum::Error>,
    ) -> Result<TopicView, Error> {
        let created = created.map_err(|error| Error::new(error.kind(), error.to_string()))?;
        if created.id != id {
            let name = name.to_owned();
            let error = millstream_metadata::Error::TopicExists { name };
            return Err(Error::new(error.kind(), error.to_string()));
        }
        self.await_created(name, id).await
    }

    fn creation(
        &self,
        name: &str,
        (partitions, replication_factor): (i32, i16),
        configs: &BTreeMap<String, String>,
    ) -> Create {
        Create {
            name: name.to_owned(),
            id: new_topic_id(&self.runtime),
            layout: Layout::Counts {
                partitions,
                replication_factor,
                draw: self.runtime.random.next_u64(),
            },
            configs: millstream_metadata::tables::storable(&self.quorum.image(), configs),
            validate_only: false,
        }
    }

    async fn await_created(&self, name: &str, id: TopicId) -> Result<TopicView, Error> {
        let first = TopicPartition::new(id, PartitionIndex(0));
        self.await_leader(first).await?;
        self.topic(name).ok_or_else(|| {
            Error::new(
                ErrorKind::NotFound,
                format!("topic {name:?} was deleted immediately after its creation"),
            )
        })
    }

    /// Waits until the partitions of a topic are open and use its current options, so that the
    /// client's next request sees them. A timeout is no error, because the change is committed.
    pub async fn wait_for_config(&self, topic: &str) {
        self.report(&AwaitConfig(topic.to_owned())).await;
    }
}

#[async_trait]
impl Topics for Router {
    fn staleness_warning(&self) -> Option<String> {
        (!self.quorum.reaches_majority()).then(|| {
            format!(
                "node {} reaches no majority of its cluster, so its records can be old; use another node, and see `millstream cluster status`",
                self.quorum.node_id()
            )
        })
    }

    fn watch_staleness(&self) -> watch::Receiver<u64> {
        self.quorum.watch_standing()
    }

    async fn changed(&self, name: &str, known: Option<&TopicView>) {
        let differs = |topic: Option<&Arc<Topic>>| topic.map(|topic| view(topic)).as_ref() != known;
        self.until_topic(name, differs).await;
    }

    fn watch_topics(&self) -> watch::Receiver<()> {
        self.watch_any_topic()
    }

    fn fenced_nodes(&self) -> usize {
        let image = self.quorum.image();
        let others = image.brokers().filter(|it| it.id != self.quorum.node_id());
        others.filter(|it| it.fenced).count()
    }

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

    fn is_copy(&self, name: &str) -> bool {
        let image = self.quorum.image();
        image
            .topic_named(name)
            .is_some_and(|topic| topic.link.is_some())
    }

    fn link_of(&self, name: &str) -> Option<millstream_task::DeploymentKey> {
        let image = self.quorum.image();
        let link = image.topic_named(name)?.link.as_ref()?;
        link.is_copying().then(|| millstream_task::DeploymentKey {
            kind: millstream_task::DeploymentKind::Connector,
            name: link.name.clone(),
        })
    }

    fn forks(&self, partition: TopicPartition) -> Vec<Fork> {
        let image = self.quorum.image();
        let index = usize::try_from(partition.partition.0).unwrap_or(usize::MAX);
        let topic = image.topic(partition.topic).into_iter();
        let forks = topic.flat_map(|topic| &topic.forks).map(|fork| Fork {
            time: fork.time,
            // The lost cluster may have had a partition that was added later.
            offset: fork.ends.get(index).copied().unwrap_or(Offset::ZERO),
        });
        forks.collect()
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

    async fn create_within(&self, topic: &NewTopic<'_>) -> Result<TopicView, Error> {
        let create = self.creation(topic.name, (topic.partitions, AUTOMATIC), &topic.configs);
        let id = create.id;
        let request = EnsureWithin {
            create,
            prefixes: topic.prefixes.to_vec(),
            topics_max: topic.topics_max,
        };
        self.await_own(topic.name, id, self.quorum.ask(request).await)
            .await
    }

    async fn renew(
        &self,
        name: &str,
        partitions: i32,
        configs: &BTreeMap<String, String>,
    ) -> Result<TopicView, Error> {
        let create = self.creation(name, (partitions, AUTOMATIC), configs);
        let id = create.id;
        self.await_own(name, id, self.quorum.ask(Renew(create)).await)
            .await
    }

    async fn declare_key(&self, name: &str, columns: &[String]) -> Result<(), Error> {
        let image = self.quorum.image();
        let topic = image.topic_named(name);
        // An empty option is a user's decision that the topic is no table.
        let is_refused = |it: &Topic| it.overrides.get(PRIMARY_KEY).is_some_and(String::is_empty);
        let differing = topic.filter(|it| it.config.primary_key != columns && !is_refused(it));
        let (Some(topic), true) = (differing, image.feature_level() >= LEVEL_OF_TABLES) else {
            return Ok(());
        };
        let operation = match columns {
            [] => Operation::Delete,
            _ => Operation::Set(primary_key_option(columns)),
        };
        self.alter_option((topic.id, name), PRIMARY_KEY, operation)
            .await
    }

    async fn compact(&self, name: &str) -> Result<(), Error> {
        let Some(topic) = Topics::topic(self, name) else {
            return Ok(());
        };
        let operation = Operation::Set("compact".to_owned());
        self.alter_option((topic.id, name), "cleanup.policy", operation)
            .await
    }

    async fn delete(&self, topic: &TopicView) -> Result<(), Error> {
        self.confirm_sender().await?;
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

    async fn recreate(&self, topic: &TopicView) -> Result<TopicView, Error> {
        self.confirm_sender().await?;
        let delete = Delete {
            topic: TopicRef::Id(topic.id),
        };
        let create = self.creation(&topic.name, (topic.partitions, AUTOMATIC), &topic.configs);
        let id = create.id;
        let batch = Batch {
            sender: None,
            requests: vec![Request::DeleteTopic(delete), Request::CreateTopic(create)],
        };
        let replaced = self.quorum.ask(batch).await;
        replaced.map_err(|error| Error::new(error.kind(), error.to_string()))?;
        self.await_created(&topic.name, id).await
    }

    async fn empty(&self, partition: TopicPartition) -> Result<Offset, Error> {
        // Records of open transactions stay, because they would be missing after their commit.
        let end = self.bounds(partition).await?.high_watermark;
        Topics::delete_records(self, partition, end).await
    }

    async fn delete_records(
        &self,
        partition: TopicPartition,
        end: Offset,
    ) -> Result<Offset, Error> {
        let is_replaced = false;
        let call = Empty {
            partition,
            end,
            is_replaced,
        };
        self.at_leader(partition, &call).await
    }

    async fn set_beginnings(&self, beginnings: Vec<(TopicId, Beginning)>) -> Result<(), Error> {
        let stored = self.quorum.ask(SetBeginnings(beginnings)).await;
        let stored = stored.map_err(|error| Error::new(error.kind(), error.to_string()))?;
        for (id, beginning) in stored.into_iter().filter(|(_, it)| it.run.is_some()) {
            for (index, end) in (0..).map(PartitionIndex).zip(beginning.offsets) {
                let partition = TopicPartition::new(id, index);
                // A restore can have brought back fewer records.
                let end = end.min(self.bounds(partition).await?.high_watermark);
                let is_replaced = true;
                let call = Empty {
                    partition,
                    end,
                    is_replaced,
                };
                self.at_leader(partition, &call).await?;
            }
        }
        Ok(())
    }

    fn check_writable(&self, name: &str) -> Result<(), Error> {
        check_not_internal(name)?;
        let image = self.quorum.image();
        if image.waits_for_restore() && image.topic_named(name).is_none() {
            let error = millstream_metadata::Error::WaitsForRestore(image.bucket_standing());
            return Err(Error::new(error.kind(), error.to_string()));
        }
        let refusal = millstream_broker::write_refusal(&image, name);
        refusal.map_or(Ok(()), |message| {
            Err(Error::new(ErrorKind::Invalid, message))
        })
    }

    async fn compaction(&self, partition: TopicPartition) -> Result<Option<Compaction>, Error> {
        let CompactionAnswer(cleaned_to, retention, target) =
            self.at_leader(partition, &GetCompaction(partition)).await?;
        // Each replica compacts on its own, so the answer describes the one that serves the reads.
        let local = self.in_sync_follower(partition);
        let target_here = local.as_ref().map(|one| one.log().cleaner_target());
        let cleaned_here = local.map(|one| one.log().cleaned_to().unwrap_or(Offset::ZERO));
        Ok(retention.map(|tombstone_retention| Compaction {
            cleaned_to: cleaned_here.unwrap_or(cleaned_to),
            target: target_here.unwrap_or(target),
            tombstone_retention,
        }))
    }

    async fn kept_history(&self, partition: TopicPartition) -> Result<KeptHistory, Error> {
        self.history_of_replicas(partition).await
    }

    fn has_grown(&self, topic: TopicId) -> bool {
        let image = self.quorum.image();
        image.topic(topic).is_some_and(|topic| topic.has_grown)
    }

    fn policy_changes(&self, topic: TopicId) -> u64 {
        let image = self.quorum.image();
        image.topic(topic).map_or(0, |topic| topic.policy_changes)
    }

    async fn epoch_end(
        &self,
        partition: TopicPartition,
        epoch: LeaderEpoch,
    ) -> Result<Option<Offset>, Error> {
        if epoch == LeaderEpoch::NONE {
            return Ok(None);
        }
        self.at_leader(partition, &GetEpochEnd(partition, epoch))
            .await
    }

    async fn bounds(&self, partition: TopicPartition) -> Result<Bounds, Error> {
        let bounds = self.at_leader(partition, &GetBounds(partition)).await?;
        Ok(self.readable_bounds(partition, bounds))
    }

    async fn log_end(&self, partition: TopicPartition) -> Result<Offset, Error> {
        self.replicated_end(partition).await
    }

    async fn count(
        &self,
        partition: TopicPartition,
        offsets: Range<Offset>,
    ) -> Result<RecordCount, Error> {
        let probe = Measure {
            partition,
            offsets: offsets.clone(),
            count_time: PARTITION_COUNT_TIME,
        };
        let figures = self.probe(vec![probe]).await.pop();
        let figures = figures.ok_or_else(|| self.offline(partition))??;
        Ok(figures.with_waiting(offsets))
    }

    async fn readable_bytes(&self, topic: &TopicView) -> u64 {
        let probe = |partition| Measure {
            partition,
            offsets: Offset::ZERO..Offset::ZERO,
            count_time: Duration::ZERO,
        };
        let probes = Vec::from_iter(topic.topic_partitions().map(probe));
        let all = self.probe(probes).await.into_iter().flatten();
        all.map(|figures| figures.readable_bytes).sum()
    }

    async fn read(
        &self,
        partition: TopicPartition,
        from: Offset,
        max_bytes: usize,
    ) -> Result<Fetched, Error> {
        let call = Read {
            partition,
            from,
            max_bytes: max_bytes.min(READ_BYTES_MAX),
        };
        let read = self.read_nearest(&call).await?;
        Ok(Fetched {
            batches: read.batches,
            bounds: self.readable_bounds(partition, read.bounds),
        })
    }

    async fn elected(&self, partition: TopicPartition, known: LeaderEpoch) {
        let Some(name) = self
            .quorum
            .image()
            .topic(partition.topic)
            .map(|it| it.name.clone())
        else {
            return;
        };
        let is_over = |topic: Option<&Arc<Topic>>| {
            let same = topic.filter(|it| it.id == partition.topic);
            let state = same.and_then(|it| it.partition(partition.partition));
            state.is_none_or(|it| it.leader_epoch > known)
        };
        self.until_topic(&name, is_over).await;
    }

    async fn readable(&self, partition: TopicPartition, from: Offset) -> Result<(), Error> {
        self.until_readable((partition, from)).await
    }

    async fn append(&self, partition: TopicPartition, records: &Columns) -> Result<Offset, Error> {
        self.check_keys(partition, records)?;
        self.plain_append(partition, records)?.send(self).await
    }

    fn for_maker(&self) -> Option<Arc<dyn Topics>> {
        Some(Arc::new(Self(self.0.clone(), self.1.clone(), Role::Maker)))
    }

    async fn append_unless_changed(
        &self,
        partition: TopicPartition,
        records: &Columns,
        seen: Offset,
    ) -> Result<bool, Error> {
        let append = self.plain_append(partition, records)?;
        self.at_leader(partition, &ConditionalAppend { append, seen })
            .await
    }

    async fn refusals(&self, topic: &str, records: &Columns) -> Vec<(usize, String)> {
        let image = self.quorum.image();
        // The append reports a missing topic.
        let Some(known) = image.topic_named(topic) else {
            return Vec::new();
        };
        let rules = validation_rules(&known.config, self.runtime.clock.now());
        let mut refused: BTreeMap<usize, String> = (0..records.len())
            .filter_map(|at| Some((at, refusal(records, at, &rules)?)))
            .map(|(at, error)| (at, refusal_error(topic, &error).message))
            .collect();
        if known.config.checks_records()
            && let Some(check) = self.partitions.record_check()
        {
            let target = CheckTarget {
                topic: known.name.clone(),
                partition: PartitionIndex(0),
                config: known.config.clone(),
                checks_keys: false,
            };
            // The append also reports a check that is unavailable.
            refused.extend(check.refusals(target, records).await.unwrap_or_default());
        }
        refused.extend(self.wrong_keys(known, None, records));
        refused.into_iter().collect()
    }

    fn expires_by_timestamp(&self, topic: &TopicView) -> bool {
        let image = self.quorum.image();
        let known = image.topic(topic.id);
        known.is_some_and(|known| !known.config.retention_from_arrival)
    }

    fn retention_ms(&self, topic: &TopicView) -> Option<i64> {
        let image = self.quorum.image();
        let config = &image.topic(topic.id)?.config;
        (config.delete && !config.log_append_time && config.retention_ms >= 0)
            .then_some(config.retention_ms)
    }

    fn output_configs(&self, inputs: &[TopicView]) -> Result<BTreeMap<String, String>, Error> {
        let image = self.quorum.image();
        let defaults = image.topic_config(&BTreeMap::new());
        let defaults = defaults.map_err(|error| Error::new(error.kind(), error.to_string()))?;
        let known = inputs.iter().filter_map(|input| image.topic(input.id));
        let configs: Vec<_> = known.map(|topic| topic.config.as_ref()).collect();
        Ok(retention::outlasting(&configs, &defaults))
    }

    async fn offset_for_time(
        &self,
        partition: TopicPartition,
        time: TimestampMs,
    ) -> Result<Option<Offset>, Error> {
        self.at_leader(partition, &OffsetForTime { partition, time })
            .await
    }

    async fn offsets_after(
        &self,
        partition: TopicPartition,
        time: TimestampMs,
    ) -> Result<Vec<Range<Offset>>, Error> {
        self.at_leader(partition, &OffsetsAfter { partition, time })
            .await
    }

    async fn commit(&self, group: &str, offsets: &[CommittedOffset]) -> Result<(), Error> {
        let call = Commit::new(self, group, offsets)?;
        self.at_coordinator(group, &call).await
    }

    /// The id is the same on every node, so that the node that takes over a task ends its open
    /// transaction.
    async fn producer(&self, id: &str, timeout: Duration) -> Result<Arc<dyn Producer>, Error> {
        self.sender()?;
        let producer = LogProducer::take_over(self.clone(), id.to_owned(), timeout).await?;
        Ok(Arc::new(producer))
    }

    async fn abort(&self, id: &str) -> Result<(), Error> {
        self.sender()?;
        let aborted = self.coordinator.abort_as_admin(id).await;
        aborted.map_err(|error| coordinator_error(&error))
    }

    async fn committed(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<Option<Offset>>, Error> {
        let found = self.commits(group, partitions).await?.into_iter();
        Ok(found.map(|one| one.map(|(offset, _)| offset)).collect())
    }

    async fn committed_epochs(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<LeaderEpoch>, Error> {
        let found = self.commits(group, partitions).await?.into_iter();
        Ok(found
            .map(|one| one.map_or(LeaderEpoch::NONE, |(_, epoch)| epoch))
            .collect())
    }

    async fn delete_group(&self, group: &str) -> Result<(), Error> {
        let Some(partition) = self.offsets_partition(group) else {
            return Ok(());
        };
        self.at_leader(partition, &DeleteOffsets(group.to_owned(), self.sender()?))
            .await
    }
}

impl Router {
    /// Waits until the leader has opened a partition.
    pub async fn await_leader(&self, partition: TopicPartition) -> Result<(), Error> {
        self.at_leader(partition, &CheckLeads(partition)).await
    }

    async fn commits(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<Option<(Offset, LeaderEpoch)>>, Error> {
        let image = self.quorum.image();
        let offsets = self
            .at_coordinator(group, &Committed(group.to_owned()))
            .await?;
        let find = |one: &TopicPartition| {
            let of_topic = offsets.get(&*image.topic(one.topic)?.name)?;
            of_topic.get(&one.partition).copied()
        };
        Ok(partitions.iter().map(find).collect())
    }

    fn plain_append(&self, partition: TopicPartition, records: &Columns) -> Result<Append, Error> {
        let batch = encode(
            &self.stamped(partition, records),
            self.codec(partition, records),
        );
        let batch = batch.map_err(|error| Error::new(ErrorKind::Invalid, error.to_string()))?;
        Ok(Append {
            partition,
            sender: self.sender()?,
            transaction: None,
            batch: batch.into_bytes(),
        })
    }
}

/// Succeeds once the leader has opened the partition.
#[derive(Serialize, Deserialize)]
pub(crate) struct CheckLeads(TopicPartition);

impl Call for CheckLeads {
    const API: Api = Api::CheckLeads;
    const IS_REPEATABLE: bool = true;
    type Service = Router;
    type Answer = ();

    async fn run(&self, node: &Router) -> Result<(), Failure> {
        node.led(self.0).map(drop)
    }
}

/// Waits until the replicas of a topic on a node are open and use the topic's options.
#[derive(Serialize, Deserialize)]
pub(crate) struct AwaitConfig(String);

impl Call for AwaitConfig {
    const API: Api = Api::AwaitConfig;
    const IS_REPEATABLE: bool = true;
    const TIMEOUT: Duration = CONFIG_APPLY_TIMEOUT;
    type Service = Router;
    type Answer = ();

    async fn run(&self, node: &Router) -> Result<(), Failure> {
        let is_pending = |topic: &Arc<Topic>| {
            partitions_of(topic).any(|id| match node.partitions.get(id) {
                Ok(handle) => *handle.config() != *topic.config,
                Err(error) => matches!(error, millstream_partition::Error::NotOpen { .. }),
            })
        };
        let clock = &node.runtime.clock;
        let deadline = clock.elapsed() + CONFIG_APPLY_TIMEOUT;
        while clock.elapsed() < deadline
            && node
                .quorum
                .image()
                .topic_named(&self.0)
                .is_some_and(is_pending)
        {
            clock.sleep(CONFIG_POLL_INTERVAL).await;
        }
        Ok(())
    }
}
