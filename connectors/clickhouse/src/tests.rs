//! The sink against ClickHouse's HTTP server.

use crate::ClickHouseSink;
use crate::testing::ClickHouse;
use millstream_connect::ConnectorTypes;
use millstream_connect::testing::{Process, check_sink, key, merged};
use millstream_schema::{SchemaType, value_subject};
use millstream_task::{ResetTo, State};
use serde_json::{Map, Value, json};

const OWN: &str = "_row_id String, _row_version UInt64, _row_deleted UInt8) ENGINE = ReplacingMergeTree(_row_version, _row_deleted) ORDER BY _row_id SETTINGS fsync_after_insert = 1, fsync_part_directory = 1, min_rows_to_fsync_after_merge = 1";

fn types() -> ConnectorTypes {
    ConnectorTypes::default().with_sink(ClickHouseSink)
}

/// A server, and a node with the compacted topic `t`.
fn start() -> (ClickHouse, Process) {
    let process = Process::start(types());
    process.block_on(process.node.create_topic("t", 1, true));
    (ClickHouse::start(), process)
}

fn spec(server: &ClickHouse, more: Value) -> Value {
    let settings = merged(server.settings(), more);
    json!({"type": "clickhouse", "topics": ["t"], "on_error": "dead-letter", "settings": settings})
}

fn write(process: &Process, records: &[(&str, &str)]) {
    process.produce("t", records);
    process.until_committed("t");
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in: {text}");
}

#[test]
#[ignore = "starts ClickHouse"]
fn the_sink_conforms_with_clickhouse() {
    check_sink(types, &mut ClickHouse::start());
}

