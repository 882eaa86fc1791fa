//! Compares `Log::count_records` with the records that reads return, while a log is written,
//! trimmed, truncated, compacted and reopened.

use crate::fixtures::id;
use millstream_record::{BatchBuilder, Codec, Columns, Limits, split};
use millstream_runtime::{Runtime, SimDisk};
use millstream_storage::{AbortedTxn, CleaningBudget, Log, Pace, RecordCount, Recovery};
use millstream_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs, TopicConfig};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

const EPOCH: LeaderEpoch = LeaderEpoch(0);

struct Node {
    disk: Arc<SimDisk>,
    runtime: Runtime,
    log: Log,
    /// Offsets of the records of each open transaction.
    open: BTreeMap<i64, Vec<i64>>,
    aborted: BTreeSet<i64>,
}

impl Node {
    async fn new(seed: u64, config: TopicConfig) -> Self {
        let disk = Arc::new(SimDisk::new());
        let runtime = Runtime::simulated(seed, disk.clone());
        runtime
            .disk
            .create_dir_durable(&id().folder())
            .await
            .unwrap();
        let log = Log::open(runtime.clone(), id(), Arc::new(config), Recovery::CLEAN);
        Self {
            log: log.await.unwrap(),
            disk,
            runtime,
            open: BTreeMap::new(),
            aborted: BTreeSet::new(),
        }
    }

    fn draw(&self, range: Range<i64>) -> i64 {
        let width = (range.end - range.start).unsigned_abs();
        range.start + i64::try_from(self.runtime.random.below(width)).unwrap()
    }

    fn stable(&self) -> Offset {
        let first = self.open.values().map(|offsets| Offset(offsets[0])).min();
        first.unwrap_or(self.log.log_end())
    }

    async fn write(&mut self, producer: Option<i64>, records: i64, value_bytes: usize) {
        let mut builder = producer.map_or(BatchBuilder::new(Codec::None), transactional);
        for _ in 0..records {
            let key = self.draw(0..40).to_be_bytes();
            builder.push(TimestampMs(0), Some(&key), Some(&vec![7; value_bytes]), []);
        }
        let batch = builder.build(Offset(0), EPOCH).unwrap();
        let base = self.log.append(&[batch], EPOCH).await.unwrap().base_offset;
        if let Some(producer) = producer {
            let offsets = self.open.entry(producer).or_default();
            offsets.extend(base.0..base.0 + records);
        }
    }

    async fn end(&mut self, producer: i64, commits: bool) {
        let Some(offsets) = self.open.remove(&producer) else {
            return;
        };
        let mut builder = transactional(producer).control();
        let key = [0, 0, 0, u8::from(commits)];
        builder.push(TimestampMs(0), Some(&key), Some(&[0; 6]), []);
        let marker = builder.build(Offset(0), EPOCH).unwrap();
        let appended = self.log.append(&[marker], EPOCH).await.unwrap();
        if !commits {
            let txn = AbortedTxn {
                producer: ProducerId(producer),
                first_offset: Offset(offsets[0]),
                last_offset: appended.base_offset,
                last_stable: self.stable(),
            };
            self.log.add_aborted(&[txn]).await.unwrap();
            self.aborted.extend(offsets);
        }
    }

    async fn reopen(&mut self, recovery: Recovery) {
        if recovery.clean {
            self.log.close(None).await.unwrap();
        }
        self.disk = Arc::new(self.disk.copied());
        self.runtime = Runtime::simulated(self.runtime.random.next_u64(), self.disk.clone());
        let id = self.log.id().clone();
        let log = Log::open(self.runtime.clone(), id, self.log.config(), recovery);
        self.log = log.await.unwrap();
    }

    async fn compact(&self) {
        let Some(dirty) = self.log.dirty(self.stable()).await.unwrap() else {
            return;
        };
        let budget = CleaningBudget {
            memory_bytes: 1 << 16,
            load: 0.9,
            io_bytes: 1 << 16,
        };
        let pace = Pace::new(&self.runtime, self.runtime.tasks.shutdown(), 1e9);
        let producers = BTreeMap::new();
        let cleaned = self.log.clean(&dirty, &producers, budget, &pace);
        cleaned.await.unwrap();
    }

    /// Writes records and removes them again, as a follower of a deposed leader does.
    async fn diverge(&mut self) {
        let end = self.log.log_end();
        self.write(None, 5, 10).await;
        self.log.checkpoint().await.unwrap();
        self.log.truncate_to(end).await.unwrap();
    }

