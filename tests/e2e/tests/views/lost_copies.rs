//! A view whose state is on disk equals its query after the faults of its process and its copy.

use crate::bad_input::folders::SmallDisk;
use crate::bad_input::harness::assert_contains;
use crate::views::kills::under_load;
use crate::views::shop::{Shop, TIMEOUT, order};
use crate::views::workers::{failure, kill_workers};
use millstream_e2e::{Cluster, Node, binary, eventually, run_program};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const QUERY: &str = "SELECT c.country, count(*) AS n, sum(o.amount) AS amount, max(o.amount) AS top
  FROM orders o LEFT JOIN latest(customers) c ON c._key = o.customer_id::text GROUP BY c.country";
const CHANGELOG: &str = "__millstream_state_stream_v";
const RESTORE: &str = "restoring state on disk";
const REBUILD: &str = "built again";

/// Creates the view, and waits until its state is on disk.
fn create_view(node: &Node) {
    let shop = Shop::create(node);
    shop.sql(&format!(
        "CREATE MATERIALIZED VIEW v WITH (state_bytes = 200000, commit_interval_ms = 20) AS {QUERY}"
    ));
    let orders = (0..3_000).map(|at| order(at % 23, 0, f64::from(at)));
    shop.produce("orders", &orders.collect::<String>());
    let sql = "SELECT disk_bytes > 0 FROM system.materialized_views";
    shop.expect(sql, &["true"]);
}

/// Waits until the view has committed twice more.
fn progress(node: &Node) {
    let mut counts = Vec::new();
    eventually("the view counts more orders", TIMEOUT, || {
        counts.push(node.run_if_alive(&["sql", "-o", "csv", "-c", "SELECT sum(n) FROM v"])?);
        counts.dedup();
        (counts.len() > 2).then_some(())
    });
}

fn assert_exact(node: &Node) {
    let shop = Shop(node);
    // Each customer changes, so the view reads all orders in its state.
    let moved = (0..23).map(|id| format!("{id}|{{\"country\":\"C{}\"}}\n", id % 5));
    shop.produce("customers", &moved.collect::<String>());
    shop.expect("SELECT * FROM v", &shop.rows(QUERY));
    shop.verify(&["v"]);
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    let entries = folder.read_dir().into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}

fn copy(node: &Node) -> Option<PathBuf> {
    let mut copies = entries(&node.data().join("local-copies")).into_iter();
    copies.find(|copy| copy.to_string_lossy().ends_with("-state"))
}

fn tables(node: &Node) -> Vec<PathBuf> {
    copy(node).map_or(Vec::new(), |copy| entries(&copy.join("tree/tables")))
}

/// Returns the first offset that each restore on a node has read.
fn restores(node: &Node) -> Vec<u64> {
    let from = |line: &str| {
        let rest = line.split_once(RESTORE)?.1.split_once("from=")?.1;
        rest.split(' ').next()?.parse().ok()
    };
    node.log().lines().filter_map(from).collect()
}

#[test]
fn the_view_is_exact_after_kills_and_the_loss_of_its_copy() {
    let mut node = Node::start(&[]);
    create_view(&node);
    under_load(&node.http.clone(), || {
        for round in 0..millstream_testing::scale() {
            let delay = Duration::from_millis(round * 37 % 100);
            progress(&node);
            // The delay moves the kill through the phases of a commit.
            std::thread::sleep(delay);
            kill_workers(&node);
            progress(&node);
            assert_ne!(restores(&node).last(), Some(&0), "{}", node.log());

            // The worker may add a file meanwhile.
            let _ = std::fs::remove_dir_all(copy(&node).unwrap());
            kill_workers(&node);
            progress(&node);
            assert_eq!(restores(&node).last(), Some(&0), "{}", node.log());

            std::thread::sleep(delay);
            node.kill();
            // A damaged block of data is found only when the view reads it.
            for table in tables(&node).into_iter().filter(|_| round % 2 == 0) {
                let mut bytes = std::fs::read(&table).unwrap();
                let quarter = bytes.len() / 4;
                let damaged = bytes[quarter..2 * quarter].iter_mut().step_by(500);
                damaged.for_each(|byte| *byte ^= 1);
                std::fs::write(&table, bytes).unwrap();
            }
            node.restart();
        }
        progress(&node);
    });
    assert_exact(&node);
    assert_contains(&node.log(), &[REBUILD]);
    Shop(&node).sql("DROP MATERIALIZED VIEW v");
    eventually("the copy is deleted", TIMEOUT, || {
        copy(&node).is_none().then_some(())
    });
}

