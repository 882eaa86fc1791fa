//! Offsets out of range, for fetching, listing, deleting and resetting. Also unknown partitions and
//! topics.

use crate::bad_input::harness::{
    Answer, Body, Connection, TIMEOUT, api, assert_refused, fails_with, records,
};
use millstream_e2e::{Bystander, Family, Node, eventually};

// Kafka error codes.
const OFFSET_OUT_OF_RANGE: i16 = 1;
const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const OFFSET_METADATA_TOO_LARGE: i16 = 12;
const UNSUPPORTED_VERSION: i16 = 35;
const UNKNOWN_LEADER_EPOCH: i16 = 75;

fn fetch(topic: &str, partition: i32, offset: i64, epoch: i32) -> Body {
    let head = Body::default()
        .i32(-1)
        .i32(0)
        .i32(1)
        .i32(1 << 20)
        .i8(0)
        .i32(0)
        .i32(-1);
    let wanted = head
        .i32(1)
        .text(topic)
        .i32(1)
        .i32(partition)
        .i32(epoch)
        .i64(offset)
        .i64(-1)
        .i32(1 << 20);
    // No forgotten topics, and no rack.
    wanted.i32(0).text("")
}

/// Returns the error code of the only partition in a Fetch response.
fn fetched(mut answer: Answer) -> i16 {
    let _ = (answer.i32(), answer.i16(), answer.i32());
    assert_eq!(answer.i32(), 1, "one topic");
    answer.text();
    let _ = (answer.i32(), answer.i32());
    answer.i16()
}

fn list(topic: &str, partition: i32, timestamp: i64) -> Body {
    Body::default()
        .i32(-1)
        .i8(0)
        .i32(1)
        .text(topic)
        .i32(1)
        .i32(partition)
        .i32(-1)
        .i64(timestamp)
}

/// Returns the error code of the only partition in a response that starts with the throttle time.
fn first_code(mut answer: Answer) -> i16 {
    answer.i32();
    assert_eq!(answer.i32(), 1, "one topic");
    answer.text();
    let _ = (answer.i32(), answer.i32());
    answer.i16()
}

fn commit(topic: &str, partition: i32, offset: i64, metadata: &str) -> Body {
    let group = Body::default().text("lost").i32(-1).text("").i16(-1);
    group
        .i32(1)
        .text(topic)
        .i32(1)
        .i32(partition)
        .i64(offset)
        .i32(-1)
        .text(metadata)
}

fn delete(topic: &str, partition: i32, offset: i64) -> Body {
    Body::default()
        .i32(1)
        .text(topic)
        .i32(1)
        .i32(partition)
        .i64(offset)
        .i32(10_000)
}

/// A DeleteRecords response contains the new log start offset before the error code.
fn deleted(mut answer: Answer) -> i16 {
    let _ = (answer.i32(), answer.i32());
    answer.text();
    let _ = (answer.i32(), answer.i32(), answer.i64());
    answer.i16()
}

#[test]
fn unknown_offset_or_partition_has_kafkas_code() {
    let node = Node::start(&[]);
    let mut bystander = Bystander::start(&node);
    node.ok(&["topic", "create", "short"]);
    Family::FranzGo.produce(&node.kafka, "short", "none", &records(3, "x"));
    let mut connection = Connection::open(&node);
    for (partition, offset, epoch, code) in [
        (0, 3, -1, 0),
        (0, 4, -1, OFFSET_OUT_OF_RANGE),
        (0, 1_000_000, -1, OFFSET_OUT_OF_RANGE),
        (0, i64::MAX, -1, OFFSET_OUT_OF_RANGE),
        (0, -5, -1, OFFSET_OUT_OF_RANGE),
        (0, i64::MIN, -1, OFFSET_OUT_OF_RANGE),
        (7, 0, -1, UNKNOWN_TOPIC_OR_PARTITION),
        (-1, 0, -1, UNKNOWN_TOPIC_OR_PARTITION),
        (0, 0, 1_000, UNKNOWN_LEADER_EPOCH),
    ] {
        let found =
            fetched(connection.ask(api::FETCH, 11, &fetch("short", partition, offset, epoch)));
        assert_eq!(
            found, code,
            "fetch of partition {partition}, offset {offset}, epoch {epoch}"
        );
    }
    assert_eq!(
        fetched(connection.ask(api::FETCH, 11, &fetch("absent", 0, 0, -1))),
        UNKNOWN_TOPIC_OR_PARTITION
    );
    for (topic, partition, timestamp, code) in [
        ("short", 0, -1, 0),
        ("short", 9, -1, UNKNOWN_TOPIC_OR_PARTITION),
        ("absent", 0, -1, UNKNOWN_TOPIC_OR_PARTITION),
        ("short", 0, -99, UNSUPPORTED_VERSION),
        ("short", 0, i64::MIN, UNSUPPORTED_VERSION),
        // No record has such a late timestamp: the response has no offset and no error.
        ("short", 0, i64::MAX, 0),
    ] {
        let found =
            first_code(connection.ask(api::LIST_OFFSETS, 5, &list(topic, partition, timestamp)));
        assert_eq!(
            found, code,
            "the offset of {topic}-{partition} at {timestamp}"
        );
    }
    for (offset, code) in [
        (4, OFFSET_OUT_OF_RANGE),
        (i64::MAX, OFFSET_OUT_OF_RANGE),
        (-2, OFFSET_OUT_OF_RANGE),
        (2, 0),
    ] {
        assert_eq!(
            deleted(connection.ask(api::DELETE_RECORDS, 1, &delete("short", 0, offset))),
            code,
            "{offset}"
        );
    }
    assert_eq!(
        fetched(connection.ask(api::FETCH, 11, &fetch("short", 0, 1, -1))),
        OFFSET_OUT_OF_RANGE,
        "deleted"
    );
    bystander.wait_for_progress();
    invalid_commits_are_refused(&mut connection);
    bystander.assert_unaffected(&node);
}

