//! Reads of a view and of `latest()` with ten times their memory limit, compared with DuckDB.

use crate::postgres::psql;
use crate::views::shop::Shop;
use millstream_e2e::{Node, binary, clients_folder, eventually};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(900);
const GROWTH_BYTES_MAX: u64 = 256 << 20;
const QUERIES: [&str; 2] = [
    "SELECT _key AS k, n, pad FROM latest(t)",
    "SELECT _key AS k, CASE WHEN n % 3 = 0 THEN n ELSE -n END AS n, pad FROM latest(t) WHERE n % 10 <> 0",
];
const TOTALS: &str = "SELECT count(*), sum(n)::bigint, sum(length(pad))::bigint";

/// Prints the rows of each query over the newest lines of a file, as one line.
const DUCKDB: &str = r#"
import sys, duckdb
duckdb.sql(f"""SET enable_progress_bar = false;
  CREATE TABLE lines AS FROM read_csv('{sys.argv[1]}', delim='|', quote='', header=false, columns={{'_key': 'text', 'v': 'text'}});
  CREATE TABLE t AS SELECT _key, (v->>'n')::bigint AS n, v->>'pad' AS pad FROM lines
  WHERE v IS NOT NULL AND rowid IN (SELECT max(rowid) FROM lines GROUP BY _key)""")
for query in sys.argv[2:]:
    rows = duckdb.sql(query.replace('latest(t)', 't')).fetchall()
    print(';'.join(sorted(','.join(map(str, row)) for row in rows)))
"#;

/// Sizes in bytes.
#[derive(Clone, Copy)]
struct Sizes {
    limit: usize,
    key: usize,
    pad: usize,
}

impl Sizes {
    fn key(self, number: usize) -> String {
        format!("k{number:x<width$}", width = self.key)
    }
}

#[test]
fn reads_beyond_a_low_memory_limit_equal_duckdb() {
    let sizes = Sizes {
        limit: 3_000_000,
        key: 2000,
        pad: 16,
    };
    let node = compare(sizes);
    let shop = Shop(&node);
    // The keys of these rows outgrow the follower's memory.
    let count = shop.rows("SELECT count(*) FROM v")[0].parse().unwrap();
    let mut follower = Command::new(binary())
        .args(["sql", "--follow", "-c", "SELECT k FROM v"])
        .env("MILLSTREAM_HTTP", &node.http)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(follower.stdout.take().unwrap()).lines();
    let mut lines = lines.map(Result::unwrap);
    let rows: BTreeSet<String> = lines.by_ref().take(count).collect();
    shop.produce("t", &format!("{}|\n", sizes.key(1)));
    let change = lines.next();
    follower.kill().unwrap();
    follower.wait().unwrap();
    assert_eq!(rows.len(), count);
    let deletion = json!({"op": "delete", "key": {"k": sizes.key(1)}});
    assert_eq!(change.unwrap().parse::<Value>().unwrap(), deletion);
}

#[test]
#[ignore = "takes minutes"]
fn reads_of_400_megabytes_equal_duckdb_and_lookups_stay_fast() {
    let node = compare(Sizes {
        limit: 40_000_000,
        key: 0,
        pad: 500,
    });
    let shop = Shop(&node);
    shop.sql("CREATE TABLE s AS SELECT 'k' || value AS k FROM generate_series(1, 1000)");
    shop.sql("CREATE MATERIALIZED VIEW small AS SELECT k, count(*) AS n FROM s GROUP BY k");
    let [small, large] = ["small", "v"].map(|view| median_lookup_ms(&node, view));
    println!("median lookup: {small} ms in memory, {large} ms on disk");
    assert!(large <= 2.0 * small);
}

