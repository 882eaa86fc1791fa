//! Delays on a clock that the test moves.

use crate::harness::until;
use millstream_events::{Delay, Delays};
use millstream_record::Columns;
use millstream_runtime::{Clock, Runtime};
use millstream_task::{
    Config, DeploymentKey, DeploymentStatus, Host, Ports, ResetTo, State, TestClock, Topics,
};
use millstream_task_memory::{MemoryDeployments, MemoryTopics, Operation};
use millstream_telemetry::Metrics;
use millstream_types::internal_topics::changelog_topic;
use millstream_types::{ErrorKind, TimestampMs, TopicPartition};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const START: i64 = 1_800_000_000_000;
const DEAD: &str = "out.delayed.dead-letters";

/// The delay of the topic `out`.
struct Node {
    clock: Arc<TestClock>,
    topics: Arc<MemoryTopics>,
    host: Host,
    key: DeploymentKey,
    _folder: tempfile::TempDir,
}

impl Node {
    async fn start(partitions: i32, spec: Value) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let clock = Arc::new(TestClock::new(TimestampMs(START)));
        let mut runtime = Runtime::real();
        runtime.clock = clock.clone();
        let topics = Arc::new(MemoryTopics::new());
        topics
            .create("out", partitions, &BTreeMap::new())
            .await
            .unwrap();
        let ports = Ports {
            runtime,
            topics: topics.clone(),
            store: Arc::new(MemoryDeployments::new()),
            metrics: Metrics::new(),
        };
        let config = Config {
            commit_interval: Duration::from_millis(5),
            retry_min: Duration::from_millis(1),
            copies: Some(folder.path().join("copies")),
            test_clock: Some(clock.clone()),
            ..Config::default()
        };
        let host = Host::new(ports, config);
        host.register(Arc::new(Delays {
            topics: topics.clone(),
            has_test_clock: false,
        }));
        host.start();
        let key = Delay::key("out");
        host.deploy(key.clone(), spec).await.unwrap();
        let node = Self {
            clock,
            topics,
            host,
            key,
            _folder: folder,
        };
        node.settle().await;
        node
    }

    fn input(&self) -> TopicPartition {
        let topic = self.topics.topic("out.delayed").unwrap();
        topic.topic_partitions().next().unwrap()
    }

    /// Parses lines such as `VALUE after=5 id=a`. The value `null` is a tombstone.
    fn records(&self, lines: &[&str]) -> Columns {
        let mut records = Columns::default();
        for line in lines {
            let mut words = line.split(' ');
            let value = words.next().filter(|value| *value != "null");
            let pairs = words.filter_map(|pair| pair.split_once('='));
            let named = pairs.map(|(name, text)| (format!("millstream.deliver.{name}"), text));
            let named = Vec::from_iter(named);
            let headers = named
                .iter()
                .map(|(name, text)| (name.as_str(), Some(text.as_bytes())));
            let headers = headers.chain([("own", None)]);
            records.push(self.clock.now().0, None, value.map(str::as_bytes), headers);
        }
        records
    }

    async fn write(&self, lines: &[&str]) {
        let records = self.records(lines);
        self.topics.append(self.input(), &records).await.unwrap();
    }

    fn set(&self, ms: i64) {
        self.clock.set(TimestampMs(START + ms));
    }

    fn status(&self) -> DeploymentStatus {
        self.host.deployment_status(&self.key).unwrap()
    }

    /// Returns when the task has done all that it can do at this time.
    async fn settle(&self) {
        let settled = async {
            let mut before = self.clock.round().await;
            loop {
                tokio::task::yield_now().await;
                let after = self.clock.round().await;
                if after == before && !after.commits.is_empty() {
                    return;
                }
                before = after;
            }
        };
        let ended = tokio::time::timeout(Duration::from_secs(20), settled).await;
        assert!(ended.is_ok(), "{:?}", self.status());
    }

    async fn pause(&self) {
        self.host.pause(&self.key).await.unwrap();
        until("the pause", || self.status().state == State::Paused).await;
    }

    /// Moves the clock, and returns all values that have arrived.
    async fn delivered_at(&self, ms: i64) -> String {
        self.set(ms);
        self.settle().await;
        self.values("out")
    }

    fn values(&self, topic: &str) -> String {
        let records = self.topics.records(topic, 0);
        let values = records.values.iter();
        let values = values.map(|value| value.map_or("null".into(), String::from_utf8_lossy));
        Vec::from_iter(values).join(" ")
    }

    fn header(&self, topic: &str, index: usize, name: &str) -> String {
        let records = self.topics.records(topic, 0);
        let mut headers = records.headers.get(index);
        let (_, value) = headers.find(|(own, _)| *own == name).unwrap();
        String::from_utf8(value.unwrap().to_vec()).unwrap()
    }

    /// Returns the number of waiting records, and the next due time from the start.
    async fn waiting(&self) -> (u64, Option<i64>) {
        let waiting = Delay::waiting(self.topics.as_ref(), "out").await.unwrap();
        (waiting.records, waiting.next_due.map(|due| due.0 - START))
    }
}

