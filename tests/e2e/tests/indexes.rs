//! The indexes of `CREATE INDEX` in a cluster and on a short disk. `postgres.rs` checks their rows.

use crate::views::shop::{Shop, TIMEOUT};
use millstream_e2e::{Cluster, Node, eventually, run_program};
use std::path::{Path, PathBuf};
use std::process::Command;

const NEWEST: &str = "SELECT id FROM orders WHERE customer = 7 ORDER BY id DESC LIMIT 2";
const CREATE_INDEX: &str = "CREATE INDEX newest ON orders (customer, id DESC)";

/// Creates a table with this many thousands of rows of 10 kB.
fn create_orders(node: &Node, thousands: u32) {
    let shop = Shop(node);
    shop.sql("CREATE TABLE orders (id int PRIMARY KEY, customer int, note text)");
    for first in (0..thousands).map(|it| it * 1000) {
        shop.sql(&format!(
            "INSERT INTO orders SELECT i, i % 100, repeat('x', 10000) FROM generate_series({first}, {first} + 999) AS numbers(i)"
        ));
    }
}

fn uses_index(node: &Node) -> bool {
    let plan = node.ok(&["sql", "-c", &format!("EXPLAIN ANALYZE {NEWEST}")]);
    plan.contains("IndexScan: orders, index=newest")
}

fn index_folders(node: &Node) -> Vec<PathBuf> {
    let copies = node.data().join("local-copies").read_dir();
    let all = copies.into_iter().flatten().map(|it| it.unwrap().path());
    let is_index = |path: &PathBuf| {
        path.file_name()
            .unwrap()
            .to_string_lossy()
            .contains("-index-")
    };
    all.filter(is_index).collect()
}

#[test]
fn every_node_keeps_an_index_until_it_is_dropped() {
    // Such a node keeps an index of more than a few megabytes on disk.
    let mut cluster = Cluster::start(3, &["node.memory.bytes=536870912"]);
    create_orders(&cluster.nodes[0], 2);
    Shop(&cluster.nodes[0]).sql(CREATE_INDEX);
    for node in &cluster.nodes {
        eventually("a node builds the index without a query", TIMEOUT, || {
            index_folders(node).pop()
        });
    }
    cluster.nodes[0].kill();
    cluster.until_fenced(0);
    let other = Shop(&cluster.nodes[1]);
    other.sql("UPDATE orders SET customer = 7 WHERE id = 1999");
    for node in &cluster.nodes[1..] {
        assert!(uses_index(node));
        assert_eq!(Shop(node).rows(NEWEST), ["1907", "1999"]);
    }
    other.sql("DROP INDEX newest");
    cluster.nodes[0].restart();
    for node in &cluster.nodes {
        eventually("the files of the index are gone", TIMEOUT, || {
            index_folders(node).is_empty().then_some(())
        });
        assert!(!uses_index(node));
    }
}

#[test]
fn an_index_without_room_is_a_problem_and_its_queries_scan() {
    let mount = r#"mkdir -p "$0" && mount -t tmpfs -o size=600m tmpfs "$0" && exec "$@""#;
    let runner = |folder: &Path| {
        let data = folder.join("data").display().to_string();
        Vec::from(["unshare", "-rm", "sh", "-c", mount, &data].map(str::to_owned))
    };
    let node = Node::start_with_runner(runner, &["node.memory.bytes=536870912"]);
    let shop = Shop(&node);
    create_orders(&node, 15);
    let fill = r#"rm -r "$0"/local-copies/*; fallocate -l $(($(stat -f -c '%a * %S' "$0") - 45000000)) "$0/filler""#;
    let data = format!("/proc/{}/root{}", node.pid(), node.data().display());
    run_program(Command::new("sh").args(["-c", fill, &data]), "");
    shop.sql(CREATE_INDEX);
    let problems = "SELECT count(*) FROM system.problems WHERE kind = 'index_unavailable'";
    shop.expect(problems, &["1"]);
    assert!(!uses_index(&node));
    assert_eq!(shop.rows(NEWEST), ["14807", "14907"]);
    std::fs::remove_file(format!("{data}/filler")).unwrap();
    shop.expect(problems, &["0"]);
    assert!(uses_index(&node));
}
