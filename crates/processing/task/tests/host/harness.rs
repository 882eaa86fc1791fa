//! Test harness: a host over in-memory topics, a kind whose spec determines its behavior, and waits
//! with a deadline.

use async_trait::async_trait;
use millstream_record::Columns;
use millstream_runtime::{Runtime, SimDisk};
use millstream_task::{
    Config, Deployment, DeploymentKey, DeploymentKind, DeploymentStatus, Error, ErrorPolicy,
    Failure, Guarantee, Host, Kind, Operator, OperatorError, Outcome, Output, Plan, Ports, Report,
    StartAt, State, Topics,
};
use millstream_task_memory::{MemoryDeployments, MemoryTopics};
use millstream_telemetry::Metrics;
use millstream_types::{ErrorKind, Offset, PartitionIndex, TopicPartition};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// Ports of a node, which survive a host.
pub struct Node {
    pub topics: Arc<MemoryTopics>,
    pub store: Arc<MemoryDeployments>,
    pub kind: Arc<TestKind>,
    pub runtime: Runtime,
    pub disk: Arc<SimDisk>,
    pub config: Config,
    pub metrics: Metrics,
}

impl Node {
    pub fn new() -> Self {
        let disk = Arc::new(SimDisk::new());
        let runtime = Runtime::simulated(7, disk.clone());
        Self {
            topics: Arc::new(MemoryTopics::new()),
            store: Arc::new(MemoryDeployments::new()),
            kind: Arc::default(),
            runtime,
            disk,
            config: Config::default(),
            metrics: Metrics::new(),
        }
    }

    /// Starts a host.
    pub fn start(&self) -> Host {
        self.start_with_store(self.store.clone())
    }

    pub fn start_with_store(&self, store: Arc<dyn millstream_task::DeploymentStore>) -> Host {
        let ports = Ports {
            runtime: self.runtime.clone(),
            topics: self.topics.clone(),
            store,
            metrics: self.metrics.clone(),
        };
        let host = Host::new(ports, self.config.clone());
        host.register(self.kind.clone());
        host.start();
        host
    }

    pub async fn topic(&self, name: &str, partitions: i32) {
        self.topics
            .create(name, partitions, &BTreeMap::new())
            .await
            .unwrap();
    }

    pub async fn produce(&self, topic: &str, partition: i32, values: &[&str]) {
        let id = self.topics.topic(topic).unwrap().id;
        let mut records = Columns::default();
        values
            .iter()
            .for_each(|value| records.push(1, None, Some(value.as_bytes()), []));
        self.topics
            .append(TopicPartition::new(id, PartitionIndex(partition)), &records)
            .await
            .unwrap();
    }

    pub fn values(&self, topic: &str, partition: i32) -> Vec<String> {
        texts(&self.topics.records(topic, partition))
    }

    pub fn committed(&self, partition: i32) -> Option<Offset> {
        self.topics
            .committed_offset("millstream-function-f", "in", partition)
    }

    /// Waits until the committed offset of partition 0 is `offset`.
    pub async fn until_committed(&self, offset: i64) {
        let what = format!("offset {offset} is committed");
        until(&what, || self.committed(0) == Some(Offset(offset))).await;
    }
}

pub fn texts(records: &Columns) -> Vec<String> {
    records
        .values
        .iter()
        .map(|value| String::from_utf8(value.unwrap().to_vec()).unwrap())
        .collect()
}

/// Returns a header of a record as text, if the record has it.
pub fn header(records: &Columns, at: usize, name: &str) -> Option<String> {
    let found = records
        .headers
        .get(at)
        .find(|(header, _)| *header == name)?;
    Some(String::from_utf8(found.1.unwrap().to_vec()).unwrap())
}

pub fn key() -> DeploymentKey {
    DeploymentKey {
        kind: DeploymentKind::Function,
        name: "f".into(),
    }
}

/// Waits in virtual time until `condition` returns true.
pub async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    for _ in 0..200_000 {
        if condition() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    panic!("timed out after 200 s: {what}");
}

