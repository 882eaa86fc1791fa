//! Queries that exceed their memory, and run again with the disk.

use crate::bad_input::harness::{TIMEOUT, assert_contains};
use crate::bad_input::sql_workers::workers;
use crate::random_queries::{self, answer};
use millstream_e2e::{Node, eventually, run_program};
use std::path::Path;
use std::process::Command;

const NOTICE: &str = "ran again with the disk";
const SMALL_MEMORY: &str = "sql.memory.bytes=8388608";
/// A sort, groups, a join and both kinds of windows, which all need the whole of `s`.
const LARGE: [&str; 5] = [
    "SELECT id FROM {t} ORDER BY s",
    "SELECT md5(s) AS s, count(*) AS n, sum(id) AS total FROM {t} GROUP BY {t}.s",
    "SELECT x.id, y.k FROM {t} x LEFT JOIN {t} y ON x.s = y.s AND x.k + y.id > 900",
    "SELECT id, row_number() OVER (PARTITION BY k ORDER BY s) AS n FROM {t}",
    "SELECT id, md5(max(s) OVER (PARTITION BY k)) AS s FROM {t}",
];
/// Spills 20 MB, and then computes without end.
const ENDLESS: &str = "SELECT repeat(md5(v::text), 30) AS s FROM generate_series(1, 1000000000000) g(v) \
    WHERE abs(v) < 20000 ORDER BY s";

fn sql(node: &Node, statement: &str) {
    node.ok(&["sql", "-c", statement]);
}

/// Returns a worker that has a spill file.
fn spilling_worker(node: &Node) -> Option<u32> {
    let folder = node.data().join("spill");
    workers(node).into_iter().find(|worker| {
        let files = std::fs::read_dir(format!("/proc/{worker}/fd"));
        let mut files = files.into_iter().flatten().flatten();
        files.any(|file| {
            file.path()
                .read_link()
                .is_ok_and(|path| path.starts_with(&folder))
        })
    })
}

/// The long form has tables of 200 MB, and 32 MiB of memory.
#[test]
fn large_queries_give_the_answers_of_a_large_memory() {
    let (rows, memory) = if millstream_testing::is_long() {
        (200_000, "sql.memory.bytes=33554432")
    } else {
        (8_000, "sql.memory.bytes=4194304")
    };
    let mut node = Node::start(&["sql.memory.bytes=2147483648"]);
    let tables = [("one", 1), ("many", 64), ("lake", 2)];
    for (table, partitions) in tables {
        sql(
            &node,
            &format!(
                "CREATE TABLE {table} (id bigint, k bigint, s text) WITH (partitions = {partitions}); \
             INSERT INTO {table} (_key, id, k, s) SELECT v::text AS key, v, v % 701, repeat(md5(v::text), 31) \
             FROM generate_series(1, {rows}) g(v)"
            ),
        );
    }
    node.ok(&["topic", "alter", "lake", "-c", "lake.enable=true"]);
    node.ok(&["lake", "commit", "lake"]);
    let expected = LARGE.map(|query| answer(&node, &query.replace("{t}", "one")));
    assert!(node.stop());
    node.restart_with(memory);
    for (query, expected) in LARGE.iter().zip(expected) {
        assert_eq!(expected.rows.as_ref().map(Vec::len), Ok(rows), "{query}");
        assert!(!expected.warnings.contains(NOTICE), "{query}");
        for (table, _) in tables {
            let query = query.replace("{t}", table);
            let found = answer(&node, &query);
            assert!(
                found.rows == expected.rows,
                "{query}: {:?}",
                found.rows.err()
            );
            assert!(found.warnings.contains(NOTICE), "{query}");
        }
    }
    let unequal = "SELECT count(*) FROM one x LEFT JOIN one y ON x.s < y.s";
    let error = node.fails(&["sql", "-c", unequal]);
    assert_contains(&error, &["without an equality", "sql.memory.bytes"]);

    sql(
        &node,
        "CREATE TABLE small (id bigint); INSERT INTO small VALUES (7)",
    );
    assert!(node.stop());
    node.restart_with("sql.spill.bytes=0");
    let error = node.fails(&["sql", "-c", "SELECT id FROM one ORDER BY s"]);
    assert_contains(&error, &["bytes of memory", "sql.memory.bytes"]);
    sql(&node, "SELECT s FROM one JOIN small USING (id)");
}

