//! Share groups (KIP-932) with Kafka's own share consumer and tools. Two members share a partition,
//! and records are accepted, released, rejected and archived. One member and then the node is
//! killed, and no acknowledged record is delivered again.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millstream_e2e::{Family, Interactive, Node, eventually, kafka_tool};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const TOPIC: &str = "orders";
const DEAD_LETTER_TOPIC: &str = "dlq.orders.share-groups";
const GROUP: &str = "workers";
const TIMEOUT: Duration = Duration::from_secs(60);
const GROUPS_TOOL: &str = "org.apache.kafka.tools.consumer.group.ShareGroupCommand";

/// Starts a node with short session and lock timeouts.
fn node() -> Node {
    let node = Node::start(&[
        "group.share.min.session.timeout.ms=1000",
        "group.share.session.timeout.ms=2000",
        "group.share.min.heartbeat.interval.ms=100",
        "group.share.heartbeat.interval.ms=300",
        "group.share.min.record.lock.duration.ms=1000",
        "group.share.record.lock.duration.ms=3000",
        "errors.deadletterqueue.auto.create.topics.enable=true",
    ]);
    node.ok(&["topic", "create", TOPIC, "--partitions", "1"]);
    node
}

fn produce(node: &Node, values: &[&str]) {
    let record = |value: &&str| json!({"partition": 0, "key": null, "value": STANDARD.encode(value), "headers": [], "timestamp": 1_700_000_000_000_i64});
    let records: Vec<Value> = values.iter().map(record).collect();
    Family::Librdkafka.produce(&node.kafka, TOPIC, "none", &records);
}

/// Returns the delivery counts with which the members received each value.
fn deliveries(members: &[&Interactive]) -> BTreeMap<String, Vec<i64>> {
    let mut given: BTreeMap<String, Vec<i64>> = BTreeMap::new();
    for record in members.iter().flat_map(|member| member.records()) {
        let value = record["value"].as_str().unwrap().to_owned();
        given
            .entry(value)
            .or_default()
            .push(record["deliveries"].as_i64().unwrap());
    }
    given.values_mut().for_each(|counts| counts.sort_unstable());
    given
}

fn wait_for_deliveries(members: &[&Interactive], expected: &[(&str, &[i64])]) {
    let what = format!("{expected:?}");
    eventually(&what, TIMEOUT, || {
        let given = deliveries(members);
        expected
            .iter()
            .all(|(value, counts)| given.get(*value).is_some_and(|given| given == counts))
            .then_some(())
    });
}

/// Produces records one by one until `holder` acquires one and does not acknowledge it. The other
/// member gets all previous ones.
fn produce_until_held(node: &Node, holder: &Interactive, other: &Interactive) -> String {
    for number in 0..50 {
        let value = format!("hold-{number}");
        produce(node, &[&value]);
        let has = |member: &Interactive| deliveries(&[member]).contains_key(&value);
        let is_held = eventually("one of them has it", TIMEOUT, || {
            let is_held = has(holder);
            (is_held || has(other)).then_some(is_held)
        });
        if is_held {
            return value;
        }
    }
    panic!("a member that shares the partition gets none of its records")
}

fn tool(node: &Node, words: &[&str]) -> String {
    let words: Vec<&str> = ["--bootstrap-server", &node.kafka]
        .into_iter()
        .chain(words.iter().copied())
        .collect();
    kafka_tool(GROUPS_TOOL, &words)
}

fn member(node: &Node, mode: &str, options: &[&str]) -> Interactive {
    Interactive::share_member(&node.kafka, TOPIC, GROUP, mode, options)
}

