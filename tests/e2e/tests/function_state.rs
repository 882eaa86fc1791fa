//! Functions with state and timers under kills. The long form has a guest in each language.

mod on_disk;
mod requests;
mod shards;

use millstream_e2e::{Cluster, Node, binary, eventually, run_program};
use serde_json::{Value, json};
use std::hash::{DefaultHasher, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(180);
/// Events of one round, one for each minute of event time.
const EVENTS: u64 = 1000;
const MINUTE_MS: u64 = 60_000;
const START_MS: u64 = 1_600_000_000_000;

const UNIQUE: &str = "SELECT DISTINCT id FROM events WHERE fault = ''";
const SESSIONS: &str = r#"SELECT name AS key, min(ms) AS start, max(ms) AS "end", count(*) AS count
    FROM session((SELECT name, ms, _timestamp AS happened FROM events WHERE fault = '' AND name <> 'last'), happened, INTERVAL '1 hour', name)
    GROUP BY name, window_start, window_end"#;

fn kills() -> u64 {
    2 * millstream_testing::scale()
}

fn guests() -> Vec<PathBuf> {
    let count = if millstream_testing::is_long() { 4 } else { 1 };
    ["rust", "js", "python", "go"]
        .into_iter()
        .take(count)
        .map(millstream_e2e::guest::conformance)
        .collect()
}

fn random(seed: u64) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write_u64(seed);
    hasher.finish()
}

/// Runs a command that prints JSON lines, again if a failover makes it fail.
fn rows(node: &Node, args: &[&str]) -> Vec<Value> {
    let text = eventually(&args.join(" "), PATIENCE, || node.run_if_alive(args));
    text.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

fn produce(node: &Node, topic: &str, records: impl Iterator<Item = Value>) {
    let lines: String = records.map(|record| record.to_string() + "\n").collect();
    let args = ["topic", "produce", topic, "--json", "--http", &node.http];
    run_program(Command::new(binary()).args(args), &lines);
}

fn deploy(node: &Node, name: &str, guest: &Path, settings: &Value, options: &str) {
    let options = format!(
        "--settings {settings} --to {name} --on-error dead-letter --dead-letter-topic {name}-failed --no-wait {options}"
    );
    let mut args = vec!["function", "deploy", name, guest.to_str().unwrap()];
    args.extend(options.split_whitespace());
    node.ok(&args);
}

/// Waits for a state of a function, and returns the index of its node.
fn until_state(node: &Node, function: &str, state: &str) -> usize {
    eventually(&format!("{function} is {state}"), PATIENCE, || {
        let row = rows(node, &["function", "describe", function, "-o", "json"]).remove(0);
        assert_ne!(row["state"], "failed", "{row}");
        (row["state"] == state).then(|| usize::try_from(row["node"].as_u64().unwrap()).unwrap() - 1)
    })
}

/// Waits for at least `count` committed values.
fn values(node: &Node, topic: &str, count: usize) -> Vec<Value> {
    eventually(&format!("{topic} has {count} records"), PATIENCE, || {
        Some(rows(node, &["topic", "consume", topic])).filter(|all| all.len() >= count)
    })
}

fn event(minute: u64, name: &str) -> Value {
    let ms = START_MS + minute * MINUTE_MS;
    let fault = match minute % EVENTS {
        333 => "!trap",
        500 | 777 => "!reject",
        _ => "",
    };
    let value =
        json!({"id": random(minute) % (minute + 1), "name": name, "ms": ms, "fault": fault});
    json!({"key": name, "timestamp": ms, "value": value.to_string()})
}

fn deploy_both(node: &Node, guest: &Path, more: &str) {
    let settings = json!({"mode": "dedup", "faults": true});
    deploy(
        node,
        "unique",
        guest,
        &settings,
        &format!("{more} --input events --key-by id"),
    );
    let settings = json!({"mode": "sessions", "gap_ms": 60 * MINUTE_MS, "faults": true});
    // The partitions get the events of a round one after the other.
    let delay = (EVENTS + 60) * MINUTE_MS;
    deploy(
        node,
        "sessions",
        guest,
        &settings,
        &format!("--input events --event-time --watermark-delay-ms {delay}"),
    );
}

fn assert_equals_query(node: &Node, topic: &str, query: &str, fields: &[&str]) {
    let sorted = |rows: Vec<Value>| {
        let line = |row: &Value| {
            Value::from_iter(fields.iter().map(|field| row[*field].clone())).to_string()
        };
        let mut lines: Vec<String> = rows.iter().map(line).collect();
        lines.sort();
        lines
    };
    let expected = sorted(rows(node, &["sql", "-o", "json", "-c", query]));
    assert!(!expected.is_empty(), "{query}");
    assert_eq!(
        sorted(values(node, topic, expected.len())),
        expected,
        "{topic}"
    );
}

#[test]
fn deduplication_and_sessions_equal_a_query_after_kills_traps_and_a_redeploy() {
    for guest in guests() {
        let mut cluster = Cluster::start(3, &["log.retention.ms=-1"]);
        let table = "CREATE TABLE events (id bigint, name text, ms bigint, fault text) WITH (partitions = 3)";
        cluster.nodes[0].ok(&["sql", "-c", table]);
        cluster.nodes[0].ok(&["topic", "create", "more"]);
        deploy_both(&cluster.nodes[0], &guest, "");
        for round in 0..=kills() {
            let function = if round % 2 == 0 { "unique" } else { "sessions" };
            let owner = until_state(&cluster.nodes[0], function, "running");
            let other = (owner + 1) % 3;
            // Half of the users leave after each round, so timers end their sessions.
            let of_user =
                |minute: u64| event(minute, &format!("u{}", round * 25 + random(!minute) % 50));
            produce(
                &cluster.nodes[other],
                "events",
                (round * EVENTS..(round + 1) * EVENTS).map(of_user),
            );
            if round == kills() / 4 * 2 {
                // The new input moves the old one to another position.
                deploy_both(&cluster.nodes[other], &guest, "--input more");
                continue;
            }
            std::thread::sleep(Duration::from_millis(random(round) % 200));
            cluster.nodes[owner].kill();
            if round % 10 == 1 {
                cluster.until_fenced(owner);
                assert_ne!(
                    until_state(&cluster.nodes[other], function, "running"),
                    owner
                );
            }
            cluster.nodes[owner].restart();
            cluster.until_in_sync(3);
        }
        let node = &cluster.nodes[0];
        let last = |partition: i32| {
            let mut record = event((kills() + 3) * EVENTS, "last");
            record["partition"] = json!(partition);
            record
        };
        produce(node, "events", (0..3).map(last));
        assert_equals_query(node, "unique", UNIQUE, &["id"]);
        assert_equals_query(
            node,
            "sessions",
            SESSIONS,
            &["key", "start", "end", "count"],
        );
        for topic in ["unique-failed", "sessions-failed"] {
            assert_equals_query(
                node,
                topic,
                "SELECT ms FROM events WHERE fault <> ''",
                &["ms"],
            );
        }
        for node in &cluster.nodes {
            eventually("every node shows the open session", PATIENCE, || {
                let state = rows(
                    node,
                    &["function", "state", "sessions", "last", "-o", "json"],
                )
                .remove(0);
                (state["value"]["count"] == 3 && state["timer"].is_string()).then_some(())
            });
        }
    }
}
