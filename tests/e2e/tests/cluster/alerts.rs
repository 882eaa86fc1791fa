//! An alert on the cluster's problems while a task fails, flaps and recovers.

use crate::cluster::{PATIENCE, json_lines};
use millstream_e2e::{Cluster, Node, eventually};
use serde_json::{Value, json};

const KEY: &str = "stream amounts: deployment_blocked";
/// The machine's disk may be almost full, and the killed node is a problem too.
const QUERY: &str = "SELECT id, message FROM system.problems WHERE subject = 'stream amounts'";

fn describe(node: &Node) -> Value {
    let printed = node.run_if_alive(&["alert", "describe", "health", "-o", "json"]);
    printed.map_or(Value::Null, |text| json_lines(&text).remove(0))
}

/// Waits for a committed run after which the key fires, and is absent or not.
fn until_firing(node: &Node, is_absent: bool) -> Value {
    eventually("the alert sees the stream's state", PATIENCE, || {
        let alert = describe(node);
        let key = &alert["status"]["tasks"][0]["position"]["keys"][format!("={KEY}")];
        (alert["firing"] == json!([KEY]) && key["absent_since_ms"].is_i64() == is_absent)
            .then_some(alert)
    })
}

fn create_alert(node: &Node, resolve_after: &str) {
    let mut args = vec!["alert", "create", "health", "--replace", "--sql", QUERY];
    args.extend(["--every", "1s", "--for", "1s"]);
    args.extend(["--resolve-after", resolve_after]);
    node.ok(&args);
}

/// Lets a stream fail and flap, and returns the index of the alert's node.
fn fail_and_flap(node: &Node) -> usize {
    node.ok(&["sql", "-c", "CREATE TABLE orders (n text)"]);
    let stream = "CREATE STREAM amounts AS SELECT n::bigint AS n FROM orders";
    node.ok(&["stream", "create", stream]);
    create_alert(node, "10m");
    node.ok(&["sql", "-c", "INSERT INTO orders VALUES ('x')"]);
    until_firing(node, false);
    node.ok(&["stream", "pause", "amounts"]);
    until_firing(node, true);
    node.ok(&["stream", "resume", "amounts"]);
    let owner = until_firing(node, false)["node"].as_u64().unwrap();
    usize::try_from(owner).unwrap().saturating_sub(1)
}

fn recover_and_expect_two_events(node: &Node) {
    until_firing(node, false);
    eventually("the stream passes its record", PATIENCE, || {
        node.run_if_alive(&["stream", "reset", "amounts", "--to", "latest"])
    });
    until_firing(node, true);
    create_alert(node, "1s");
    let events = eventually("the key resolves", PATIENCE, || {
        let mut events =
            json_lines(&node.run_if_alive(&["topic", "consume", "bus.system.health"])?);
        // The query can fail during the failover.
        events.retain(|event| event["data"]["keys"] != json!(["error"]));
        (events.last()?["type"] == "alert.resolved").then_some(events)
    });
    let types: Vec<&Value> = events.iter().map(|event| &event["type"]).collect();
    assert_eq!(types, ["alert.firing", "alert.resolved"], "{events:?}");
    let text = events[0]["data"]["text"].as_str().unwrap();
    assert!(text.contains("stream amounts has failed: "), "{text}");
}

#[test]
fn a_flapping_task_gives_two_events_across_a_crash() {
    let mut node = Node::start(&["offsets.topic.num.partitions=1"]);
    fail_and_flap(&node);
    node.kill_and_restart();
    recover_and_expect_two_events(&node);
}

#[test]
#[ignore = "three nodes; `cargo xtask test --all` runs it"]
fn a_flapping_task_gives_two_events_across_a_failover() {
    let mut cluster = Cluster::start(3, &[]);
    let victim = fail_and_flap(&cluster.nodes[0]);
    cluster.nodes[victim].kill();
    cluster.until_fenced(victim);
    recover_and_expect_two_events(&cluster.nodes[(victim + 1) % 3]);
}
