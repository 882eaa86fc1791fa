//! In-memory topics.

use crate::log::{Log, TxnState};
use crate::producer::{MemoryProducer, ProducerState};
use async_trait::async_trait;
use millstream_record::Columns;
use millstream_runtime::{Publish, next_change};
use millstream_task::{
    Bounds, CommittedOffset, Compaction, Error, Fetched, Producer, TopicView, Topics,
};
use millstream_types::{
    Beginning, ErrorKind, LeaderEpoch, Offset, TimestampMs, TopicId, TopicPartition,
};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Operation for which a test can inject errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Operation {
    /// [`Topics::create`].
    Create,
    /// [`Topics::read`].
    Read,
    /// [`Topics::append`], before anything is written.
    Append,
    /// Like [`Self::Append`], for one topic.
    AppendTo(TopicId),
    /// [`Topics::commit`], before anything is stored.
    Commit,
    /// [`Producer::commit`], before the decision: the transaction stays open.
    End,
    /// [`Producer::commit`], after the commit: only the response is lost.
    Ended,
}

/// An in-memory [`Topics`]. Each append writes one uncompressed batch.
pub struct MemoryTopics {
    state: Arc<Mutex<State>>,
    /// Incremented at every change that a reader may wait for.
    changed: watch::Sender<u64>,
    topics_changed: watch::Sender<()>,
}

#[derive(Default)]
pub(super) struct State {
    topics: BTreeMap<String, TopicView>,
    created_count: u128,
    grown: Vec<TopicId>,
    pub(super) logs: HashMap<TopicPartition, Log>,
    pub(super) groups: BTreeMap<String, HashMap<TopicPartition, CommittedOffset>>,
    /// Current producer by transactional id.
    pub(super) producers: BTreeMap<String, ProducerState>,
    faults: HashMap<Operation, VecDeque<Error>>,
    record_bytes_max: Option<usize>,
    delays_acks: bool,
    read_delays: HashMap<TopicId, Duration>,
    tombstone_retention: Option<Duration>,
    reads: u64,
}

impl MemoryTopics {
    /// Creates a log without topics.
    #[must_use]
    pub fn new() -> Self {
        Self {
            state: Arc::default(),
            changed: watch::Sender::new(0),
            topics_changed: watch::Sender::new(()),
        }
    }

    /// Returns all committed and non-transactional records of a partition. The result is empty if
    /// the topic or partition does not exist.
    #[must_use]
    pub fn records(&self, topic: &str, partition: i32) -> Columns {
        let state = self.state.lock();
        let mut all = Columns::default();
        let log = state
            .partition(topic, partition)
            .and_then(|at| state.logs.get(&at));
        for batch in log.into_iter().flat_map(Log::committed) {
            (0..batch.len())
                .filter(|at| log.is_some_and(|log| batch.offsets[*at] >= log.start))
                .for_each(|at| all.push_from(batch, at));
        }
        all
    }

    /// Returns a group's committed offset of a partition.
    #[must_use]
    pub fn committed_offset(&self, group: &str, topic: &str, partition: i32) -> Option<Offset> {
        let state = self.state.lock();
        let partition = state.partition(topic, partition)?;
        Some(state.groups.get(group)?.get(&partition)?.offset)
    }

    /// Returns the leader epoch of a group's committed offset of a partition.
    #[must_use]
    pub fn committed_epoch(&self, group: &str, topic: &str, partition: i32) -> Option<LeaderEpoch> {
        let state = self.state.lock();
        let partition = state.partition(topic, partition)?;
        Some(state.groups.get(group)?.get(&partition)?.leader_epoch)
    }

    /// Deletes the records before `offset`, like retention or DeleteRecords.
    pub fn delete_before(&self, topic: &str, partition: i32, offset: Offset) {
        let mut state = self.state.lock();
        if let Some(log) = state
            .partition(topic, partition)
            .and_then(|at| state.logs.get_mut(&at))
        {
            log.delete_before(offset.0);
        }
        drop(state);
        self.tick();
    }

