//! `verify` of database sinks: no false alarm under writes and kills, exactly the seeded damage, and
//! a bounded load. `connectors/database/tests/sinks/verify.rs` has the other cases.
//!
//! With `MILLSTREAM_SCALE` above 1, each database has 50 checks. At 10 the large table has a million
//! rows.

use super::verify_capture::{
    FORMATS, IDS, Wide, check_through_kills, finish, kind, ok, start_check,
};
use super::whole_transactions::SetOnDrop;
use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{Node, binary, eventually, run_program};
use millstream_testing::{Rng, scale, seed};
use serde_json::json;
use std::collections::BTreeMap;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// One sink for each format. Its table has its name.
const SINKS: [&str; 2] = ["of_row", "of_debezium"];

#[test]
fn postgres_has_no_false_alarm_and_damage_is_repaired() {
    run(Engine::Postgres);
}

#[test]
fn mysql_has_no_false_alarm_and_damage_is_repaired() {
    run(Engine::Mysql);
}

#[test]
fn a_truncation_behind_a_new_row_is_a_problem_until_its_repair() {
    let (database, node) = start_sink();
    produce(&node, 0..20);
    database.sql(
        "reports",
        "BEGIN; TRUNCATE t; INSERT INTO t VALUES (7, 0); COMMIT",
    );
    produce(&node, 20..21);
    eventually("the rows differ", Duration::from_secs(60), || {
        node.status("table").contains("rows_differ").then_some(())
    });
    ok(&node, "verify copy --repair --load 100");
    let sums = database.sql("reports", "SELECT count(*), sum(n) FROM t");
    assert_eq!(sums, "21\t210");
    assert!(!node.status("table").contains("rows_differ"));
}

#[test]
#[ignore = "takes minutes; `cargo xtask test --all` runs it"]
fn a_large_table_needs_a_fifth_of_the_time_and_no_more_memory() {
    let (database, node) = start_sink();
    let rows = 100_000 * scale();
    produce(&node, 0..rows / 4);
    let small = peak_bytes(&node, "verify copy --load 100");
    produce(&node, rows / 4..rows);
    // A session publishes its times when it ends.
    let busy = || -> f64 {
        let query = "SELECT active_time + idle_in_transaction_time FROM pg_stat_database WHERE datname = 'reports'";
        database.sql("postgres", query).parse::<f64>().unwrap() / 1e3
    };
    let end_sessions = || {
        ok(&node, "connector pause copy");
        eventually("the sessions end", Duration::from_secs(60), || {
            let sessions = "SELECT count(*) FROM pg_stat_activity WHERE datname = 'reports'";
            (database.sql("postgres", sessions) == "0").then_some(())
        });
    };
    end_sessions();
    let before = busy();
    ok(&node, "connector resume copy");
    let began = Instant::now();
    let large = peak_bytes(&node, "verify copy");
    let seconds = began.elapsed().as_secs_f64();
    end_sessions();
    let busy = busy() - before;
    println!(
        "{rows} rows: {seconds:.0} s, the database {busy:.1} s, {} MiB after {} MiB",
        large >> 20,
        small >> 20
    );
    assert!(busy > 0.0 && busy <= seconds / 5.0);
    assert!(large <= small + (32 << 20));
}

fn run(engine: Engine) {
    let table = Wide::of(engine);
    let mut random = Rng(seed(139));
    let database = Database::start(engine);
    database.create_database("shop");
    database.sql("shop", &table.create());
    database.sql("shop", &table.insert(0..IDS, &mut random));
    let mut node = Node::start(&[]);
    let url = database.url("shop");
    for (format, sink) in FORMATS.into_iter().zip(SINKS) {
        let source = kind(engine);
        let settings = format!("--set url={url} --set tables=wide --set format={format}");
        ok(
            &node,
            &format!("connector create {format} --type {source} --partitions 3 {settings}"),
        );
        let kind = source.trim_end_matches("-cdc");
        let settings = format!(
            "--topic {} --set url={url} --set table={sink}",
            table.topic(format)
        );
        ok(
            &node,
            &format!("connector create {sink} --type {kind} {settings}"),
        );
    }
    ok(&node, "wait --timeout 180");
    let is_done = AtomicBool::new(false);
    let mut changes = Rng(random.next_u64());
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                database.sql("shop", &table.changes(&mut changes));
            }
        });
        let _stop = SetOnDrop(&is_done);
        check_through_kills(&mut node, &SINKS, &mut random);
        damage_and_repair(&node, (&database, engine), &mut random);
    });
    let rows: u64 = database
        .sql("shop", "SELECT count(*) FROM wide")
        .parse()
        .unwrap();
    ok(&node, "wait --timeout 180");
    let reports = finish(start_check(&node, &SINKS));
    assert_eq!(reports.len(), SINKS.len());
    for report in reports {
        assert_eq!(report["outcome"], "equal", "{report:#}");
        assert_eq!(report["parts"][0]["equal"], rows, "{report:#}");
    }
}

