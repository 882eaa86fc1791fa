//! A node with the file source, and a folder for its files.

use millstream_connect::ConnectorTypes;
use millstream_connect::testing::{TestNode, key, merged, until_state};
use millstream_connector_file::FileSource;
use millstream_task::{DeploymentStatus, State};
use serde_json::{Value, json};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

pub struct Node {
    node: TestNode,
    pub folder: TempDir,
}

impl Deref for Node {
    type Target = TestNode;

    fn deref(&self) -> &TestNode {
        &self.node
    }
}

impl Node {
    pub fn new() -> Self {
        Self {
            node: TestNode::new(ConnectorTypes::default().with_source(FileSource)),
            folder: TempDir::new().unwrap(),
        }
    }

    pub fn write(&self, name: &str, content: &[u8]) -> PathBuf {
        let path = self.folder.path().join(name);
        std::fs::write(&path, content).unwrap();
        path
    }
}

pub fn spec(path: &Path, settings: Value, more: Value) -> Value {
    merged(
        json!({"type": "file", "topics": ["t"], "settings": merged(json!({"path": path}), settings)}),
        more,
    )
}

/// Reads a file to its end with the source and returns the records.
pub async fn read(name: &str, content: &[u8], settings: Value) -> (Node, DeploymentStatus) {
    let node = Node::new();
    let path = node.write(name, content);
    let host = node.start();
    host.deploy(key(), spec(&path, settings, json!({})))
        .await
        .unwrap();
    let status = until_state(&host, State::Finished).await;
    assert!(host.stop().await);
    (node, status)
}