    /// Begins a leader epoch whose log ends at `end`, like an election that may be unclean.
    pub fn elect(&self, topic: &str, partition: i32, end: Offset) {
        let mut state = self.state.lock();
        if let Some(log) = state
            .partition(topic, partition)
            .and_then(|at| state.logs.get_mut(&at))
        {
            log.elect(end);
        }
        drop(state);
        self.tick();
    }

    /// Removes the batches that end at these offsets, like compaction with a `delete.retention.ms`
    /// of one minute, unless [`Self::set_tombstone_retention`] has changed it.
    pub fn compact(&self, topic: &str, partition: i32, offsets: Range<i64>) {
        let mut state = self.state.lock();
        if let Some(log) = state
            .partition(topic, partition)
            .and_then(|at| state.logs.get_mut(&at))
        {
            log.compact(offsets);
        }
    }

    /// Sets `delete.retention.ms` of all topics.
    pub fn set_tombstone_retention(&self, retention: Duration) {
        self.state.lock().tombstone_retention = Some(retention);
    }

    /// Returns the number of reads so far.
    #[must_use]
    pub fn reads(&self) -> u64 {
        self.state.lock().reads
    }

    /// Makes each read of a topic wait before it looks at the log.
    pub fn delay_reads(&self, topic: TopicId, delay: Duration) {
        self.state.lock().read_delays.insert(topic, delay);
    }

    /// Makes each append wait between its write and its result, like a log that waits for its
    /// replicas.
    pub fn delay_acks(&self) {
        self.state.lock().delays_acks = true;
    }

    /// Damages the batches at these offsets.
    pub fn damage(&self, topic: &str, partition: i32, offsets: Range<i64>) {
        let mut state = self.state.lock();
        if let Some(log) = state
            .partition(topic, partition)
            .and_then(|at| state.logs.get_mut(&at))
        {
            log.damaged = offsets;
        }
    }

    /// Deletes a topic with all its partitions.
    pub fn delete_topic(&self, name: &str) {
        let mut state = self.state.lock();
        if let Some(topic) = state.topics.remove(name) {
            state
                .logs
                .retain(|partition, _| partition.topic != topic.id);
        }
        drop(state);
        self.topics_changed.publish(());
        self.tick();
    }

    /// Sets the `cleanup.policy` of a topic.
    pub fn set_policy(&self, name: &str, policy: &str) {
        if let Some(topic) = self.state.lock().topics.get_mut(name) {
            topic.configs.insert("cleanup.policy".into(), policy.into());
        }
        self.topics_changed.publish(());
    }

    /// Increases the number of partitions of a topic to `partitions`.
    pub fn grow(&self, name: &str, partitions: i32) {
        let mut state = self.state.lock();
        let Some(topic) = state.topics.get_mut(name) else {
            return;
        };
        topic.partitions = topic.partitions.max(partitions);
        let all = topic.topic_partitions();
        let id = topic.id;
        state.grown.push(id);
        for partition in all {
            state.logs.entry(partition).or_default();
        }
        drop(state);
        self.topics_changed.publish(());
        self.tick();
    }

    /// Makes the next `times` calls of `operation` fail with `kind`.
    pub fn fail_next(&self, operation: Operation, times: usize, kind: ErrorKind) {
        let error = Error::new(kind, format!("{operation:?} fails on purpose"));
        self.state
            .lock()
            .faults
            .entry(operation)
            .or_default()
            .extend(std::iter::repeat_n(error, times));
    }

    /// Removes all injected errors.
    pub fn clear_faults(&self) {
        self.state.lock().faults.clear();
    }

    /// Makes appends fail with `Invalid` if their keys, values and headers are larger than this in
    /// total.
    pub fn set_append_bytes_max(&self, bytes: usize) {
        self.state.lock().record_bytes_max = Some(bytes);
    }