/// Returns the specs of a delay in memory, and of one that moves to disk with its first record.
fn specs() -> [Value; 2] {
    [json!({}), json!({"state_bytes": 1})]
}

#[tokio::test]
async fn records_arrive_in_the_order_of_their_time_and_append() {
    for spec in specs() {
        let node = Node::start(1, spec.clone()).await;
        node.write(&["late after=9000", "a after=100 id=z", "old after=50 id=x"])
            .await;
        node.settle().await;
        node.write(&["b after=100", "now", "c after=100 id=x", "null after=100"])
            .await;
        assert_eq!(node.delivered_at(0).await, "now");
        assert_eq!(node.waiting().await, (5, Some(100)));
        assert_eq!(node.status().disk_bytes.is_some(), spec != json!({}));
        assert_eq!(node.delivered_at(99).await, "now");
        node.topics.fail_next(Operation::End, 1, ErrorKind::Timeout);
        assert_eq!(node.delivered_at(100).await, "now a b c null");
        assert_eq!(node.waiting().await, (1, Some(9000)));
        let records = node.topics.records("out", 0);
        assert_eq!(Vec::from_iter(records.headers.get(1)), [("own", None)]);
        assert_eq!(records.timestamps[1], START + 100);
        node.write(&["null id=z", "again after=1 id=x"]).await;
        assert_eq!(node.delivered_at(9000).await, "now a b c null again late");
        assert_eq!(node.waiting().await, (0, None));
    }
}

#[tokio::test]
async fn a_cancel_before_the_due_time_wins_after_a_pause() {
    for spec in specs() {
        let node = Node::start(1, spec).await;
        node.write(&["cancelled after=100 id=a", "kept after=100 id=b"])
            .await;
        node.settle().await;
        node.pause().await;
        // The cancel is beyond the first read.
        let filler = format!("{} after=9999 id=filler", "x".repeat(600_000));
        for _ in 0..4 {
            node.write(&[&filler]).await;
        }
        node.set(99);
        node.write(&["null id=a", "null id=filler"]).await;
        node.set(101);
        node.write(&["null id=b"]).await;
        assert_eq!(node.waiting().await, (9, Some(100)));
        node.set(60_000);
        node.host.resume(&node.key).await.unwrap();
        assert_eq!(node.delivered_at(60_000).await, "kept");
    }
}

#[tokio::test]
async fn an_open_transaction_hides_no_cancel() {
    let node = Node::start(1, json!({})).await;
    node.write(&["cancelled after=100 id=a", "kept after=100 id=b"])
        .await;
    node.settle().await;
    let open = node
        .topics
        .producer("open", Duration::from_secs(60))
        .await
        .unwrap();
    let aborted = node.records(&["aborted", "null id=b"]);
    open.append(node.input(), &aborted).await.unwrap();
    node.write(&["null id=a"]).await;
    assert_eq!(node.delivered_at(5000).await, "");
    node.topics.abort("open").await.unwrap();
    assert_eq!(node.delivered_at(5000).await, "kept");
}

