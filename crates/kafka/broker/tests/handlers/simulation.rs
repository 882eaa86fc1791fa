//! Simulation of a broker with requests and tasks. Some of them are in flight when the power
//! fails or the process is killed; the wall clock jumps forward and back; the node restarts. Two
//! runs of one seed produce the same trace. Records acknowledged with `flush.messages=1` survive
//! every crash, exactly once and in order. Readers of committed records see a prefix of the
//! function's output at any time, and in the end all of it, exactly once and in order. The
//! connector writes each line once.

#[path = "simulation/model.rs"]
mod model;
#[path = "simulation/source.rs"]
mod source;
#[path = "simulation/tasks.rs"]
mod tasks;

use crate::node::{Node, code, produce, sequenced, topic_name};
use futures::future::LocalBoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use kafka_protocol::messages::GroupId;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestTopic};
use millstream_partition::{Isolation, PartitionHandle, ReadRequest};
use millstream_record::{Batch, Limits};
use millstream_runtime::{Random, Runtime, SeededRandom, SimClock, SimDisk};
use millstream_types::internal_topics::SOURCE_POSITIONS_TOPIC;
use millstream_types::{Offset, PartitionIndex, TopicPartition};
use model::{Commits, ModelProducer, Topics};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tasks::{INPUT, LINES, OUTPUT};

const SEEDS: u64 = 12;
const PARTITIONS: i32 = 3;
/// Number of crashes per seed.
const CRASHES: u64 = 4;
const STEPS_MAX: u64 = 24;
const DURABLE: [(&str, &str); 4] = [
    ("flush.messages", "1"),
    ("segment.bytes", "4096"),
    ("retention.ms", "-1"),
    // Records keep their timestamps while the clock is set back by hours.
    ("message.timestamp.after.max.ms", "9223372036854775807"),
];
/// Maximum number of polls, 50 ms of virtual time apart, until the tasks must have finished their
/// work.
const POLLS_MAX: u32 = 2_000;

/// FNV-1a hash of all observations.
struct Trace(u64);

impl Trace {
    fn note(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01B3);
        }
    }
}

/// Kind of crash that ends a run of the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Crash {
    /// The process was killed. The page cache survives.
    Kill,
    /// The power failed: unsynced data may be lost, and the machine gets a new boot id.
    PowerCut,
}

/// Result of a request in flight.
enum Done {
    Produced { index: usize, code: i16, base: i64 },
    Committed { offset: i64, code: i16 },
    Created { name: String, code: i16 },
}

struct Simulation {
    seed: u64,
    disk: Arc<SimDisk>,
    random: SeededRandom,
    trace: Trace,
    producers: Vec<ModelProducer>,
    commits: Commits,
    topics: Topics,
    /// Highest line that was ever read back.
    line: Option<u64>,
    runs: u64,
    boots: u64,
    last: Option<Crash>,
    clock_ahead_ms: i64,
    ends: TransactionCounts,
}

/// Outcomes of the function's transactions in each output partition.
#[derive(Debug, Default, Clone, Copy)]
struct TransactionCounts {
    committed: u64,
    aborted: u64,
}

impl Simulation {
    fn new(seed: u64) -> Self {
        Self {
            seed,
            disk: Arc::new(SimDisk::slow()),
            random: SeededRandom::new(seed),
            trace: Trace(0xCBF2_9CE4_8422_2325),
            producers: (0..PARTITIONS).map(|_| ModelProducer::default()).collect(),
            commits: Commits::default(),
            topics: Topics::default(),
            line: None,
            runs: 0,
            boots: 0,
            last: None,
            clock_ahead_ms: 0,
            ends: TransactionCounts::default(),
        }
    }

    fn context(&self) -> String {
        format!(
            "seed {} life {} after {:?}",
            self.seed, self.runs, self.last
        )
    }

    async fn start(&mut self) -> Node {
        let clock = SimClock::new();
        clock.jump(self.clock_ahead_ms);
        let machine =
            Runtime::simulated(self.seed.wrapping_mul(100) + self.runs, self.disk.clone());
        let node = Node::over(
            Runtime {
                clock: Arc::new(clock),
                ..machine
            },
            &format!("boot-{}", self.boots),
            &[],
        )
        .await;
        if self.runs == 0 {
            for (topic, partitions) in [(INPUT, PARTITIONS), (OUTPUT, PARTITIONS), (LINES, 1)] {
                node.topic(topic, partitions, &DURABLE).await;
            }
            node.reserved_topic(SOURCE_POSITIONS_TOPIC).await;
            // The coordinators' changes to the metadata must be complete before other changes
            // start. If several tasks wait for the same notification, the order in which they wake
            // is random.
            node.coordinator.partition_of("any").await.unwrap();
            node.coordinator.init_as_admin("any", 1_000).await.unwrap();
        }
        while !node.is_coordinating() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        node
    }