/// It needs a dev build, which plans every query for the disk if `MILLSTREAM_SPILL` is set.
#[test]
fn random_queries_give_the_same_answers_with_the_disk() {
    let runner = |_: &Path| vec!["env".to_owned(), "MILLSTREAM_SPILL=1".to_owned()];
    let tested = Node::start_with_runner(runner, &["sql.memory.bytes=33554432"]);
    let reference = Node::start(&[]);
    random_queries::load(&tested, false);
    random_queries::load(&reference, false);
    let plan = tested.ok(&["sql", "-c", "EXPLAIN SELECT * FROM a JOIN b USING (k)"]);
    assert_contains(&plan, &["SortMergeJoin"]);
    // Each has a property that DataFusion's sort-merge join gets wrong.
    for query in [
        "SELECT a.k, b.k AS l FROM a JOIN b ON a.k = b.k AND a.n > b.n",
        "SELECT a.k, count(*) FROM a LEFT JOIN b ON a.k = b.k AND a.n > b.n GROUP BY a.k",
        "SELECT a.k, b.id FROM a JOIN b ON a.k = b.k ORDER BY a.k, b.id",
        "SELECT a.id, b.n FROM a FULL JOIN b ON a.k = b.k AND random() > 2",
        "SELECT a.id, b.n FROM a JOIN b ON a.f * (a.n % 2) = b.f * -(b.n % 2) AND a.k = b.k",
        "SELECT count(*) FROM a JOIN b ON floor(a.f / 9) * a.n = floor(b.f / 9) * b.n AND a.k = b.k",
        "SELECT id FROM a WHERE n NOT IN (SELECT k FROM b)",
        "SELECT count(*) FROM a_large WHERE to_timestamp(n) IN (SELECT to_timestamp(n) FROM b)",
        "SELECT count(*) FROM a_large WHERE f + 'NaN'::float8 IN (SELECT f + 'NaN'::float8 FROM b)",
        "SELECT id FROM a WHERE n = 1 OR EXISTS (SELECT 1 FROM b WHERE b.k = a.k AND b.n > a.n + 5)",
    ] {
        let expected = answer(&reference, query).rows.unwrap();
        assert_eq!(answer(&tested, query).rows, Ok(expected), "{query}");
    }
    random_queries::compare(12, &reference, &tested, |_, _| {});
}

#[test]
fn an_interrupted_query_frees_the_disk() {
    let mount = r#"mkdir -p "$0" && mount -t tmpfs -o size=200m tmpfs "$0" && exec "$@""#;
    let runner = |folder: &Path| {
        let data = folder.join("data").display().to_string();
        Vec::from(["unshare", "-rm", "sh", "-c", mount, &data].map(str::to_owned))
    };
    let node = Node::start_with_runner(runner, &[SMALL_MEMORY, "sql.spill.bytes=30000000"]);
    let data = format!("/proc/{}/root{}", node.pid(), node.data().display());
    let shell = |script: String| drop(run_program(Command::new("sh").args(["-c", &script]), ""));
    let interrupt = |action: &dyn Fn(u32), words: &[&str]| {
        std::thread::scope(|scope| {
            let query = scope.spawn(|| node.fails(&["sql", "-c", ENDLESS]));
            action(eventually("a query spills", TIMEOUT, || {
                spilling_worker(&node)
            }));
            assert_contains(&query.join().unwrap(), words);
        });
        eventually("the files are closed", TIMEOUT, || {
            spilling_worker(&node).is_none().then_some(())
        });
        let files = std::fs::read_dir(format!("{data}/spill")).unwrap();
        assert_eq!(
            files
                .map(|one| one.unwrap().metadata().unwrap().len())
                .sum::<u64>(),
            0
        );
    };
    interrupt(&|_| sql(&node, "CANCEL QUERY 1"), &["was cancelled"]);
    interrupt(&|worker| shell(format!("kill -9 {worker}")), &["SIGKILL"]);
    let error = node.fails(&["sql", "-c", &ENDLESS.replace("20000", "90000")]);
    assert_contains(&error, &["30000000 bytes of disk", "sql.spill.bytes"]);

    // Only together with the spill files does the ballast take more than nine tenths.
    eventually("the files are closed", TIMEOUT, || {
        spilling_worker(&node).is_none().then_some(())
    });
    let fill = |_: u32| shell(format!("fallocate -l 168m {data}/ballast"));
    interrupt(&fill, &["the log needs", "free disk space"]);
    sql(&node, "CREATE TABLE t (n int); INSERT INTO t VALUES (1)");
}
