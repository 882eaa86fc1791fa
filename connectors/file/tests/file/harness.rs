//! A node with the file source, and helpers to write its files.

use millstream_connect::Connectors;
use millstream_connector_file::FileSource;
use millstream_runtime::Runtime;
use millstream_task::memory::{MemoryDeployments, MemoryTopics};
use millstream_task::{Config, DeploymentKey, DeploymentKind, DeploymentStatus, Host, Ports, State};
use millstream_telemetry::Metrics;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

pub struct Node {
    pub topics: Arc<MemoryTopics>,
    pub store: Arc<MemoryDeployments>,
    pub folder: TempDir,
}

impl Node {
    pub fn new() -> Self {
        Self {
            topics: Arc::new(MemoryTopics::new()),
            store: Arc::new(MemoryDeployments::new()),
            folder: TempDir::new().unwrap(),
        }
    }

    pub fn start(&self) -> Host {
        let runtime = Runtime::real();
        let kinds = Connectors::new(runtime.clone(), self.topics.clone(), Arc::new(|_| None)).with_source(FileSource);
        let ports = Ports { runtime, topics: self.topics.clone(), store: self.store.clone(), metrics: Metrics::new() };
        let host = Host::new(ports, Config::default());
        host.register(Arc::new(kinds));
        host.start();
        host
    }

    pub fn write(&self, name: &str, content: &[u8]) -> PathBuf {
        let path = self.folder.path().join(name);
        std::fs::write(&path, content).unwrap();
        path
    }

    pub fn values(&self) -> Vec<String> {
        let records = self.topics.records("t", 0);
        records.values.iter().map(|value| String::from_utf8(value.unwrap().to_vec()).unwrap()).collect()
    }
}

pub fn key() -> DeploymentKey {
    DeploymentKey { kind: DeploymentKind::Connector, name: "c".into() }
}

pub fn spec(path: &Path, settings: Value, more: Value) -> Value {
    let mut spec = json!({"type": "file", "topics": ["t"], "settings": {"path": path}});
    spec["settings"].as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());
    spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    spec
}

pub async fn until(what: &str, mut so: impl FnMut() -> bool) {
    for _ in 0..6_000 {
        if so() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("timed out after 30 s: {what}");
}

pub async fn state(host: &Host, wanted: State) -> DeploymentStatus {
    until(&format!("{wanted:?}"), || host.status_one(&key()).unwrap().state == wanted).await;
    host.status_one(&key()).unwrap()
}

/// Reads a file to its end with the source and returns the records.
pub async fn read(name: &str, content: &[u8], settings: Value) -> (Node, DeploymentStatus) {
    let node = Node::new();
    let path = node.write(name, content);
    let host = node.start();
    host.deploy(key(), spec(&path, settings, json!({}))).await.unwrap();
    let status = state(&host, State::Finished).await;
    assert!(host.stop().await);
    (node, status)
}
