//! The conformance suite: each SDK must give the same results. `tests/guests/conformance` defines the
//! modes of the guests.

use super::{exact, server, test, test_command};
use millstream_e2e::guest;
use serde_json::{Value, json};
use std::path::Path;

#[test]
fn rust_conforms() {
    suite("rust");
}

#[test]
fn javascript_conforms() {
    suite("js");
}

#[test]
fn python_conforms() {
    suite("python");
}

#[test]
fn go_conforms() {
    suite("go");
    let source = include_str!("../../../guests/conformance-go/main.go");
    let panics = (1..)
        .zip(source.lines())
        .filter(|(_, line)| line.contains("\"panics\""));
    let places =
        Vec::from_iter(panics.map(|(number, _)| format!("failed: (main.go:{number})\n    at ")));
    test(
        &guest::conformance("go"),
        &json!({"faults": true}),
        "",
        &["!panic", "!nil"],
    )
    .are(&lines(&places));
}

fn suite(language: &str) {
    let guest = guest::conformance(language);
    for part in [
        context, values, outputs, prefixes, state, timers, order, tables, http, timeouts, faults,
    ] {
        part(&guest);
    }
    exact::suite(&guest);
}

pub fn mode(name: &str) -> Value {
    json!({"mode": name})
}

fn count(key: &str, count: usize) -> String {
    json!({"key": key, "count": count}).to_string()
}

/// Returns a line for `--json`.
pub fn record(key: &str, timestamp: i64, value: &str) -> String {
    json!({"key": key, "timestamp": timestamp, "value": value}).to_string()
}

pub fn lines(texts: &[String]) -> Vec<&str> {
    texts.iter().map(String::as_str).collect()
}

fn context(guest: &Path) {
    let refused = test_command(guest, &mode("nonesuch"), "").output().unwrap();
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("unknown mode \"nonesuch\""),
        "{refused:?}"
    );

    let input = tempfile::NamedTempFile::new().unwrap();
    let second =
        json!({"key": "këy", "timestamp": 7, "headers": [["h", "1"], ["h", null]], "value": ""});
    std::fs::write(&input, format!("{}\n{second}", record("a", 7, ""))).unwrap();
    let output = test_command(guest, &mode("context"), "--json --to a --to b --input")
        .arg(input.path())
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&output.stderr).contains(r#"settings: {\"mode\""#),
        "{output:?}"
    );
    let printed = String::from_utf8(output.stdout).unwrap();
    let row: Value = serde_json::from_str(printed.lines().nth(1).unwrap()).unwrap();
    let mut echo: Value = serde_json::from_str(row["value"].as_str().unwrap()).unwrap();
    assert!(
        echo["idempotency_key"]
            .take()
            .as_str()
            .unwrap()
            .ends_with("-1")
    );
    let expected = json!({
        "function": "test", "use": "task", "inputs": ["input"], "outputs": ["a", "b"], "tables": [],
        "settings": {"mode": "context"}, "topic": "input", "partition": 0, "offset": 1, "timestamp": 7,
        "key": "këy", "headers": [["h", "1"], ["h", null]], "idempotency_key": null,
    });
    assert_eq!(echo, expected);
    for inherited in ["key", "headers", "timestamp"] {
        assert_eq!(row[inherited], expected[inherited]);
    }
}

