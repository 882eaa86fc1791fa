//! A panic in each task loop, and beside them. Every deployment here copies numbers to `out`.

use crate::harness::{Node, state, texts, until};
use crate::stateful::Counters;
use async_trait::async_trait;
use millstream_record::Columns;
use millstream_runtime::Random;
use millstream_task::{
    Condition, Deployment, DeploymentKey, DeploymentKind, Error, ErrorPolicy, FanOutPlan,
    Guarantee, InputPartition, Kind, LakeTask, LakeWriter, Lane, Operator, OperatorError, Outcome,
    Output, Plan, Rejection, Selector, SourceBatch, SourceOutput, SourcePlan, SourceReader,
    StartAt, State, StateSink, StatefulOperator, Topics, Work,
};
use millstream_task_memory::MemoryTopics;
use millstream_types::{ErrorKind, Offset, PartitionIndex, TimestampMs, TopicPartition};
use serde_json::json;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const NUMBERS: [&str; 7] = ["0", "1", "2", "3", "4", "5", "6"];

/// Place of the panic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Planning,
    Task,
    Source,
    Cursor,
    /// The reader that the cursors of a partition share.
    Feed,
    StatefulLoop,
    /// A stateful operator on its compute thread.
    StatefulOperator,
    Lake,
}

/// A kind, and each of its parts. It panics once in its place after it was armed.
#[derive(Clone)]
struct Copier {
    place: Place,
    kind: DeploymentKind,
    is_armed: Arc<AtomicBool>,
    topics: Arc<MemoryTopics>,
    /// Count of the numbers that a source or a stateful operator has passed.
    next: usize,
    committed: usize,
}

impl Copier {
    fn pass(&self, place: Place) {
        let panics = place == self.place && self.is_armed.swap(false, Ordering::SeqCst);
        assert!(!panics, "on purpose");
    }

    fn partition(&self, topic: &str) -> TopicPartition {
        TopicPartition::new(self.topics.topic(topic).unwrap().id, PartitionIndex(0))
    }

    fn lane(&self) -> Lane {
        let this = self.clone();
        Lane {
            name: "lane".into(),
            target: "out".into(),
            input: "in".into(),
            reads_dead_letters: false,
            skips_initial_rows: false,
            span: None,
            filter: Arc::new(()),
            selector: |_| Box::new(Everything),
            output: Some("out".into()),
            dead_letter_topic: "dead".into(),
            backlog: Vec::new(),
            operator: Box::new(move |_| Box::new(this.clone())),
        }
    }
}

#[async_trait]
impl Kind for Copier {
    fn kind(&self) -> DeploymentKind {
        self.kind
    }

    async fn validate(&self, _: &Deployment) -> Result<(), Error> {
        Ok(())
    }

    async fn plan(&self, _: &Deployment) -> Result<Plan, Error> {
        let this = self.clone();
        Ok(Plan {
            inputs: vec!["in".into()],
            outputs: vec!["out".into()],
            policy: ErrorPolicy::Skip,
            dead_letter_topic: None,
            guarantee: Guarantee::ExactlyOnce,
            commit_interval: None,
            start_at: StartAt::Earliest,
            batch_bytes_max: 1 << 20,
            operator: Box::new(move |_| Ok(Box::new(this.clone()))),
        })
    }

    async fn work(&self, deployment: &Deployment) -> Result<Work, Error> {
        self.pass(Place::Planning);
        let this = self.clone();
        Ok(match self.place {
            Place::Planning | Place::Task => Work::Operator(self.plan(deployment).await?),
            Place::Source => Work::Source(SourcePlan {
                outputs: vec!["out".into()],
                partitions: 1,
                policy: ErrorPolicy::Skip,
                dead_letter_topic: None,
                tasks: vec!["0".into()],
                secrets: Default::default(),
                reader: Box::new(move |_, position, _| {
                    let next = position.map_or(0, |at| serde_json::from_value(at).unwrap());
                    Ok(Box::new(Self {
                        next,
                        ..this.clone()
                    }))
                }),
            }),
            Place::Cursor | Place::Feed => Work::FanOut(FanOutPlan {
                input: "in".into(),
                lanes: vec![self.lane()],
            }),
            Place::StatefulLoop | Place::StatefulOperator => {
                let mut work = Counters::default().work(deployment).await?;
                if let Work::Stateful(plan) = &mut work {
                    plan.operator = Box::new(move || Ok(Box::new(this.clone())));
                }
                work
            }
            Place::Lake => Work::Lake(Box::new(this)),
        })
    }
}

#[async_trait]
impl Operator for Copier {
    async fn process(&mut self, input: &Columns) -> Result<Outcome, OperatorError> {
        self.pass(Place::Task);
        self.pass(Place::Cursor);
        let mut output = Output::default();
        for (at, value) in (0..).zip(input.values.iter()) {
            output.records.push(-1, None, value, []);
            output.inputs.push(at);
        }
        Ok(Outcome {
            outputs: vec![output],
            failures: Vec::new(),
        })
    }
}