#[test]
#[ignore = "starts ClickHouse"]
fn a_created_table_syncs_inserts_and_merges_with_clickhouse() {
    let (server, process) = start();
    process.deploy(spec(&server, json!({})));
    write(&process, &[("a", r#"{"n":1}"#)]);
    let engine = server.query("SELECT engine_full FROM system.tables WHERE name = 't'");
    assert_has(&engine, "fsync_after_insert = 1");
    assert_has(&engine, "fsync_part_directory = 1");
    assert_has(&engine, "min_rows_to_fsync_after_merge = 1");
}

#[test]
#[ignore = "starts ClickHouse"]
fn declared_types_keep_their_values_with_clickhouse() {
    let (server, process) = start();
    let columns = [
        ("int64", "-9223372036854775808", "-9223372036854775808"),
        ("float64", r#""-Infinity""#, "-inf"),
        ("float32", r#""NaN""#, "nan"),
        ("boolean", "true", "true"),
        ("numeric", r#""1.10""#, "1.1"),
        ("bytes", r#""w6kiCg==""#, "é\"\\n"),
        ("date", r#""9999-12-31""#, "9999-12-31"),
        (
            "timestamptz",
            r#""1969-12-31T23:59:59.5Z""#,
            "1969-12-31 23:59:59.500000",
        ),
        ("text", "null", r"\N"),
    ];
    let property = |kind: &str| (kind.to_owned(), json!({"millstream.type": kind}));
    let properties = Map::from_iter(columns.map(|it| property(it.0)));
    let schema = json!({"type": "object", "properties": properties}).to_string();
    let schemas = &process.node.schemas;
    schemas
        .register(&value_subject("t"), SchemaType::Json, &schema, &[])
        .unwrap();
    process.deploy(spec(&server, json!({"table": "shop.{topic}"})));
    let members = columns.map(|(name, json, _)| format!("\"{name}\":{json}"));
    write(
        &process,
        &[(r#"{"id":1}"#, &format!("{{{}}}", members.join(",")))],
    );
    assert_eq!(process.node.dead_letters(), []);
    let names = columns.map(|it| it.0).join(", ");
    let stored = server.query(&format!("SELECT {names} FROM shop.t FINAL WHERE id = 1"));
    assert_eq!(stored, columns.map(|it| it.2).join("\t"));
}

#[test]
#[ignore = "starts ClickHouse"]
fn no_value_changes_in_silence_with_clickhouse() {
    let (server, process) = start();
    server.query(&format!(
        "CREATE TABLE t (n UInt8, e Nullable(Enum8('a' = 1)), {OWN}"
    ));
    process.deploy(spec(&server, json!({})));
    let wide = Map::from_iter((0..1_000).map(|at| (format!("c{at}"), json!(1))));
    let wide = Value::from(wide).to_string();
    let records = [
        ("a", r#"{"n":300}"#),
        ("b", r#"{"n":null}"#),
        ("c", "{}"),
        ("d", r#"{"n":1,"e":"b"}"#),
        ("e", r#"{"n":1,"_row_deleted":1}"#),
        ("f", wide.as_str()),
        ("g", r#"{"n":255,"_id":"x","a`b\\":{"c":1}}"#),
    ];
    write(&process, &records);
    let letters = process.node.dead_letters();
    let parts = [
        "0 to 255",
        "Nullable(UInt8)",
        "missing",
        "enum",
        "reserved",
        "1000 columns",
    ];
    assert_eq!(letters.len(), parts.len(), "{letters:?}");
    for ((_, reason), part) in letters.iter().zip(parts) {
        assert_has(reason, part);
    }
    let stored = server.query(r"SELECT _key, n, _id, `a\`b\\` FROM t FINAL");
    assert_eq!(stored, "g\t255\tx\t{\"c\":1}");
    // The remedy works as it is printed, while the sink runs.
    server.query(letters[0].1.split_once("or run ").unwrap().1);
    write(&process, &[("a", r#"{"n":300}"#), ("g", "")]);
    assert_eq!(server.query("SELECT _key, n FROM t FINAL"), "a\t300");
}

#[test]
#[ignore = "starts ClickHouse"]
fn integers_become_floats_only_without_loss_with_clickhouse() {
    let (server, process) = start();
    process.deploy(spec(&server, json!({})));
    write(&process, &[("a", r#"{"price":10,"n":9007199254740993}"#)]);
    write(
        &process,
        &[("b", r#"{"price":10.5}"#), ("c", r#"{"n":0.5}"#)],
    );
    let stored = server.query("SELECT sum(price), sum(n) FROM t FINAL");
    assert_eq!(stored, "20.5\t9007199254740993");
    assert_eq!(process.node.dead_letters().len(), 1);
}

#[test]
#[ignore = "starts ClickHouse"]
fn a_text_does_not_become_another_number_with_clickhouse() {
    let (server, process) = start();
    process.deploy(spec(&server, json!({})));
    write(
        &process,
        &[("a", r#"{"zip":1}"#), ("b", r#"{"zip":"012"}"#)],
    );
    server.query(
        process.node.dead_letters()[0]
            .1
            .split_once("or run ")
            .unwrap()
            .1,
    );
    write(&process, &[("b", r#"{"zip":"012"}"#)]);
    assert_eq!(
        server.query("SELECT zip FROM t FINAL ORDER BY zip"),
        "012\n1"
    );
}

#[test]
#[ignore = "starts ClickHouse"]
fn a_dropped_table_and_another_table_are_noticed_with_clickhouse() {
    let (server, process) = start();
    process.deploy(spec(&server, json!({})));
    write(&process, &[("a", r#"{"n":1}"#)]);
    server.query("DROP TABLE t SYNC");
    process.produce("t", &[("b", r#"{"n":2}"#)]);
    process.until_stopped("table t is not the one");
    process.deploy(spec(&server, json!({"table": "other"})));
    process.until_stopped("table other is not the one");
}

#[test]
#[ignore = "starts ClickHouse"]
fn a_reset_keeps_the_ids_with_clickhouse() {
    let (server, process) = start();
    process.deploy(spec(&server, json!({})));
    write(&process, &[(r#"{"id":1}"#, r#"{"n":1}"#)]);
    process.produce("t", &[(r#"{"x":2}"#, r#"{"n":1}"#)]);
    process.until_stopped("other fields or types");
    process.accept();
    process.until_committed("t");
    let (host, connector) = (process.host(), key());
    let reset = host.reset(&connector, ResetTo::Latest);
    process.block_on(reset).unwrap();
    write(&process, &[(r#"{"x":2}"#, r#"{"n":2}"#)]);
    assert_eq!(server.query("SELECT n FROM t FINAL WHERE x = 2"), "2");
}

#[test]
#[ignore = "starts ClickHouse"]
fn versions_grow_after_a_clock_that_was_ahead_with_clickhouse() {
    let (server, process) = start();
    server.query("CREATE DATABASE shop");
    server.query(&format!("CREATE TABLE shop.t (n Int64, {OWN}"));
    server.query("INSERT INTO shop.t VALUES (1, 'a', 9000000000000000, 0)");
    process.deploy(spec(&server, json!({"table": "shop.t"})));
    process.until_stopped("another writer");
    process.accept();
    write(&process, &[("a", r#"{"n":2}"#)]);
    assert_eq!(server.query("SELECT n FROM shop.t FINAL"), "2");
    assert_eq!(process.warnings(), "");
    server.query("DROP TABLE shop.t SYNC");
    process.produce("t", &[("b", r#"{"n":3}"#)]);
    process.until_stopped("connector snapshot c");
}

#[test]
#[ignore = "starts ClickHouse"]
fn a_wrong_password_and_a_read_only_user_are_reported_with_clickhouse() {
    let (server, process) = start();
    let probe = |login| process.probe(&spec(&server, login));
    assert_eq!(probe(json!({})), "");
    let wrong = probe(json!({"password": "wrong"}));
    assert_has(&wrong, "correct `user` and `password`");
    assert_has(&probe(json!({"user": "readonly"})), "the user is read-only");
}

#[test]
#[ignore = "starts ClickHouse"]
fn a_missing_grant_stops_the_sink_and_loses_no_row_with_clickhouse() {
    let (server, process) = start();
    server.query(&format!("CREATE TABLE t (_key String, n Int64, {OWN}"));
    process.deploy(spec(&server, json!({"user": "reader"})));
    process.produce("t", &[("a", r#"{"n":1}"#)]);
    assert_has(&process.until_error(State::Failed), "the grant INSERT");
    process.deploy(spec(&server, json!({})));
    process.until_committed("t");
    assert_eq!(server.query("SELECT n FROM t FINAL"), "1");
}

#[test]
#[ignore = "starts ClickHouse"]
fn a_table_without_syncs_is_refused_and_another_engine_is_reported_with_clickhouse() {
    let (server, process) = start();
    server.query("CREATE TABLE t (n Int64) ENGINE = MergeTree ORDER BY n");
    let spec = spec(&server, json!({"alter_table": false}));
    assert_has(&process.probe(&spec), "Error: table t does not sync");
    process.deploy(spec.clone());
    process.produce("t", &[("a", r#"{"n":1,"other":2}"#)]);
    let error = process.until_error(State::Failed);
    assert_eq!(server.query("SELECT count() FROM t"), "0");
    let (_, advice) = error.split_once("; run ").unwrap();
    server.query(advice.split_once(", and restart").unwrap().0);
    assert_has(
        &process.probe(&spec),
        "Warning: table t has the engine MergeTree",
    );
    process.deploy(spec);
    write(&process, &[("b", "")]);
    assert_eq!(server.query("SELECT * FROM t"), "1");
    assert_has(&process.warnings(), "engine MergeTree");
    assert_has(&process.node.dead_letters()[0].1, "no column _row_deleted");
}

#[test]
#[ignore = "starts ClickHouse"]
fn small_inserts_wait_and_too_many_parts_are_retried_with_clickhouse() {
    let (server, process) = start();
    server.query(&format!(
        "CREATE TABLE t (n Int64, {OWN}, parts_to_throw_insert = 2"
    ));
    server.query("SYSTEM STOP MERGES t");
    process.deploy(spec(&server, json!({"interval_ms": 500})));
    write(&process, &[("a", r#"{"n":1}"#)]);
    write(&process, &[("b", r#"{"n":2}"#)]);
    process.produce("t", &[("c", r#"{"n":3}"#)]);
    assert_has(&process.until_error(State::Retrying), "Too many parts");
    server.query("ALTER TABLE t MODIFY SETTING parts_to_throw_insert = 100");
    process.until_committed("t");
    let span = "SELECT sum(n), max(_row_version) - min(_row_version) >= 500000 FROM t";
    assert_eq!(server.query(span), "6\t1");
}

#[test]
#[ignore = "starts ClickHouse"]
fn a_lost_column_and_a_ttl_are_reported_with_clickhouse() {
    let (server, process) = start();
    process.deploy(spec(&server, json!({})));
    write(&process, &[("a", r#"{"n":1}"#)]);
    server.query("ALTER TABLE t DROP COLUMN n");
    process.produce("t", &[("b", r#"{"n":2}"#)]);
    process.until_stopped("lost the columns (n)");
    process.snapshot(false).unwrap();
    process.until_committed("t");
    assert_eq!(server.query("SELECT sum(n) FROM t FINAL"), "3");
    assert_eq!(process.warnings(), "");
    server.query("ALTER TABLE t ADD COLUMN at DateTime DEFAULT now()");
    server.query("ALTER TABLE t MODIFY TTL at + INTERVAL 1 DAY");
    assert_has(&process.probe(&spec(&server, json!({}))), "has a TTL");
    write(&process, &[("a", "")]);
    assert_has(&process.warnings(), "has a TTL");
}

#[test]
fn a_malformed_url_does_not_show_its_password() {
    let process = Process::start(types());
    for (url, expected) in [
        ("http://u:hunter#2@h:1", "# as %23"),
        ("http://u:123#4@h", "# as %23"),
        ("u:hunter@h", "settings.url: expected a URL"),
    ] {
        let spec = json!({"type": "clickhouse", "topics": ["t"], "settings": {"url": url}});
        let error = process.block_on(process.host().deploy(key(), spec));
        let message = error.unwrap_err().message;
        assert_has(&message, expected);
        assert!(!message.contains("hunter"), "{message}");
    }
}

/// Registers a schema with these fields and logical types. A number is the scale of a decimal.
fn register(process: &Process, topic: &str, columns: &[(&str, &str)]) {
    let fields = columns.iter().map(|(name, kind)| {
        let mut property = json!({"type": "string", "millstream.type": kind});
        if let Ok(scale) = kind.parse::<u32>() {
            property = json!({"type": "number", "millstream.decimal": [2 * scale, scale]});
        }
        ((*name).to_owned(), property)
    });
    let schema = json!({"type": "object", "properties": serde_json::Map::from_iter(fields)});
    let schemas = &process.node.schemas;
    schemas
        .register(
            &value_subject(topic),
            SchemaType::Json,
            &schema.to_string(),
            &[],
        )
        .unwrap();
}

#[test]
#[ignore = "starts ClickHouse"]
fn columns_follow_new_types_or_warn_with_clickhouse() {
    let (server, process) = start();
    register(
        &process,
        "t",
        &[("n", "text"), ("zip", "text"), ("d", "1"), ("p", "numeric")],
    );
    process.deploy(spec(&server, json!({})));
    write(
        &process,
        &[("a", r#"{"n":"9","zip":"007","d":1.5,"p":"9.5"}"#)],
    );
    assert_eq!(process.warnings(), "");
    register(
        &process,
        "t",
        &[
            ("n", "int64"),
            ("zip", "int64"),
            ("d", "3"),
            ("p", "numeric"),
        ],
    );
    write(
        &process,
        &[
            ("b", r#"{"n":100,"zip":8,"d":100.125,"p":"100"}"#),
            ("c", r#"{"p":"NaN"}"#),
            ("e", r#"{"p":"100.999999999999999999999"}"#),
        ],
    );
    let stored = server.query("SELECT max(n), min(zip), sum(d), max(p) FROM t FINAL");
    assert_eq!(stored, "100\t007\t101.625\t100");
    assert_has(
        &process.warnings(),
        "column zip is Nullable(String), but the topic has int64",
    );
    let letters = process.node.dead_letters();
    assert_has(&letters[0].1, r#"field "p" is "NaN""#);
    assert_has(&letters[1].1, "need not round");
    for (kind, zone) in [("text", ""), ("bytes", "+02:00")] {
        register(&process, "t", &[("b", kind)]);
        let row = format!(r#"{{"b":"AP8=","at":"2024-01-31T10:00:00{zone}"}}"#);
        write(&process, &[("d", row.as_str())]);
        for part in ["column b gets base64", "without a zone in column at,"] {
            assert_eq!(process.warnings().contains(part), kind == "bytes", "{part}");
        }
    }
}

#[test]
#[ignore = "starts ClickHouse"]
fn only_a_new_table_gets_origins_and_decimals_with_clickhouse() {
    let server = ClickHouse::start();
    // A sink without metadata columns has made this table, while the fields were text.
    server.query(&format!("CREATE TABLE old (p Nullable(String), b Nullable(String), {OWN} COMMENT 'created by Millstream at 1'"));
    let process = Process::start(types());
    for topic in ["old", "new"] {
        process.block_on(process.node.create_topic(topic, 1, false));
        register(&process, topic, &[("p", "numeric"), ("b", "bytes")]);
        process.produce(topic, &[("sensors/hall", r#"{"p":"9.50","b":"AP8="}"#)]);
    }
    process.deploy(merged(
        spec(&server, json!({})),
        json!({"topics": ["old", "new"]}),
    ));
    process.until_committed("old");
    process.until_committed("new");
    assert_eq!(
        server.query("SELECT * EXCEPT '_row_' FROM old"),
        "9.50\tAP8="
    );
    assert_has(
        &process.warnings(),
        "table old compares values as another type: column p",
    );
    let stored = server.query("SELECT p, hex(b), _key, toYear(_timestamp) >= 1970 FROM new");
    assert_eq!(stored, "9.5\t00FF\tsensors/hall\t1");
}

#[test]
#[ignore = "starts ClickHouse"]
fn a_field_without_a_type_gets_no_column_with_clickhouse() {
    let (server, process) = start();
    let schema = r#"{"type":"object","properties":{"n":{"type":"null"}}}"#;
    let schemas = &process.node.schemas;
    schemas
        .register("t-value", SchemaType::Json, schema, &[])
        .unwrap();
    process.deploy(spec(&server, json!({})));
    write(&process, &[("a", r#"{"n":null}"#)]);
    assert_eq!(server.query("SELECT * EXCEPT '_row_' FROM t"), "a");
}
