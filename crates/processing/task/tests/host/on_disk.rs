//! State on disk, and the local copies of partitions.

use crate::harness::{Node, state, until};
use crate::stateful::{Counters, expect, fails_with, key, start_on};
use millstream_local_copy::Limits;
use millstream_record::Columns;
use millstream_runtime::Fault;
use millstream_task::{CopySource, Host, PartitionCopy, State, Topics};
use millstream_task_memory::Operation;
use millstream_types::{ErrorKind, Offset};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const CHANGELOG: &str = "__millstream_state_stream_counts";

fn node(folder: &Path) -> Node {
    let mut node = Node::new();
    node.config.copies = Some(folder.to_owned());
    node
}

fn copies(folder: &Path) -> Vec<PathBuf> {
    let entries = folder.read_dir().unwrap();
    entries.map(|entry| entry.unwrap().path()).collect()
}

/// Starts a counter whose state is on disk, with the counts of "a" and "large" at 1.
async fn start_on_disk(folder: &Path) -> (Node, Host, Arc<Counters>) {
    let (node, host, kind) = start_on(node(folder)).await;
    node.produce("in", 0, &["a"]).await;
    expect(&node, json!({"a": 1})).await;
    assert!(copies(folder).is_empty());
    node.produce("in", 0, &["large"]).await;
    let status = || host.deployment_status(&key()).unwrap();
    until("the move", || status().disk_bytes.is_some()).await;
    assert_eq!(
        (status().last_error, status().restore_percent),
        (None, None)
    );
    (node, host, kind)
}

async fn pause(host: &Host) {
    host.pause(&key()).await.unwrap();
    state(host, &key(), State::Paused).await;
}