    /// Runs the node once: checks it against the model, then sends requests until it crashes with
    /// some in flight.
    async fn run_until_crash(&mut self) {
        let node = self.start().await;
        self.check(&node).await;
        let _host = tasks::start(&node).await;
        let mut running: FuturesUnordered<LocalBoxFuture<'_, Done>> = FuturesUnordered::new();
        // Requests that the previous run left without a response are sent again first.
        for index in
            (0..self.producers.len()).filter(|index| self.producers[*index].pending.is_some())
        {
            running.push(send(&node, index, &self.producers[index]));
        }
        for step in 0..self.random.below(STEPS_MAX) {
            self.begin(&node, step, &mut running);
            for _ in 0..self.random.below(3) {
                if let Some(done) = running.next().await {
                    self.note(done);
                }
            }
            if self.random.below(3) == 0 {
                tokio::time::sleep(Duration::from_millis(self.random.below(120))).await;
            }
        }
    }

    fn begin<'a>(
        &mut self,
        node: &'a Node,
        step: u64,
        running: &mut FuturesUnordered<LocalBoxFuture<'a, Done>>,
    ) {
        match self.random.below(8) {
            0 if !self.commits.waiting => {
                self.commits.waiting = true;
                let offset = self.commits.tried.last().map_or(1, |last| last + 1);
                self.commits.tried.insert(offset);
                running.push(Box::pin(commit(node, offset)));
            }
            1 => {
                let name = format!("made-{}-{step}", self.runs);
                self.topics.tried.insert(name.clone());
                running.push(Box::pin(create_topic(node, name)));
            }
            _ => {
                let index =
                    usize::try_from(self.random.below(self.producers.len() as u64)).unwrap();
                if self.producers[index].pending.is_none() {
                    let long = |random: &SeededRandom| {
                        "x".repeat(usize::try_from(random.below(400)).unwrap())
                    };
                    let value = |n: u64| format!("{}-{step}-{n}-{}", self.runs, long(&self.random));
                    self.producers[index].pending =
                        Some((0..=self.random.below(3)).map(value).collect());
                    running.push(send(node, index, &self.producers[index]));
                }
            }
        }
    }

    fn note(&mut self, done: Done) {
        match done {
            Done::Produced { index, code, base } => {
                assert_eq!(code, 0, "{}", self.context());
                self.trace.note(&base.to_be_bytes());
                self.producers[index].answered(base);
            }
            Done::Committed { offset, code } => {
                self.commits.waiting = false;
                // Any other code means that the group is not loaded yet.
                if code == 0 {
                    self.commits.acked = Some(offset);
                }
            }
            Done::Created { name, code } => {
                assert_eq!(code, 0, "{}: {name}", self.context());
                self.topics.made.insert(name);
            }
        }
    }

    /// Checks the node against everything that it acknowledged.
    async fn check(&mut self, node: &Node) {
        for index in 0..PARTITIONS {
            let log = self.read(node, INPUT, index).await;
            let context = format!("{} partition {index}", self.context());
            self.producers[usize::try_from(index).unwrap()].check(&log, &context);
            let made = self.read(node, OUTPUT, index).await;
            let expected: Vec<String> = log.iter().map(|value| format!("marked {value}")).collect();
            assert!(
                expected.starts_with(&made),
                "{context}: {made:?} came of {expected:?}"
            );
        }
        let image = node.quorum.image();
        for name in &self.topics.made {
            assert!(
                image.topic_named(name).is_some(),
                "{}: {name} was made",
                self.context()
            );
        }
        if let Some(acked) = self.commits.acked {
            let found = committed(node).await;
            assert!(
                self.commits.tried.contains(&found),
                "{}: {found} committed",
                self.context()
            );
            assert!(found >= acked, "{}: {found}, not {acked}", self.context());
            self.commits.acked = Some(found);
        }
        let lines = self.lines(node).await;
        assert!(
            lines.last().copied() >= self.line,
            "{}: a line is gone",
            self.context()
        );
        self.line = lines.last().copied();
    }

    /// Returns the committed values of a partition from its start.
    async fn read(&mut self, node: &Node, topic: &str, index: i32) -> Vec<String> {
        let handle = partition(node, topic, index).await;
        let mut values = Vec::new();
        let mut from = Offset::ZERO;
        while from < handle.bounds().last_stable {
            let (batches, _) = handle.read_committed(from, 1 << 20).await.unwrap();
            for batch in batches {
                self.trace.note(batch.bytes());
                from = batch.next_offset();
                if batch.is_control() {
                    continue;
                }
                let records = batch.records(&Limits::default()).unwrap();
                values.extend(
                    records
                        .values
                        .iter()
                        .map(|value| String::from_utf8(value.unwrap().to_vec()).unwrap()),
                );
            }
        }
        values
    }

    /// Counts commits and aborts of the function's transactions.
    async fn count_transactions(&mut self, node: &Node) {
        for index in 0..PARTITIONS {
            let handle = partition(node, OUTPUT, index).await;
            let mut from = Offset::ZERO;
            while from < handle.bounds().log_end {
                let request = ReadRequest {
                    isolation: Isolation::LogEnd,
                    ..ReadRequest::new(from, 1 << 20)
                };
                let (batches, _) = handle.read_batches(request).await.unwrap();
                for batch in batches {
                    from = batch.next_offset();
                    match commits(&batch) {
                        Some(true) => self.ends.committed += 1,
                        Some(false) => self.ends.aborted += 1,
                        None => {}
                    }
                }
            }
        }
    }

    /// Returns the lines that the connector read, after checking that each is there once, in order.
    async fn lines(&mut self, node: &Node) -> Vec<u64> {
        let lines: Vec<u64> = self
            .read(node, LINES, 0)
            .await
            .iter()
            .map(|line| line.parse::<u64>().unwrap())
            .collect();
        assert!(
            lines.iter().copied().eq(0..lines.len() as u64),
            "{}: the connector skipped or repeated a line: {lines:?}",
            self.context()
        );
        lines
    }

    /// Runs the node a last time without crashes, until the tasks have caught up.
    async fn drain(&mut self) {
        let node = self.start().await;
        self.check(&node).await;
        let host = tasks::start(&node).await;
        for index in 0..self.producers.len() {
            if self.producers[index].pending.is_some() {
                let done = send(&node, index, &self.producers[index]).await;
                self.note(done);
            }
        }
        let marked = |producer: &ModelProducer| {
            producer
                .acked
                .iter()
                .map(|value| format!("marked {value}"))
                .collect()
        };
        let all: Vec<Vec<String>> = self.producers.iter().map(marked).collect();
        let lines_before = self.line;
        for look in 0.. {
            let mut made = Vec::new();
            for index in 0..PARTITIONS {
                made.push(self.read(&node, OUTPUT, index).await);
            }
            for (made, all) in made.iter().zip(&all) {
                assert!(
                    all.starts_with(made),
                    "{}: {made:?} came of {all:?}",
                    self.context()
                );
            }
            let lines = self.lines(&node).await;
            if made == all && lines.last().copied() > lines_before {
                break;
            }
            assert!(
                look < POLLS_MAX,
                "{}: {made:?}, not {all:?}; {:?}",
                self.context(),
                host.status()
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        assert!(host.stop().await);
        self.count_transactions(&node).await;
    }

    /// Crashes the node. Its tasks are already gone, each at the point where it waited.
    fn crash(&mut self) {
        let random = &self.random;
        let end = if random.below(4) == 0 {
            Crash::Kill
        } else {
            Crash::PowerCut
        };
        if end == Crash::PowerCut {
            self.disk.crash(|most| random.below(most + 1));
            self.boots += 1;
        }
        let ahead =
            [0, 0, 3_600_000, -3_600_000, 1, -1_000][usize::try_from(random.below(6)).unwrap()];
        self.clock_ahead_ms += ahead;
        self.last = Some(end);
        self.commits.waiting = false;
        self.runs += 1;
        for (path, len) in self.disk.files() {
            self.trace.note(path.to_string_lossy().as_bytes());
            self.trace.note(&len.to_be_bytes());
        }
    }
}

fn send<'a>(node: &'a Node, index: usize, producer: &ModelProducer) -> LocalBoxFuture<'a, Done> {
    let values = producer.pending.as_ref().unwrap();
    let texts: Vec<&str> = values.iter().map(String::as_str).collect();
    let partition = i32::try_from(index).unwrap();
    let id = i64::try_from(index).unwrap() + 1;
    let request = produce(
        INPUT,
        partition,
        Some(sequenced(id, producer.sequence(), &texts)),
        -1,
    );
    Box::pin(async move {
        let response = node.ask(9, &request).await;
        let base = response.responses[0].partition_responses[0].base_offset;
        Done::Produced {
            index,
            code: code(&response),
            base,
        }
    })
}