fn values(guest: &Path) {
    let input = [
        r#"{"value":"café ☃ 😀"}"#,
        r#"{"value":null}"#,
        r#"{"value":""}"#,
    ];
    test(guest, &mode("upper"), "--json", &input).are(&["CAFÉ ☃ 😀", "null", ""]);

    let input = [
        r#" {"email":"a@b","id":9007199254740993,"s":"é\n"} "#,
        "[1]",
        "{} x",
    ];
    let masked = r#"{"email":"***","id":9007199254740993,"s":"é\n"}"#;
    test(guest, &mode("mask"), "", &input).are(&[masked, "[1]", "failed: the value is not JSON"]);
    test(
        guest,
        &json!({"mode": "json", "set": {"b": 2}}),
        "",
        &[r#"{"a":1}"#],
    )
    .are(&[r#"{"a":1,"b":2}"#]);

    let input = [499.0, 500.0]
        .map(|amount| json!({"id": 1, "user": "u", "kind": "k", "amount": amount}).to_string());
    let large = r#"{"id":1,"user":"u","kind":"k","amount":500.0,"fee":14.8}"#;
    let rows = test(guest, &mode("filter"), "", &lines(&input));
    assert_eq!(rows.are(&["dropped", large])[1]["value"], large);

    let random = || test(guest, &mode("random"), "", &["x"]).0[0]["value"].clone();
    assert_ne!(random(), random(), "the seed is part of the component");
}

fn outputs(guest: &Path) {
    test(guest, &mode("split"), "", &["[1,{}]", "[]", "[3]"]).are(&["1", "{}", "dropped", "3"]);

    let input = [r#"{"to":"b"}"#, r#"{"to":"a"}"#, r#"{"to":"c"}"#];
    let rows = test(guest, &mode("route"), "--to a --to b", &input);
    let rows = rows.are(&[input[0], input[1], "failed: \"c\""]);
    assert_eq!([&rows[0]["topic"], &rows[1]["topic"]], [1, 0]);

    let expected = json!({
        "outcome": "written", "input": 0, "topic": 0, "key": "k", "value": null,
        "headers": [["h", "1"], ["h", null]], "timestamp": 5,
    });
    assert_eq!(test(guest, &mode("row"), "", &["x"]).0, [expected]);
}

fn prefixes(guest: &Path) {
    let value = |to: &str| json!({"to": to}).to_string();
    let line = |to: &str| json!({"headers": [["h", "1"]], "value": value(to)}).to_string();
    let input = ["e.x", "e.a", "f.y", "e.x y", "e.*", "c"].map(line);
    let options = "--json --to e.* --to e.a --to f.*";
    let rows = test(guest, &mode("route"), options, &lines(&input));
    let rows = rows.are(&[
        &value("e.x"),
        &value("e.a"),
        &value("f.y"),
        "failed: that is a topic name",
        "failed: names no topic",
        "failed: or with a prefix of that name",
    ]);
    let found = rows[..3]
        .iter()
        .map(|row| json!([row["topic"], row["name"], row["headers"]]));
    let expected = json!([
        [0, "e.x", [["h", "1"]]],
        [1, null, [["h", "1"]]],
        [2, "f.y", [["h", "1"]]]
    ]);
    assert_eq!(found.collect::<Value>(), expected);
}

fn state(guest: &Path) {
    let input = [
        record("é", 0, ""),
        record("b", 0, ""),
        record("é", 0, "!reject"),
        record("é", 0, ""),
        record("é", 1, ""),
    ];
    test(
        guest,
        &json!({"mode": "count", "faults": true}),
        "--json --state",
        &lines(&input),
    )
    .are(&[
        &count("é", 1),
        &count("b", 1),
        "failed: rejected on request",
        &count("é", 2),
        &count("é", 3),
    ]);
    test(guest, &mode("count"), "", &["x"]).are(&["failed: --state"]);

    let input = [
        record("a", 1000, "1"),
        record("a", 1099, "2"),
        record("a", 1101, "3"),
    ];
    test(
        guest,
        &json!({"mode": "dedup", "expire_ms": 100}),
        "--json --state",
        &lines(&input),
    )
    .are(&["1", "dropped", "3"]);

    let window =
        |start: i64, count: i64| json!({"key": "a", "start": start, "count": count}).to_string();
    test(
        guest,
        &json!({"mode": "window", "size_ms": 100}),
        "--json --state",
        &lines(&input),
    )
    .are(&[&window(1000, 1), &window(1000, 2), &window(1100, 1)]);
}

fn timers(guest: &Path) {
    let input = [
        record("a", 1000, ""),
        record("a", 1050, ""),
        record("b", 1200, ""),
    ];
    let first = r#"{"key":"a","start":1000,"end":1050,"count":2}"#;
    let second = r#"{"key":"b","start":1200,"end":1200,"count":1}"#;
    let settings = json!({"mode": "sessions", "gap_ms": 100});
    let rows = test(
        guest,
        &settings,
        "--json --state --advance-ms 99",
        &lines(&input),
    );
    assert_eq!(
        rows.are(&["dropped", "dropped", first, "dropped"])[2]["timestamp"],
        1150
    );
    test(
        guest,
        &settings,
        "--json --state --advance-ms 100",
        &lines(&input),
    )
    .are(&["dropped", "dropped", first, "dropped", second]);
}

/// All records are in one batch, so the SDK must notice the timers and expiries between them.
fn order(guest: &Path) {
    let quiet = |key: &str, count: usize| json!({"key": key, "quiet": count}).to_string();
    let input = [
        record("a", 1000, ""),
        record("a", 1099, ""),
        record("b", 1150, ""),
        // A failed record neither postpones the timer nor counts as the last change.
        record("a", 1198, "!reject"),
        record("a", 1199, ""),
        record("a", 1198, ""),
        record("a", 9000, ""),
    ];
    let settings = json!({"mode": "quiet", "gap_ms": 100, "expire_ms": 500, "faults": true});
    for options in ["--json --state", "--json --event-time"] {
        test(guest, &settings, options, &lines(&input)).are(&[
            &count("a", 1),
            &count("a", 2),
            &count("b", 1),
            "failed: rejected on request",
            &quiet("a", 2),
            &count("a", 3),
            &count("a", 4),
            &quiet("b", 1),
            &quiet("a", 4),
            &count("a", 1),
        ]);
    }

    let input = [r#"{"key":"k","value":null}"#, r#"{"value":{"id":"k"}}"#];
    let settings = json!({"mode": "quiet", "gap_ms": 100});
    test(guest, &settings, "--json --key-by id", &input).are(&["null", &count("k", 1)]);
    test(guest, &mode("count"), "--json --key-by id", &input[..1]).are(&["failed: tombstone"]);
}

fn tables(guest: &Path) {
    let table = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &table,
        [record("zoë", 0, r#"{"age":3}"#), record("7", 0, "true")].join("\n"),
    )
    .unwrap();
    let options = format!("--table users={}", table.path().display());
    let input = [r#"{"user":"zoë"}"#, r#"{"user":7}"#, r#"{"user":"x"}"#];
    test(guest, &mode("lookup"), &options, &input).are(&[
        r#"{"user":"zoë","found":{"age":3}}"#,
        r#"{"user":7,"found":true}"#,
        r#"{"user":"x","found":null}"#,
    ]);
    test(
        guest,
        &json!({"mode": "lookup", "table": "other"}),
        &options,
        &input[..1],
    )
    .are(&["failed: --table"]);
}

fn http(guest: &Path) {
    let origin = server::start();
    let run = |mode: &str, path: &str, options: &str, input: &[&str]| {
        let settings = json!({"mode": mode, "url": format!("{origin}{path}"), "token": "${env:MILLSTREAM_SECRET_TOKEN}"});
        test(
            guest,
            &settings,
            &format!("--allow-http {origin} {options}"),
            input,
        )
    };
    run("http", "/three", "", &["é", "missing", "c"]).are(&["é", "failed: status 404", "c"]);
    let keyed = ["a", "b", "c"].map(|key| record(key, 0, key));
    run("http", "/three", "--json", &lines(&keyed)).are(&["a", "b", "c"]);
    let versions = server::VERSIONS.map(|body| record(&body[..1], 0, body));
    run("http", "/ordered", "--json", &lines(&versions)).are(&server::VERSIONS);
    run("http", "/headers", "", &["x"]).are(&[r#"["Bearer hush-hush",true]"#]);
    run("poll", "/items", "--source --advance-ms 100", &[])
        .are(&["1", "2", "3", "dropped", "dropped"]);
    test(guest, &json!({"mode": "http", "url": origin}), "", &["x"]).are(&["failed: --allow-http"]);

    let input = [
        record("a", 0, ""),
        record("a", 0, "missing"),
        record("b", 0, ""),
        record("a", 0, ""),
        record("b", 0, ""),
    ];
    run("http-count", "/echo", "--json --state", &lines(&input)).are(&[
        &count("a", 1),
        "failed: 404",
        &count("b", 1),
        &count("a", 2),
        &count("b", 2),
    ]);
}

/// The short timeout outlasts the patience after which the node gives up a batch without one.
fn timeouts(guest: &Path) {
    let origin = server::start();
    let run = |timeout_ms: u64, input: &[&str]| {
        let settings =
            json!({"mode": "http", "url": format!("{origin}/ordered"), "timeout_ms": timeout_ms});
        test(guest, &settings, &format!("--allow-http {origin}"), input)
    };
    run(2000, &["down", "silent", "paused"]).are(&["fallback"; 3]);
    run(600_000, &["a1", "gzip 3", "gzip 8388609", "gzip?"]).are(&[
        "a1",
        "zzz",
        "failed: larger than 8388608",
        "failed: not valid gzip",
    ]);
}

fn faults(guest: &Path) {
    let input = ["", "!drop", "!trap", "!oom", "!big", ""].map(|value| record("a", 0, value));
    test(
        guest,
        &json!({"mode": "count", "faults": true}),
        "--json --state",
        &lines(&input),
    )
    .are(&[
        &count("a", 1),
        "dropped",
        "failed: trap",
        "failed: memory",
        "failed: state",
        &count("a", 2),
    ]);
    let input = [record("a", 0, "!loop"), record("a", 1, "x")];
    test(guest, &json!({"faults": true}), "--json", &lines(&input)).are(&["failed: CPU", "x"]);
}
