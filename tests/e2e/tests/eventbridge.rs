//! EventBridge's API with boto3, incoming webhooks, and schedules.

use millstream_e2e::{Cluster, Node, eventually, run_script};
use serde_json::Value;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(90);
const DAY: i64 = 86_400;

/// Runs scenarios of `eventbridge.py`, which prints the name of each that has passed.
fn run(nodes: &[Node], scenarios: &[&str]) {
    let addresses = Vec::from_iter(nodes.iter().map(|node| node.http.as_str())).join(",");
    let passed = run_script(
        "eventbridge.py",
        &[&[addresses.as_str()], scenarios].concat(),
        &[],
    );
    assert_eq!(passed, scenarios);
    assert!(nodes.iter().all(|node| !node.log().contains("hush")));
}

#[test]
fn boto3_gets_the_answers_of_moto() {
    let node = Node::start(&["sasl.users=root:root-password"]);
    run(
        &[node],
        &[
            "like_moto",
            "bad_input",
            "scheduled_rule",
            "disabled_rule",
            "tags",
            "in_use",
            "permissions",
            "webhooks",
        ],
    );
}

#[test]
fn every_node_serves_and_a_schedule_survives_a_failover() {
    let mut cluster = Cluster::start(3, &[]);
    start_schedule(&cluster.nodes[0]);
    run(&cluster.nodes, &["parallel_changes", "webhooks"]);
    let row = cluster.nodes[0].ok(&["schedule", "list", "-o", "json"]);
    let row: Value = serde_json::from_str(&row).unwrap();
    let owner = cluster
        .status(0)
        .iter()
        .position(|node| node["node"] == row["node"])
        .unwrap();
    cluster.nodes[owner].kill();
    cluster.until_fenced(owner);
    let events = firings_until_now(&cluster.nodes[(owner + 1) % 3]);
    assert!(
        events.iter().all(|event| event["misseduntil"].is_null()),
        "{events:?}"
    );
}

#[test]
fn a_schedule_fires_once_after_an_outage() {
    let mut node = Node::start(&[]);
    start_schedule(&node);
    firings_until_now(&node);
    node.kill();
    let end = now() + 3;
    eventually("three firings are missed", TIMEOUT, || {
        (now() >= end).then_some(())
    });
    node.restart();
    let events = firings_until_now(&node);
    let merged = events
        .iter()
        .filter(|event| event["misseduntil"].is_string());
    assert_eq!(merged.count(), 1, "{events:?}");
}

fn start_schedule(node: &Node) {
    node.ok(&["bus", "create", "clock"]);
    node.ok(&[
        "schedule",
        "create",
        "tick",
        "rate(1 second)",
        "--bus",
        "clock",
    ]);
}

/// Waits for a firing after now, and checks that the events cover each second exactly once.
fn firings_until_now(node: &Node) -> Vec<Value> {
    let start = now();
    let planned = |event: &Value| {
        event["id"].as_str().unwrap()["tick-".len()..]
            .parse::<i64>()
            .unwrap()
    };
    let events = eventually("the schedule fires", TIMEOUT, || {
        let lines = String::from_utf8(node.run(&["topic", "consume", "bus.clock"]).stdout).unwrap();
        let events: Vec<Value> = lines
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect();
        (planned(events.last()?) > start).then_some(events)
    });
    for pair in events.windows(2) {
        let last = pair[0]
            .get("misseduntil")
            .unwrap_or(&pair[0]["time"])
            .as_str()
            .unwrap();
        let second_of_day = last[11..19]
            .split(':')
            .fold(0, |sum, part| sum * 60 + part.parse::<i64>().unwrap());
        assert_eq!((planned(&pair[1]) - 1) % DAY, second_of_day, "{pair:?}");
    }
    events
}

fn now() -> i64 {
    std::time::UNIX_EPOCH
        .elapsed()
        .unwrap()
        .as_secs()
        .cast_signed()
}
