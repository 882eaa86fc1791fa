//! Readers with default settings get each output of a stream once, although kills of the node have
//! left aborted outputs in the log. No client program sets an isolation level: librdkafka and
//! kafkajs read committed records by default, and all others read uncommitted ones.

use crate::cold::rows;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millstream_e2e::{Family, Interactive, Node, Record, eventually, run_script};
use millstream_record::{Batch, split};
use std::collections::BTreeMap;
use std::time::Duration;

const TOPIC: &str = "outputs";
const TIMEOUT: Duration = Duration::from_secs(60);
/// The first interval counts from the start of the stream, so its transaction stays open.
const NO_COMMITS: &str = "task.commit.interval.ms=200000";
/// The node's `fetch.max.bytes`, which limits every client.
const FETCH_BYTES_MAX: usize = 20_000;

/// Returns the local batches of outputs, including open and aborted ones.
fn stored(node: &Node) -> Vec<Batch> {
    let files = std::fs::read_dir(node.data().join(format!("{TOPIC}-0"))).unwrap();
    files
        .map(|file| file.unwrap().path())
        .filter(|path| path.extension().is_some_and(|it| it == "log"))
        .flat_map(|path| split(std::fs::read(path).unwrap().into()).unwrap())
        .filter(|batch| !batch.is_control())
        .collect()
}

fn stored_records(node: &Node) -> i32 {
    stored(node).iter().map(Batch::record_count).sum()
}

/// Inserts `count` numbers, and waits until their outputs are below the high watermark.
fn insert(node: &Node, first: i32, count: i32) {
    let expected = stored_records(node) + count;
    let last = first + count - 1;
    let insert = format!("INSERT INTO inputs SELECT * FROM generate_series({first}, {last})");
    node.ok(&["sql", "-c", &insert]);
    eventually("the stream has written its outputs", TIMEOUT, || {
        (stored_records(node) == expected).then_some(())
    });
    let end = stored(node).iter().map(|it| it.next_offset().0).max();
    eventually("the high watermark has passed them", TIMEOUT, || {
        let status = rows(&node.ok(&["tier", "status", TOPIC, "-o", "json"]));
        (status[0]["high_watermark"].as_i64() >= end).then_some(())
    });
}

fn share_member(node: &Node, group: &str) -> Interactive {
    let options = ["share.auto.offset.reset=earliest"];
    Interactive::share_member(&node.kafka, TOPIC, group, "implicit", &options)
}

/// Waits until a member has `count` records, and returns all that it has. A group may deliver an
/// offset again, whereas a repeated output has an offset of its own.
fn received(member: &Interactive, count: i32) -> Vec<Record> {
    eventually("a member has its records", TIMEOUT, || {
        let records = member.records().into_iter();
        let records = BTreeMap::from_iter(records.map(|it| (it["offset"].as_i64(), it)));
        (records.len() >= count as usize).then(|| records.into_values().collect())
    })
}

/// Requires the outputs of `0..count` in order. The programs of the families print base64.
fn assert_once(reader: &str, records: &[Record], count: i32) {
    for (n, record) in records.iter().enumerate() {
        let output = format!(r#"{{"n":{n}}}"#);
        let is_next = record["value"] == output || record["value"] == STANDARD.encode(&output);
        assert!(is_next, "{reader} got {record} in place of {output}");
    }
    assert_eq!(records.len(), count as usize, "records of {reader}");
}

fn assert_open_outputs_are_hidden(node: &Node, committed: i32) {
    let mut members = vec![("share-open".to_owned(), share_member(node, "share-open"))];
    for family in Family::ALL {
        let group = format!("{family:?}-open");
        let member = family.group(&node.kafka, TOPIC, &group);
        members.push((group, member));
    }
    // All members go on fetching until the slowest has the committed outputs.
    for (_, member) in &members {
        received(member, committed);
    }
    for (group, member) in &members {
        assert_once(group, &received(member, committed), committed);
    }
}

fn assert_all_read_once(node: &Node, stage: &str, count: i32) {
    for family in Family::ALL {
        let records = family.consume(&node.kafka, TOPIC, count as usize);
        assert_once(&format!("{family:?}-{stage}"), &records, count);
    }
    let group = format!("share-{stage}");
    assert_once(&group, &received(&share_member(node, &group), count), count);
    // This reader does not know the count, and reads to the end of the log.
    let args = ["read", &node.kafka, TOPIC, "read_uncommitted"];
    let records = run_script("transactional.py", &args, &[]);
    assert_once(&format!("uncommitted-{stage}"), &records, count);
}

#[test]
fn default_readers_get_each_output_once_after_kills() {
    let store = tempfile::tempdir().unwrap();
    let tier = format!("tier.url={}", store.path().display());
    let fetch = format!("fetch.max.bytes={FETCH_BYTES_MAX}");
    let mut node = Node::start(&[&tier, &fetch, NO_COMMITS]);
    let create = "CREATE TABLE inputs (n bigint) WITH (partitions = 1);
        CREATE STREAM outputs AS SELECT n FROM inputs";
    node.ok(&["sql", "-c", create]);
    node.ok(&["topic", "alter", TOPIC, "-c", "remote.storage.enable=true"]);

    let mut count = 0;
    for (inserts, rows_each) in [(1, 5), (2, 5), (6, 500)] {
        let committed = count;
        let earlier = stored(&node).len();
        for _ in 0..inserts {
            insert(&node, count, rows_each);
            count += rows_each;
        }
        if rows_each == 500 {
            // After the abort, several fetches in a row have only aborted batches.
            let bytes: usize = stored(&node)[earlier..].iter().map(Batch::size).sum();
            assert!(bytes > 2 * FETCH_BYTES_MAX, "{bytes} bytes are open");
            assert_open_outputs_are_hidden(&node, committed);
        }
        node.kill();
        node.restart_with("task.commit.interval.ms=100");
        node.ok(&["wait", "stream/outputs"]);
        node.kill();
        node.restart_with(NO_COMMITS);
    }
    assert_eq!(stored_records(&node), 2 * count, "half are aborted");
    assert_all_read_once(&node, "running", count);

    node.ok(&["stream", "delete", "outputs", "--yes"]);
    node.kill_and_restart();
    assert_all_read_once(&node, "deleted", count);

    node.ok(&["tier", "offload", TOPIC, "--drop-local"]);
    assert_eq!(stored_records(&node), 0, "no output is local");
    assert_all_read_once(&node, "cold", count);
}
