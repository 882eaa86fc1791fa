//! Streams and views whose worker processes die or return much.

use crate::bad_input::harness::{assert_contains, deployment};
use crate::views::shop::Shop;
use millstream_e2e::Node;
use std::process::Command;

pub const ROWS: &str =
    "SELECT 'some text ' || value AS s, value AS n FROM generate_series(1, 4000)";

/// Waits until a stream or view has failed, and returns its error.
pub fn failure(node: &Node, name: &str) -> String {
    deployment(node, "stream", name, |row| row["state"] == "failed")["error"].to_string()
}

/// Returns a file of a process, or nothing if the process has ended.
pub fn process_file(id: &str, file: &str) -> String {
    std::fs::read_to_string(format!("/proc/{id}/{file}")).unwrap_or_default()
}

/// Returns the process ids of all workers.
pub fn children(node: &Node) -> Vec<String> {
    let parent = format!("PPid:\t{}\n", node.pid());
    let entries = std::fs::read_dir("/proc").unwrap().flatten();
    entries
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .filter(|id| process_file(id, "status").contains(&parent))
        .collect()
}

/// Returns the process ids of the workers of streams and views.
pub fn workers(node: &Node) -> Vec<String> {
    let mut ids = children(node);
    ids.retain(|id| process_file(id, "cmdline").contains("\"is_pooled\":false"));
    ids
}

/// Kills the workers of streams and views.
pub fn kill_workers(node: &Node) {
    let mut kill = Command::new("kill");
    kill.arg("-KILL").args(workers(node)).status().unwrap();
}

#[test]
fn each_record_counts_once_although_workers_are_killed() {
    let node = Node::start(&[]);
    let shop = Shop::create(&node);
    // The long commit interval leaves results in open transactions at the kills.
    shop.sql(&format!("CREATE TABLE t AS {ROWS};
        CREATE MATERIALIZED VIEW total AS SELECT count(*) AS n FROM t;
        CREATE STREAM copied AS SELECT n FROM t;
        CREATE STREAM joined WITH (commit_interval_ms = 500) AS SELECT n, country FROM t JOIN latest(customers) c ON c._key = (n % 2 + 1)::text; SELECT 1"));
    let counts = "SELECT n, (SELECT count(*) FROM copied) AS a, (SELECT count(*) FROM joined) AS b FROM total";
    for rows in [12_000, 20_000] {
        let ids = workers(&node);
        assert!(ids.len() >= 3, "{ids:?}");
        shop.sql(&format!("INSERT INTO t (s, n) {ROWS}"));
        kill_workers(&node);
        shop.sql(&format!("INSERT INTO t (s, n) {ROWS}"));
        shop.expect(counts, &[format!("{rows},{rows},{rows}")]);
    }
    shop.verify(&["total"]);
}

#[test]
fn a_view_that_kills_its_worker_stays_failed() {
    let mut node = Node::start(&["sql.memory.bytes=16000000"]);
    let view = "MATERIALIZED VIEW v WITH (state_bytes = 1000000) AS SELECT";
    let large = "sum(octet_length(repeat(s, 5000))) AS x FROM t";
    Shop(&node).sql(&format!(
        "CREATE TABLE t (s text, n bigint); CREATE {view} {large};
        CREATE STREAM dropped AS SELECT repeat(s, 900000) AS x FROM t;
        CREATE STREAM replaced AS SELECT repeat(s, 900000) AS x FROM t;
        INSERT INTO t (s, n) {ROWS}"
    ));
    let assert_failed = |node: &Node| {
        for name in ["v", "dropped", "replaced"] {
            assert_contains(
                &failure(node, name),
                &["twice in a row", "sql.memory.bytes"],
            );
        }
    };
    assert_failed(&node);
    // With this limit the view would succeed if it started.
    node.kill();
    node.restart_with("sql.memory.bytes=1000000000");
    assert_failed(&node);
    assert_eq!(workers(&node), [""; 0]);
    let shop = Shop(&node);
    shop.refuses("SELECT * FROM v", "has failed");
    node.ok(&["stream", "resume", "v"]);
    shop.sql("DROP STREAM dropped; CREATE OR REPLACE STREAM replaced AS SELECT s AS x FROM t");
    shop.expect("SELECT count(*) FROM replaced", &["4000"]);
    shop.expect(
        "SELECT * FROM v",
        &shop.rows("SELECT sum(octet_length(s)) * 5000 FROM t"),
    );
}

#[test]
fn an_endless_batch_fails_at_the_time_limit() {
    let mut node = Node::start(&[]);
    let endless = "SELECT levenshtein(repeat(_value, 1000000), repeat(_key, 1000000)) AS x FROM t";
    node.ok(&["topic", "create", "t"]);
    Shop(&node).sql(&format!("CREATE MATERIALIZED VIEW v AS {endless}"));
    node.kill();
    node.restart_with("sql.time.ms=300");
    Shop(&node).produce("t", "a|b\n");
    assert_contains(&failure(&node, "v"), &["twice in a row", "sql.time.ms"]);
}

#[test]
fn large_results_return_in_parts() {
    let node = Node::start(&[]);
    let shop = Shop::create(&node);
    shop.sql(&format!("CREATE TABLE t AS {ROWS};
        CREATE MATERIALIZED VIEW v AS SELECT n, max(repeat(s, 50)) AS x FROM t GROUP BY n;
        CREATE STREAM wide AS SELECT repeat(s, 320) AS x FROM t;
        CREATE STREAM joined AS SELECT repeat(s, 320) AS x, country FROM t JOIN latest(customers) c ON c._key = (n % 2 + 1)::text; SELECT 1"));
    for name in ["v", "wide", "joined"] {
        shop.expect(&format!("SELECT count(*) FROM {name}"), &["4000"]);
    }
    // A lost part of the state would let the smaller value win.
    node.ok(&["stream", "restart", "v"]);
    shop.sql("INSERT INTO t (s, n) SELECT 'a' AS s, value FROM generate_series(1, 4001)");
    shop.expect("SELECT n FROM v WHERE x < 'b'", &["4001"]);
}
