//! The writer of a table, while nodes are killed, fail over and are restored.
//!
//! `MILLSTREAM_SCALE` multiplies the kills.

use super::harness::{Lake, Reader, TIMEOUT};
use crate::databases::workload::Workload;
use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{Cluster, Node, eventually};
use millstream_testing::scale;
use serde_json::{Value, json};
use std::time::Duration;

pub fn ok(node: &Node, command: &str) -> String {
    node.ok(&Vec::from_iter(command.split(' ')))
}

/// Returns the status of a table, unless the node or the topic is not ready.
pub fn status(node: &Node, topic: &str) -> Option<Value> {
    let printed = node.run_if_alive(&["lake", "status", topic, "-o", "json"])?;
    let status: Value = serde_json::from_str(&printed).unwrap();
    Some(status.get(0).unwrap_or(&status).clone())
}

pub fn commit(node: &Node, topic: &str) {
    eventually("the table is current", TIMEOUT * 2, || {
        node.run_if_alive(&["lake", "commit", topic])
    });
}

/// Waits until the writer has committed new rows, which it does without a request.
fn until_grown(node: &Node, topic: &str) {
    let rows = || status(node, topic).filter(|one| one["state"] == "running")?["rows"].as_u64();
    let before = eventually("the writer runs", TIMEOUT * 2, rows);
    eventually("the table grows", TIMEOUT * 2, || {
        rows().filter(|now| *now > before)
    });
}

/// The source writes in transactions, so that each kill can leave aborted records in the topic.
#[test]
fn kills_and_a_failover_leave_each_offset_once() {
    let mut lake = Lake::in_folder(&[]);
    lake.create("events", &["--partitions", "3"]);
    let source = r#"--type generator --set rate=500 --set fields={"n":{"type":"sequence"}}"#;
    ok(
        &lake.node,
        &format!("connector create events --topic events {source}"),
    );
    for kill in 0..3 * scale() {
        until_grown(&lake.node, "events");
        // The delay moves the kill through the phases of a commit.
        std::thread::sleep(Duration::from_millis(kill * 37 % 110));
        lake.node.kill_and_restart();
    }
    until_grown(&lake.node, "events");

    let location = status(&lake.node, "events").unwrap()["location"].take();
    let store = location.as_str().unwrap().split("/millstream=").next();
    let store = format!("tier.url={}", store.unwrap());
    // The harness needs a node in the meantime.
    let first = std::mem::replace(&mut lake.node, Node::start(&[]));
    let mut cluster = Cluster { nodes: vec![first] };
    cluster.grow(3, &[&store]);
    let writer = |node: &Node| status(node, "events")?["node"].as_i64();
    let owner = eventually("the table has a writer", TIMEOUT, || {
        writer(&cluster.nodes[0])
    });
    let nodes = cluster.status(0);
    let victim = nodes.iter().position(|row| row["node"] == owner).unwrap();
    cluster.nodes[victim].kill();
    lake.node = cluster.nodes.remove((victim + 1) % 3);
    until_grown(&lake.node, "events");
    assert_ne!(writer(&lake.node), Some(owner));

    ok(&lake.node, "connector delete events");
    commit(&lake.node, "events");
    let log = ok(&lake.node, "topic consume events -f %p/%o");
    let mut expected = Vec::from_iter(log.lines());
    expected.sort_unstable();
    let position = |row: &Value| format!("{}/{}", row["_kafka_partition"], row["_offset"]);
    let mut found = Vec::from_iter(
        lake.read(Reader::DuckDb, "events")
            .unwrap()
            .iter()
            .map(position),
    );
    found.sort_unstable();
    assert_eq!(found, expected);
    assert_eq!(status(&lake.node, "events").unwrap()["warnings"], json!([]));
}

