//! Single cases of `millstream reprocess`: its refusals, its traps, and a backup amid its run.

use millstream_e2e::{Node, binary, eventually, run_program};
use serde_json::Value;
use std::ops::Range;
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(90);
const WRONG: &str = "out.json({ n: -n })";
const RIGHT: &str = "out.json({ n })";
const FAILING: &str = "if (n == 3) throw new Error('three'); out.json({ n })";
const RUN: &str = "reprocess parse --yes --accept-loss topic/events";

fn ok(node: &Node, command: &str) -> String {
    node.ok(&Vec::from_iter(command.split(' ')))
}

#[track_caller]
fn refused(node: &Node, command: &str, words: &[&str]) {
    let error = node.fails(&Vec::from_iter(command.split(' ')));
    assert!(words.iter().all(|word| error.contains(word)), "{error}");
}

fn sql(node: &Node, text: &str) -> String {
    node.ok(&["sql", "-o", "csv", "-c", text])
}

/// Deploys a script whose `body` has the number `n` of a record.
fn deploy(node: &Node, name: &str, body: &str, options: &str) -> String {
    let path = node.folder().join("script.js");
    let script =
        format!("export function process(record, out) {{ const {{ n }} = record.json(); {body} }}");
    std::fs::write(&path, script).unwrap();
    let command = format!("function deploy {name} {} {options}", path.display());
    let output = node.run(&Vec::from_iter(command.split_whitespace()));
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{said}");
    said
}

fn parse(node: &Node, body: &str) -> String {
    deploy(node, "parse", body, "--input raw --to events")
}

fn produce(node: &Node, topic: &str, numbers: Range<i64>) {
    let mut command = Command::new(binary());
    command.args(["topic", "produce", "--http", &node.http, topic]);
    let lines = String::from_iter(numbers.map(|n| format!("{{\"n\":{n}}}\n")));
    run_program(&mut command, &lines);
}

fn numbers(node: &Node, topic: &str) -> Vec<i64> {
    let number = |line| {
        serde_json::from_str::<Value>(line).unwrap()["n"]
            .as_i64()
            .unwrap()
    };
    let lines = ok(node, &format!("topic consume {topic}"));
    Vec::from_iter(lines.lines().map(number))
}

fn rule(node: &Node, name: &str, input: &str) {
    let options = r#"--from earliest --pattern {"n":[{"exists":true}]}"#;
    ok(
        node,
        &format!("rule create {name} --topic {input} {options} --to-topic {name}"),
    );
}

/// Creates `raw -> parse -> events -> fired`, in which the wrong code has had three records.
fn pipeline(node: &Node) {
    ok(node, "topic create raw -p 1");
    sql(node, "CREATE TABLE events (n bigint) WITH (partitions = 1)");
    produce(node, "raw", 1..4);
    parse(node, WRONG);
    rule(node, "fired", "events");
    ok(node, "wait");
}

#[test]
fn bad_requests_change_nothing() {
    let node = Node::start(&[]);
    pipeline(&node);
    assert!(parse(&node, RIGHT).contains("`millstream reprocess parse`"));
    deploy(&node, "called", RIGHT, "");
    ok(&node, "bus create shop");
    node.ok(&[
        "schedule",
        "create",
        "made",
        "rate(1 hour)",
        "--bus",
        "shop",
    ]);
    for (command, expected) in [
        ("reprocess parse --yes", "needs --accept-loss topic/events"),
        ("reprocess parse --accept-loss topic/events", "add --yes"),
        ("reprocess missing", "no function, stream or view"),
        ("reprocess events", "a topic, which function/parse writes"),
        ("reprocess topic/events", "which function/parse writes"),
        ("function reset parse --to earliest", "reprocess parse`"),
        ("reprocess made", "for a source"),
        ("reprocess called", "that reads topics"),
        ("reprocess fired", "only a function, stream or view"),
        ("reprocess parse --keep events", "expected topic/NAME"),
        ("reprocess parse --keep topic/raw", "does not write to it"),
        ("reprocess parse --keep group/none", "has no offsets"),
        (
            "reprocess parse --abandon --yes",
            "is not being reprocessed",
        ),
    ] {
        refused(&node, command, &[expected]);
    }
    deploy(&node, "back", "", "--input events --to raw");
    refused(&node, RUN, &["cycle"]);
    assert_eq!(numbers(&node, "events"), [-1, -2, -3]);
}