async fn partition(node: &Node, topic: &str, index: i32) -> PartitionHandle {
    let id = TopicPartition::new(
        node.quorum.image().topic_id(topic).unwrap(),
        PartitionIndex(index),
    );
    node.partitions
        .ready(id, Duration::from_secs(10))
        .await
        .unwrap()
}

/// Returns whether a transaction marker commits.
fn commits(batch: &Batch) -> Option<bool> {
    let mut commits = None;
    if batch.is_control() {
        // version i16 | type i16: 0 abort, 1 commit
        batch
            .for_each_record(&Limits::default(), |record| {
                commits = Some(record.key.unwrap()[3] == 1)
            })
            .unwrap();
    }
    commits
}

fn group() -> GroupId {
    GroupId("simulated".into())
}

async fn commit(node: &Node, offset: i64) -> Done {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic_name(INPUT))
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(group())
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic]);
    let response = node.ask(8, &request).await;
    Done::Committed {
        offset,
        code: response.topics[0].partitions[0].error_code,
    }
}

/// Returns the group's committed offset as soon as the group is loaded.
async fn committed(node: &Node) -> i64 {
    let topic = OffsetFetchRequestTopic::default()
        .with_name(topic_name(INPUT))
        .with_partition_indexes(vec![0]);
    let request = OffsetFetchRequest::default()
        .with_group_id(group())
        .with_topics(Some(vec![topic]));
    for _ in 0..POLLS_MAX {
        let response = node.ask(5, &request).await;
        if response.error_code == 0 {
            return response.topics[0].partitions[0].committed_offset;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("the group was never loaded");
}

async fn create_topic(node: &Node, name: String) -> Done {
    let topic = CreatableTopic::default()
        .with_name(topic_name(&name))
        .with_num_partitions(1)
        .with_replication_factor(1);
    let response = node
        .ask(7, &CreateTopicsRequest::default().with_topics(vec![topic]))
        .await;
    Done::Created {
        code: response.topics[0].error_code,
        name,
    }
}

/// Runs `live` in a runtime of its own. When it returns, all its tasks end at the point where they
/// wait.
fn in_own_runtime(live: impl AsyncFnOnce()) {
    let process = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()
        .unwrap();
    process.block_on(live());
}

fn simulate(seed: u64) -> (u64, TransactionCounts) {
    let mut simulation = Simulation::new(seed);
    for _ in 0..CRASHES {
        in_own_runtime(async || simulation.run_until_crash().await);
        simulation.crash();
    }
    in_own_runtime(async || simulation.drain().await);
    (simulation.trace.0, simulation.ends)
}

#[test]
fn acknowledged_writes_and_outputs_survive_crashes_exactly_once() {
    let seeds = millstream_testing::seeds(SEEDS);
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let committed = AtomicU64::new(0);
    let aborted = AtomicU64::new(0);
    std::thread::scope(|scope| {
        for thread in 0..threads {
            let own = seeds.iter().skip(thread).step_by(threads);
            scope.spawn(|| {
                for seed in own {
                    let (_, ends) = simulate(seed);
                    committed.fetch_add(ends.committed, Ordering::Relaxed);
                    aborted.fetch_add(ends.aborted, Ordering::Relaxed);
                }
            });
        }
    });
    let Some(seeds) = seeds.count() else { return };
    let committed = committed.into_inner();
    let aborted = aborted.into_inner();
    println!(
        "{} simulated crashes; transactions by partition: {committed} committed, {aborted} aborted",
        seeds * CRASHES
    );
    // Lower counts would mean that the crashes did not hit open transactions.
    assert!(
        committed >= seeds * 4 && aborted >= seeds / 4,
        "{committed} committed, {aborted} aborted"
    );
}

/// Each of these seeds once found a bug: a batch survived a kill without being synced, and a later
/// power failure lost it. By then, a retry of the batch had been acknowledged, or a function had
/// read the batch and synced its output.
#[test]
fn regression_seeds_pass() {
    for seed in [439, 838, 2033] {
        simulate(seed);
    }
}

#[test]
fn simulation_is_deterministic() {
    for seed in 0..3 {
        assert_eq!(simulate(seed).0, simulate(seed).0, "seed {seed}");
    }
}
