//! Sources, views, queries and sinks see the transactions of a database whole.

use crate::harness::{Node, state, until};
use crate::stateful::{self, expect};
use async_trait::async_trait;
use millstream_record::Columns;
use millstream_task::{
    Boundary, Deployment, DeploymentKey, DeploymentKind, Error, ErrorPolicy, Guarantee, Host, Kind,
    Operator, OperatorError, Outcome, Plan, Producer, SourceBatch, SourceOutput, SourcePlan,
    SourceReader, StartAt, State, Topics, Work,
};
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TopicPartition};
use parking_lot::Mutex;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::sleep;

const IN: usize = 0;
const MORE: usize = 1;

/// A source of the topics "in" and "more", whose batches the test sends.
#[derive(Clone)]
struct Database(Arc<tokio::sync::Mutex<mpsc::Receiver<SourceBatch>>>);

#[async_trait]
impl SourceReader for Database {
    async fn poll(&mut self) -> Result<SourceBatch, OperatorError> {
        Ok(self.0.lock().await.recv().await.unwrap())
    }
}

#[async_trait]
impl Kind for Database {
    fn kind(&self) -> DeploymentKind {
        DeploymentKind::Connector
    }

    async fn validate(&self, _: &Deployment) -> Result<(), Error> {
        Ok(())
    }

    async fn plan(&self, _: &Deployment) -> Result<Plan, Error> {
        Err(Error::new(ErrorKind::Internal, "a source has no operator"))
    }

    async fn work(&self, _: &Deployment) -> Result<Work, Error> {
        let reader = self.clone();
        Ok(Work::Source(SourcePlan {
            outputs: vec!["in".into(), "more".into()],
            partitions: 1,
            policy: ErrorPolicy::Fail,
            dead_letter_topic: None,
            tasks: vec!["0".into()],
            secrets: Default::default(),
            reader: Box::new(move |_, _, _| Ok(Box::new(reader.clone()))),
        }))
    }
}

/// The source, and a view that counts the values of both topics.
struct Pipeline {
    node: Node,
    host: Host,
    batches: mpsc::Sender<SourceBatch>,
    sent: u32,
}

impl Pipeline {
    async fn start() -> Self {
        let (node, host, _) = stateful::start().await;
        let (batches, receiver) = mpsc::channel(8);
        host.register(Arc::new(Database(Arc::new(receiver.into()))));
        host.deploy(source(), json!({})).await.unwrap();
        let mut pipeline = Self {
            node,
            host,
            batches,
            sent: 0,
        };
        pipeline.transfer();
        expect(&pipeline.node, json!({"debit": 1, "credit": 1})).await;
        pipeline
    }

    fn send(&mut self, topic: usize, value: &str, boundary: Boundary) {
        let mut records = Columns::default();
        records.push(-1, None, Some(value.as_bytes()), []);
        self.sent += 1;
        let batch = SourceBatch {
            outputs: vec![SourceOutput { topic, records }],
            position: Some(json!(self.sent)),
            boundary,
            ..SourceBatch::default()
        };
        self.batches.try_send(batch).unwrap();
    }

    fn transfer(&mut self) {
        self.send(IN, "debit", Boundary::InsideTransaction);
        self.send(MORE, "credit", Boundary::Transaction);
    }

    fn debits(&self) -> usize {
        self.node.values("in", 0).len() + self.node.values("in", 1).len()
    }

    fn partitions(&self) -> Vec<TopicPartition> {
        let topics = ["in", "more"].map(|name| self.node.topics.topic(name).unwrap());
        topics.iter().flat_map(|it| it.topic_partitions()).collect()
    }

    /// Hides the next commits in "more", as a marker that has not arrived does.
    async fn hold_back(&self) {
        let other = self.node.topics.producer("other", Duration::MAX).await;
        append(other.unwrap().as_ref(), self.partitions()[2], "aborted").await;
    }

    fn split_commits(&self) -> u64 {
        let status = self.host.deployment_status(&source()).unwrap();
        status.counts.split_commits
    }
}

fn source() -> DeploymentKey {
    DeploymentKey {
        kind: DeploymentKind::Connector,
        name: "database".into(),
    }
}