#[test]
fn a_captured_table_equals_its_source_after_kills() {
    const TOPIC: &str = "shop.public.orders";
    let database = Database::start(Engine::Postgres);
    database.create_database("shop");
    let mut workload = Workload::default();
    database.sql("shop", &workload.create_table(500));
    let mut lake = Lake::in_folder(&[]);
    let url = database.url("shop");
    let source =
        format!("connector create shop --type postgres-cdc --set url={url} --set tables=orders");
    ok(&lake.node, &source);
    let options = ["-c", "lake.enable=true", "-c", "lake.commit.interval.ms=50"];
    eventually("the source creates its topic", TIMEOUT, || {
        let alter = [&["topic", "alter", TOPIC], &options[..]].concat();
        lake.node.run_if_alive(&alter)
    });
    workload.add_column();
    for kill in 0..2 * scale() {
        database.sql("shop", &workload.changes(100));
        commit(&lake.node, TOPIC);
        database.sql("shop", &workload.changes(100));
        std::thread::sleep(Duration::from_millis(kill * 37 % 150));
        lake.node.kill_and_restart();
        if kill % 10 == 0 {
            workload.replace_column();
        }
    }
    database.sql("shop", &workload.changes(100));

    let columns = workload.columns();
    let select = format!(
        "SELECT concat_ws('|', {}) FROM orders ORDER BY id",
        columns.join(", ")
    );
    let expected = database.sql("shop", &select);
    let line = |row: &Value| {
        let values = columns
            .iter()
            .map(|name| &row[name])
            .filter(|value| !value.is_null());
        let texts = values.map(|value| value.as_str().map_or(value.to_string(), str::to_owned));
        Vec::from_iter(texts).join("|")
    };
    for reader in Reader::available() {
        eventually(
            &format!("{reader:?} reads the source's rows"),
            TIMEOUT,
            || {
                commit(&lake.node, TOPIC);
                let mut rows = lake.read(reader, TOPIC).unwrap();
                rows.sort_by_key(|row| row["id"].as_i64());
                let difference = rows
                    .iter()
                    .map(line)
                    .zip(expected.lines())
                    .find(|(a, b)| a != b);
                eprintln!("{} rows, first difference {difference:?}", rows.len());
                (difference.is_none() && rows.len() == expected.lines().count()).then_some(())
            },
        );
    }
    let table = status(&lake.node, TOPIC).unwrap();
    assert_eq!(
        (&table["is_upsert"], &table["warnings"]),
        (&json!(true), &json!([]))
    );
}

#[test]
fn a_restore_removes_the_rows_of_lost_records() {
    let mut lake = Lake::in_folder(&[
        "tier.backup.enable=true",
        "tier.interval.ms=100",
        "lake.delete.delay.ms=0",
    ]);
    lake.create("orders", &["--partitions", "1"]);
    lake.produce_with("orders", &[], "kept\nkept\n");
    ok(&lake.node, "tier backup");
    lake.produce_with("orders", &[], "lost\nlost\n");
    commit(&lake.node, "orders");
    lake.node.kill();
    std::fs::remove_dir_all(lake.node.data()).unwrap();
    lake.node.restart();
    ok(&lake.node, "tier restore --yes");
    lake.produce_with("orders", &[], "new\nnew\nnew\n");
    commit(&lake.node, "orders");
    let rows = lake.read(Reader::DuckDb, "orders").unwrap();
    let values = Vec::from_iter(rows.iter().map(|row| row["_value"].as_str().unwrap()));
    assert_eq!(values, ["kept", "kept", "new", "new", "new"]);
    let problems = lake.node.status("table");
    for part in ["table orders", "offsets 2 to 3 of partition 0"] {
        assert!(problems.contains(part), "{problems}");
    }

    // Without the option the table stays, and continues when the option returns.
    ok(&lake.node, "topic alter orders -c lake.enable=false");
    lake.produce_with("orders", &[], "unseen\n");
    assert!(
        lake.node
            .fails(&["lake", "commit", "orders"])
            .contains("lake.enable=true")
    );
    ok(&lake.node, "topic alter orders -c lake.enable=true");
    commit(&lake.node, "orders");
    let old = status(&lake.node, "orders").unwrap();
    assert_eq!(old["rows"], 6);

    // The table outlives its topic for as long as the deletion can be undone.
    ok(&lake.node, "tier backup");
    ok(&lake.node, "topic delete orders");
    ok(&lake.node, "tier restore orders --yes");
    commit(&lake.node, "orders");
    let restored = status(&lake.node, "orders").unwrap();
    assert_eq!(restored["warnings"], old["warnings"]);

    // No checkpoint has this topic, so its table goes at once, also with the option off.
    lake.create("brief", &[]);
    lake.produce_with("brief", &[], "gone\n");
    commit(&lake.node, "brief");
    let metadata = status(&lake.node, "brief").unwrap()["metadata_location"].take();
    let metadata = metadata.as_str().unwrap().strip_prefix("file://").unwrap();
    ok(&lake.node, "topic alter brief -c lake.enable=false");
    assert!(std::fs::exists(metadata).unwrap());
    ok(&lake.node, "topic delete brief");
    eventually("the table is deleted", TIMEOUT, || {
        (!std::fs::exists(metadata).unwrap()).then_some(())
    });

    ok(&lake.node, "topic delete orders");
    lake.create("orders", &[]);
    lake.produce_with("orders", &[], "again\n");
    commit(&lake.node, "orders");
    assert_eq!(lake.read(Reader::DuckDb, "orders").unwrap().len(), 1);
}
