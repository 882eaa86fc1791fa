//! Functions with state or tables that run as shards.

use super::on_disk::{EXPIRY_HOURS, GAP_HOURS, HOUR_MS, Model, assert_outputs};
use super::{PATIENCE, deploy, kills, produce, random, rows, until_state};
use crate::bad_input::harness::assert_contains;
use millstream_e2e::guest::conformance;
use millstream_e2e::{Cluster, Node, binary, eventually, run_program};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::process::Command;

const USERS: u64 = 400;
const COUNTERS: [&str; 3] = ["one", "memory", "disk"];
/// Kafka's partitioner puts this key into partition 3 of 4.
const KEY: &str = "abc";

fn ok(node: &Node, line: &str) -> String {
    node.ok(&Vec::from_iter(line.split(' ')))
}

fn describe(node: &Node, function: &str) -> Value {
    rows(node, &["function", "describe", function, "-o", "json"]).remove(0)
}

/// Writes the changes of the table and the events of ten hours.
fn write_round(node: &Node, model: &mut Model, round: u64) {
    let changed = (0..USERS).filter(|user| user % 3 == round % 3);
    produce(node, "users", changed.map(|it| model.row(it, round * 10)));
    let numbers = round * 500..(round + 1) * 500;
    let events = numbers.map(|number| model.event(random(number) % USERS, number / 50));
    produce(node, "events", events);
}

#[test]
fn four_shards_equal_one_while_a_node_grows_to_three_and_one_is_killed() {
    let settings = ["log.retention.ms=-1"];
    let nodes = vec![Node::start(&settings)];
    let mut cluster = Cluster { nodes };
    let node = &cluster.nodes[0];
    ok(node, "topic create events -p 8");
    ok(node, "topic create users -p 3");
    let guest = conformance("rust");
    let quiet = json!({"mode": "quiet", "gap_ms": GAP_HOURS * HOUR_MS, "expire_ms": EXPIRY_HOURS * HOUR_MS});
    for (name, more) in COUNTERS.into_iter().zip(["1", "4", "4 --state-bytes 4096"]) {
        // The partitions get the events of a round one after the other.
        let time = format!("--event-time --watermark-delay-ms {}", 11 * HOUR_MS);
        let options = format!("--input events {time} --shards {more}");
        deploy(node, name, &guest, &quiet, &options);
    }
    let options = "--input events --table users --shards 3";
    deploy(node, "lookups", &guest, &json!({"mode": "lookup"}), options);
    let mut model = Model::default();
    write_round(node, &mut model, 0);
    ok(node, "wait");
    assert_eq!(describe(node, "disk")["shards"], json!([1, 1, 1, 1]));
    write_round(node, &mut model, 1);
    cluster.nodes[0].kill_and_restart();
    write_round(&cluster.nodes[0], &mut model, 2);
    cluster.grow(3, &settings);
    for round in 3..3 + kills() / 2 {
        let victim = (round % 3) as usize;
        let other = (victim + 1) % 3;
        for name in ["memory", "disk", "lookups"] {
            let node = &cluster.nodes[other];
            ok(node, &format!("function restart {name}"));
            eventually(&format!("{name} runs on all nodes"), PATIENCE, || {
                let row = describe(node, name);
                let nodes =
                    BTreeSet::from_iter(row["shards"].as_array()?.iter().map(Value::as_u64));
                (row["state"] == "running" && nodes.len() == 3).then_some(())
            });
        }
        write_round(&cluster.nodes[other], &mut model, round);
        cluster.nodes[victim].kill();
        cluster.until_fenced(victim);
        until_state(&cluster.nodes[other], "disk", "running");
        cluster.nodes[victim].restart();
        cluster.until_in_sync(3);
    }
    let node = &cluster.nodes[0];
    write_round(node, &mut model, 3 + kills() / 2);
    let hour = 100 + kills() * 10;
    let mut last = vec![model.end(hour)];
    last.extend((USERS..USERS + 50).map(|user| model.event(user, hour + EXPIRY_HOURS)));
    produce(node, "events", last.into_iter());
    assert_outputs(node, "lookups", model.lookups, "user");
    for name in COUNTERS {
        assert_outputs(node, name, model.counts.clone(), "key");
        let row = describe(node, name);
        assert_eq!(
            row["status"]["disk_bytes"].is_u64(),
            name == "disk",
            "{row}"
        );
    }
}

fn deploy_counter(node: &Node, options: &str) {
    let options = format!("--input events {options}");
    deploy(
        node,
        "f",
        &conformance("rust"),
        &json!({"mode": "count"}),
        &options,
    );
}

