//! A task host with rules over in-memory topics.

use bytes::Bytes;
use millstream_events::{
    Accepted, Buses, Config, Connection, Connections, Destination, RulePorts, Rules,
};
use millstream_record::Columns;
use millstream_runtime::Runtime;
use millstream_sender::Sender;
use millstream_task::{
    Config as TaskConfig, DeploymentKey, DeploymentKind, Error, FunctionReference, FunctionRunner,
    FunctionUse, Host, OpenFunction, Ports, Topics,
};
use millstream_task_memory::{MemoryDeployments, MemoryTopics};
use millstream_telemetry::Metrics;
use millstream_types::{ErrorKind, PartitionIndex, TopicPartition};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub struct Harness {
    pub runtime: Runtime,
    pub topics: Arc<MemoryTopics>,
    pub host: Host,
    pub buses: Buses,
    pub rules: Rules,
    pub named: Arc<Named>,
}

/// Connections and destinations as JSON, and no functions.
#[derive(Default)]
pub struct Named(pub Mutex<Value>);

impl Connections for Named {
    fn connection(&self, name: &str) -> Option<Connection> {
        serde_json::from_value(self.0.lock()[name].clone()).ok()
    }

    fn destination(&self, name: &str) -> Option<Destination> {
        serde_json::from_value(self.0.lock()[name].clone()).ok()
    }

    fn queue(&self, _name: &str) -> Option<millstream_events::WorkQueue> {
        None
    }
}

#[async_trait::async_trait]
impl FunctionRunner for Named {
    fn component(&self, name: &str) -> Result<String, Error> {
        Err(Error::new(ErrorKind::NotFound, name))
    }

    async fn open(
        &self,
        function: &FunctionReference,
        _: FunctionUse,
    ) -> Result<Arc<dyn OpenFunction>, Error> {
        Err(Error::new(ErrorKind::NotFound, &function.name))
    }
}

impl Harness {
    pub async fn new() -> Self {
        let runtime = Runtime::real();
        let topics = Arc::new(MemoryTopics::new());
        topics
            .create("bus.shop", 2, &BTreeMap::new())
            .await
            .unwrap();
        let ports = Ports {
            runtime: runtime.clone(),
            topics: topics.clone(),
            store: Arc::new(MemoryDeployments::new()),
            metrics: Metrics::new(),
        };
        let host = Host::new(
            ports,
            TaskConfig {
                commit_interval: Duration::from_millis(5),
                ..TaskConfig::default()
            },
        );
        let named = Arc::new(Named::default());
        let rules = Rules::new(RulePorts {
            runtime: runtime.clone(),
            topics: topics.clone(),
            environment: Arc::new(environment),
            connections: named.clone(),
            sender: Arc::new(Sender::new(runtime.clock.clone())),
            functions: named.clone(),
            registry: Arc::new(millstream_schema::MemorySchemas::new()),
        });
        host.register(Arc::new(rules.clone()));
        host.start();
        let buses = Self::buses(&runtime, &topics);
        Self {
            runtime,
            topics,
            host,
            buses,
            rules,
            named,
        }
    }

    pub fn buses(runtime: &Runtime, topics: &Arc<MemoryTopics>) -> Buses {
        Buses::new(runtime.clone(), topics.clone(), Config::default())
    }

    pub async fn rule(&self, spec: Value) -> Result<DeploymentKey, Error> {
        self.named_rule("r", spec).await
    }

    pub async fn named_rule(&self, name: &str, spec: Value) -> Result<DeploymentKey, Error> {
        let key = DeploymentKey {
            kind: DeploymentKind::Rule,
            name: name.into(),
        };
        self.host.deploy(key.clone(), spec).await.map(|_| key)
    }

    pub async fn produce(&self, topic: &str, values: &[&str]) {
        let id = match self.topics.topic(topic) {
            Some(topic) => topic.id,
            None => {
                self.topics
                    .create(topic, 1, &BTreeMap::new())
                    .await
                    .unwrap()
                    .id
            }
        };
        let mut records = Columns::default();
        values.iter().for_each(|value| {
            records.push(
                1,
                Some(b"k"),
                Some(value.as_bytes()),
                [("h", Some(&b"v"[..]))],
            )
        });
        self.topics
            .append(TopicPartition::new(id, PartitionIndex(0)), &records)
            .await
            .unwrap();
    }

    /// Returns all values of a topic, partition by partition.
    pub fn values(&self, topic: &str) -> Vec<Value> {
        let partitions = self.topics.topic(topic).map_or(0, |topic| topic.partitions);
        let records: Vec<Columns> = (0..partitions)
            .map(|partition| self.topics.records(topic, partition))
            .collect();
        records
            .iter()
            .flat_map(|records| records.values.iter())
            .map(|value| serde_json::from_slice(value.unwrap()).unwrap())
            .collect()
    }
}

fn environment(name: &str) -> Option<String> {
    (name == "MILLSTREAM_SECRET_TOKEN").then(|| "from-outside".to_owned())
}

pub fn event(id: &str, data: Value) -> Value {
    json!({"specversion": "1.0", "id": id, "source": "/shop", "type": "order.made", "subject": format!("order-{id}"), "data": data})
}

pub async fn put(buses: &Buses, events: &[Value]) -> Result<Accepted, Error> {
    let headers = [(
        "content-type".to_owned(),
        "application/cloudevents-batch+json".to_owned(),
    )];
    buses
        .put(
            "shop",
            &headers,
            Bytes::from(Value::from(events).to_string()),
        )
        .await
}

/// Waits until the condition is true, with a deadline.
pub async fn until(what: &str, mut so: impl FnMut() -> bool) {
    for _ in 0..4_000 {
        if so() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("timed out after 20 s: {what}");
}
