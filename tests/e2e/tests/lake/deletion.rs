//! A table outlives its topic and the disks of its nodes.

use super::harness::{Lake, Reader, TIMEOUT};
use super::writer::{commit, ok, status};
use millstream_e2e::{Cluster, Node, eventually, run_program};
use serde_json::json;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

pub const DAY: Duration = Duration::from_secs(24 * 3600);
const FAST: &str = "tier.interval.ms=20";

pub fn folder(node: &Node, topic: &str) -> PathBuf {
    let location = status(node, topic).unwrap()["location"].take();
    location
        .as_str()
        .unwrap()
        .trim_start_matches("file://")
        .into()
}

/// Returns the rows of a query as CSV, without the header.
pub fn query(node: &Node, sql: &str) -> String {
    let printed = node.ok(&["sql", "-o", "csv", "-c", sql]);
    Vec::from_iter(printed.lines().skip(1)).join(" ")
}

/// Starts three nodes with one store. The first one moves into the lake.
pub fn on_three_nodes(store: &tempfile::TempDir) -> (Lake, Cluster) {
    let url = format!("tier.url=file://{}", store.path().display());
    let mut lake = Lake::in_folder(&[]);
    let mut cluster = Cluster::start(3, &[&url, FAST]);
    lake.node = cluster.nodes.remove(0);
    (lake, cluster)
}

fn until_listed(node: &Node, count: usize) {
    eventually("the problems have the kept tables", TIMEOUT, || {
        (node.status("table").matches("table stays until 20").count() == count).then_some(())
    });
}

/// Appends the number `last`, and expects each number up to it at its own offset.
fn append_and_check(lake: &Lake, last: i64) {
    lake.produce_with("orders", &["-p", "1"], &format!("{{\"n\":{last}}}\n"));
    commit(&lake.node, "orders");
    let expected = Vec::from_iter((0..=last).map(|n| format!("{n},{n}"))).join(" ");
    for reader in Reader::QUICK {
        let rows = lake.read(reader, "orders").unwrap();
        let rows = rows
            .iter()
            .map(|row| format!("{},{}", row["_offset"], row["n"]));
        assert_eq!(Vec::from_iter(rows).join(" "), expected);
    }
    let sql = r#"SELECT _offset, n FROM "orders$history" ORDER BY 1"#;
    assert_eq!(query(&lake.node, sql), expected);
    assert_eq!(status(&lake.node, "orders").unwrap()["warnings"], json!([]));
}

#[test]
fn history_returns_after_each_deletion_and_after_lost_disks() {
    let store = tempfile::tempdir().unwrap();
    let (mut lake, mut cluster) = on_three_nodes(&store);
    lake.register(
        "orders",
        "json",
        r#"{"type":"object","properties":{"n":{"type":"integer"}}}"#,
    );
    lake.create("orders", &["-p", "2", "-c", "retention.ms=123456789"]);
    append_and_check(&lake, 0);
    ok(&lake.node, "topic empty orders --yes");
    assert!(
        lake.node
            .fails(&["topic", "delete", "orders"])
            .contains("--yes")
    );
    let brokers = cluster.bootstrap();
    let deletions: [&[&str]; 3] = [
        &["topic", "delete", "orders", "--yes"],
        &["topic", "delete", "orders", "--yes", "--brokers", &brokers],
        &["sql", "-c", "DROP TOPIC orders"],
    ];
    for (last, deletion) in (1..).zip(deletions) {
        lake.node.ok(deletion);
        until_listed(&lake.node, 1);
        ok(&lake.node, "tier restore orders --yes");
        append_and_check(&lake, last);
        until_listed(&lake.node, 0);
    }
    cluster
        .nodes
        .push(std::mem::replace(&mut lake.node, Node::start(&[])));
    cluster.lose_disks();
    lake.node = cluster.nodes.remove(0);
    ok(&lake.node, "tier restore --yes");
    append_and_check(&lake, 4);
    let options = ok(&lake.node, "topic describe orders");
    assert!(
        options.contains("123456789") && !options.contains("remote.storage"),
        "{options}"
    );
}

