//! Functions whose state and tables have moved to disk.

use super::{Function, Node, key, until};
use millstream_runtime::{MemorySize, MemoryUse};
use millstream_wasm::EngineLimits;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::path::{Path, PathBuf};

const KEYS: usize = 300;

impl Function {
    async fn with_little_memory(mode: &str) -> Self {
        let mut function = Self::new(mode).await;
        function.spec["limits"] = json!({"state_bytes": 1024});
        function.spec["on_error"] = json!("skip");
        function
    }

    /// Sends a record for each key. `KEY` in the value stands for that key.
    async fn send_all(&self, topic: &str, time: i64, value: &str) {
        let record = |key: usize| (key.to_string(), value.replace("KEY", &key.to_string()));
        let all = Vec::from_iter((0..KEYS).map(record));
        let all = Vec::from_iter(all.iter().map(|(key, value)| (time, &**key, &**value)));
        self.send(topic, &all).await;
    }

    /// Expects each of these values once for each key.
    async fn expect_all(&self, field: &str, values: &[Value]) {
        let all = values.iter().flat_map(|value| vec![value.clone(); KEYS]);
        self.expect(field, all.collect()).await;
    }

    async fn until_on_disk(&self) {
        until("the function is on disk", || {
            let status = self.node.host.deployment_status(&key("f"));
            status.is_some_and(|status| status.disk_bytes.is_some())
        })
        .await;
    }

    /// Returns the number of entries in the changelog whose key starts with `kind`.
    fn entries(&self, kind: &[u8]) -> usize {
        let records = self.node.topics.records("__millstream_state_function_f", 0);
        let last: HashMap<_, _> = records.keys.iter().zip(records.values.iter()).collect();
        let kept = last.into_iter().filter_map(|(key, value)| value.and(key));
        kept.filter(|key| key[1..].starts_with(kind)).count()
    }

    /// Returns the files with the entries of the copy.
    fn table_files(&self) -> Vec<PathBuf> {
        let mut all = files(self.node.copies.path());
        // An interrupted compaction leaves an empty file.
        all.retain(|file| {
            file.parent().unwrap().ends_with("tables")
                && file.metadata().is_ok_and(|file| file.len() > 0)
        });
        assert!(!all.is_empty());
        all
    }
}

fn files(path: &Path) -> Vec<PathBuf> {
    match std::fs::read_dir(path) {
        Ok(entries) => Vec::from_iter(entries.flatten().flat_map(|entry| files(&entry.path()))),
        Err(_) => vec![path.to_owned()],
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_keeps_the_copy_and_a_new_ttl_empties_it() {
    let function = Function::with_little_memory("count").await;
    function.deploy(json!({})).await;
    function.send_all("in", 1, "x").await;
    function.until_on_disk().await;
    // A copy that is built again has a new folder.
    let marker = function.table_files()[0].with_file_name("../marker");
    std::fs::write(&marker, "").unwrap();
    function.deploy(json!({"outputs": ["out", "more"]})).await;
    function.send_all("in", 1, "x").await;
    function.expect_all("count", &[json!(1), json!(2)]).await;
    assert!(marker.exists());
    assert_eq!((function.entries(b"s"), function.entries(b"d")), (KEYS, 0));
    function.deploy(json!({"state": {"key_by": "id"}})).await;
    function.fails_with(&["the state of 300 keys"]).await;
    function.deploy(json!({"state": {"ttl_ms": 1}})).await;
    until("all states have expired", || {
        function.entries(b"s") + function.entries(b"d") == 0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_state_moves_to_disk_for_another_deployment() {
    let node = Node::with_memory(EngineLimits::default(), MemorySize::SUPPORTED_MIN);
    let function = Function::on(node, "count").await;
    function.deploy(json!({})).await;
    let keys = Vec::from_iter((0..KEYS).map(|key| format!("{key:0>20000}")));
    let records = Vec::from_iter(keys.iter().map(|key| (1, key.as_str(), "x")));
    function.send("in", &records).await;
    function.expect_all("count", &[json!(1)]).await;
    let memory = &function.node.ports.engine.runtime().memory;
    let status = || function.node.host.deployment_status(&key("f")).unwrap();
    until("it is committed", || status().state_bytes > Some(6_000_000)).await;
    let asker = memory.lease(MemoryUse::View, "asker");
    // This ends the instance, and leaves the state.
    asker
        .try_grow(memory.size().deployments_bytes())
        .unwrap_err();
    assert!(memory.usage().functions_bytes > 6_000_000);
    assert_eq!(status().disk_bytes, None);

    // The function is idle, so the shortage must wake it.
    let crowd = function.node.crowd(0);
    asker.grow(2 << 20).await.unwrap();
    function.until_on_disk().await;
    drop(crowd);
    function.send("in", &records).await;
    function.expect_all("count", &[json!(1), json!(2)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn timers_on_disk_fire_without_input() {
    let function = Function::with_little_memory("sessions").await;
    function.deploy(json!({})).await;
    let now = function.node.ports.engine.runtime().clock.now().0;
    function.send_all("in", now, "x").await;
    function.until_on_disk().await;
    function.expect_all("count", &[json!(1)]).await;
    assert_eq!(function.entries(b"s") + function.entries(b"d"), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_copy_fails_no_record() {
    for (mode, field, second) in [("count", "count", 2), ("lookup", "found", 1)] {
        let function = Function::with_little_memory(mode).await;
        function.node.topic("users", 1).await;
        function.send_all("users", 1, "1").await;
        function.deploy(json!({"tables": ["users"]})).await;
        function.until_on_disk().await;
        function.send_all("in", 2, r#"{"user":"KEY"}"#).await;
        function.expect_all(field, &[json!(1)]).await;
        function.pause().await;
        for file in function.table_files() {
            // The first block has the summary, and the last ones the index.
            let mut bytes = std::fs::read(&file).unwrap();
            let middle = bytes.len() / 2;
            bytes[middle] ^= 0xff;
            std::fs::write(file, bytes).unwrap();
        }
        function.node.host.resume(&key("f")).await.unwrap();
        function.send_all("in", 2, r#"{"user":"KEY"}"#).await;
        function.expect_all(field, &[json!(1), json!(second)]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_returns_has_none_of_its_old_rows() {
    let mut function = Function::with_little_memory("lookup").await;
    function.spec["state"] = Value::Null;
    for topic in ["users", "other"] {
        function.node.topic(topic, 1).await;
    }
    function.send_all("users", 10, "1").await;
    function.deploy(json!({"tables": ["users"]})).await;
    function.until_on_disk().await;
    function.deploy(json!({"tables": ["other"]})).await;
    until("its rows are deleted", || function.entries(b"t") == 0).await;
    function.pause().await;
    // Only a row that was left on the disk could be found now.
    let topics: &dyn millstream_task::Topics = &*function.node.topics;
    for partition in topics.topic("users").unwrap().topic_partitions() {
        let end = topics.log_end(partition).await.unwrap();
        topics.delete_records(partition, end).await.unwrap();
    }
    function.send_all("in", 15, r#"{"user":"KEY"}"#).await;
    function.deploy(json!({"tables": ["users"]})).await;
    function.node.host.resume(&key("f")).await.unwrap();
    function.expect_all("found", &[Value::Null]).await;
}