fn send(node: &Node, count: usize) {
    let record = json!({"key": KEY, "value": "{}"});
    produce(node, "events", std::iter::repeat_n(record, count));
}

fn stored_count(node: &Node) -> Value {
    rows(node, &["function", "state", "f", KEY, "-o", "json"])[0]["value"].take()
}

/// Sends one more record, and checks the count of its key.
#[track_caller]
fn assert_counts(node: &Node, expected: u64) {
    send(node, 1);
    ok(node, "wait f");
    eventually(&format!("the count is {expected}"), PATIENCE, || {
        (stored_count(node) == expected).then_some(())
    });
}

#[track_caller]
fn assert_stops(node: &Node, parts: &[&str]) {
    assert_contains(&node.fails(&["wait", "f"]), parts);
}

#[test]
fn a_misplaced_key_and_other_numbers_stop_with_the_state_intact() {
    let node = &Node::start(&[]);
    ok(node, "topic create events -p 4");
    deploy_counter(node, "--state --shards 2");
    assert_counts(node, 1);
    // Only shard 1 has a key.
    assert!(describe(node, "f")["status"]["state_bytes"].as_u64() > Some(0));

    let misplaced = json!({"key": KEY, "value": "{}", "partition": 2});
    produce(node, "events", std::iter::once(misplaced));
    let skip = "function reset f --partition events:2 --to skip";
    assert_stops(
        node,
        &[
            "offset 0 of events-2",
            "PARTITION BY",
            "function delete f",
            "murmur2_random",
            skip,
        ],
    );
    ok(node, skip);
    assert_counts(node, 2);

    let changes = [
        ("--state --shards 4", "`--shards 2`"),
        ("--unset shards", "`--shards 2`"),
        ("--key-by id --shards 2", "the state of 1 keys"),
        ("--unset state", "the state of 1 keys"),
    ];
    for (count, (options, error)) in (2..).zip(changes) {
        deploy_counter(node, options);
        assert_stops(node, &[error, "rollback"]);
        assert_eq!(stored_count(node), count);
        ok(node, "function rollback f");
        assert_counts(node, count + 1);
    }

    let grow = ["topic", "alter", "events", "--partitions", "5"];
    assert_contains(&node.fails(&grow), &["a multiple of 2"]);
    let mut client = Command::new(binary());
    run_program(client.args(grow).args(["--brokers", &node.kafka]), "");
    assert_stops(node, &["5 partitions", "a multiple of 2"]);
    ok(node, "topic alter events --partitions 8");
    ok(node, "function resume f");
    assert_counts(node, 7);
    assert_eq!(ok(node, "topic consume f").lines().count(), 7);
    assert_eq!(ok(node, "topic consume f-failed"), "");

    deploy_counter(node, "--state --shards 4");
    ok(node, "function reset f --to latest --yes");
    assert_counts(node, 1);
}

#[test]
fn retention_waits_for_a_shard_and_its_loss_can_be_accepted() {
    let node = &Node::start(&["log.retention.check.interval.ms=100"]);
    let until_empty = |topic: &str| {
        eventually(&format!("{topic} is empty"), PATIENCE, || {
            node.run_if_alive(&["topic", "consume", topic])
                .filter(String::is_empty)
        });
    };
    ok(node, "topic create events -p 4 -c retention.ms=1");
    ok(node, "topic create unread -c retention.ms=1");
    deploy_counter(node, "--state --shards 2");
    assert_counts(node, 1);
    until_empty("events");
    ok(node, "function pause f");
    until_state(node, "f", "paused");
    send(node, 5);
    // A whole round of retention lies between two deletions.
    for _ in 0..2 {
        produce(node, "unread", std::iter::once(json!({"value": "x"})));
        until_empty("unread");
    }
    assert_eq!(ok(node, "topic consume events").lines().count(), 5);
    ok(node, "topic alter events -c retention.hold.ms=0");
    until_empty("events");
    ok(node, "topic alter events -c retention.ms=-1");
    ok(node, "function resume f");
    assert_stops(node, &["events-3", "accept-loss"]);
    ok(node, "function accept-loss f");
    assert_counts(node, 2);
}

#[test]
fn a_stream_gives_shards_their_keys_and_partitions() {
    let node = &Node::start(&[]);
    ok(node, "topic create raw -p 3");
    let record = |partition: i32| json!({"value": KEY, "partition": partition});
    produce(node, "raw", (0..3).map(record));
    let sql = "CREATE STREAM events WITH (partitions = 4) AS SELECT _value::text AS id FROM raw PARTITION BY id";
    node.ok(&["stream", "create", sql]);
    deploy_counter(node, "--state --shards 4");
    assert_counts(node, 4);
}