#[tokio::test]
async fn a_record_counts_while_only_the_offset_of_its_first_commit_is_readable() {
    let node = Node::start(1, json!({})).await;
    node.write(&["a after=100"]).await;
    node.settle().await;
    node.pause().await;
    let (topics, name) = (&node.topics, changelog_topic("delay", "out"));
    let state = topics.records(&name, 0);
    topics.delete_topic(&name);
    let changelog = topics.create(&name, 1, &BTreeMap::new()).await.unwrap();
    let partition = changelog.topic_partitions().next().unwrap();
    let first = topics.producer("first", Duration::from_secs(60)).await;
    let first = first.unwrap();
    first.append(partition, &state).await.unwrap();
    let marker = async {
        tokio::time::sleep(Duration::from_millis(20)).await;
        first.commit("other", &[]).await.unwrap();
    };
    assert_eq!(tokio::join!(node.waiting(), marker).0, (1, Some(100)));
}

#[tokio::test]
async fn a_full_delay_makes_dead_letters_and_drains() {
    let node = Node::start(1, json!({"waiting_bytes": 600})).await;
    node.write(&[
        "a after=10",
        "b after=20 id=b",
        "c after=10",
        "now",
        "B after=30 id=b",
    ])
    .await;
    node.write(&["bad after=soon id=b"]).await;
    assert_eq!(node.delivered_at(10).await, "now a");
    assert_eq!(node.values(DEAD), "c bad");
    assert!(
        node.header(DEAD, 0, "millstream.error")
            .contains("is full: 2 records wait")
    );
    node.write(&["d after=10"]).await;
    assert_eq!(node.delivered_at(30).await, "now a d B");
}

#[tokio::test]
async fn records_without_a_key_reach_all_partitions() {
    let node = Node::start(3, json!({})).await;
    node.write(&["v after=1"; 60]).await;
    node.delivered_at(1).await;
    let counts = [0, 1, 2].map(|partition| node.topics.records("out", partition).len());
    assert!(counts.iter().all(|count| *count > 5), "{counts:?}");
    let counts = node.status().counts;
    assert_eq!(
        (
            counts.records_in,
            counts.records_out,
            counts.records_dropped
        ),
        (60, 60, 0)
    );
}

#[tokio::test]
async fn records_wait_for_a_deleted_target() {
    let node = Node::start(1, json!({})).await;
    node.write(&["a after=10"]).await;
    node.settle().await;
    node.topics.delete_topic("out");
    node.set(10);
    for restarts in 0..2 {
        let has_failed =
            |status: DeploymentStatus| status.restarts == restarts && status.state == State::Failed;
        until("the failure", || has_failed(node.status())).await;
        assert!(node.topics.topic("out").is_none());
        if restarts == 1 {
            node.topics
                .create("out", 1, &BTreeMap::new())
                .await
                .unwrap();
        }
        node.host.resume(&node.key).await.unwrap();
    }
    assert_eq!(node.delivered_at(10).await, "a");
}

#[tokio::test]
async fn only_a_purge_or_a_forced_deletion_drops_records() {
    for spec in specs() {
        let node = Node::start(1, spec.clone()).await;
        node.write(&["a after=10", "b after=10 id=b"]).await;
        node.settle().await;
        node.pause().await;
        let partition = ("out.delayed", 0);
        let reset = node
            .host
            .reset_partition(&node.key, partition, Some(ResetTo::Earliest));
        reset.await.unwrap();
        node.host.resume(&node.key).await.unwrap();
        node.settle().await;
        assert_eq!(node.waiting().await, (2, Some(10)));
        let refusal = node.host.delete(&node.key).await.unwrap_err();
        assert!(refusal.message.contains("waiting records (2)"), "{refusal}");
        node.pause().await;
        node.write(&["unread after=10"]).await;
        node.host.purge(&node.key).await.unwrap();
        assert_eq!(node.waiting().await, (0, None));
        node.write(&["c after=10", "d after=20"]).await;
        node.host.resume(&node.key).await.unwrap();
        assert_eq!(node.delivered_at(10).await, "c");
        node.host.force_delete(&node.key).await.unwrap();
        node.host.deploy(node.key.clone(), spec).await.unwrap();
        assert_eq!(node.delivered_at(20).await, "c");
    }
}