#[tokio::test(start_paused = true)]
async fn a_copy_follows_commits_and_replaces_the_start_of_the_changelog() {
    let folder = tempfile::tempdir().unwrap();
    let (node, host, kind) = start_on_disk(folder.path()).await;
    let faults = [Operation::Append, Operation::End, Operation::Ended];
    for round in 2..=12 {
        node.produce("in", 0, &["a"]).await;
        node.topics
            .fail_next(faults[round % 3], 1, ErrorKind::Timeout);
        expect(&node, json!({"a": round, "large": 1})).await;
    }
    assert_eq!(kind.operators.load(Ordering::SeqCst), 2);
    // An election that loses nothing keeps the copy.
    let offsets = node.topics.records(CHANGELOG, 0).offsets;
    let changelog = node.topics.topic(CHANGELOG).unwrap();
    let end = node
        .topics
        .log_end(changelog.topic_partitions().next().unwrap());
    node.topics.elect(CHANGELOG, 0, end.await.unwrap());
    node.produce("in", 0, &["b"]).await;
    expect(&node, json!({"a": 12, "b": 1, "large": 1})).await;
    pause(&host).await;
    let middle = offsets[offsets.len() / 2];
    node.topics.damage(CHANGELOG, 0, middle..middle + 1);
    host.resume(&key()).await.unwrap();
    node.produce("in", 0, &["a"]).await;
    expect(&node, json!({"a": 13, "b": 1, "large": 1})).await;
    host.delete(&key()).await.unwrap();
    until("the removal", || copies(folder.path()).is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn a_deleted_damaged_or_longer_copy_is_built_again() {
    let folder = tempfile::tempdir().unwrap();
    let (node, host, _) = start_on_disk(folder.path()).await;
    let copy = copies(folder.path()).remove(0);
    pause(&host).await;
    for table in copies(&copy.join("tree/tables")) {
        std::fs::write(table, "damaged").unwrap();
    }
    host.resume(&key()).await.unwrap();
    node.produce("in", 0, &["a"]).await;
    expect(&node, json!({"a": 2, "large": 1})).await;
    std::fs::remove_dir_all(&copy).unwrap();
    pause(&host).await;
    let changelog = node.topics.topic(CHANGELOG).unwrap();
    let partition = changelog.topic_partitions().next().unwrap();
    let end = node.topics.log_end(partition).await.unwrap();
    host.resume(&key()).await.unwrap();
    node.produce("in", 0, &["a"]).await;
    expect(&node, json!({"a": 3, "large": 1})).await;
    // The task processes the last record again, which a copy with its result would count twice.
    for is_paused in [true, false] {
        if is_paused {
            pause(&host).await;
        }
        node.topics.elect(CHANGELOG, 0, end);
        if is_paused {
            host.resume(&key()).await.unwrap();
        }
        node.produce("in", 0, &["b"]).await;
        expect(
            &node,
            json!({"a": 3, "b": 2 - u8::from(is_paused), "large": 1}),
        )
        .await;
    }
    node.produce("in", 0, &["a"]).await;
    expect(&node, json!({"a": 4, "b": 2, "large": 1})).await;
}

#[tokio::test(start_paused = true)]
async fn a_copy_whose_epoch_lacks_its_last_marker_follows_the_decision() {
    for is_aborted in [true, false] {
        let folder = tempfile::tempdir().unwrap();
        let (node, host, _) = start_on_disk(folder.path()).await;
        let changelog = node.topics.topic(CHANGELOG).unwrap();
        let partition = changelog.topic_partitions().next().unwrap();
        let mut starts = Vec::new();
        for round in 2..=7 {
            starts.push(node.topics.log_end(partition).await.unwrap().0);
            node.produce("in", 0, &["a"]).await;
            expect(&node, json!({"a": round, "large": 1})).await;
        }
        pause(&host).await;
        let marker = node.topics.log_end(partition).await.unwrap() + -1;
        node.topics.elect(CHANGELOG, 0, marker);
        if is_aborted {
            // Readers see no records of an aborted transaction.
            node.topics.compact(CHANGELOG, 0, starts[5]..marker.0);
        } else {
            // The copy could not be built again.
            node.topics.damage(CHANGELOG, 0, starts[1]..starts[1] + 1);
        }
        host.resume(&key()).await.unwrap();
        node.produce("in", 0, &["b"]).await;
        expect(&node, json!({"a": 7, "b": 1, "large": 1})).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_log_has_priority_on_the_disk() {
    let folder = tempfile::tempdir().unwrap();
    let (node, host, _) = start_on_disk(folder.path()).await;
    node.disk.set_fault(Some(Fault::NearlyFull(1 << 30)));
    fails_with(&host, "has 1024 MiB free").await;
    // A short lack of space costs no copy.
    tokio::time::sleep(Duration::from_secs(3)).await;
    node.disk.set_fault(None);
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(copies(folder.path()).len(), 1);
    node.disk.set_fault(Some(Fault::NearlyFull(1 << 30)));
    until("the removal", || copies(folder.path()).is_empty()).await;
    node.disk.set_fault(None);
    host.resume(&key()).await.unwrap();
    node.produce("in", 0, &["a"]).await;
    expect(&node, json!({"a": 2, "large": 1})).await;
}

/// A topic with one batch for each record, and its copy.
struct Table {
    node: Node,
    host: Host,
    source: CopySource,
}

impl Table {
    async fn new(folder: &Path) -> Self {
        let node = node(folder);
        node.topic("t", 1).await;
        let topic = node.topics.topic("t").unwrap();
        let source = CopySource {
            partition: topic.topic_partitions().next().unwrap(),
            topic: topic.name,
            prefix: b"k",
            purpose: "test".to_owned(),
            limits: Limits::default(),
        };
        let host = node.start();
        Self { node, host, source }
    }

    async fn put(&self, key: &str, value: Option<&str>) {
        let mut records = Columns::default();
        records.push(1, Some(key.as_bytes()), value.map(str::as_bytes), []);
        let appended = self.node.topics.append(self.source.partition, &records);
        appended.await.unwrap();
    }

    async fn open(&self) -> PartitionCopy {
        self.host.copies().open(self.source.clone()).await.unwrap()
    }
}

async fn keys_at(copy: &mut PartitionCopy, end: i64) -> String {
    copy.catch_up(Offset(end)).await.unwrap();
    let cursor = copy.read(|copy| copy.prefix(&[])).await.unwrap();
    cursor.map(|entry| entry.unwrap().0[0] as char).collect()
}

#[tokio::test(start_paused = true)]
async fn a_copy_is_used_only_as_a_prefix_of_its_log() {
    let folder = tempfile::tempdir().unwrap();
    let table = Table::new(folder.path()).await;
    let topics = &table.node.topics;
    for key in ["ka", "other", "kb", "kc"] {
        table.put(key, Some("1")).await;
    }
    let mut copy = table.open().await;
    assert_eq!(keys_at(&mut copy, 3).await, "ab");
    assert_eq!(keys_at(&mut copy, 4).await, "abc");
    topics.elect("t", 0, Offset(3));
    table.put("kd", Some("1")).await;
    assert_eq!(keys_at(&mut copy, 4).await, "abd");
    topics.delete_before("t", 0, Offset(1));
    assert_eq!(keys_at(&mut copy, 4).await, "bd");
    copy.close().await;

    table.put("kb", None).await;
    table.put("ke", Some("1")).await;
    tokio::time::sleep(Duration::from_secs(61)).await;
    topics.compact("t", 0, 2..3);
    topics.compact("t", 0, 4..5);
    let mut copy = table.open().await;
    assert_eq!(copy.next_offset(), Offset(4));
    assert_eq!(keys_at(&mut copy, 6).await, "de");
    copy.remove().await;
    assert!(copies(folder.path()).is_empty());
}
