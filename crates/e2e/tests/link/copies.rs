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

    assert!(node.ok(&["topic", "describe", "t"]).contains("read-only"));
    for command in [
        &["topic", "empty", "t", "--yes"][..],
        &["topic", "alter", "t", "--partitions", "2"],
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

    promote(&node, &json!({"force": true}));
    assert_eq!(
        get(&node, "/v1/topics/t")["link"],
        json!({"name": "old", "state": "promoted", "promoted_at": [4]})
    );
    sql(&node, "INSERT INTO t (t) VALUES (9)");
    until_rows(&node, "SELECT n FROM v", "n\n12\n");
    assert!(register(&node, "t-value", "more")["id"].is_i64());
    call(&node, "DELETE", "/v1/connectors/old", &Value::Null);
    assert_eq!(get(&node, "/v1/topics/t")["link"], Value::Null);
}