#[test]
fn a_run_needs_the_rights_for_all_members() {
    let node = Node::start(&[crate::listeners::http::USERS]);
    let root = crate::listeners::http::Curl::user(&node, "root");
    root.create_user("writer", "write");
    root.create_user("one", "none");
    let one = crate::listeners::http::Curl::user(&node, "one");
    ok(&node, "topic create raw");
    ok(&node, "topic create events");
    parse(&node, RIGHT);
    deploy(&node, "hidden", RIGHT, "--input events --to private");
    ok(&node, "wait");
    let request =
        r#"POST /v1/reprocess {"name": "parse", "accept_loss": ["topic/events", "topic/private"]}"#;
    one.expect(404, request);
    for (topics, operations, next_refusal) in [
        (
            "raw parse events private",
            "read write alter",
            "a deployment that you may not see",
        ),
        ("hidden", "describe", "hidden"),
        ("hidden", "alter", "events"),
        ("events", "delete", "private"),
    ] {
        for topic in topics.split(' ') {
            let operations = operations.replace(' ', " --operation ");
            ok(
                &node,
                &format!("acl create one --topic {topic} --operation {operations}"),
            );
        }
        let refusal = one.expect(403, request);
        assert!(refusal.contains(next_refusal), "{refusal}");
        assert_eq!(
            refusal.contains("hidden"),
            next_refusal == "hidden",
            "{refusal}"
        );
    }
    ok(&node, "acl create one --topic private --operation delete");
    one.expect(200, request);
}

#[test]
fn results_of_lost_inputs_are_never_deleted() {
    let node = Node::start(&[]);
    pipeline(&node);
    parse(&node, RIGHT);
    ok(&node, "topic empty raw --yes");
    refused(
        &node,
        RUN,
        &[
            "topic/raw has lost all records",
            "topic/events still has a result of 2",
        ],
    );
    produce(&node, "raw", 4..6);
    ok(&node, "wait");
    refused(
        &node,
        RUN,
        &["has lost its records before 2", "still has a result of 2"],
    );

    // The old results are gone too, but a view still counts them.
    sql(
        &node,
        "CREATE MATERIALIZED VIEW total AS SELECT sum(n) AS n FROM events",
    );
    ok(&node, "wait");
    for topic in ["raw", "events"] {
        ok(&node, &format!("topic empty {topic} --yes"));
    }
    parse(
        &node,
        "out.row({ json: { n }, timestamp: record.timestamp + 1000000 })",
    );
    produce(&node, "raw", 6..7);
    ok(&node, "wait");
    refused(&node, RUN, &["has the time of no input"]);
    ok(&node, "topic empty events --yes");
    parse(&node, WRONG);
    produce(&node, "raw", 7..8);
    ok(&node, "wait");
    refused(&node, RUN, &["view/total can still have results"]);
    sql(&node, "DROP MATERIALIZED VIEW total");
    parse(&node, RIGHT);
    ok(&node, RUN);
    assert_eq!(numbers(&node, "events"), [6, 7]);
}