#[async_trait]
impl SourceReader for Copier {
    async fn poll(&mut self) -> Result<SourceBatch, OperatorError> {
        let next = Offset(self.next.try_into().unwrap());
        let input = self.partition("in");
        self.topics.readable(input, next).await.unwrap();
        if self.topics.open_transactions() > 0 {
            self.pass(Place::Source);
        }
        let mut output = SourceOutput::default();
        let value = NUMBERS[self.next].as_bytes();
        output.records.push(-1, None, Some(value), []);
        self.next += 1;
        Ok(SourceBatch {
            outputs: vec![output],
            position: Some(json!(self.next)),
            ..SourceBatch::default()
        })
    }
}

/// Numbers the records itself, so that state which survives a panic gives too many results.
#[async_trait]
impl StatefulOperator for Copier {
    fn restore(&mut self, _: &[u8], value: Option<&[u8]>) -> Result<(), Error> {
        self.next = serde_json::from_slice(value.unwrap()).unwrap();
        self.committed = self.next;
        Ok(())
    }

    async fn process(
        &mut self,
        _: InputPartition,
        records: &Columns,
        _: TimestampMs,
    ) -> Result<Outcome, Rejection> {
        self.next += records.len();
        self.pass(Place::StatefulOperator);
        Ok(Outcome::default())
    }

    fn condition(&self) -> Condition {
        self.pass(Place::StatefulLoop);
        Condition::default()
    }

    async fn flush(
        &mut self,
        now: TimestampMs,
        state: &mut StateSink<'_>,
    ) -> Result<Columns, Error> {
        state(b"next", Some(self.next.to_string().as_bytes()));
        let mut output = Columns::default();
        for number in (self.committed..self.next).map(|number| number.to_string()) {
            output.push(now.0, Some(number.as_bytes()), Some(number.as_bytes()), []);
        }
        Ok(output)
    }

    fn commit(&mut self) {
        self.committed = self.next;
    }

    fn abort(&mut self) {
        self.next = self.committed;
    }

    fn state_bytes(&self) -> usize {
        0
    }
}

/// The topic `out` stands for the table, and its length is the progress.
#[async_trait]
impl LakeWriter for Copier {
    async fn run(&self, task: &LakeTask<'_>) -> Result<Infallible, Error> {
        let mut from = Offset(self.topics.records("out", 0).len().try_into().unwrap());
        task.show_running();
        loop {
            self.topics.readable(self.partition("in"), from).await?;
            let read = task.read(self.partition("in"), from, 1 << 20).await?;
            self.pass(Place::Lake);
            let table = self.partition("out");
            self.topics.append(table, &read.records).await?;
            from = read.next;
        }
    }
}

/// A feed draws a number for its first checkpoint.
impl Random for Copier {
    fn next_u64(&self) -> u64 {
        self.pass(Place::Feed);
        7
    }
}

pub struct Everything;

impl Selector for Everything {
    fn select(&self, _: &Columns, _: usize) -> Vec<(usize, Option<Arc<str>>)> {
        vec![(0, None)]
    }
}

#[tokio::test(start_paused = true)]
async fn a_panic_shows_as_failed_and_each_record_arrives_once() {
    for (place, kind) in [
        (Place::Planning, DeploymentKind::Function),
        (Place::Task, DeploymentKind::Function),
        (Place::Source, DeploymentKind::Connector),
        (Place::Cursor, DeploymentKind::Rule),
        (Place::Feed, DeploymentKind::Rule),
        (Place::StatefulLoop, DeploymentKind::Stream),
        (Place::StatefulOperator, DeploymentKind::Stream),
        (Place::Lake, DeploymentKind::Lake),
    ] {
        let mut node = Node::new();
        let copier = Arc::new(Copier {
            place,
            kind,
            is_armed: Arc::default(),
            topics: node.topics.clone(),
            next: 0,
            committed: 0,
        });
        match place {
            Place::Feed => node.runtime.random = copier.clone(),
            Place::Lake => node.topic("out", 1).await,
            _ => {}
        }
        node.topic("in", 1).await;
        node.topic("more", 1).await;
        let host = node.start();
        host.register(copier.clone());
        let name = "copy".to_owned();
        let key = DeploymentKey { kind, name };
        host.deploy(key.clone(), json!([1, "skip"])).await.unwrap();
        let copied = || texts(&node.topics.records("out", 0));
        let what = format!("{place:?} copies the numbers");
        node.produce("in", 0, &NUMBERS[..3]).await;
        until(&what, || copied() == NUMBERS[..3]).await;

        copier.is_armed.store(true, Ordering::SeqCst);
        node.produce("in", 0, &NUMBERS[3..6]).await;
        if place == Place::Planning {
            host.restart(&key).await.unwrap();
        }
        let error = state(&host, &key, State::Failed).await.error.unwrap();
        assert_eq!(error.kind, ErrorKind::Internal, "{place:?}");
        assert!(error.message.contains("panicked"), "{place:?}: {error:?}");
        assert_eq!(node.topics.open_transactions(), 0, "{place:?}");

        node.produce("in", 0, &NUMBERS[6..]).await;
        // Nobody resumes a table, so its writer starts again by itself.
        if place != Place::Lake {
            tokio::time::advance(Duration::from_secs(60)).await;
            host.restart_failed(&key).await.unwrap();
        }
        until(&what, || copied().last().is_some_and(|last| last == "6")).await;
        assert_eq!(copied(), NUMBERS, "{place:?}");
        state(&host, &key, State::Running).await;
    }
}