    /// Returns the number of open transactions, counted once per partition with records of them.
    #[must_use]
    pub fn open_transactions(&self) -> usize {
        self.state.lock().open()
    }

    fn tick(&self) {
        self.changed.publish_with(|count| *count += 1);
    }
}

impl Default for MemoryTopics {
    fn default() -> Self {
        Self::new()
    }
}

impl State {
    fn partition(&self, topic: &str, partition: i32) -> Option<TopicPartition> {
        self.topics
            .get(topic)?
            .topic_partitions()
            .find(|each| each.partition.0 == partition)
    }

    /// Returns the number of open transactions, counted once per partition.
    fn open(&self) -> usize {
        self.logs.values().map(Log::open).sum()
    }

    fn log(&self, partition: TopicPartition) -> Result<&Log, Error> {
        self.logs
            .get(&partition)
            .ok_or_else(|| not_found(partition))
    }

    /// Appends a batch with this `txn_state`, unless an error is injected or the records are too
    /// large.
    pub(super) fn append(
        &mut self,
        partition: TopicPartition,
        records: &Columns,
        txn_state: TxnState,
    ) -> Result<Offset, Error> {
        self.fault(Operation::Append)?;
        self.fault(Operation::AppendTo(partition.topic))?;
        self.check_size(records)?;
        Ok(self
            .logs
            .get_mut(&partition)
            .ok_or_else(|| not_found(partition))?
            .append(records, txn_state))
    }

    fn check_size(&self, records: &Columns) -> Result<(), Error> {
        let bytes = records.payload_bytes();
        if let Some(most) = self.record_bytes_max.filter(|most| bytes > *most) {
            let message = format!("a batch of {bytes} bytes is too large: the limit is {most}");
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        Ok(())
    }

    pub(super) fn fault(&mut self, operation: Operation) -> Result<(), Error> {
        self.faults
            .get_mut(&operation)
            .and_then(VecDeque::pop_front)
            .map_or(Ok(()), Err)
    }
}

pub(super) fn not_found(partition: TopicPartition) -> Error {
    Error::new(
        ErrorKind::NotFound,
        format!("there is no partition {partition}: its topic was deleted"),
    )
}

#[async_trait]
impl Topics for MemoryTopics {
    fn topic(&self, name: &str) -> Option<TopicView> {
        self.state.lock().topics.get(name).cloned()
    }

    async fn changed(&self, name: &str, known: Option<&TopicView>) {
        let mut changes = self.watch_topics();
        while self.topic(name).as_ref() == known {
            next_change(&mut changes).await;
        }
    }

    fn watch_topics(&self) -> watch::Receiver<()> {
        self.topics_changed.subscribe()
    }

    fn topics(&self) -> Vec<TopicView> {
        self.state.lock().topics.values().cloned().collect()
    }

    async fn create(
        &self,
        name: &str,
        partitions: i32,
        configs: &BTreeMap<String, String>,
    ) -> Result<TopicView, Error> {
        let mut state = self.state.lock();
        state.fault(Operation::Create)?;
        if state.topics.contains_key(name) {
            return Err(Error::new(
                ErrorKind::Conflict,
                format!("there is a topic {name:?} already"),
            ));
        }
        state.created_count += 1;
        let id = TopicId(uuid::Uuid::from_u128(state.created_count));
        let topic = TopicView {
            id,
            name: name.to_owned(),
            partitions,
            configs: configs.clone(),
            beginning: Beginning::default(),
        };
        for partition in topic.topic_partitions() {
            state.logs.insert(partition, Log::default());
        }
        state.topics.insert(name.to_owned(), topic.clone());
        drop(state);
        self.topics_changed.publish(());
        Ok(topic)
    }

    async fn delete(&self, topic: &TopicView) -> Result<(), Error> {
        self.delete_topic(&topic.name);
        Ok(())
    }