#[test]
fn the_replay_reads_the_table_and_erased_rows_stay_erased() {
    let node = Node::start(&[]);
    pipeline(&node);
    for topic in ["raw", "events"] {
        ok(&node, &format!("topic alter {topic} -c lake.enable=true"));
        ok(&node, &format!("lake commit {topic}"));
    }
    parse(&node, RIGHT);
    ok(&node, "reprocess parse --dry-run");
    let accepted = format!("{RUN},erasure/events");
    sql(&node, r#"DELETE FROM "events$history" WHERE n = -2"#);
    refused(
        &node,
        &accepted,
        &["topic/events would return", "topic/raw"],
    );
    sql(&node, r#"DELETE FROM "raw$history" WHERE _offset = 1"#);
    refused(&node, &accepted, &["still has rows", "topic empty raw"]);
    ok(&node, "topic empty raw --yes");
    refused(&node, RUN, &["--accept-loss erasure/events"]);
    ok(&node, &accepted);
    assert_eq!(
        sql(&node, r#"SELECT n FROM "events$history" ORDER BY n"#),
        "n\n1\n3\n"
    );
    assert_eq!(numbers(&node, "events"), [1, 3]);
}

fn assert_members_are_held(node: &Node) {
    let other = node.folder().join("script.js");
    for command in [
        "function reset parse --to latest --yes",
        "function accept-loss parse",
        "function delete parse --yes",
        "rule reset fired --to earliest --yes",
        "reprocess total --yes",
        "reprocess total --abandon --yes",
        "reprocess parse --yes --keep topic/events",
        &format!(
            "function deploy parse {} --input raw --to elsewhere",
            other.display()
        ),
        &format!(
            "function deploy reader {} --input events --to read",
            other.display()
        ),
    ] {
        refused(node, command, &["--abandon"]);
    }
    for statement in [
        "DROP MATERIALIZED VIEW total",
        "SELECT * FROM events",
        "INSERT INTO events VALUES (9)",
        "CREATE STREAM s AS SELECT n FROM events",
    ] {
        let error = node.fails(&["sql", "-c", statement]);
        assert!(error.contains("reprocess"), "{error}");
    }
    for command in ["topic empty events --yes", "topic delete events --yes"] {
        refused(node, command, &["reprocess"]);
    }
}

#[test]
fn a_failed_replay_holds_its_members_until_it_is_repeated() {
    let node = Node::start(&["log.retention.check.interval.ms=100"]);
    pipeline(&node);
    sql(
        &node,
        "CREATE MATERIALIZED VIEW total AS SELECT sum(n) AS n FROM events",
    );
    ok(&node, "wait");
    parse(&node, FAILING);
    refused(
        &node,
        RUN,
        &["waits in its replay", "three", "repeat this command"],
    );
    produce(&node, "raw", 4..6);
    assert!(
        node.status("table")
            .contains("Reprocessing function/parse: replay")
    );
    assert_members_are_held(&node);
    assert_eq!(sql(&node, "SELECT n FROM total"), "n\n-6\n");
    sql(
        &node,
        "CREATE OR REPLACE MATERIALIZED VIEW total AS SELECT sum(n) AS n FROM events WHERE n <> 0",
    );

    // The replay has old timestamps, and must stay for the view, which has not started yet.
    eventually("the replay is readable", TIMEOUT, || {
        (numbers(&node, "events") == [1, 2]).then_some(())
    });
    ok(&node, "topic alter events -c retention.ms=1");
    for _ in 0..2 {
        ok(&node, "topic create expiring -c retention.ms=1");
        produce(&node, "expiring", 0..1);
        eventually("retention has run", TIMEOUT, || {
            numbers(&node, "expiring").is_empty().then_some(())
        });
        ok(&node, "topic delete expiring");
    }
    assert_eq!(numbers(&node, "events"), [1, 2]);
    ok(&node, "topic alter events -c retention.ms=-1");

    // The second cut has the bounds of the first, so the waiting records are no part of it.
    parse(&node, RIGHT);
    ok(&node, RUN);
    ok(&node, "wait");
    assert_eq!(numbers(&node, "events"), [1, 2, 3, 4, 5]);
    assert_eq!(numbers(&node, "fired"), [-1, -2, -3, 4, 5]);
    assert_eq!(sql(&node, "SELECT n FROM total"), "n\n15\n");
}

#[test]
fn an_abandoned_run_fires_no_effect() {
    let node = Node::start(&[]);
    pipeline(&node);
    // The drain waits for a rule that cannot deliver.
    ok(
        &node,
        r#"rule create stuck --no-wait --topic events --from earliest --pattern {"n":[-1]} --to-url http://127.0.0.1:9/"#,
    );
    parse(&node, FAILING);
    ok(&node, &format!("{RUN} --no-wait"));
    refused(&node, RUN, &["being reprocessed already"]);
    refused(&node, "wait events --timeout 1", &["not done"]);
    ok(&node, "reprocess parse --abandon --yes");
    ok(&node, "rule delete stuck --yes");
    produce(&node, "raw", 4..5);
    ok(&node, "wait");
    assert_eq!(numbers(&node, "events"), [-1, -2, -3, 4]);

    refused(&node, RUN, &["three"]);
    ok(&node, "reprocess parse --abandon --yes");
    refused(
        &node,
        "function resume parse",
        &["was abandoned", "results are missing"],
    );
    sql(&node, "INSERT INTO events VALUES (9)");
    eventually("the rule goes on", TIMEOUT, || {
        numbers(&node, "fired").contains(&9).then_some(())
    });
    assert_eq!(numbers(&node, "fired"), [-1, -2, -3, 4, 9]);

    // The next run has the bounds of the abandoned one.
    produce(&node, "raw", 5..6);
    deploy(&node, "parse", RIGHT, "--input raw --to events --no-wait");
    ok(&node, RUN);
    assert_eq!(numbers(&node, "events"), [1, 2, 3, 4]);
    ok(&node, "function resume parse");
    ok(&node, "wait");
    assert_eq!(numbers(&node, "fired"), [-1, -2, -3, 4, 9, 5]);
}

#[test]
fn inputs_that_differ_from_those_of_the_results_are_losses() {
    let node = Node::start(&[]);
    pipeline(&node);
    let options = "--input raw --to kept --on-error dead-letter --dead-letter-topic dead";
    deploy(&node, "picky", FAILING, options);
    ok(&node, "wait");
    deploy(&node, "picky", RIGHT, options);
    let plan = |name: &str| ok(&node, &format!("reprocess {name} --dry-run"));
    assert!(plan("picky").contains("--accept-loss topic/dead,topic/kept"));
    ok(&node, "topic resend dead --all");
    assert!(plan("picky").contains("topic/raw has these records twice"));

    assert!(plan("parse").contains("--accept-loss topic/events"));
    ok(&node, "topic delete raw --yes");
    ok(&node, "topic create raw -p 1");
    produce(&node, "raw", 4..5);
    assert!(plan("parse").contains("older than all its inputs"));
}

#[test]
fn a_function_looks_up_the_corrected_rows_of_a_view() {
    let node = Node::start(&[]);
    pipeline(&node);
    sql(
        &node,
        "CREATE MATERIALIZED VIEW total AS SELECT n * 0 AS k, sum(n) AS n FROM events GROUP BY 1",
    );
    let path = node.folder().join("lookup.js");
    let script = "import { table } from 'millstream';
        export function process(record, out) { out.json({ n: table('total').get(0)?.n ?? 0 }) }";
    std::fs::write(&path, script).unwrap();
    let options = "--input events --table total --to seen";
    ok(
        &node,
        &format!("function deploy lookup {} {options}", path.display()),
    );
    produce(&node, "raw", 4..5);
    ok(&node, "wait");
    parse(&node, RIGHT);
    ok(&node, &format!("{RUN},topic/seen"));
    assert_eq!(numbers(&node, "seen"), [10; 4]);
}

#[test]
fn kept_groups_and_queues_get_nothing_and_a_pause_stays() {
    let node = Node::start(&[]);
    pipeline(&node);
    deploy(&node, "copy", RIGHT, "--input events --to jobs");
    ok(&node, "wait");
    ok(&node, "queue create work --topic jobs");
    for (group, position) in [("billing", "latest"), ("slow", "earliest")] {
        ok(
            &node,
            &format!("group reset {group} --topic events --to {position} --create --yes"),
        );
    }
    // The groups have no offsets in the new partition.
    ok(&node, "topic alter events --partitions 2");
    ok(&node, "function pause parse");
    parse(&node, RIGHT);
    refused(
        &node,
        RUN,
        &["--accept-loss group/billing,group/slow,topic/events"],
    );
    refused(
        &node,
        &format!("{RUN} --keep group/slow"),
        &["has not read yet"],
    );
    ok(&node, &format!("{RUN},group/slow --keep group/billing"));
    assert_eq!(numbers(&node, "events"), [1, 2, 3]);
    assert_eq!(numbers(&node, "jobs"), [-1, -2, -3]);
    for (group, lag) in [("billing", 0), ("slow", 3)] {
        let listed = ok(&node, "group list -o json");
        let mut rows = listed
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).unwrap());
        assert_eq!(
            rows.find(|row| row["group"] == group).unwrap()["lag"],
            lag,
            "{listed}"
        );
    }
    let billing = ok(&node, "group describe billing -o json");
    assert_eq!(billing.matches("\"partition\"").count(), 2, "{billing}");
    refused(&node, "wait parse", &["is paused"]);
}

#[test]
fn a_linked_copy_gets_the_deletion_and_its_table_keeps_the_old_rows() {
    let (node, copy) = (Node::start(&[]), Node::start(&[]));
    pipeline(&node);
    ok(
        &copy,
        &format!("link create old --url {} --topics events", node.kafka),
    );
    ok(&copy, "topic alter events -c lake.enable=true");
    ok(&copy, "lake commit events");
    parse(&node, RIGHT);
    ok(&node, RUN);
    eventually("the copy has only the replay", TIMEOUT, || {
        let lines = copy.run_if_alive(&["topic", "consume", "events"])?;
        (lines == ok(&node, "topic consume events")).then_some(())
    });
    assert_eq!(
        sql(&copy, r#"SELECT count(*) AS n FROM "events$history""#),
        "n\n6\n"
    );
}

/// Each pipeline is interrupted at another step of its run.
#[test]
fn a_restored_cluster_finishes_the_runs_of_its_backup() {
    let store = tempfile::tempdir().unwrap();
    let url = format!("tier.url={}", store.path().display());
    let settings = [url.as_str(), "tier.backup.enable=true"];
    let interrupting = ["env", "MILLSTREAM_INTERRUPT=1"].map(String::from);
    let old = Node::start_with_runner(|_| interrupting.to_vec(), &settings);
    ok(&old, "topic create raw -p 1");
    produce(&old, "raw", 1..4);
    let names = Vec::from_iter((0..9).map(|steps| format!("parse_cut{steps}")));
    let options = |at: usize| format!("--input raw --to events{at}");
    for (at, name) in names.iter().enumerate() {
        deploy(&old, name, WRONG, &options(at));
        rule(&old, &format!("fired{at}"), &format!("events{at}"));
    }
    ok(&old, "wait");
    for (at, name) in names.iter().enumerate() {
        deploy(&old, name, RIGHT, &options(at));
        ok(
            &old,
            &format!("reprocess {name} --yes --no-wait --accept-loss topic/events{at}"),
        );
    }
    let status = eventually("all runs are interrupted", TIMEOUT, || {
        let status = old.status("table");
        let runs = status
            .lines()
            .filter(|line| line.starts_with("Reprocessing"));
        (runs.filter(|line| line.contains("interrupts")).count() == names.len()).then_some(status)
    });
    for phase in ["drain", "cut", "replay", "release", "resume"] {
        assert!(status.contains(&format!(": {phase}: ")), "{status}");
    }
    produce(&old, "raw", 4..5);
    eventually("a checkpoint is written", TIMEOUT, || {
        old.run_if_alive(&["tier", "backup"])
    });
    drop(old);

    let node = Node::start(&settings);
    ok(&node, "tier restore --yes");
    refused(&node, "wait", &["is paused", "resume it"]);
    // A write of a run can come between the read and the write of a resume.
    eventually("the resumed members are done", TIMEOUT, || {
        for (at, name) in names.iter().enumerate() {
            node.run_if_alive(&["function", "resume", name])?;
            node.run_if_alive(&["rule", "resume", &format!("fired{at}")])?;
        }
        node.run_if_alive(&["wait", "--timeout", "120"])
    });
    for at in 0..names.len() {
        assert_eq!(numbers(&node, &format!("events{at}")), [1, 2, 3, 4], "{at}");
        assert_eq!(
            numbers(&node, &format!("fired{at}")),
            [-1, -2, -3, 4],
            "{at}"
        );
    }
}
