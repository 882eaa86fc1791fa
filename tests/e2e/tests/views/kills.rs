//! Views equal their queries after `kill -9` under load.

use crate::views::shop::{REVENUE, Shop, TIMEOUT, customer, order, produce};
use millstream_e2e::{Cluster, Node, eventually};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

pub const VIEWS: [(&str, &str); 5] = [
    ("counted", "SELECT count(*) AS n FROM orders"),
    ("revenue", REVENUE),
    (
        "extremes",
        "SELECT country, min(amount) AS low, count(DISTINCT orders) AS sizes FROM revenue GROUP BY country",
    ),
    ("countries", "SELECT country FROM latest(customers)"),
    (
        "large",
        "SELECT customer_id, amount FROM orders WHERE amount > 95",
    ),
];

pub fn create_views(node: &Node) {
    let shop = Shop::create(node);
    for (name, query) in VIEWS {
        shop.sql(&format!(
            "CREATE MATERIALIZED VIEW {name} WITH (commit_interval_ms = 20) AS {query}"
        ));
    }
}

/// Writes orders, and moves and deletes customers, while `work` runs.
pub fn under_load(http: &str, work: impl FnOnce()) {
    std::thread::scope(|scope| {
        let (_running, stopped) = channel::<()>();
        scope.spawn(move || {
            let is_running = |_: &u32| {
                stopped.recv_timeout(Duration::from_millis(10)) == Err(RecvTimeoutError::Timeout)
            };
            for step in (0..).take_while(is_running) {
                let orders = (step * 40..step * 40 + 40)
                    .map(|at| order(at % 23, at % 7, f64::from(at % 101)));
                let moved = customer(step % 23, ["DE", "FR", "NO"][step as usize % 3]);
                // Writes fail while the node is down. The queries see the same records as the views
                // in any case.
                produce(http, &["orders"], &orders.collect::<String>());
                produce(
                    http,
                    &["customers"],
                    &format!("{moved}{}|\n", 10 + step * 7 % 31),
                );
            }
        });
        work();
    });
}

/// Waits until the count is above `seen`.
pub fn progress(node: &Node, seen: u64) -> u64 {
    eventually("the view counts more orders", TIMEOUT, || {
        let rows = node.run_if_alive(&["sql", "-o", "csv", "-c", "SELECT n FROM counted"])?;
        let count: u64 = rows.lines().nth(1)?.parse().unwrap();
        (count > seen).then_some(count)
    })
}

fn assert_exact(node: &Node) {
    let shop = Shop(node);
    shop.produce("orders", &order(1, 0, 99.0));
    for (name, query) in VIEWS {
        let expected = shop.rows(query);
        assert!(!expected.is_empty(), "{query}");
        shop.expect(&format!("SELECT * FROM {name}"), &expected);
    }
    shop.verify(&VIEWS.map(|(name, _)| name));
    println!("{} orders", shop.rows("SELECT n FROM counted")[0]);
}

#[test]
fn views_are_exact_after_kills_under_load() {
    let kills = 3 * millstream_testing::scale();
    let mut node = Node::start(&[]);
    create_views(&node);
    under_load(&node.http.clone(), || {
        for kill in 0..kills {
            progress(&node, progress(&node, 0));
            // The delay moves the kill through the phases of a commit.
            std::thread::sleep(Duration::from_millis(kill * 37 % 100));
            node.kill_and_restart();
        }
        progress(&node, progress(&node, 0));
    });
    assert_exact(&node);
}

#[test]
fn another_node_restores_the_views_of_a_killed_one() {
    let mut cluster = Cluster::start(3, &[]);
    create_views(&cluster.nodes[0]);
    let victim = cluster.busiest();
    let other = (victim + 1) % 3;
    cluster.until_in_sync(3);
    under_load(&cluster.nodes[other].http.clone(), || {
        let seen = progress(&cluster.nodes[other], 100);
        cluster.nodes[victim].kill();
        progress(&cluster.nodes[other], progress(&cluster.nodes[other], seen));
    });
    assert_exact(&cluster.nodes[other]);
}

#[test]
fn a_failed_row_fails_queries_during_a_failover() {
    let mut cluster = Cluster::start(3, &[]);
    let shop = Shop(&cluster.nodes[0]);
    shop.sql("CREATE TABLE t (k int, n int); INSERT INTO t VALUES (1, 1), (2, 0)");
    shop.sql("CREATE MATERIALIZED VIEW v AS SELECT k, 6 / sum(n) AS x FROM t GROUP BY k");
    cluster.until_in_sync(3);
    let owner = cluster.busiest();
    cluster.nodes[owner].kill();
    let other = &cluster.nodes[(owner + 1) % 3];
    eventually("the query names the failed row", TIMEOUT, || {
        let error = other.fails(&["sql", "-c", "SELECT sum(x) FROM v"]);
        error.contains("fails on 1 of its rows").then_some(())
    });
}