/// Damages rows that the workload leaves alone. Triggers list those of them that are written.
fn damage_and_repair(node: &Node, (database, engine): (&Database, Engine), random: &mut Rng) {
    let mut damage = BTreeMap::new();
    while damage.len() < 30 {
        let id = random.below(IDS / 10) * 10;
        let (id, kind) = [(id, "missing"), (id, "changed"), (id + IDS, "extra")][damage.len() % 3];
        damage.insert(id, kind);
    }
    let mut sql = "CREATE TABLE written (id int);".to_owned();
    for (id, kind) in &damage {
        sql += &match *kind {
            "missing" => format!("DELETE FROM of_row WHERE id = {id};"),
            "changed" => format!("UPDATE of_row SET n = -1 WHERE id = {id};"),
            _ => format!("INSERT INTO of_row (id) VALUES ({id});"),
        };
    }
    for (event, row) in [("INSERT", "NEW"), ("UPDATE", "NEW"), ("DELETE", "OLD")] {
        let mut action = format!("INSERT INTO written VALUES ({row}.id)");
        if engine == Engine::Postgres {
            sql += &format!(
                "CREATE FUNCTION on_{event}() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN {action}; RETURN NULL; END';"
            );
            action = format!("EXECUTE FUNCTION on_{event}()");
        }
        sql += &format!("CREATE TRIGGER on_{event} AFTER {event} ON of_row FOR EACH ROW {action};");
    }
    database.sql("shop", &sql);
    let repair = ["of_row", "--repair", "--delete-extra"];
    for (options, outcome) in [(&repair[..1], "differs"), (&repair[..], "equal")] {
        let report = finish(start_check(node, options)).remove(0);
        assert_eq!(report["outcome"], outcome, "{report:#}");
        let mut named = Vec::new();
        for key in report["parts"][0]["keys"].as_array().unwrap() {
            assert_eq!(key["repaired"], outcome == "equal", "{key}");
            assert_eq!(
                key["columns"] == json!(["n"]),
                key["kind"] == "changed",
                "{key}"
            );
            named.push((
                key["key"]["id"].as_u64().unwrap(),
                key["kind"].as_str().unwrap(),
            ));
        }
        named.sort_unstable();
        assert_eq!(named, Vec::from_iter(damage.clone()));
    }
    let written = database.sql(
        "shop",
        "SELECT id FROM written WHERE id % 10 = 0 ORDER BY id",
    );
    assert_eq!(
        written,
        Vec::from_iter(damage.keys().map(u64::to_string)).join("\n")
    );
}

/// Starts the sink `copy` for the topic and the table `t`.
fn start_sink() -> (Database, Node) {
    let database = Database::start(Engine::Postgres);
    database.create_database("reports");
    database.sql("reports", "CREATE TABLE t (id int PRIMARY KEY, n int)");
    let node = Node::start(&[]);
    ok(&node, "topic create t -p 2 --config cleanup.policy=compact");
    let url = database.url("reports");
    ok(
        &node,
        &format!("connector create copy --type postgres --topic t --set url={url}"),
    );
    (database, node)
}

/// Returns when the sink has written these rows.
fn produce(node: &Node, ids: std::ops::Range<u64>) {
    let lines = ids.map(|id| format!("{{\"id\":{id}}}|{{\"id\":{id},\"n\":{id}}}\n"));
    let mut command = Command::new(binary());
    command.env("MILLSTREAM_HTTP", &node.http);
    run_program(
        command.args(["topic", "produce", "t", "-K", "|"]),
        &String::from_iter(lines),
    );
    ok(node, "wait connector/copy --timeout 600");
}

/// Runs a command, and returns the most memory that the node has meanwhile.
fn peak_bytes(node: &Node, line: &str) -> u64 {
    let mut command = Command::new(binary());
    command.env("MILLSTREAM_HTTP", &node.http);
    let mut child = command.args(line.split(' ')).spawn().unwrap();
    let mut peak = 0;
    let status = eventually("the check ends", Duration::from_secs(1_000), || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
        let kib = status
            .split_once("RssAnon:")
            .unwrap()
            .1
            .split_whitespace()
            .next();
        peak = peak.max(kib.unwrap().parse::<u64>().unwrap() << 10);
        child.try_wait().unwrap()
    });
    assert!(status.success() && child.wait().is_ok());
    peak
}