#[test]
fn acknowledged_share_records_are_never_redelivered() {
    let mut node = node();
    produce(
        &node,
        &["reject", "release-once", "release-always", "plain"],
    );
    let options = [
        "share.auto.offset.reset=earliest",
        "share.delivery.count.limit=3",
    ];
    let first = member(&node, "holding", &options);
    wait_for_deliveries(
        &[&first],
        &[
            ("plain", &[1]),
            ("reject", &[1]),
            ("release-once", &[1, 2]),
            ("release-always", &[1, 2, 3]),
        ],
    );
    assert_dead_letters(&node);

    let second = member(&node, "explicit", &[]);
    eventually("both are members", TIMEOUT, || {
        let described = tool(&node, &["--describe", "--group", GROUP, "--members"]);
        // Only the start of a line is compared, because the client id of a member also contains the
        // group name.
        (described
            .lines()
            .filter(|line| line.starts_with(GROUP))
            .count()
            == 2)
            .then_some(())
    });
    let held = produce_until_held(&node, &first, &second);
    first.kill();
    eventually("the other has it, and has said so", TIMEOUT, || {
        let is_settled = second
            .seen()
            .last()
            .is_some_and(|line| line.get("settled").is_some());
        (is_settled && deliveries(&[&second]).contains_key(&held)).then_some(())
    });

    // The node creates this topic for the last record of `released_records_wait`.
    let letters = "errors.deadletterqueue.topic.name=dlq.named";
    node.ok(&["group", "alter", GROUP, "--config", letters]);
    node.kill_and_restart();
    produce(&node, &["after"]);
    wait_for_deliveries(&[&second], &[("after", &[1])]);
    assert_eq!(
        deliveries(&[&second])[&held].len(),
        1,
        "what was acknowledged before the kill was not given out again"
    );
    released_records_wait(&node, &second);
    second.leave();

    let third = member(&node, "implicit", &[]);
    produce(&node, &["last"]);
    wait_for_deliveries(&[&third], &[("last", &[1])]);
    assert_eq!(
        deliveries(&[&third]).len(),
        1,
        "and is not now: {:?}",
        deliveries(&[&third])
    );
    third.leave();
    administrators_see_and_set_offsets(&node);
}

/// The default backoff is one second, so the third delivery comes after three.
fn released_records_wait(node: &Node, member: &Interactive) {
    produce(node, &["release-late"]);
    eventually("its first delivery", TIMEOUT, || {
        deliveries(&[member]).remove("release-late")
    });
    let first = Instant::now();
    wait_for_deliveries(&[member], &[("release-late", &[1, 2, 3])]);
    let waited = first.elapsed();
    assert!(waited > Duration::from_secs(2), "{waited:?}");
    until_topic_exists(node, "dlq.named");
}

fn until_topic_exists(node: &Node, topic: &str) {
    eventually(&format!("{topic} exists"), TIMEOUT, || {
        node.ok(&["topic", "list"]).contains(topic).then_some(())
    });
}

fn assert_dead_letters(node: &Node) {
    until_topic_exists(node, DEAD_LETTER_TOPIC);
    let dead: Vec<String> = Family::Librdkafka
        .consume(&node.kafka, DEAD_LETTER_TOPIC, 2)
        .iter()
        .map(|record| {
            String::from_utf8(STANDARD.decode(record["value"].as_str().unwrap()).unwrap()).unwrap()
        })
        .collect();
    assert_eq!(
        dead,
        ["reject", "release-always"],
        "what was given up is kept for somebody to look at"
    );
    let query = "SELECT subject FROM system.problems WHERE kind = 'dead_letters'";
    eventually("the dead letters are a problem", TIMEOUT, || {
        let subjects = node.ok(&["sql", "-o", "csv", "-c", query]);
        subjects.contains(DEAD_LETTER_TOPIC).then_some(())
    });
}

/// The group has no members left and has read everything.
fn administrators_see_and_set_offsets(node: &Node) {
    assert!(tool(node, &["--list", "--state"]).contains(GROUP));
    let described = tool(node, &["--describe", "--group", GROUP]);
    let row: Vec<&str> = described
        .lines()
        .find(|line| line.contains(TOPIC))
        .unwrap()
        .split_whitespace()
        .collect();
    assert_eq!(
        (row[..3].to_vec(), row[4]),
        (vec![GROUP, TOPIC, "0"], "0"),
        "nothing is left: {described}"
    );

    tool(
        node,
        &[
            "--reset-offsets",
            "--group",
            GROUP,
            "--topic",
            TOPIC,
            "--to-earliest",
            "--execute",
        ],
    );
    let described = tool(node, &["--describe", "--group", GROUP]);
    let row: Vec<&str> = described
        .lines()
        .find(|line| line.contains(TOPIC))
        .unwrap()
        .split_whitespace()
        .collect();
    assert_eq!(row[..4], [GROUP, TOPIC, "0", "0"], "{described}");
    assert!(
        row[4].parse::<usize>().unwrap() >= 7,
        "all is left: {described}"
    );
    let again = member(node, "implicit", &[]);
    wait_for_deliveries(&[&again], &[("plain", &[1]), ("last", &[1])]);
    again.leave();

    tool(
        node,
        &["--delete-offsets", "--group", GROUP, "--topic", TOPIC],
    );
    let described = tool(node, &["--describe", "--group", GROUP]);
    assert!(!described.contains(TOPIC), "{described}");
    tool(node, &["--delete", "--group", GROUP]);
    assert!(!tool(node, &["--list"]).contains(GROUP));
}