async fn append(producer: &dyn Producer, partition: TopicPartition, value: &str) {
    let mut records = Columns::default();
    records.push(1, None, Some(value.as_bytes()), []);
    producer.append(partition, &records).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_source_waits_for_a_database_that_hangs_and_aborts_at_a_stop() {
    let mut pipeline = Pipeline::start().await;
    pipeline.send(IN, "debit", Boundary::InsideTransaction);
    sleep(Duration::from_secs(50)).await;
    assert_eq!(pipeline.debits(), 1);
    assert!(pipeline.host.stop().await);
    assert_eq!(pipeline.debits(), 1);
    assert_eq!(pipeline.node.topics.open_transactions(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_above_the_limit_arrives_in_parts_and_is_counted() {
    let mut pipeline = Pipeline::start().await;
    for _ in 0..30 {
        pipeline.send(IN, "debit", Boundary::InsideTransaction);
        sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(pipeline.split_commits(), 1);
    assert!((21..30).contains(&pipeline.debits()));
    pipeline.send(MORE, "credit", Boundary::Transaction);
    expect(&pipeline.node, json!({"debit": 31, "credit": 2})).await;
    assert_eq!(pipeline.split_commits(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_view_waits_for_the_last_marker_also_across_a_stop() {
    let mut pipeline = Pipeline::start().await;
    pipeline.hold_back().await;
    pipeline.transfer();
    until("the debit is readable", || pipeline.debits() == 2).await;
    sleep(Duration::from_secs(30)).await;
    assert_eq!(pipeline.node.values("out", 0), ["1", "1"]);
    pipeline.host.pause(&stateful::key()).await.unwrap();
    state(&pipeline.host, &stateful::key(), State::Paused).await;
    pipeline.host.resume(&stateful::key()).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    assert_eq!(pipeline.node.values("out", 0), ["1", "1"]);
    pipeline.node.topics.abort("other").await.unwrap();
    expect(&pipeline.node, json!({"debit": 2, "credit": 2})).await;
}

#[tokio::test(start_paused = true)]
async fn a_query_waits_for_the_last_marker_or_fails() {
    let mut pipeline = Pipeline::start().await;
    pipeline.hold_back().await;
    pipeline.transfer();
    until("the debit is readable", || pipeline.debits() == 2).await;
    let query = || pipeline.host.whole_bounds(pipeline.partitions());
    assert_eq!(query().await.unwrap_err().kind, ErrorKind::Unavailable);
    let (bounds, ()) = tokio::join!(query(), async {
        sleep(Duration::from_secs(1)).await;
        pipeline.node.topics.abort("other").await.unwrap();
    });
    let credits = pipeline.node.topics.records("more", 0).offsets;
    assert_eq!(bounds.unwrap()[2].1.high_watermark, Offset(credits[1] + 1));
}

/// A sink that notes the number of records in each transaction of its target.
#[derive(Clone, Default)]
struct Target {
    pending: usize,
    commits: Arc<Mutex<Vec<usize>>>,
}

#[async_trait]
impl Operator for Target {
    async fn start_at(&mut self, committed: Offset) -> Result<Option<Offset>, OperatorError> {
        Ok(Some(committed))
    }

    async fn process(&mut self, input: &Columns) -> Result<Outcome, OperatorError> {
        self.pending += input.len();
        Ok(Outcome::default())
    }

    async fn commit(&mut self, _: Offset, _: LeaderEpoch) -> Result<(), OperatorError> {
        self.commits.lock().push(std::mem::take(&mut self.pending));
        Ok(())
    }
}

#[async_trait]
impl Kind for Target {
    fn kind(&self) -> DeploymentKind {
        DeploymentKind::Connector
    }

    async fn validate(&self, _: &Deployment) -> Result<(), Error> {
        Ok(())
    }

    async fn plan(&self, deployment: &Deployment) -> Result<Plan, Error> {
        let target = self.clone();
        Ok(Plan {
            inputs: vec!["in".into()],
            outputs: Vec::new(),
            policy: ErrorPolicy::Fail,
            dead_letter_topic: None,
            guarantee: Guarantee::AtLeastOnce,
            commit_interval: None,
            start_at: StartAt::Earliest,
            batch_bytes_max: serde_json::from_value(deployment.spec.clone()).unwrap(),
            operator: Box::new(move |_| Ok(Box::new(target.clone()))),
        })
    }
}

#[tokio::test(start_paused = true)]
async fn a_sink_writes_whole_transactions_for_every_size_of_a_read() {
    for read_bytes in (1..1_000).step_by(70) {
        let node = Node::new();
        node.topic("in", 1).await;
        let topic = node.topics.topic("in").unwrap();
        let partition = topic.topic_partitions().next().unwrap();
        let view = node.topics.producer("view", Duration::MAX).await.unwrap();
        for row in 1..=25 {
            append(view.as_ref(), partition, "row").await;
            if row % 5 == 0 {
                view.commit("group", &[]).await.unwrap();
            }
        }
        let host = node.start();
        let target = Arc::new(Target::default());
        host.register(target.clone());
        host.deploy(source(), json!(read_bytes)).await.unwrap();
        let written = || target.commits.lock().iter().sum::<usize>();
        until("all rows are written", || written() == 25).await;
        let commits = target.commits.lock().clone();
        assert!(commits.iter().all(|rows| rows % 5 == 0), "{commits:?}");
    }
}
