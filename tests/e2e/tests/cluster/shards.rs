//! Functions and streams that run as shards on several nodes.

use super::distributed::sql;
use super::pipeline::FILTER;
use super::{PATIENCE, json_lines};
use millstream_e2e::{Cluster, Node, eventually};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const BATCH: u64 = 60;

fn deploy(node: &Node, shards: usize, commit_ms: u64) {
    let options = format!(
        "--input input --to large --on-error skip --shards {shards} --commit-interval-ms {commit_ms}"
    );
    let mut args = vec!["function", "deploy", "large", FILTER];
    args.extend(options.split(' '));
    node.ok(&args);
    let options = format!("shards = {shards}, commit_interval_ms = {commit_ms}");
    node.ok(&["sql", "-c", &format!("CREATE OR REPLACE STREAM copied WITH ({options}) AS SELECT _value->>'id' AS id FROM input")]);
}

fn describe(node: &Node, kind: &str) -> Value {
    let name = if kind == "function" {
        "large"
    } else {
        "copied"
    };
    serde_json::from_str(&node.ok(&[kind, "describe", name, "-o", "json"])).unwrap()
}

fn until_both(node: &Node, what: &str, holds: impl Fn(&Value) -> bool) {
    for kind in ["function", "stream"] {
        eventually(&format!("the {kind} {what}"), PATIENCE, || {
            holds(&describe(node, kind)).then_some(())
        });
    }
}

fn until_spread(node: &Node, nodes: usize) {
    until_both(node, "is spread", |one| {
        let shards = one["shards"].as_array().into_iter().flatten();
        one["state"] == "running" && BTreeSet::from_iter(shards.map(Value::as_u64)).len() == nodes
    });
}

/// Writes one batch of orders, whose keys spread them over the partitions.
fn produce(node: &Node, count: &mut u64) {
    let first = *count + 1;
    *count += BATCH;
    let rows = format!(
        r#"SELECT value::text, '{{"amount": 500, "id": ' || value || '}}' FROM generate_series({first}, {count})"#
    );
    node.ok(&[
        "sql",
        "-c",
        &format!("INSERT INTO input (_key, _value) {rows}"),
    ]);
}

fn check(node: &Node, ids: u64, records: u64) {
    until_both(node, "has no lag", |one| {
        one["state"] == "running" && one["lag"] == 0
    });
    for (topic, id, records) in [("large", "_value", records), ("copied", "id", ids)] {
        let query = format!("SELECT count(DISTINCT {id}) AS ids, count(*) AS n FROM {topic}");
        let found = eventually("all records arrive", PATIENCE, || {
            sql(node, &query)
                .pop()
                .filter(|row| row["n"].as_u64() >= Some(records))
        });
        assert_eq!(found, json!({"ids": ids, "n": records}), "{topic}");
    }
}

#[test]
fn shards_are_one_deployment_and_exact_when_their_number_changes() {
    let cluster = Cluster::start(3, &[]);
    let node = &cluster.nodes[1];
    let mut count = 0;
    node.ok(&["topic", "create", "input", "--partitions", "4"]);
    deploy(node, 3, 60_000);
    until_spread(node, 3);
    produce(node, &mut count);
    until_both(node, "has open transactions", |one| {
        one["records_out"] == BATCH
    });

    deploy(node, 2, 100);
    node.ok(&["topic", "alter", "input", "--partitions", "6"]);
    produce(node, &mut count);
    until_both(node, "reads all partitions", |one| one["tasks"] == 6);
    check(node, count, count);

    node.ok(&["function", "pause", "large"]);
    produce(node, &mut count);
    let rows = json_lines(&node.ok(&["function", "list", "-o", "json"]));
    assert_eq!(
        (rows.len(), &rows[0]["state"], &rows[0]["lag"]),
        (1, &json!("paused"), &json!(BATCH))
    );
    node.ok(&["function", "resume", "large"]);
    check(node, count, count);
    node.ok(&["function", "reset", "large", "--to", "earliest", "--yes"]);
    check(node, count, 2 * count);

    node.ok(&[
        "sql",
        "-c",
        "INSERT INTO input (_key, _value) SELECT value::text, 'x' FROM generate_series(1, 60)",
    ]);
    eventually("the log has the errors of both shards", PATIENCE, || {
        let log = node.ok(&["function", "logs", "large"]);
        (log.contains("input-0") && log.contains("input-1")).then_some(())
    });
    node.ok(&["function", "delete", "large"]);
    node.ok(&["stream", "delete", "copied"]);
    assert!(cluster.status(1).iter().all(|row| row["deployments"] == 0));

    let refusal = node.fails(&[
        "function", "deploy", "f", FILTER, "--input", "input", "--state", "--shards", "4",
    ]);
    assert!(refusal.contains("need a multiple of 4"), "{refusal}");
    let refusal = node.fails(&[
        "sql",
        "-c",
        "CREATE MATERIALIZED VIEW v WITH (shards = 2) AS SELECT count(*) FROM input",
    ]);
    assert!(refusal.contains("has state"), "{refusal}");
}

#[test]
#[ignore = "long; cargo xtask test --all runs it"]
fn shards_spread_in_a_new_cluster_and_survive_a_pause_of_each_node() {
    let mut cluster = Cluster {
        nodes: vec![Node::start(&[])],
    };
    let mut count = 0;
    let first = &cluster.nodes[0];
    first.ok(&["topic", "create", "input", "--partitions", "6"]);
    deploy(first, 3, 1000);
    produce(first, &mut count);
    check(first, count, count);
    cluster.grow(3, &[]);
    eventually("each node runs two shards", PATIENCE, || {
        cluster
            .status(0)
            .iter()
            .all(|row| row["deployments"] == 2)
            .then_some(())
    });
    for (victim, shards) in [5, 1, 3].into_iter().enumerate() {
        let other = &cluster.nodes[(victim + 1) % 3];
        produce(other, &mut count);
        cluster.nodes[victim].signal("STOP");
        cluster.until_fenced(victim);
        produce(other, &mut count);
        check(other, count, count);
        deploy(other, shards, 1000);
        cluster.nodes[victim].signal("CONT");
        cluster.until_in_sync(3);
        produce(other, &mut count);
        check(other, count, count);
    }
}
