//! Sources that declare their topics: transactions, the committed position, reading their outputs,
//! schemas, progress and secrets.

use async_trait::async_trait;
use millstream_connect::testing::{TestNode, key, until, until_state};
use millstream_connect::{
    About, Connector, ConnectorTypes, Error, LocalPath, OperatorError, Phase, SchemaRegistry,
    Source, SourceBatch, SourceContext, SourceFailure, SourceHandle, SourceOutput, SourceProgress,
    SourceReader,
};
use millstream_record::Columns;
use millstream_runtime::Publish;
use millstream_schema::{MemorySchemas, SchemaLookup, SchemaType};
use millstream_task::{Host, Producer, ResetTo, State, Topics};
use millstream_task_memory::Operation;
use millstream_types::internal_topics::SOURCE_POSITIONS_TOPIC;
use millstream_types::{ErrorKind, TopicPartition};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

const TOPIC: &str = "shop.orders";
const PASSWORD: &str = "hush-hush";
const HOUR: Duration = Duration::from_secs(3600);

/// Entry in the log of the fake database.
#[derive(Clone, Copy)]
enum Change {
    Insert(&'static str),
    /// Deletes all keys that the topic has.
    Truncate,
    /// Advances only the position.
    Foreign,
    /// Cannot become a record, and quotes the password.
    Broken,
}

/// A database with a log of changes. A position is the number of changes that were read.
#[derive(Clone, Default)]
struct Fake {
    log: watch::Sender<Vec<Change>>,
    /// Handles of all readers.
    handles: Arc<Mutex<Vec<SourceHandle>>>,
}

#[derive(serde::Deserialize, schemars::JsonSchema)]
struct Settings {
    password: String,
}

impl Connector for Fake {
    type Settings = Settings;

    fn about(&self) -> About {
        About {
            name: "fake",
            version: "1",
            summary: "",
            one_topic: false,
            needs_admin: true,
            secret_fields: &["password"],
        }
    }

    fn local_paths(&self, _: &Settings) -> Vec<LocalPath> {
        Vec::new()
    }
}

impl Source for Fake {
    fn declares_topics(&self) -> bool {
        true
    }

    fn reader(
        &self,
        settings: &Arc<Settings>,
        context: SourceContext,
    ) -> Result<Box<dyn SourceReader>, Error> {
        self.handles.lock().push(context.handle.clone());
        let next = context.position.map(serde_json::from_value);
        Ok(Box::new(Reader {
            log: self.log.subscribe(),
            next: next.map_or(0, Result::unwrap),
            handle: context.handle,
            password: settings.password.clone(),
        }))
    }
}

struct Reader {
    log: watch::Receiver<Vec<Change>>,
    next: usize,
    handle: SourceHandle,
    password: String,
}

#[async_trait]
impl SourceReader for Reader {
    async fn poll(&mut self) -> Result<SourceBatch, OperatorError> {
        let compacted = [("cleanup.policy", "compact")];
        let topic = self.handle.declare(TOPIC, &compacted).await?;
        let next = self.next;
        let change = self.log.wait_for(|log| log.len() > next).await.unwrap()[next];
        self.next += 1;
        let mut batch = SourceBatch {
            position: Some(json!(self.next)),
            ..SourceBatch::default()
        };
        let mut records = Columns::default();
        match change {
            Change::Insert(key) => records.push(-1, Some(key.as_bytes()), Some(b"row"), []),
            Change::Truncate => {
                for key in self.handle.live_keys(topic).await? {
                    records.push(-1, Some(&key), None, []);
                }
            }
            Change::Foreign => {}
            Change::Broken => {
                batch.notice = Some(format!("noticed {}", self.password));
                batch.failures.push(SourceFailure {
                    place: "a row".into(),
                    message: format!("refused {}", self.password),
                    raw: "broken".into(),
                });
            }
        }
        batch.outputs.push(SourceOutput { topic, records });
        Ok(batch)
    }
}

struct Test {
    database: Fake,
    node: TestNode,
    host: Host,
}

impl Test {
    async fn start() -> Self {
        let database = Fake::default();
        let node = TestNode::simulated(ConnectorTypes::default().with_source(database.clone()));
        let host = node.start();
        let spec =
            json!({"type": "fake", "on_error": "dead-letter", "settings": {"password": PASSWORD}});
        host.deploy(key(), spec).await.unwrap();
        until("the topic", || node.topics.topic(TOPIC).is_some()).await;
        Self {
            database,
            node,
            host,
        }
    }

    fn change(&self, changes: &[Change]) {
        self.database.log.publish_with(|log| log.extend(changes));
    }

    fn handle(&self) -> SourceHandle {
        self.database.handles.lock().last().unwrap().clone()
    }

    async fn until_committed(&self, position: usize) {
        let is_committed = || *self.handle().committed().borrow() == Some(json!(position));
        until("the commit", is_committed).await;
    }

