//! Groups of the consumer protocol (KIP-848) with Kafka's own client and librdkafka: members share
//! partitions, one member and then the node is killed, and no record is read twice. A live classic
//! group is migrated by a rolling restart.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millstream_e2e::{Family, Interactive, Node, eventually};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

const TOPIC: &str = "orders-1";
const GROUP: &str = "workers";
const TIMEOUT: Duration = Duration::from_secs(60);

/// Starts a node with short session timeouts.
fn node() -> Node {
    let node = Node::start(&[
        "group.consumer.min.session.timeout.ms=1000",
        "group.consumer.session.timeout.ms=3000",
        "group.consumer.min.heartbeat.interval.ms=100",
        "group.consumer.heartbeat.interval.ms=300",
    ]);
    node.ok(&["topic", "create", TOPIC, "--partitions", "3"]);
    node
}

/// Produces three records per partition, numbered from `first`.
fn produce(node: &Node, first: usize) -> BTreeSet<String> {
    let values: Vec<String> = (first..first + 9)
        .map(|number| STANDARD.encode(number.to_string()))
        .collect();
    let record = |(number, value): (usize, &String)| json!({"partition": number % 3, "key": null, "value": value, "headers": [], "timestamp": 1_700_000_000_000_i64});
    let records: Vec<Value> = values.iter().enumerate().map(record).collect();
    Family::Librdkafka.produce(&node.kafka, TOPIC, "none", &records);
    values.into_iter().collect()
}

fn read(members: &[&Interactive]) -> Vec<String> {
    let records = members.iter().flat_map(|member| member.records());
    records
        .map(|record| record["value"].as_str().unwrap().to_owned())
        .collect()
}

/// Waits until the members have read all expected records.
fn wait_until_read(members: &[&Interactive], expected: &BTreeSet<String>) {
    eventually("everything is read", TIMEOUT, || {
        let seen: BTreeSet<String> = read(members).into_iter().collect();
        expected.is_subset(&seen).then_some(())
    });
}

fn wait_until_owns_all(member: &Interactive) {
    eventually("the member holds all partitions", TIMEOUT, || {
        (member.assigned() == [0, 1, 2]).then_some(())
    });
}

fn wait_until_balanced(one: &Interactive, other: &Interactive) {
    eventually("both hold some partitions", TIMEOUT, || {
        let a = one.assigned();
        let b = other.assigned();
        let together: BTreeSet<i64> = a.iter().chain(&b).copied().collect();
        (!a.is_empty() && !b.is_empty() && together.len() == 3 && a.len() + b.len() == 3)
            .then_some(())
    });
}

fn assert_group_type(node: &Node, group_type: &str) {
    let listed = node.ok(&["group", "list", "-o", "json"]);
    let rows: Vec<Value> = listed
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(rows[0]["group_type"], group_type, "{listed}");
}

/// One member subscribes by pattern, one by name. The node is killed, then a member, and a new
/// member resumes at the committed offsets.
fn members_share_and_resume(family: Family) {
    let mut node = node();
    let first = family.group_with(&node.kafka, "^orders-.*", GROUP, "consumer");
    wait_until_owns_all(&first);
    let second = family.group_with(&node.kafka, TOPIC, GROUP, "consumer");
    wait_until_balanced(&first, &second);
    let mut expected = produce(&node, 0);
    wait_until_read(&[&first, &second], &expected);
    assert_group_type(&node, "consumer");

    node.kill_and_restart();
    expected.extend(produce(&node, 9));
    wait_until_read(&[&first, &second], &expected);
    second.kill();
    wait_until_owns_all(&first);
    // The killed member may not have committed its last record. The first one reads that record
    // before these.
    wait_until_read(&[&first], &produce(&node, 18));
    first.leave();

    let more = produce(&node, 27);
    let third = family.group_with(&node.kafka, TOPIC, GROUP, "consumer");
    wait_until_read(&[&third], &more);
    assert_eq!(
        read(&[&third]).len(),
        more.len(),
        "{family:?} read again what was committed"
    );
    third.leave();
}

#[test]
fn java_consumers_share_and_resume() {
    members_share_and_resume(Family::Java);
}

#[test]
#[ignore = "a second client; `cargo xtask test --all` runs it"]
fn consumers_of_librdkafka_share_and_resume() {
    members_share_and_resume(Family::Librdkafka);
}

/// The group first has members of both protocols, then only of the consumer protocol, then again of
/// the classic one. No record is lost or read twice.
#[test]
fn a_live_group_switches_protocol_and_back_by_rolling_restarts() {
    let node = node();
    // Only the Java client is used: librdkafka's sticky assignor adds user data to assignments, and
    // like in Kafka, such a group cannot be migrated while it has members.
    let member = |protocol: &str| Family::Java.group_with(&node.kafka, TOPIC, GROUP, protocol);
    let first = member("classic");
    let second = member("classic");
    wait_until_balanced(&first, &second);
    let mut expected = produce(&node, 0);
    wait_until_read(&[&first, &second], &expected);
    assert_group_type(&node, "classic");
    let mut all = read(&[&first, &second]);

    second.leave();
    let new = member("consumer");
    wait_until_balanced(&first, &new);
    assert_group_type(&node, "consumer");
    let before = read(&[&first]).len();
    let more = produce(&node, 9);
    wait_until_read(&[&first, &new], &more);
    all.extend(read(&[&first]).split_off(before));
    first.leave();

    let newer = member("consumer");
    wait_until_balanced(&new, &newer);
    expected.extend(more);
    let last = produce(&node, 18);
    wait_until_read(&[&new, &newer], &last);
    expected.extend(last);
    all.extend(read(&[&new, &newer]));

    new.leave();
    let older = member("classic");
    wait_until_balanced(&newer, &older);
    assert_group_type(&node, "consumer");
    newer.leave();
    wait_until_owns_all(&older);
    assert_group_type(&node, "classic");
    let after = produce(&node, 27);
    wait_until_read(&[&older], &after);
    expected.extend(after);
    all.extend(read(&[&older]));
    all.sort_unstable();
    assert_eq!(
        all,
        expected.into_iter().collect::<Vec<_>>(),
        "every record is read once"
    );
}
