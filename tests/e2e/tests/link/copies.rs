//! Copies of topics and subjects: readers get the source's records, and only the link writes.

use super::{TIMEOUT, assert_has, call, create, get, promote, row, script, until};
use millstream_e2e::{Node, eventually};
use serde_json::{Value, json};

fn register(node: &Node, subject: &str, field: &str) -> Value {
    let fields = json!([{"name": field, "type": "long", "default": 0}]);
    let schema = json!({"type": "record", "name": "R", "fields": fields});
    let path = format!("/subjects/{subject}/versions");
    call(node, "POST", &path, &json!({"schema": schema.to_string()}))
}

fn sql(node: &Node, statement: &str) -> String {
    node.ok(&["sql", "-o", "csv", "-c", statement])
}

fn until_rows(node: &Node, query: &str, expected: &str) {
    eventually(&format!("{query} gives {expected:?}"), TIMEOUT, || {
        let rows = node.run_if_alive(&["sql", "-o", "csv", "-c", query])?;
        (rows == expected).then_some(())
    });
}

#[test]
fn a_copy_is_read_only_until_its_promotion() {
    let source = Node::start(&[]);
    let node = Node::start(&[]);
    // The id 1 means different schemas in the two clusters.
    assert_eq!(register(&node, "own", "own")["id"], 1);
    for (topic, record) in [("clash", "000000000102"), ("t", "000000000202")] {
        source.ok(&["topic", "create", topic, "--partitions", "1"]);
        register(&source, &format!("{topic}-value"), topic);
        script(&["produce", &source.kafka, topic, record]);
    }
    call(&source, "PUT", "/config", &json!({"compatibility": "NONE"}));
    // An aborted record and its marker.
    script(&["intrude", &source.kafka, "t"]);
    let registry = format!("http://{}", source.http.trim_start_matches("http://"));
    let settings = json!({"url": source.kafka, "topics": ["*"], "registry": registry});
    create(&node, &settings);
    let link = until(&node, "one topic is copied, and one waits", |link| {
        let reason = row(link, "topic", "clash")["reason"].to_string();
        row(link, "topic", "t")["lag"] == 0 && reason.contains("belongs to another schema")
    });
    assert_has(&link["warnings"], &["'clash-value' was not imported"]);
    let end = |topic: &str| {
        let topic = get(&node, &format!("/v1/topics/{topic}"));
        topic["partition_details"][0]["high_watermark"].clone()
    };
    assert_eq!((end("clash"), end("t")), (json!(0), json!(3)));

    commands_refuse_the_copy(&node);
    assert!(script(&["intrude", &node.kafka, "t"])[0]["error"].is_string());
    assert_eq!(end("t"), 3, "a marker has taken an offset");
    let deleted = call(&node, "DELETE", "/v1/connectors/old", &Value::Null);
    assert_has(&deleted, &["still copies", "link promote old"]);
    assert_has(&register(&node, "t-value", "more"), &["read-only copy"]);
    assert_eq!(register(&node, "new", "new")["id"], 1_000_000_000);

    sql(
        &node,
        "CREATE MATERIALIZED VIEW v AS SELECT sum(t) AS n FROM t",
    );
    script(&["produce", &source.kafka, "t", "000000000204"]);
    until_rows(&node, "SELECT n FROM v", "n\n3\n");
    until_rows(&node, "SELECT count(*) AS n FROM t", "n\n2\n");

    subjects_follow_the_source(&source, &node);

    promote(&node, &json!({"force": true}));
    assert_eq!(
        get(&node, "/v1/topics/t")["link"],
        json!({"name": "old", "state": "promoted", "promoted_at": [5]})
    );
    sql(&node, "INSERT INTO t (t) VALUES (9)");
    until_rows(&node, "SELECT n FROM v", "n\n12\n");
    assert!(register(&node, "t-value", "more")["id"].is_i64());
    no_copy_follows_the_move(&source, &node);
    call(&node, "DELETE", "/v1/connectors/old", &Value::Null);
    assert_eq!(get(&node, "/v1/topics/t")["link"], Value::Null);
}

fn commands_refuse_the_copy(node: &Node) {
    assert!(node.ok(&["topic", "describe", "t"]).contains("read-only"));
    for command in [
        &["topic", "empty", "t", "--yes"][..],
        &["topic", "alter", "t", "--partitions", "2"],
        &["topic", "alter", "t", "-c", "retention.ms=1"],
        &[
            "topic",
            "alter",
            "t",
            "-c",
            "retention.ms=1",
            "--brokers",
            &node.kafka,
        ],
        &[
            "topic",
            "alter",
            "t",
            "--partitions",
            "2",
            "--brokers",
            &node.kafka,
        ],
        &["sql", "-c", "INSERT INTO t (t) VALUES (9)"],
    ] {
        let error = node.fails(command);
        assert!(error.contains("link promote old t"), "{command:?}: {error}");
    }
}

fn subjects_follow_the_source(source: &Node, node: &Node) {
    assert_eq!(get(node, "/config")["compatibilityLevel"], "BACKWARD");
    assert_eq!(get(node, "/config/t-value")["compatibilityLevel"], "NONE");
    let folder = node.folder().join("exported");
    node.ok(&["export", folder.to_str().unwrap()]);
    let manifest = std::fs::read_to_string(folder.join("project.toml")).unwrap();
    assert!(
        manifest.contains("[connector.old]") && !manifest.contains("[topic.t]"),
        "{manifest}"
    );
    let is_exported = |name: &str| folder.join(format!("schemas/{name}.avsc")).exists();
    assert!(is_exported("own") && !is_exported("t-value"));

    // The source gives the number of a version to another schema.
    let old = get(source, "/schemas/ids/2");
    for path in ["/subjects/t-value", "/subjects/t-value?permanent=true"] {
        call(source, "DELETE", path, &Value::Null);
    }
    let fields = json!([{"name": "t", "type": "long", "default": 1}]);
    let schema = json!({"type": "record", "name": "R", "fields": fields});
    let body = json!({"schema": schema.to_string()});
    let id = &call(source, "POST", "/subjects/t-value/versions", &body)["id"];
    let record = format!("00{:08x}00", id.as_i64().unwrap());
    script(&["produce", &source.kafka, "t", &record]);
    until_rows(node, "SELECT count(*) AS n FROM t", "n\n3\n");
    assert_eq!(get(node, "/subjects/t-value/versions/latest")["id"], *id);
    assert_eq!(get(node, "/schemas/ids/2"), old);
}

/// A new copy would make the subjects read-only again.
fn no_copy_follows_the_move(source: &Node, node: &Node) {
    source.ok(&["topic", "create", "stray"]);
    call(node, "DELETE", "/v1/topics/clash", &Value::Null);
    // A promotion starts with a round over the topics.
    assert_has(
        &promote(node, &json!({}))["warnings"],
        &["then deleted here", "move has ended"],
    );
    for name in ["clash", "stray"] {
        assert!(get(node, &format!("/v1/topics/{name}"))["partitions"].is_null());
    }
}