fn compare(sizes: Sizes) -> Node {
    let limit = sizes.limit;
    let node = Node::start(&[&format!("sql.memory.bytes={limit}")]);
    let shop = Shop(&node);
    let expected = fill(&shop, sizes);
    let before = memory_bytes(&node, "VmRSS:");
    let started = Instant::now();
    for (query, expected) in QUERIES.iter().zip(expected.chunks(4)) {
        let sql = format!(
            "CREATE OR REPLACE MATERIALIZED VIEW v WITH (state_bytes = {limit}) AS {query}"
        );
        // The statement waits for the view only for some time.
        let _ = node.run(&["sql", "-c", &sql]);
        eventually("the view has caught up", TIMEOUT, || {
            let state = shop.rows("SELECT state, lag, last_error FROM system.materialized_views");
            assert!(!state[0].starts_with("failed"), "{state:?}");
            let is_current = || {
                node.run(&["sql", "-c", "SELECT k FROM v WHERE k = ''"])
                    .stderr
            };
            let is_done = state[0].starts_with("running,0,");
            (is_done && !String::from_utf8_lossy(&is_current()).contains("view")).then_some(())
        });
        let latest = (*query == QUERIES[0]).then(|| format!("({query}) AS v"));
        for source in std::iter::once("v".to_owned()).chain(latest) {
            let found = checks(&source, sizes).map(|sql| shop.rows(&sql).join(";"));
            assert_eq!(found, expected, "{source}");
            let growth = memory_bytes(&node, "VmHWM:").saturating_sub(before);
            println!("{:?}: {source}: +{} MiB", started.elapsed(), growth >> 20);
            assert!(growth < GROWTH_BYTES_MAX);
        }
    }
    node
}

fn checks(source: &str, sizes: Sizes) -> [String; 4] {
    let lookup = |number: usize| {
        let key = sizes.key(number);
        format!("SELECT n, left(pad, 9) FROM {source} WHERE k = '{key}'")
    };
    [
        format!("{TOTALS} FROM {source}"),
        lookup(7),
        lookup(29),
        lookup(4320),
    ]
}

/// Writes each key, and then changes or deletes some. Returns DuckDB's results of all checks.
fn fill(shop: &Shop<'_>, sizes: Sizes) -> Vec<String> {
    let keys = 11 * sizes.limit / (sizes.key + sizes.pad);
    shop.0.ok(&["topic", "create", "t", "--partitions", "3"]);
    let fields = json!({"n": {"type": "integer"}, "pad": {"type": "string"}});
    shop.register("t-value", &json!({"type": "object", "properties": fields}));
    let mut lines = String::new();
    let changed = (0..keys).step_by(7).map(|key| (key, key * 3 + 1));
    for (key, n) in (0..keys).map(|key| (key, key)).chain(changed) {
        let pad = format!("{:08x}", (n as u32).wrapping_mul(0x9e37_79b9)).repeat(sizes.pad / 8);
        writeln!(lines, r#"{}|{{"n":{n},"pad":"{pad}"}}"#, sizes.key(key)).unwrap();
    }
    for key in (0..keys).step_by(29) {
        writeln!(lines, "{}|", sizes.key(key)).unwrap();
    }
    assert!(super::shop::produce(&shop.0.http, &["t"], &lines));
    let path = shop.0.folder().join("lines.csv");
    std::fs::write(&path, lines).unwrap();
    let checks = QUERIES.map(|query| checks(&format!("({query}) AS v"), sizes));
    let mut python = Command::new(clients_folder().join("python/bin/python"));
    python.args(["-c", DUCKDB]).arg(path).args(checks.concat());
    let ended = python.output().unwrap();
    assert!(ended.status.success(), "{ended:?}");
    let printed = String::from_utf8(ended.stdout).unwrap();
    let results = Vec::from_iter(printed.lines().map(str::to_owned));
    assert_eq!(results.len(), 8, "{printed}");
    results
}

fn memory_bytes(node: &Node, name: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let kib = line.unwrap().trim().trim_end_matches(" kB");
    kib.parse::<u64>().unwrap() << 10
}

fn median_lookup_ms(node: &Node, view: &str) -> f64 {
    let mut psql = psql(node, "");
    psql.args(["-c", "\\timing on"]);
    let keys = if view == "v" { 800_000 } else { 1000 };
    for at in 0..500_u64 {
        let key = at * 104_729 % keys;
        psql.args(["-c", &format!("SELECT n FROM {view} WHERE k = 'k{key}'")]);
    }
    let printed = String::from_utf8(psql.output().unwrap().stdout).unwrap();
    let time = |line: &str| line.strip_prefix("Time: ")?.split(' ').next()?.parse().ok();
    let mut times: Vec<f64> = printed.lines().filter_map(time).collect();
    assert_eq!(times.len(), 500, "{printed}");
    times.sort_by(f64::total_cmp);
    times[times.len() / 2]
}
