//! Tasks of the simulated node: a function that marks the records it reads, and a connector that
//! reads numbered lines.

use crate::adapters::deployments::QuorumDeployments;
use crate::adapters::router;
use crate::node::Node;
use async_trait::async_trait;
use millstream_record::Columns;
use millstream_runtime::Clock;
use millstream_task::{
    Config, Deployment, DeploymentKey, DeploymentKind, Error, ErrorPolicy, Guarantee, Host, Kind,
    Operator, OperatorError, Outcome, Output, Plan, Ports, SourceBatch, SourceHandle, SourceOutput,
    SourcePlan, SourceReader, StartAt, Work,
};
use millstream_telemetry::Metrics;
use millstream_types::ErrorKind;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Input topic and output topic of the function, and output topic of the connector.
pub const INPUT: &str = "simulated";
pub const OUTPUT: &str = "made";
pub const LINES: &str = "lines";

const BETWEEN_LINES: Duration = Duration::from_millis(40);
const LINES_AT_ONCE: u64 = 3;

fn key(kind: DeploymentKind) -> DeploymentKey {
    DeploymentKey {
        kind,
        name: "one".into(),
    }
}

/// Runs the tasks on `node`, and deploys them if necessary.
pub async fn start(node: &Node) -> Host {
    let kinds = [DeploymentKind::Function, DeploymentKind::Connector];
    start_kinds(node, &kinds, Arc::default()).await
}

/// Runs the deployments of these kinds. The connector stores the number of lines that it was told
/// to be durable in `confirmed`.
pub async fn start_kinds(node: &Node, kinds: &[DeploymentKind], confirmed: Arc<AtomicU64>) -> Host {
    let topics = router(node);
    let store = QuorumDeployments::follow(node.quorum.clone(), &node.runtime.tasks);
    let runtime = node.runtime.clone();
    let host = Host::new(
        Ports {
            runtime,
            topics: Arc::new(topics),
            store,
            metrics: Metrics::new(),
        },
        Config::default(),
    );
    host.register(Arc::new(Marks));
    host.register(Arc::new(Numbered(node.runtime.clock.clone(), confirmed)));
    host.start();
    for kind in kinds.iter().copied() {
        if host.deployment(&key(kind)).is_none() {
            host.deploy(key(kind), json!({})).await.unwrap();
        }
    }
    host
}

struct Marks;

#[async_trait]
impl Kind for Marks {
    fn kind(&self) -> DeploymentKind {
        DeploymentKind::Function
    }

    async fn validate(&self, _: &Deployment) -> Result<(), Error> {
        Ok(())
    }

    async fn plan(&self, _: &Deployment) -> Result<Plan, Error> {
        Ok(Plan {
            inputs: vec![INPUT.into()],
            outputs: vec![OUTPUT.into()],
            policy: ErrorPolicy::Fail,
            dead_letter_topic: None,
            guarantee: Guarantee::ExactlyOnce,
            // Short relative to a run, so that some crashes hit a commit.
            commit_interval: Some(Duration::from_millis(40)),
            start_at: StartAt::Earliest,
            batch_bytes_max: 2_000,
            operator: Box::new(|_| Ok(Box::new(Marks))),
        })
    }
}

#[async_trait]
impl Operator for Marks {
    async fn process(&mut self, input: &Columns) -> Result<Outcome, OperatorError> {
        let mut output = Output::default();
        for (at, value) in (0_u32..).zip(input.values.iter()) {
            let marked = [b"marked ", value.unwrap_or_default()].concat();
            output.records.push(-1, None, Some(&marked), []);
            output.inputs.push(at);
        }
        Ok(Outcome {
            outputs: vec![output],
            failures: Vec::new(),
        })
    }
}

struct Numbered(Arc<dyn Clock>, Arc<AtomicU64>);

#[async_trait]
impl Kind for Numbered {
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
        let clock = self.0.clone();
        let confirmed = self.1.clone();
        Ok(Work::Source(SourcePlan {
            outputs: vec![LINES.into()],
            partitions: 1,
            policy: ErrorPolicy::Fail,
            dead_letter_topic: None,
            tasks: vec!["0".into()],
            secrets: Default::default(),
            reader: Box::new(move |_, position, handle| {
                let next = position.as_ref().and_then(Value::as_u64).unwrap_or(0);
                Ok(Box::new(Reader {
                    next,
                    clock: clock.clone(),
                    handle,
                    confirmed: confirmed.clone(),
                }))
            }),
        }))
    }
}

struct Reader {
    next: u64,
    clock: Arc<dyn Clock>,
    handle: SourceHandle,
    confirmed: Arc<AtomicU64>,
}

#[async_trait]
impl SourceReader for Reader {
    async fn poll(&mut self) -> Result<SourceBatch, OperatorError> {
        let committed = self
            .handle
            .committed()
            .borrow()
            .as_ref()
            .and_then(Value::as_u64);
        self.confirmed
            .fetch_max(committed.unwrap_or(0), Ordering::Relaxed);
        self.clock.sleep(BETWEEN_LINES).await;
        let mut records = Columns::default();
        for line in self.next..self.next + LINES_AT_ONCE {
            records.push(-1, None, Some(line.to_string().as_bytes()), []);
        }
        self.next += LINES_AT_ONCE;
        let outputs = vec![SourceOutput { topic: 0, records }];
        Ok(SourceBatch {
            outputs,
            position: Some(json!(self.next)),
            ..SourceBatch::default()
        })
    }
}