    async fn step(&mut self) {
        let producer = self.draw(1..4);
        let records = self.draw(1..6);
        match self.draw(0..40) {
            0..8 => self.write(None, records, 10).await,
            8..20 => self.write(Some(producer), records, 10).await,
            20..33 => self.end(producer, records > 1).await,
            33 => self.reopen(Recovery::CLEAN).await,
            34 => self.reopen(Recovery::KILLED).await,
            35 => self.diverge().await,
            36 if self.log.config().compact => self.diverge().await,
            36 => {
                let start = self.draw(self.log.log_start().0..self.stable().0 + 1);
                self.log.delete_before(Offset(start)).await.unwrap();
            }
            _ => self.compact().await,
        }
    }

    /// Returns the offsets of the records that a read_committed consumer gets.
    async fn consumed(&self) -> Vec<i64> {
        let mut records = Columns::default();
        let mut from = self.log.log_start();
        loop {
            let slice = self.log.read(from, self.stable(), 1 << 20, true).await;
            let slice = slice.unwrap();
            let Some(range) = slice.records else { break };
            let bytes = range.file.read_at(range.position, range.len).await.unwrap();
            for batch in split(bytes).unwrap().iter().filter(|one| !one.is_control()) {
                let limits = Limits::default();
                records.append_batch(batch, from, &limits).unwrap();
            }
            from = slice.next_offset;
        }
        records.offsets.retain(|at| !self.aborted.contains(at));
        records.offsets
    }

    async fn count(&self, offsets: Range<i64>, deadline: Duration) -> RecordCount {
        let offsets = Offset(offsets.start)..Offset(offsets.end);
        self.log.count_records(offsets, deadline).await
    }

    /// Writes 4 MB in transactions of 10 records.
    async fn large() -> Self {
        let config = TopicConfig {
            segment_bytes: 1_500_000,
            remote_storage_enable: true,
            ..TopicConfig::default()
        };
        let mut node = Self::new(1, config).await;
        for _ in 0..400 {
            node.write(Some(1), 10, 1000).await;
            node.end(1, true).await;
        }
        node
    }
}

fn transactional(producer: i64) -> BatchBuilder {
    BatchBuilder::new(Codec::None)
        .producer(ProducerId(producer), ProducerEpoch(0), 0)
        .transactional()
}

fn exact(records: usize) -> RecordCount {
    RecordCount {
        records: records as u64,
        is_estimate: false,
    }
}

#[tokio::test(start_paused = true)]
async fn counts_equal_the_records_that_are_read() {
    for seed in 0..24 {
        let config = TopicConfig {
            segment_bytes: 1500,
            compact: seed % 2 == 0,
            ..TopicConfig::default()
        };
        let mut node = Node::new(seed, config).await;
        for step in 0..300 {
            node.step().await;
            if node.draw(0..4) > 0 {
                continue;
            }
            let consumed = node.consumed().await;
            let stable = node.stable().0;
            let from = node.draw(0..stable + 1);
            for offsets in [from..node.draw(from..stable + 1), from..stable] {
                let expected = consumed.iter().filter(|at| offsets.contains(at)).count();
                let counted = node.count(offsets.clone(), Duration::MAX).await;
                assert_eq!(counted, exact(expected), "{seed}, {step}: {offsets:?}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_whole_log_is_counted_without_reading_it_also_after_a_restart() {
    let mut node = Node::large().await;
    for _ in 0..2 {
        node.disk.record_reads();
        assert_eq!(node.count(0..4400, Duration::MAX).await, exact(4000));
        assert_eq!(node.disk.take_reads(), []);
        node.reopen(Recovery::CLEAN).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_scan_after_the_deadline_gives_an_estimate() {
    let node = Node::large().await;
    let hurried = node.count(770..4400, Duration::ZERO).await;
    assert!(hurried.is_estimate && hurried.records.abs_diff(3300) < 10);
    assert_eq!(node.count(770..4400, Duration::MAX).await, exact(3300));
    assert_eq!(node.count(781..4400, Duration::ZERO).await, exact(3290));
}

#[tokio::test(start_paused = true)]
async fn only_a_part_of_a_remote_segment_is_an_estimate() {
    let mut node = Node::large().await;
    node.log.delete_local_before(Offset(4000)).await.unwrap();
    assert!(node.log.local_start() > Offset(770));
    node.reopen(Recovery::CLEAN).await;
    assert_eq!(node.count(0..4400, Duration::MAX).await, exact(4000));
    assert!(node.count(770..4400, Duration::MAX).await.is_estimate);
}