    /// Returns the committed records: "+a" for a row, "-a" for a tombstone.
    fn records(&self) -> String {
        let records = self.node.topics.records(TOPIC, 0);
        let text = |(key, value): (Option<&[u8]>, Option<&[u8]>)| {
            let sign = if value.is_some() { '+' } else { '-' };
            format!("{sign}{}", String::from_utf8_lossy(key.unwrap()))
        };
        let pairs = records.keys.iter().zip(records.values.iter());
        pairs.map(text).collect()
    }

    fn partition(&self, topic: &str) -> TopicPartition {
        let topic = self.node.topics.topic(topic).unwrap();
        topic.topic_partitions().next().unwrap()
    }

    /// Leaves a transaction open with one record.
    async fn leave_open(&self, id: &str, topic: &str, record: (&str, &str)) -> Arc<dyn Producer> {
        let producer = self.node.topics.producer(id, HOUR).await.unwrap();
        let mut records = Columns::default();
        records.push(0, Some(record.0.as_bytes()), Some(record.1.as_bytes()), []);
        let appended = producer.append(self.partition(topic), &records).await;
        appended.unwrap();
        producer
    }
}

#[tokio::test(start_paused = true)]
async fn a_declared_topic_has_its_options_and_is_an_output() {
    let test = Test::start().await;
    let configs = test.node.topics.topic(TOPIC).unwrap().configs;
    assert_eq!(configs["cleanup.policy"], "compact");
    let status = until_state(&test.host, State::Running).await;
    assert_eq!(status.outputs, [TOPIC]);
    let internal = test.handle().declare("__consumer_offsets", &[]).await;
    assert_eq!(internal.unwrap_err().kind, ErrorKind::Invalid);
    let spec = json!({"type": "fake", "topics": ["t"], "settings": {"password": PASSWORD}});
    let error = test.host.deploy(key(), spec).await.unwrap_err();
    assert!(error.message.contains("names its topics itself"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn records_and_dead_letters_are_written_once_whichever_step_fails() {
    for operation in [Operation::Append, Operation::End, Operation::Ended] {
        let test = Test::start().await;
        test.change(&[Change::Insert("a")]);
        test.until_committed(1).await;
        let topics = &test.node.topics;
        topics.fail_next(operation, 2, ErrorKind::Timeout);
        test.change(&[Change::Insert("b"), Change::Broken, Change::Insert("c")]);
        test.until_committed(4).await;
        assert_eq!(test.records(), "+a+b+c", "{operation:?}");
        assert_eq!(test.node.values_of("c-dead-letters"), ["broken"]);
        assert_eq!(topics.open_transactions(), 0);
        assert!(test.database.handles.lock().len() > 1, "nothing failed");
    }
}

#[tokio::test(start_paused = true)]
async fn a_position_is_not_confirmed_before_its_commit() {
    let test = Test::start().await;
    let topics = &test.node.topics;
    topics.fail_next(Operation::End, 1_000, ErrorKind::Unavailable);
    test.change(&[Change::Insert("a")]);
    until("retries", || test.database.handles.lock().len() > 2).await;
    assert_eq!(*test.handle().committed().borrow(), None);
    topics.clear_faults();
    test.until_committed(1).await;
    assert_eq!(test.records(), "+a");
}

#[tokio::test(start_paused = true)]
async fn two_nodes_that_run_one_source_repeat_nothing() {
    let test = Test::start().await;
    let _other = test.node.start();
    until("both run", || test.database.handles.lock().len() == 2).await;
    for (count, key) in ["a", "b", "c", "d"].into_iter().enumerate() {
        test.change(&[Change::Insert(key)]);
        until(key, || test.records().len() > 2 * count).await;
    }
    sleep(Duration::from_secs(120)).await;
    assert_eq!(test.records(), "+a+b+c+d");
}

#[tokio::test(start_paused = true)]
async fn the_open_transaction_of_another_source_hides_no_position() {
    let test = Test::start().await;
    test.change(&[Change::Insert("a")]);
    test.until_committed(1).await;
    let other = test.leave_open("other", SOURCE_POSITIONS_TOPIC, ("other/0", "1"));
    let other = other.await;
    test.change(&[Change::Insert("b")]);
    test.until_committed(2).await;
    assert!(test.host.stop().await);
    let _host = test.node.start();
    test.change(&[Change::Insert("c")]);
    sleep(Duration::from_secs(5)).await;
    other.commit("group", &[]).await.unwrap();
    test.until_committed(3).await;
    assert_eq!(test.records(), "+a+b+c");
}

#[tokio::test(start_paused = true)]
async fn reset_and_delete_abort_the_transaction_of_a_dead_node() {
    for deletes in [false, true] {
        let test = Test::start().await;
        test.change(&[Change::Insert("a")]);
        test.until_committed(1).await;
        test.host.pause(&key()).await.unwrap();
        until_state(&test.host, State::Paused).await;
        let id = format!("{}/0", key().group());
        let dead = test.leave_open(&id, SOURCE_POSITIONS_TOPIC, ("c/0", "9"));
        let dead = dead.await;
        if deletes {
            test.host.delete(&key()).await.unwrap();
        } else {
            test.host.reset(&key(), ResetTo::Earliest).await.unwrap();
        }
        let error = dead.commit("group", &[]).await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::Fenced);
        let positions = test.node.topics.records(SOURCE_POSITIONS_TOPIC, 0);
        assert_eq!(positions.values.iter().last(), Some(None));
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_after_a_pause_is_committed_at_once_and_idle_positions_rarely() {
    let test = Test::start().await;
    let commits = || test.node.topics.records(SOURCE_POSITIONS_TOPIC, 0).len();
    for _ in 0..500 {
        test.change(&[Change::Foreign]);
        sleep(Duration::from_millis(10)).await;
    }
    test.until_committed(500).await;
    let after_five_seconds = commits();
    assert!(after_five_seconds <= 8, "{after_five_seconds}");
    sleep(HOUR).await;
    assert_eq!(commits(), after_five_seconds);
    let began = Instant::now();
    test.change(&[Change::Insert("a")]);
    test.until_committed(501).await;
    assert!(began.elapsed() < Duration::from_millis(20));
}

#[tokio::test(start_paused = true)]
async fn a_source_reads_its_own_earlier_batches_behind_a_foreign_transaction() {
    let test = Test::start().await;
    let foreign = test.leave_open("foreign", TOPIC, ("f", "row")).await;
    test.change(&[Change::Insert("a"), Change::Insert("b"), Change::Truncate]);
    test.change(&[Change::Insert("c"), Change::Truncate]);
    sleep(Duration::from_secs(5)).await;
    foreign.commit("group", &[]).await.unwrap();
    test.until_committed(5).await;
    assert_eq!(test.records(), "+f+a+b-a-b-f+c-c");
}

#[tokio::test(start_paused = true)]
async fn a_source_catches_up_after_its_snapshot_and_shows_no_old_measurements() {
    let test = Test::start().await;
    let status = || test.host.deployment_status(&key()).unwrap();
    test.change(&[Change::Insert("a")]);
    sleep(Duration::from_secs(5)).await;
    assert!(!status().caught_up);
    test.handle().report(SourceProgress {
        phase: Phase::Streaming,
        behind_ms: Some(0),
        retained_bytes: Some(7),
        ..SourceProgress::default()
    });
    until("it has caught up", || status().caught_up).await;
    assert_eq!(json!(status())["progress"]["retained_bytes"], 7);
    test.host.pause(&key()).await.unwrap();
    let paused = until_state(&test.host, State::Paused).await.progress;
    let paused = paused.unwrap();
    assert_eq!((paused.behind_ms, paused.retained_bytes), (None, None));
    assert!(paused.warnings[0].contains("keeps its log"));
}

#[tokio::test(start_paused = true)]
async fn messages_of_a_source_have_no_secrets() {
    let test = Test::start().await;
    test.change(&[Change::Broken]);
    test.until_committed(1).await;
    test.handle().report(SourceProgress {
        warnings: vec![format!("warned {PASSWORD}")],
        ..SourceProgress::default()
    });
    let status = json!(test.host.deployment_status(&key())).to_string();
    for masked in ["noticed ***", "refused ***", "warned ***"] {
        assert!(status.contains(masked), "{status}");
    }
    let dead_letters = test.node.topics.records("c-dead-letters", 0);
    let (_, reason) = dead_letters.headers.get(0).next().unwrap();
    assert_eq!(reason, Some(&b"refused ***"[..]));
}

#[tokio::test]
async fn a_registered_schema_is_the_latest_unless_it_is_incompatible() {
    let schemas = MemorySchemas::new();
    let register = async |fields: &[(&str, &str)]| {
        let field = |(name, kind): &(&str, &str)| json!({"name": name, "type": ["null", kind], "default": null});
        let fields: Vec<Value> = fields.iter().map(field).collect();
        let text = json!({"type": "record", "name": "row", "fields": fields}).to_string();
        SchemaRegistry::register(&schemas, "t-value", SchemaType::Avro, &text).await
    };
    let latest = || schemas.latest("t-value").unwrap().id;
    let both = register(&[("a", "int"), ("b", "int")]).await.unwrap();
    let one = register(&[("a", "int")]).await.unwrap();
    assert_eq!(register(&[("a", "int"), ("b", "int")]).await, Ok(both));
    assert_eq!(latest(), both, "the column is back");
    let wider = register(&[("a", "long")]).await.unwrap();
    assert_eq!(register(&[("a", "int")]).await, Ok(one));
    assert_eq!(latest(), wider, "a repeated change keeps the wider type");
    let error = register(&[("a", "string")]).await.unwrap_err();
    assert!(error.message.contains("millstream schema delete t-value"));
}
