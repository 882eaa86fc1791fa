//! Deployments on all nodes. `MILLSTREAM_SCALE` prolongs the pause of an owner.

use crate::cluster::pipeline::{FILTER, Pipeline, Receiver};
use crate::cluster::{PATIENCE, json_lines};
use crate::postgres::psql;
use millstream_e2e::{Cluster, Node, binary, eventually, run_program};
use serde_json::Value;
use std::process::Command;
use std::time::Duration;

fn cli(node: &Node) -> Command {
    let mut command = Command::new(binary());
    command.env("MILLSTREAM_HTTP", &node.http);
    command
}

fn list(node: &Node, kind: &str) -> Vec<Value> {
    json_lines(&node.ok(&[kind, "list", "-o", "json"]))
}

/// Returns the index of the node that owns a listed deployment.
fn owner(row: &Value) -> usize {
    usize::try_from(row["node"].as_u64().unwrap()).unwrap() - 1
}

#[test]
fn six_functions_run_on_three_nodes_and_any_node_operates_them() {
    let cluster = Cluster::start(3, &[]);
    let first = &cluster.nodes[0];
    first.ok(&["topic", "create", "input"]);
    for name in ["a", "b", "c", "d", "e", "f"] {
        first.ok(&[
            "function", "deploy", name, FILTER, "--input", "input", "--to", name,
        ]);
    }
    for node in &cluster.nodes {
        eventually("each node runs two functions", PATIENCE, || {
            let rows = list(node, "function");
            let mut owners: Vec<usize> = rows
                .iter()
                .filter(|row| row["state"] == "running")
                .map(owner)
                .collect();
            owners.sort_unstable();
            (owners == [0, 0, 1, 1, 2, 2]).then_some(())
        });
    }
    assert!(cluster.status(0).iter().all(|row| row["deployments"] == 2));

    let index = owner(&list(first, "function")[0]);
    let [own, second, third] = [0, 1, 2].map(|step| &cluster.nodes[(index + step) % 3]);
    second.ok(&["function", "pause", "a"]);
    assert_eq!(list(third, "function")[0]["state"], "paused");
    third.ok(&["function", "resume", "a"]);
    run_program(cli(second).args(["topic", "produce", "input"]), "no JSON\n");
    eventually("another node shows the owner's log", PATIENCE, || {
        second
            .ok(&["function", "logs", "a"])
            .contains("is not JSON")
            .then_some(())
    });
    third.ok(&["function", "delete", "a"]);
    assert_eq!(list(own, "function").len(), 5);

    first.ok(&["bus", "create", "shop"]);
    let event = r#"[{"specversion": "1.0", "id": "1", "source": "/shop", "type": "order"}]"#;
    for (node, expected) in [
        (own, "1 accepted"),
        (second, "1 duplicates"),
        (third, "1 duplicates"),
    ] {
        let answer = run_program(cli(node).args(["bus", "put", "shop"]), event);
        assert!(answer.contains(expected), "{answer}");
    }
}

#[test]
fn a_function_and_a_view_are_exact_after_their_owners_were_paused() {
    let seconds = millstream_testing::scale() - 1;
    let cluster = Cluster::start(3, &[]);
    let first = &cluster.nodes[0];
    let pipeline = Pipeline::start(
        &|| cli(first),
        Receiver::start(Command::new("env"), "127.0.0.1"),
    );
    pipeline.until_progress(&|| cli(first));
    for kind in ["function", "stream"] {
        let victim = owner(&list(first, kind)[0]);
        cluster.nodes[victim].signal("STOP");
        cluster.until_fenced(victim);
        pipeline.until_progress(&|| cli(&cluster.nodes[(victim + 1) % 3]));
        std::thread::sleep(Duration::from_secs(seconds));
        cluster.nodes[victim].signal("CONT");
        cluster.until_in_sync(3);
        pipeline.until_progress(&|| cli(&cluster.nodes[victim]));
    }
    let count = pipeline.check(&|| cli(first));
    for node in &cluster.nodes {
        for query in [
            "SELECT count(*) AS n FROM large",
            "SELECT sum(n) AS n FROM totals",
        ] {
            assert_eq!(
                node.ok(&["sql", "-o", "csv", "-c", query]),
                format!("n\n{count}\n")
            );
            assert_eq!(
                run_program(psql(node, "").args(["-c", query]), ""),
                format!("{count}\n")
            );
        }
    }
}
