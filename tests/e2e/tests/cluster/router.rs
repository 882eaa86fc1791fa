//! SQL, HTTP and tasks on topics whose three partitions have one replica each, on three nodes.

use crate::cluster::{PATIENCE, json_lines};
use millstream_e2e::{Cluster, Node, eventually, run_script};
use serde_json::{Value, json};
use std::path::Path;

#[test]
fn a_node_works_with_the_partitions_of_other_nodes() {
    let folder = tempfile::tempdir().unwrap();
    let store = format!("tier.url={}/cold", folder.path().display());
    let mut cluster = Cluster::start(3, &[&store]);
    let topics = [
        json!({"topic": "__consumer_offsets", "nodes": [2]}),
        json!({"topic": "__transaction_state", "nodes": [1]}),
        json!({"topic": "copied", "nodes": [2, 3, 1]}),
        json!({"topic": "input", "nodes": [1, 2, 3]}),
    ];
    assert!(run_script("placed.py", &[&cluster.bootstrap()], &topics).is_empty());
    let lake = folder.path().join("lake");
    let node = &cluster.nodes[0];
    deploy(node, &lake);
    for id in 0..3 {
        cli(node, &produce(node, id));
    }
    insert(node, 3..30);
    until_everywhere(node, &lake, 30);
    check_figures(node);

    cluster.nodes[2].signal("STOP");
    check_third_node_is_missing(node);
    cluster.nodes[2].kill_and_restart();
    let node = &cluster.nodes[0];
    cli(node, &produce(node, 32));
    insert(node, 30..32);
    until_everywhere(node, &lake, 33);
    check_offload(node);
    assert_eq!(ids(node, "input"), Vec::from_iter(0..33));
}

fn cli(node: &Node, command: &str) -> String {
    node.ok(&Vec::from_iter(command.split(' ')))
}

fn sql(node: &Node, query: &str) -> Vec<Value> {
    json_lines(&node.ok(&["sql", "-o", "json", "-c", query]))
}

fn sorted_ids(rows: &[Value]) -> Vec<u64> {
    let mut ids = Vec::from_iter(rows.iter().map(|row| row["id"].as_u64().unwrap()));
    ids.sort_unstable();
    ids
}

fn ids(node: &Node, table: &str) -> Vec<u64> {
    sorted_ids(&sql(node, &format!("SELECT id FROM {table}")))
}

/// Returns the command that writes a record to partition `id % 3`.
fn produce(node: &Node, id: u64) -> String {
    let file = node.folder().join("record.json");
    std::fs::write(&file, json!({"id": id}).to_string()).unwrap();
    format!("topic produce input -p {} {}", id % 3, file.display())
}

fn insert(node: &Node, ids: std::ops::Range<u64>) {
    let rows = Vec::from_iter(ids.map(|id| format!("('{id}', {id})"))).join(",");
    node.ok(&[
        "sql",
        "-c",
        &format!("INSERT INTO input (_key, id) VALUES {rows}"),
    ]);
}

fn deploy(node: &Node, lake: &Path) {
    let file = node.folder().join("schema.json");
    let schema = json!({"type": "object", "properties": {"id": {"type": "integer"}}});
    std::fs::write(&file, schema.to_string()).unwrap();
    cli(
        node,
        &format!("schema register input-value {}", file.display()),
    );
    let sink = format!(
        "connector create lake --type object-store --topic input --set url=file://{} \
         --set format=json-lines --set path={{topic}} --set roll_ms=100",
        lake.display()
    );
    cli(node, &sink);
    let stream = "CREATE STREAM copied AS SELECT id FROM input";
    let view = "CREATE MATERIALIZED VIEW total AS SELECT count(*) AS n FROM copied";
    node.ok(&["sql", "-c", &format!("{stream}; {view}")]);
}

/// Waits until every reader of `input` has each of its records once.
fn until_everywhere(node: &Node, lake: &Path, count: u64) {
    let all = Vec::from_iter(0..count);
    assert_eq!(ids(node, "input"), all);
    assert_eq!(
        sorted_ids(&json_lines(&cli(node, "topic consume input"))),
        all
    );
    eventually("the view has counted everything", PATIENCE, || {
        (sql(node, "SELECT n FROM total") == [json!({"n": count})]).then_some(())
    });
    assert_eq!(ids(node, "copied"), all);
    eventually("the sink has written everything", PATIENCE, || {
        let mut lines = String::new();
        for file in std::fs::read_dir(lake.join("input")).ok()? {
            lines += &std::fs::read_to_string(file.ok()?.path()).ok()?;
        }
        (sorted_ids(&json_lines(&lines)) == all).then_some(())
    });
}

const TOPIC: &str = "SELECT records, records_estimated FROM system.topics WHERE name = 'input'";
const LAG: &str = "SELECT sum(lag) AS lag, bool_or(lag_estimated) AS estimated \
                   FROM system.groups WHERE name = 'late'";

fn check_figures(node: &Node) {
    assert_eq!(
        sql(node, TOPIC),
        [json!({"records": 30, "records_estimated": false})]
    );
    let counted =
        "SELECT _partition + 1 AS leader, count(*) AS records FROM input GROUP BY 1 ORDER BY 1";
    let reported = "SELECT leader, records FROM system.partitions \
                    WHERE topic = 'input' AND local_bytes > 0 AND high_watermark > 1 ORDER BY 1";
    assert_eq!(sql(node, reported), sql(node, counted));
    cli(node, "group reset late --topic input --to 1 --create --yes");
    assert_eq!(sql(node, LAG), [json!({"lag": 27, "estimated": false})]);
}

fn check_third_node_is_missing(node: &Node) {
    let names_it = |text: String| assert!(text.contains("node 3"), "{text}");
    names_it(node.fails(&["sql", "-c", "SELECT id FROM input"]));
    names_it(node.fails(&["sql", "-c", "SELECT * FROM system.segments"]));
    names_it(node.fails(&["sql", "-c", "SELECT n FROM total"]));
    names_it(String::from_utf8(node.run(&["topic", "list"]).stderr).unwrap());
    names_it(cli(node, "topic describe input -o json"));
    assert_eq!(sql(node, TOPIC)[0]["records_estimated"], true);
    assert_eq!(sql(node, LAG)[0]["estimated"], true);
    cli(node, "group delete late");
    assert!(
        node.fails(&["group", "describe", "late"])
            .contains("does not exist")
    );
}

fn check_offload(node: &Node) {
    cli(
        node,
        "topic alter input --config remote.storage.enable=true",
    );
    cli(node, "tier offload input --drop-local");
    let status = json_lines(&cli(node, "tier status -o json"));
    let cold = status
        .iter()
        .filter(|row| row["bytes_cold"].as_u64() > Some(0));
    assert_eq!(cold.count(), 3, "{status:?}");
    let cold =
        "SELECT count(DISTINCT \"partition\") AS n FROM system.segments WHERE state = 'cold'";
    assert_eq!(sql(node, cold), [json!({"n": 3})]);
}