    async fn compaction(&self, partition: TopicPartition) -> Result<Option<Compaction>, Error> {
        let state = self.state.lock();
        let cleaned_to = state.log(partition)?.cleaned_to;
        Ok(cleaned_to.map(|to| Compaction {
            cleaned_to: Offset(to),
            target: Offset(to),
            tombstone_retention: state.tombstone_retention.unwrap_or(Duration::from_secs(60)),
        }))
    }

    fn has_grown(&self, topic: TopicId) -> bool {
        self.state.lock().grown.contains(&topic)
    }

    /// Each partition that a test has compacted counts as one change.
    fn policy_changes(&self, topic: TopicId) -> u64 {
        let state = self.state.lock();
        let logs = state.logs.iter().filter(|(at, _)| at.topic == topic);
        logs.filter(|(_, log)| log.cleaned_to.is_some()).count() as u64
    }

    async fn delete_records(
        &self,
        partition: TopicPartition,
        end: Offset,
    ) -> Result<Offset, Error> {
        let mut state = self.state.lock();
        if let Some(log) = state.logs.get_mut(&partition) {
            log.delete_before(end.0);
        }
        Ok(state.log(partition)?.bounds().log_start)
    }

    async fn set_beginnings(&self, beginnings: Vec<(TopicId, Beginning)>) -> Result<(), Error> {
        let mut state = self.state.lock();
        let State { topics, logs, .. } = &mut *state;
        for (id, new) in beginnings {
            let Some(topic) = topics.values_mut().find(|topic| topic.id == id) else {
                continue;
            };
            if new.run.is_none() {
                topic.beginning.run = None;
            } else if new.cut > topic.beginning.cut {
                for (partition, offset) in topic.topic_partitions().zip(&new.offsets) {
                    let log = logs.entry(partition).or_default();
                    log.beginning = *offset;
                    log.delete_before(offset.0);
                }
                topic.beginning = new;
            }
        }
        drop(state);
        self.topics_changed.publish(());
        Ok(())
    }

    async fn epoch_end(
        &self,
        partition: TopicPartition,
        epoch: LeaderEpoch,
    ) -> Result<Option<Offset>, Error> {
        let state = self.state.lock();
        let ends = &state.log(partition)?.epoch_ends;
        Ok(usize::try_from(epoch.0)
            .ok()
            .and_then(|at| ends.get(at).copied()))
    }

    async fn elected(&self, partition: TopicPartition, known: LeaderEpoch) {
        let epoch = || {
            Some(
                self.state
                    .lock()
                    .logs
                    .get(&partition)?
                    .bounds()
                    .leader_epoch,
            )
        };
        let mut changed = self.changed.subscribe();
        // This port is the sender, so the channel stays open.
        while epoch().is_some_and(|it| it <= known) && changed.changed().await.is_ok() {}
    }

    async fn bounds(&self, partition: TopicPartition) -> Result<Bounds, Error> {
        Ok(self.state.lock().log(partition)?.bounds())
    }

    async fn readable_bytes(&self, topic: &TopicView) -> u64 {
        let state = self.state.lock();
        let logs = state.logs.iter().filter(|(at, _)| at.topic == topic.id);
        let batches = logs.flat_map(|(_, log)| log.committed());
        batches.map(|records| records.payload_bytes() as u64).sum()
    }

    async fn log_end(&self, partition: TopicPartition) -> Result<Offset, Error> {
        Ok(Offset(self.state.lock().log(partition)?.end))
    }

