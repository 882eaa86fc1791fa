//! Queries, views and indexes that want more memory than their node has.

use crate::bad_input::harness::deployment;
use crate::views::shop::{Shop, TIMEOUT};
use crate::views::workers::{children, process_file, workers};
use millstream_e2e::{Node, eventually};
use std::thread;
use std::time::{Duration, Instant};

const SMALL_NODE: &str = "node.memory.bytes=134217728";
const VIEWS_BYTES: &str = "millstream_memory_used_bytes{use=\"views\"}";
const CACHES_BYTES: &str = "millstream_memory_used_bytes{use=\"caches\"}";

fn status_number(status: &str, field: &str) -> u64 {
    let value = status.lines().find_map(|line| line.strip_prefix(field));
    let value = value.and_then(|value| value.split_whitespace().next());
    value.map_or(0, |value| value.parse().unwrap())
}

fn anonymous_bytes(id: &str) -> u64 {
    status_number(&process_file(id, "status"), "RssAnon:") << 10
}

/// Returns how often the threads of these processes have gone to sleep.
fn sleeps(ids: &[String]) -> u64 {
    let threads = ids
        .iter()
        .flat_map(|id| std::fs::read_dir(format!("/proc/{id}/task")).unwrap());
    let statuses = threads.flat_map(|one| std::fs::read_to_string(one?.path().join("status")));
    statuses
        .map(|status| status_number(&status, "voluntary_ctxt_switches:"))
        .sum()
}

/// Returns a query for `count` different texts of 10 kB.
fn texts(count: usize) -> String {
    format!("SELECT DISTINCT repeat(s, 1000) || n AS x FROM t WHERE n <= {count}")
}

fn create_table(shop: &Shop<'_>) {
    shop.sql(
        "CREATE TABLE t AS SELECT 'ten bytes.' AS s, value AS n FROM generate_series(1, 20000)",
    );
}

#[test]
fn eight_large_queries_succeed_beside_a_view() {
    let node = Node::start(&["node.memory.bytes=536870912", "sql.memory.bytes=200000000"]);
    let shop = Shop(&node);
    create_table(&shop);
    shop.sql(
        "CREATE TABLE sink (query bigint, bytes bigint);
        CREATE MATERIALIZED VIEW v AS SELECT query, count(*) AS n FROM sink GROUP BY 1",
    );
    let view = workers(&node);
    let run = |query: usize| {
        let count = 4000 + query;
        let rows = format!(
            "SELECT {query} AS q, octet_length(x) AS b FROM ({})",
            texts(count)
        );
        if query.is_multiple_of(2) {
            assert_eq!(shop.rows(&rows).len(), count);
        } else {
            shop.sql(&format!("INSERT INTO sink {rows}"));
        }
    };
    let mut peak_bytes = 0;
    thread::scope(|scope| {
        let queries = Vec::from_iter((0..8).map(|query| scope.spawn(move || run(query))));
        eventually("the queries end", 3 * TIMEOUT, || {
            let mut family = children(&node);
            family.push(node.pid().to_string());
            peak_bytes = peak_bytes.max(family.iter().map(|id| anonymous_bytes(id)).sum::<u64>());
            queries.iter().all(|one| one.is_finished()).then_some(())
        });
    });
    let stops = node.log().matches("stopped for lack of memory").count();
    println!("{stops} stops, at most {} MiB", peak_bytes >> 20);
    assert!(stops > 0, "the queries are too small for this test");
    assert!(peak_bytes < 448 << 20, "{peak_bytes}");
    shop.expect("SELECT * FROM v", &["1,4001", "3,4003", "5,4005", "7,4007"]);
    assert_eq!(workers(&node), view);
}

#[test]
fn a_view_waits_for_memory_and_older_ones_keep_running() {
    let node = Node::start(&[SMALL_NODE]);
    let shop = Shop(&node);
    shop.sql("CREATE TABLE t (s text, n int)");
    let names = ["a", "b", "c", "d", "e", "f"];
    for name in names {
        shop.sql(&format!(
            "CREATE MATERIALIZED VIEW {name} AS SELECT count(*) AS n FROM t"
        ));
    }
    let older = workers(&node);
    shop.sql(
        "CREATE MATERIALIZED VIEW large AS SELECT max(octet_length(repeat(s, n))) AS n FROM t;
        INSERT INTO t VALUES (repeat('x', 1000), 22000)",
    );
    // A second death for any other reason would make it fail.
    eventually("the view is refused twice", TIMEOUT, || {
        (node.log().matches("has got no memory").count() >= 2).then_some(())
    });
    deployment(&node, "stream", "large", |row| row["state"] == "retrying");
    eventually("the node reports it", TIMEOUT, || {
        node.status("table").contains("memory_short").then_some(())
    });
    shop.expect("SELECT * FROM f", &["1"]);
    assert!(older.iter().all(|id| workers(&node).contains(id)));
    for name in names {
        node.ok(&["stream", "pause", name]);
    }
    deployment(&node, "stream", "large", |row| {
        row["state"] == "running" && row["lag"] == 0
    });
    shop.expect("SELECT * FROM large", &["22000000"]);
    eventually("the worker returns its memory", TIMEOUT, || {
        (node.metric(VIEWS_BYTES) == 4 << 20).then_some(())
    });
}

#[test]
fn idle_workers_are_small_and_never_wake() {
    let node = Node::start(&[]);
    let shop = Shop(&node);
    create_table(&shop);
    shop.sql(
        "CREATE MATERIALIZED VIEW v AS SELECT n % 10 AS k, count(*) AS n FROM t GROUP BY 1;
        CREATE STREAM s AS SELECT n FROM t",
    );
    shop.expect(
        "SELECT (SELECT sum(n) FROM v), count(*) FROM s",
        &["20000,20000"],
    );
    let ids = children(&node);
    let mut last = (0, Instant::now());
    eventually("the workers sleep for three seconds", TIMEOUT / 2, || {
        let count = sleeps(&ids);
        if count != last.0 {
            last = (count, Instant::now());
        }
        (last.1.elapsed() > Duration::from_secs(3)).then_some(())
    });
    let sizes = Vec::from_iter(workers(&node).iter().map(|id| anonymous_bytes(id) >> 10));
    println!("{sizes:?} KiB");
    assert_eq!(node.metric(VIEWS_BYTES), 8 << 20, "{sizes:?} KiB");
}

#[test]
fn indexes_give_way_to_a_query() {
    let node = Node::start(&[SMALL_NODE, "sql.memory.bytes=1000000000"]);
    let shop = Shop(&node);
    create_table(&shop);
    shop.sql("CREATE MATERIALIZED VIEW v WITH (format = 'avro') AS SELECT n, repeat('x', 30000) || count(*) AS s FROM t WHERE n <= 100 GROUP BY n");
    let lookup = "SELECT length(s) FROM v WHERE n = 100";
    shop.expect(lookup, &["30001"]);
    assert!(node.metric(CACHES_BYTES) > 3_000_000);
    let query = format!("SELECT count(*) FROM ({})", texts(20_000));
    shop.refuses(&query, "raise node.memory.bytes");
    assert_eq!(node.metric(CACHES_BYTES), 0);
    assert_eq!(shop.rows(lookup), ["30001"]);
}