/// Waits until the deployment has a state, and returns its status.
pub async fn state(host: &Host, key: &DeploymentKey, state: State) -> DeploymentStatus {
    let now = || host.deployment_status(key).unwrap();
    for _ in 0..200_000 {
        if now().state == state {
            return now();
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    panic!("not {state:?} after 200 s: {:?}", now());
}

/// A function kind for tests, at least once by default. Its spec is `{"from": topic, "to": topic, "policy": ..,
/// "suffix": .., "latest": true, "exactly": commit interval in milliseconds, which enables exactly
/// once}`. The values of the records determine the outcome: "bad.." fails, "poison.." fails the
/// whole batch, "drop.." is dropped, "panic" panics, and "slow" reports a failed attempt and
/// succeeds after ten seconds.
#[derive(Default)]
pub struct TestKind {
    /// Number of plans that fail with a retriable error.
    pub plans_to_fail: AtomicU32,
    /// Number of batches that fail with a retriable error.
    pub batches_to_fail: Arc<AtomicU32>,
    /// Number of calls of all operators.
    pub calls: Arc<AtomicU32>,
}

fn take_one(count: &AtomicU32) -> bool {
    count
        .try_update(Ordering::SeqCst, Ordering::SeqCst, |count| {
            count.checked_sub(1)
        })
        .is_ok()
}

#[async_trait]
impl Kind for TestKind {
    fn kind(&self) -> DeploymentKind {
        DeploymentKind::Function
    }

    fn reads_patterns(&self) -> bool {
        true
    }

    async fn validate(&self, deployment: &Deployment) -> Result<(), Error> {
        let known = deployment.spec.is_object();
        known
            .then_some(())
            .ok_or_else(|| Error::new(ErrorKind::Invalid, "expected an object"))
    }

    async fn plan(&self, deployment: &Deployment) -> Result<Plan, Error> {
        if take_one(&self.plans_to_fail) {
            return Err(Error::new(ErrorKind::Unavailable, "not yet"));
        }
        let spec = deployment.spec.clone();
        let text = |name: &str| spec.get(name).and_then(Value::as_str).map(str::to_owned);
        let policy: ErrorPolicy = spec.get("policy").map_or(ErrorPolicy::Fail, |policy| {
            serde_json::from_value(policy.clone()).unwrap()
        });
        let suffix = text("suffix").unwrap_or_default();
        let gather = spec.get("gather").is_some();
        let failing = self.batches_to_fail.clone();
        let calls = self.calls.clone();
        let exactly = spec.get("exactly").and_then(Value::as_u64);
        Ok(Plan {
            inputs: vec![text("from").unwrap_or_else(|| "in".into())],
            outputs: text("to").into_iter().collect(),
            policy,
            dead_letter_topic: (policy == ErrorPolicy::DeadLetter).then(|| "dead".to_owned()),
            guarantee: if exactly.is_some() {
                Guarantee::ExactlyOnce
            } else {
                Guarantee::AtLeastOnce
            },
            commit_interval: exactly.map(Duration::from_millis),
            start_at: if spec.get("latest").is_some() {
                StartAt::Latest
            } else {
                StartAt::Earliest
            },
            batch_bytes_max: 1 << 20,
            operator: Box::new(move |_| {
                let suffix = suffix.clone();
                let failing = failing.clone();
                let calls = calls.clone();
                Ok(if gather {
                    Box::new(BufferingSink::default())
                } else {
                    Box::new(TestOperator {
                        suffix,
                        failing,
                        calls,
                        report: None,
                    })
                })
            }),
        })
    }
}

struct TestOperator {
    suffix: String,
    failing: Arc<AtomicU32>,
    calls: Arc<AtomicU32>,
    report: Option<Report>,
}

#[async_trait]
impl Operator for TestOperator {
    fn report_to(&mut self, report: Report) {
        self.report = Some(report);
    }

    async fn process(&mut self, input: &Columns) -> Result<Outcome, OperatorError> {
        self.calls.fetch_add(1, Ordering::SeqCst);
        if take_one(&self.failing) {
            return Err(OperatorError::new(
                ErrorKind::Unavailable,
                "the operator's friend is away",
            ));
        }
        let values = texts(input);
        if values.iter().any(|value| value == "slow") {
            let away =
                OperatorError::new(ErrorKind::Unavailable, "the receiver responded with 503");
            let report = self.report.as_ref().unwrap();
            report.retrying(away);
            tokio::time::sleep(Duration::from_secs(10)).await;
            report.recovered();
        }
        if values.iter().any(|value| value.starts_with("poison")) {
            return Err(OperatorError::new(ErrorKind::Guest, "trapped"));
        }
        let mut outcome = Outcome {
            outputs: vec![Output::default()],
            failures: vec![],
        };
        for (at, value) in values.iter().enumerate() {
            let place = u32::try_from(at).unwrap();
            match value {
                value if value.starts_with("bad") => outcome.failures.push(Failure {
                    input: place,
                    message: format!("{value} is bad"),
                }),
                value if value.starts_with("drop") => {}
                value if value == "panic" => panic!("on purpose"),
                value => {
                    let made = format!("{value}{}", self.suffix);
                    outcome.outputs[0].records.push(
                        -1,
                        input.keys.get(at),
                        Some(made.as_bytes()),
                        input.headers.get(at),
                    );
                    outcome.outputs[0].inputs.push(place);
                }
            }
        }
        Ok(outcome)
    }
}

/// A sink that settles records in groups of three.
#[derive(Default)]
struct BufferingSink {
    held: Vec<i64>,
}

#[async_trait]
impl Operator for BufferingSink {
    async fn process(&mut self, input: &Columns) -> Result<Outcome, OperatorError> {
        self.held.extend(&input.offsets);
        self.held.drain(..self.held.len() / 3 * 3);
        Ok(Outcome::default())
    }

    fn committable_offset(&self, processed: Offset) -> Offset {
        self.held.first().map_or(processed, |first| Offset(*first))
    }
}

pub fn spec(more: Value) -> Value {
    let mut spec = json!({"to": "out"});
    spec.as_object_mut()
        .unwrap()
        .extend(more.as_object().unwrap().clone());
    spec
}