#[test]
fn a_restored_data_folder_uses_no_newer_copy() {
    let mut node = Node::start(&[]);
    create_view(&node);
    assert!(node.stop());
    let backup = node.folder().join("backup");
    let mut cp = Command::new("cp");
    run_program(cp.arg("-a").arg(node.data()).arg(&backup), "");
    std::fs::remove_dir_all(node.data()).unwrap();
    std::fs::rename(backup, node.data()).unwrap();
    let mut accept = Command::new(binary());
    run_program(accept.args(["cluster", "accept-copy"]).arg(node.data()), "");
    node.restart();
    assert_exact(&node);
    // Offsets and epochs do not tell this copy from one that a restore has left in place.
    assert_eq!(restores(&node).last(), Some(&0), "{}", node.log());
}

#[test]
#[ignore = "waits for several compactions"]
fn a_copy_that_has_missed_tombstones_is_built_again() {
    let mut node = Node::start(&["log.cleaner.backoff.ms=100"]);
    create_view(&node);
    let options = [
        "segment.ms=300",
        "delete.retention.ms=500",
        "min.cleanable.dirty.ratio=0.001",
    ];
    for option in options {
        node.ok(&["topic", "alter", CHANGELOG, "--config", option]);
    }
    assert_exact(&node);
    assert!(node.stop());
    let current = copy(&node).unwrap();
    let old = node.folder().join("old-copy");
    let copied = Command::new("cp").arg("-r").args([&current, &old]).status();
    assert!(copied.unwrap().success());
    node.restart();
    let compactions = || {
        let log = node.log();
        let lines = log.lines().filter(|line| line.contains("compacted a log"));
        lines.filter(|line| line.contains(CHANGELOG)).count()
    };
    let before = compactions();
    under_load(&node.http, || {
        eventually("tombstones expire", TIMEOUT, || {
            (compactions() > before + 5).then_some(())
        });
    });
    assert!(node.stop());
    std::fs::remove_dir_all(&current).unwrap();
    std::fs::rename(old, current).unwrap();
    node.restart();
    assert_exact(&node);
    assert_contains(&node.log(), &["older than the topic's delete.retention.ms"]);
}

#[test]
#[ignore = "fills a disk in memory"]
fn the_view_leaves_the_last_space_to_the_log() {
    let mut disk = None;
    let runner = |folder: &Path| {
        disk.insert(SmallDisk::mount(&folder.join("data"), "256m"))
            .runner()
    };
    let node = Node::start_with_runner(runner, &[]);
    let disk = disk.unwrap();
    create_view(&node);
    std::fs::write(disk.path("filler"), vec![1; 230 << 20]).unwrap();
    assert_contains(&failure(&node, "v"), &["leaves 25 MiB to the log"]);
    eventually("the copy is deleted", TIMEOUT, || {
        entries(&disk.path("local-copies")).is_empty().then_some(())
    });
    Shop(&node).produce("orders", &order(1, 0, 5.0));
    std::fs::remove_file(disk.path("filler")).unwrap();
    node.ok(&["stream", "resume", "v"]);
    assert_exact(&node);
}

#[test]
#[ignore = "restarts a cluster under load"]
fn a_failover_and_a_rolling_restart_use_the_standbys() {
    let mut cluster = Cluster::start(3, &[]);
    create_view(&cluster.nodes[0]);
    cluster.until_in_sync(3);
    eventually("all replicas have a copy", TIMEOUT, || {
        let has_copy = |node: &Node| !tables(node).is_empty();
        cluster.nodes.iter().all(has_copy).then_some(())
    });
    let owner = cluster.busiest();
    for (step, victim) in [owner, 0, 1, 2].into_iter().enumerate() {
        let other = (victim + 1) % 3;
        under_load(&cluster.nodes[other].http.clone(), || {
            progress(&cluster.nodes[other]);
            let started = std::time::Instant::now();
            if step == 0 {
                cluster.nodes[victim].kill();
            } else {
                assert!(cluster.nodes[victim].stop());
            }
            progress(&cluster.nodes[other]);
            println!("step {step}: two commits after {:?}", started.elapsed());
            cluster.nodes[victim].restart();
            cluster.until_in_sync(3);
        });
    }
    assert_exact(&cluster.nodes[0]);
    let all: Vec<u64> = cluster.nodes.iter().flat_map(restores).collect();
    let whole = all.iter().filter(|from| **from == 0).count();
    assert!(all.len() >= 3 && whole == 1, "{all:?}");
    for node in &cluster.nodes {
        assert!(!node.log().contains(REBUILD), "{}", node.log());
    }
}
