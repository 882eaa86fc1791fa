//! The life of the processes that run SQL.

use crate::bad_input::harness::{TIMEOUT, assert_contains, rows};
use millstream_e2e::{Node, eventually};
use std::process::Command;

const ENDLESS: &str = "SELECT sum(value % 7) FROM generate_series(1, 1000000000000)";
/// One call of a function that takes hours and never yields.
const STUCK: &str = "SELECT levenshtein(repeat('ab', 2000000), repeat('ba', 2000000))";

fn status(process: u32, field: &str) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    status
        .split_once(field)?
        .1
        .split_whitespace()
        .next()?
        .parse()
        .ok()
}

pub fn workers(node: &Node) -> Vec<u32> {
    let entries = std::fs::read_dir("/proc").unwrap();
    entries
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .filter(|process| status(*process, "PPid:") == Some(node.pid().into()))
        .collect()
}

/// Waits for a worker that has computed for half a second.
fn busy_worker(node: &Node) -> u32 {
    let ticks = |process: u32| -> Option<u64> {
        let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
        stat.split(' ').nth(13)?.parse().ok()
    };
    eventually("a worker is busy", TIMEOUT, || {
        workers(node).into_iter().find(|one| ticks(*one) > Some(50))
    })
}

fn wait_for_end(process: u32) {
    eventually("the worker ends", TIMEOUT, || {
        status(process, "VmRSS:").is_none().then_some(())
    });
}

#[test]
fn workers_start_on_demand_and_end_with_their_node() {
    let node = Node::start(&[]);
    node.ok(&["topic", "create", "raw"]);
    assert!(workers(&node).is_empty());
    node.ok(&["sql", "-c", &"SELECT 1;".repeat(20)]);
    assert!(
        (1..10).contains(&workers(&node).len()),
        "workers are reused"
    );
    std::thread::scope(|scope| {
        scope.spawn(|| node.run(&["sql", "-c", STUCK]));
        let busy = busy_worker(&node);
        let score = std::fs::read_to_string(format!("/proc/{busy}/oom_score_adj"));
        let all = workers(&node);
        node.signal("KILL");
        all.into_iter().for_each(wait_for_end);
        assert_eq!(score.unwrap().trim(), "1000");
    });
}

#[test]
fn a_killed_worker_fails_only_its_query() {
    let node = Node::start(&[]);
    std::thread::scope(|scope| {
        let query = scope.spawn(|| node.fails(&["sql", "-c", ENDLESS]));
        let kill = format!("kill -9 {}", busy_worker(&node));
        assert!(
            Command::new("sh")
                .args(["-c", &kill])
                .status()
                .unwrap()
                .success()
        );
        assert_contains(&query.join().unwrap(), &["worker process ended", "SIGKILL"]);
    });
    node.ok(&["sql", "-c", "SELECT 1"]);
}

#[test]
fn a_worker_that_ignores_a_cancellation_is_killed() {
    let node = Node::start(&[]);
    std::thread::scope(|scope| {
        let query = scope.spawn(|| node.fails(&["sql", "-c", STUCK]));
        let busy = busy_worker(&node);
        node.ok(&["sql", "-c", "CANCEL QUERY 1"]);
        assert_contains(&query.join().unwrap(), &["query 1 was cancelled"]);
        wait_for_end(busy);
    });
}

#[test]
fn large_results_and_inserts_do_not_grow_the_node() {
    let node = Node::start(&["sql.memory.bytes=150000000"]);
    node.ok(&["topic", "create", "raw"]);
    node.ok(&["sql", "-c", "SELECT 1"]);
    // Pages of the binary are resident too.
    let peak = || status(node.pid(), "VmHWM:").unwrap() - status(node.pid(), "RssFile:").unwrap();
    let before = peak();
    let insert = |count: u32, order: &str| {
        format!(
            "INSERT INTO raw (_key, _value) SELECT value::text AS k, repeat('x', 100000) FROM generate_series(0, {count}){order}"
        )
    };
    assert_contains(
        &node.fails(&["sql", "-c", &insert(5_000, "")]),
        &["rows to write", "sql.memory.bytes"],
    );
    node.ok(&["sql", "-c", &insert(199, " ORDER BY value + 0")]);
    let ordered = "SELECT count(*) AS n FROM raw WHERE _key::text = _offset::text";
    assert_eq!(
        rows(&node.ok(&["sql", "-o", "json", "-c", ordered]))[0]["n"],
        200
    );
    let padded = "SELECT repeat('x', 60000) || repeat(chr(10), 5000) AS s";
    assert!(node.ok(&["sql", "-o", "table", "-c", padded]).len() < 1 << 20);
    assert_contains(
        &node.fails(&[
            "sql",
            "-c",
            "SELECT repeat('x', 17000000 + value) FROM generate_series(1, 1)",
        ]),
        &["a single row"],
    );
    let grown = peak().saturating_sub(before);
    assert!(grown < 100 << 10, "{grown} KiB");
}
