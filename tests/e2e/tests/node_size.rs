//! A node shows its memory by its use, and the room that is left.

use millstream_e2e::{Node, eventually};
use serde_json::Value;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

fn status(node: &Node) -> Value {
    serde_json::from_str(&node.status("json")).unwrap()
}

#[test]
fn status_and_metrics_show_the_memory_and_the_room() {
    let node = Node::start(&["node.memory.bytes=1073741824"]);
    assert!(!node.log().contains("smallest supported size"));
    let empty = status(&node);
    assert_eq!(empty["memory_bytes"]["limit"], 1 << 30);
    assert_eq!(empty["memory_bytes"]["available"], 640 << 20);
    assert_eq!(empty["memory_bytes"]["views"], 0);
    assert!(empty["memory_bytes"]["base"].as_u64() > Some(1 << 20));
    assert_eq!(empty["room"]["views"], 80);
    assert_eq!(empty["room"]["functions"], 640);

    node.ok(&["sql", "-c", "CREATE TABLE t (n BIGINT)"]);
    let view = "CREATE MATERIALIZED VIEW total AS SELECT count(*) AS n FROM t";
    node.ok(&["sql", "-c", view]);
    let used = eventually("the view has memory", PATIENCE, || {
        let row = status(&node);
        (row["memory_bytes"]["views"].as_u64() >= Some(4 << 20)).then_some(row)
    });
    assert!(used["memory_bytes"]["available"].as_u64() <= Some(636 << 20));
    assert!(used["room"]["replicas"].as_u64() < empty["room"]["replicas"].as_u64());
    let table = node.status("table");
    assert!(table.contains("Memory in MiB:"), "{table}");
    assert!(table.contains("room for 79 more views"), "{table}");
    assert_eq!(node.metric("millstream_memory_limit_bytes"), 1 << 30);
    assert_eq!(node.metric("millstream_room{objects=\"views\"}"), 79);
    assert!(node.metric("millstream_memory_used_bytes{use=\"views\"}") >= 4 << 20);
}

#[test]
fn a_node_below_the_supported_size_warns() {
    let node = Node::start(&["node.memory.bytes=268435456"]);
    let log = node.log();
    assert!(log.contains("smallest supported size is 512 MiB"), "{log}");
}