fn invalid_commits_are_refused(connection: &mut Connection) {
    // The first FindCoordinator request creates the coordinator. Until then, commits are not
    // validated.
    eventually("the group has a coordinator", TIMEOUT, || {
        let mut found = connection.ask(
            api::FIND_COORDINATOR,
            1,
            &Body::default().text("lost").i8(0),
        );
        (found.i32() >= 0 && found.i16() == 0).then_some(())
    });
    eventually("the coordinator has read its log", TIMEOUT, || {
        let tried = connection.ask(api::OFFSET_COMMIT, 7, &commit("short", 0, 1, ""));
        (first_code(tried) == 0).then_some(())
    });
    for (topic, metadata, code) in [
        ("absent", "", UNKNOWN_TOPIC_OR_PARTITION),
        ("short", &*"m".repeat(5_000), OFFSET_METADATA_TOO_LARGE),
    ] {
        let found =
            first_code(connection.ask(api::OFFSET_COMMIT, 7, &commit(topic, 0, 1, metadata)));
        assert_eq!(found, code, "a commit for {topic}");
    }
}

#[test]
fn an_offset_out_of_range_is_reported_with_the_valid_range() {
    let node = Node::start(&[]);
    let bystander = Bystander::start(&node);
    node.ok(&["topic", "create", "short"]);
    Family::FranzGo.produce(&node.kafka, "short", "none", &records(2, "x"));
    let consume = |from: &'static str| ["topic", "consume", "short", "--from", from];
    assert_eq!(node.ok(&consume("1")).lines().count(), 1);
    assert_eq!(node.ok(&consume("2")).lines().count(), 0);
    assert_refused(
        &node,
        &consume("500"),
        1,
        &["offset 500", "\"short\"", "0 to 2"],
    );
    assert_refused(
        &node,
        &consume("yesterday"),
        1,
        &[
            "\"yesterday\"",
            "expected earliest, latest, an offset, or a time",
        ],
    );
    assert_refused(
        &node,
        &["topic", "consume", "short", "--partition", "3"],
        1,
        &["no partition 3", "0 to 0"],
    );
    assert_refused(
        &node,
        &["topic", "consume", "absent"],
        1,
        &[
            "topic \"absent\" does not exist",
            "millstream topic create absent",
        ],
    );
    assert_refused(
        &node,
        &[
            "group", "reset", "g", "--topic", "short", "--to", "500", "--create",
        ],
        1,
        &["offset 500", "\"short\"", "0 to 2"],
    );
    assert_refused(
        &node,
        &[
            "group", "reset", "g", "--topic", "absent", "--to", "0", "--create",
        ],
        1,
        &["topic \"absent\" does not exist"],
    );
    assert_refused(
        &node,
        &["group", "describe", "absent"],
        1,
        &["group \"absent\" does not exist", "millstream group list"],
    );
    assert_refused(&node, &["group", "delete", "absent"], 1, &["absent"]);
    node.ok(&[
        "stream",
        "create",
        "CREATE STREAM kept AS SELECT _value FROM short",
    ]);
    assert_refused(
        &node,
        &["stream", "reset", "kept", "--to", "500"],
        1,
        &["500", "short", "0", "2"],
    );
    node.ok(&["stream", "reset", "kept", "--to", "1", "--yes"]);
    bystander.assert_unaffected(&node);
}

#[test]
fn deleted_unread_input_stops_its_reader() {
    let node = Node::start(&[]);
    let bystander = Bystander::start(&node);
    node.ok(&["topic", "create", "input"]);
    Family::FranzGo.produce(&node.kafka, "input", "none", &records(1, "x"));
    node.ok(&[
        "stream",
        "create",
        "CREATE STREAM reader AS SELECT _value FROM input",
    ]);
    crate::bad_input::harness::deployment(&node, "stream", "reader", |row| row["lag"] == 0);
    node.ok(&["stream", "pause", "reader"]);
    Family::FranzGo.produce(&node.kafka, "input", "none", &records(2, "x"));
    assert_eq!(
        deleted(Connection::open(&node).ask(api::DELETE_RECORDS, 1, &delete("input", 0, 3))),
        0
    );
    node.ok(&["stream", "resume", "reader"]);
    fails_with(
        &node,
        "stream",
        "reader",
        &[
            "2 records of input-0 were deleted before they were read",
            "next to read: 1",
            "starts at 3",
            "accept-loss",
        ],
    );
    bystander.assert_unaffected(&node);
}

#[test]
fn new_coordinator_answers_the_first_offset_fetch() {
    let first = Node::start(&[]);
    let second = Node::start(&[&format!("cluster.join={}", first.cluster)]);
    let mut nodes = [&first, &second].map(Connection::open);
    // This request creates the offsets topic, whose logs the coordinator then has to open.
    let id = eventually(
        "a node coordinates",
        std::time::Duration::from_secs(60),
        || {
            let mut found = nodes[1].ask(api::FIND_COORDINATOR, 0, &Body::default().text("first"));
            // A node answers COORDINATOR_NOT_AVAILABLE instead of naming itself too early.
            let code = found.i16();
            assert!(matches!(code, 0 | 15), "error code {code}");
            (code == 0).then(|| found.i32())
        },
    );
    let coordinator = &mut nodes[usize::try_from(id - 1).unwrap()];
    let mut fetched = coordinator.ask(api::OFFSET_FETCH, 2, &Body::default().text("first").i32(-1));
    assert_eq!(
        (fetched.i32(), fetched.i16()),
        (0, 0),
        "number of topics and error code"
    );
}
