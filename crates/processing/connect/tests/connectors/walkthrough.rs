//! Keeps the page "Write a connector" true: its code is that of a sink that passes the suite.

use super::folder_sink::FolderSink;
use millstream_connect::ConnectorTypes;
use millstream_connect::testing::{Row, Target, check_sink};
use serde_json::{Value, json};
use std::fs;
use tempfile::TempDir;

struct Folders(TempDir);

impl Target for Folders {
    fn spec(&self, topic: &str) -> Value {
        let path = self.0.path().join("up").join(topic);
        // During an outage the folder is elsewhere.
        let _ = fs::create_dir(&path);
        json!({"type": "folder", "settings": {"path": path}})
    }

    fn rows(&self, topic: &str) -> Vec<Row> {
        let files = fs::read_dir(self.0.path().join("up").join(topic)).unwrap();
        let paths = files.map(|file| file.unwrap().path());
        paths
            .filter(|path| path.extension().is_some())
            .filter_map(|path| fs::read(path).ok())
            .map(|json| Row::from_json(&serde_json::from_slice(&json).unwrap()))
            .collect()
    }

    fn set_available(&mut self, is_available: bool) {
        let mut paths = ["down", "up"].map(|name| self.0.path().join(name));
        if !is_available {
            paths.reverse();
        }
        fs::rename(&paths[0], &paths[1]).unwrap();
    }
}

#[test]
fn folder_sink_conforms() {
    let mut folders = Folders(TempDir::new().unwrap());
    fs::create_dir(folders.0.path().join("up")).unwrap();
    let types = || ConnectorTypes::default().with_sink(FolderSink);
    check_sink(types, &mut folders);
}

#[test]
fn page_has_the_code_of_the_sink() {
    let page = include_str!("../../../../../docs/internals/write-a-connector.md");
    let sources = [
        include_str!("folder_sink.rs"),
        include_str!("walkthrough.rs"),
    ]
    .concat();
    let blocks = Vec::from_iter(page.split("```rust\n").skip(1));
    assert!(blocks.len() > 3);
    for block in blocks {
        let code = block.split("```").next().unwrap();
        assert!(
            sources.contains(code),
            "the sources no longer have:\n{code}"
        );
    }
}