    async fn read(
        &self,
        partition: TopicPartition,
        from: Offset,
        max_bytes: usize,
    ) -> Result<Fetched, Error> {
        let delay = self.state.lock().read_delays.get(&partition.topic).copied();
        if let Some(delay) = delay {
            tokio::time::sleep(delay).await;
        }
        let mut state = self.state.lock();
        state.fault(Operation::Read)?;
        state.reads += 1;
        let log = state.log(partition)?;
        if from.0 > log.stable() {
            let message = format!(
                "offset {from} of {partition} is out of range: it has {} to {}",
                log.start,
                log.stable()
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        Ok(Fetched {
            batches: log.read(from.0.max(log.start), max_bytes)?,
            bounds: log.bounds(),
        })
    }

    async fn readable(&self, partition: TopicPartition, from: Offset) -> Result<(), Error> {
        let mut changed = self.changed.subscribe();
        loop {
            match self.state.lock().logs.get(&partition) {
                None => return Err(not_found(partition)),
                Some(log) if log.stable() > from.0 => return Ok(()),
                Some(_) => {}
            }
            if changed.changed().await.is_err() {
                return Err(not_found(partition));
            }
        }
    }

    async fn append(&self, partition: TopicPartition, records: &Columns) -> Result<Offset, Error> {
        let base = self
            .state
            .lock()
            .append(partition, records, TxnState::Plain)?;
        self.tick();
        let is_late = self.state.lock().delays_acks;
        if is_late {
            tokio::task::yield_now().await;
        }
        Ok(base)
    }

    async fn refusals(&self, _: &str, records: &Columns) -> Vec<(usize, String)> {
        let state = self.state.lock();
        if state.check_size(records).is_ok() {
            return Vec::new();
        }
        let refusal = |at| {
            let mut alone = Columns::default();
            alone.push_from(records, at);
            Some((at, state.check_size(&alone).err()?.message))
        };
        (0..records.len()).filter_map(refusal).collect()
    }

    async fn offset_for_time(
        &self,
        partition: TopicPartition,
        time: TimestampMs,
    ) -> Result<Option<Offset>, Error> {
        let state = self.state.lock();
        let log = state.log(partition)?;
        let mut records = log
            .committed()
            .flat_map(|batch| batch.offsets.iter().zip(&batch.timestamps));
        let found =
            records.find(|(offset, timestamp)| **offset >= log.start && **timestamp >= time.0);
        Ok(found.map(|(offset, _)| Offset(*offset)))
    }

    async fn commit(&self, group: &str, offsets: &[CommittedOffset]) -> Result<(), Error> {
        let mut state = self.state.lock();
        state.fault(Operation::Commit)?;
        let kept = state.groups.entry(group.to_owned()).or_default();
        kept.extend(
            offsets
                .iter()
                .map(|offset| (offset.partition, offset.clone())),
        );
        Ok(())
    }

    async fn producer(&self, id: &str, _: Duration) -> Result<Arc<dyn Producer>, Error> {
        let epoch = self.state.lock().fence(id);
        self.tick();
        let state = self.state.clone();
        let changed = self.changed.clone();
        let id = id.to_owned();
        Ok(Arc::new(MemoryProducer {
            state,
            changed,
            id,
            epoch,
        }))
    }

    async fn abort(&self, id: &str) -> Result<(), Error> {
        let mut state = self.state.lock();
        if state.producers.contains_key(id) {
            state.fence(id);
        }
        drop(state);
        self.tick();
        Ok(())
    }

    async fn committed(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<Option<Offset>>, Error> {
        let state = self.state.lock();
        let kept = state.groups.get(group);
        Ok(partitions
            .iter()
            .map(|each| {
                kept.and_then(|kept| kept.get(each))
                    .map(|offset| offset.offset)
            })
            .collect())
    }

    async fn committed_epochs(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<LeaderEpoch>, Error> {
        let state = self.state.lock();
        let kept = state.groups.get(group);
        let epoch = |each: &TopicPartition| {
            let offset = kept.and_then(|kept| kept.get(each));
            offset.map_or(LeaderEpoch::NONE, |offset| offset.leader_epoch)
        };
        Ok(partitions.iter().map(epoch).collect())
    }

    async fn delete_group(&self, group: &str) -> Result<(), Error> {
        self.state.lock().groups.remove(group);
        Ok(())
    }
}