#[test]
fn tables_of_one_name_stay_until_their_date_or_a_purge() {
    let mut lake = Lake::in_folder(&[FAST]);
    let mut tables = Vec::new();
    for option in [
        "remote.storage.enable=true",
        "cleanup.policy=compact",
        "cleanup.policy=delete",
    ] {
        lake.create("t", &["-c", option]);
        lake.produce_with("t", &["-k", "key"], option);
        commit(&lake.node, "t");
        tables.push(folder(&lake.node, "t"));
        if option.starts_with("remote") {
            ok(&lake.node, "tier offload t");
        }
        ok(&lake.node, "topic delete t");
    }
    let name = |index: usize| format!("t/{}", tables[index].file_name().unwrap().display());
    let exists = |index: usize| {
        let all = tables[index].parent().unwrap();
        let files = run_program(
            Command::new("find")
                .arg(all)
                .args(["-ignore_readdir_race", "-type", "f"]),
            "",
        );
        files.contains(&name(index))
    };
    until_listed(&lake.node, 3);
    lake.node.set_clock_ahead(DAY * 6);
    lake.node.kill_and_restart();
    let node = &lake.node;
    until_listed(node, 3);
    assert!(
        node.fails(&["tier", "restore", "t", "-y"])
            .contains(&name(0))
    );
    assert!(node.fails(&["lake", "purge", "t", "-y"]).contains(&name(2)));
    assert!(
        node.fails(&["tier", "restore", &name(1), "-y"])
            .contains("compacted")
    );
    node.ok(&["lake", "purge", &name(1), "-y"]);
    node.ok(&["tier", "restore", &name(0), "-y"]);
    assert!(
        node.fails(&["lake", "purge", &name(0), "-y"])
            .contains("no deleted topic")
    );
    assert_eq!([0, 1, 2].map(exists), [true, false, true]);
    node.set_clock_ahead(DAY * 8);
    until_listed(node, 0);
    assert_eq!([0, 1, 2].map(exists), [true, false, false]);
    lake.produce_with("t", &[], "new");
    commit(node, "t");
    ok(node, "tier offload t");
    let sql = r#"SELECT _offset, _value FROM "t$history" ORDER BY 1"#;
    assert_eq!(query(node, sql), "0,remote.storage.enable=true 1,new");
}

#[test]
fn a_restored_topic_outlasts_a_lost_disk_beside_a_newer_deleted_one() {
    let mut lake = Lake::in_folder(&[FAST]);
    lake.create("cold", &["-c", "remote.storage.enable=true"]);
    lake.produce_with("cold", &[], "offloaded");
    ok(&lake.node, "tier offload cold");
    lake.produce_with("cold", &[], "only in the table");
    commit(&lake.node, "cold");
    lake.create("t", &[]);
    lake.produce_with("t", &[], "old");
    commit(&lake.node, "t");
    let old = format!(
        "t/{}",
        folder(&lake.node, "t").file_name().unwrap().display()
    );
    ok(&lake.node, "topic delete t");
    lake.create("t", &[]);
    commit(&lake.node, "t");
    let restore = ["tier", "restore", &old, "-y"];
    assert!(lake.node.fails(&restore).contains("and delete it"));
    ok(&lake.node, "topic delete t");
    until_listed(&lake.node, 2);
    lake.node.ok(&restore);
    lake.node.kill();
    std::fs::remove_dir_all(lake.node.data()).unwrap();
    lake.node.restart();
    let plan = ok(&lake.node, "tier restore -y -o json");
    assert_eq!(
        query(&lake.node, r#"SELECT _value FROM "t$history""#),
        "old"
    );
    assert!(
        plan.contains("cold continues after its cold segments"),
        "{plan}"
    );
}

#[test]
fn a_deletion_commits_the_last_records() {
    let lake = Lake::on_s3(&[FAST]);
    lake.create("t", &[]);
    lake.produce_with("t", &[], "first");
    for deletion in [&["topic", "delete", "t"], &["sql", "-c", "DROP TOPIC t"]] {
        commit(&lake.node, "t");
        lake.produce_with("t", &[], "last");
        lake.node.ok(deletion);
        ok(&lake.node, "tier restore t -y");
    }
    assert_eq!(
        query(&lake.node, r#"SELECT count(*) FROM "t$history""#),
        "3"
    );
}
