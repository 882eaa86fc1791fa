//! A column keeps its logical type and its JSON form through streams, views and tables.

use super::shop::{Shop, TIMEOUT, produce};
use millstream_e2e::{Node, eventually};
use serde_json::{Value, json};

const COLUMNS: &str = "id, price, doc, ids, raw, ratio, at";

fn captured_row(node: &Node) -> Value {
    let text = |kind: &str| json!({"type": ["string", "null"], "millstream.type": kind});
    let mut columns = json!({
        "id": {"type": "integer"}, "price": text("numeric"), "doc": text("json"), "raw": text("bytes"),
        "ids": {"type": "array", "items": text("uuid"), "millstream.compare": "uuid"},
        "ratio": {"type": ["number", "string"], "millstream.type": "float64"},
        "at": {"type": "string", "format": "date-time-local"},
    });
    columns["price"]["millstream.compare"] = json!("number");
    let row = json!({"id": 1, "price": "9.50", "doc": "{\"a\": 1}", "raw": "/wA=", "ratio": "NaN",
        "ids": ["a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"], "at": "2024-01-31T10:00:00.5"});
    node.ok(&["topic", "create", "t", "--partitions", "1"]);
    Shop(node).register("t-value", &json!({"type": "object", "properties": columns}));
    Shop(node).produce("t", &format!("1|{row}\n"));
    row
}

/// Returns the types that the schema of a topic names for some columns or their items.
fn types(node: &Node, topic: &str, columns: &str) -> String {
    let schema = node.ok(&["schema", "show", &format!("{topic}-value")]);
    let schema: Value = serde_json::from_str(&schema).unwrap();
    let name = |column: &str| {
        let property = &schema["properties"][column];
        let item = property.get("items").unwrap_or(property);
        item["millstream.type"].as_str().unwrap_or("-").to_owned()
    };
    Vec::from_iter(columns.split(", ").map(name)).join(" ")
}

#[test]
fn a_copied_column_keeps_its_type_and_its_json() {
    let node = Node::start(&[]);
    let shop = Shop(&node);
    let row = captured_row(&node);
    shop.sql(&format!(
        "CREATE MATERIALIZED VIEW packed WITH (format = 'avro') AS SELECT {COLUMNS} FROM t"
    ));
    for (noun, name, from) in [
        ("STREAM", "streamed", "t"),
        ("MATERIALIZED VIEW", "viewed", "latest(t)"),
        ("STREAM", "unpacked", "packed"),
        ("TABLE", "copied", "t"),
    ] {
        shop.sql(&format!(
            "CREATE {noun} {name} AS SELECT {COLUMNS} FROM {from}"
        ));
        node.ok(&["wait", name]);
        let written = node.ok(&["topic", "consume", name]);
        let written: Value = serde_json::from_str(&written).unwrap();
        assert_eq!(written, row, "{name}");
        assert_eq!(
            types(&node, name, COLUMNS),
            "- numeric json uuid bytes float64 -",
            "{name}"
        );
    }
}

#[test]
fn a_computed_column_has_the_type_of_all_its_values() {
    let node = Node::start(&[]);
    let shop = Shop(&node);
    captured_row(&node);
    shop.sql(
        "CREATE MATERIALIZED VIEW v AS SELECT at, raw, max(price) AS a, max(coalesce(price, '0')) AS b, \
         (array_agg(CASE WHEN id > 0 THEN doc ELSE NULL END))[1] AS c, max(ids[1]) AS d, max(price::text) AS e, \
         max(coalesce(ids[1]::text, 'none')) AS f, max(at::time) AS g, max(id::int) AS h FROM t GROUP BY 1, 2",
    );
    assert_eq!(
        types(&node, "v", "a, b, c, d, e, f, g, h"),
        "numeric numeric - uuid - - time int32"
    );
    shop.expect("SELECT pg_typeof(c) FROM v", &["jsonb"]);
    shop.expect(
        "SELECT a FROM v WHERE at = '2024-01-31 10:00:00.5' AND raw = '\\xff00'::bytea",
        &["9.50"],
    );
    shop.sql("CREATE TABLE own (id uuid, doc jsonb)");
    shop.sql("CREATE MATERIALIZED VIEW packed WITH (format = 'avro') AS SELECT * FROM own");
    shop.sql("CREATE STREAM unpacked AS SELECT * FROM packed");
    assert_eq!(types(&node, "unpacked", "id, doc"), "uuid json");
    // The older records of a replaced stream are no UUIDs.
    shop.sql("CREATE STREAM s AS SELECT 'x' AS a, price FROM t");
    node.ok(&["wait", "stream/s"]);
    shop.sql("CREATE OR REPLACE STREAM s AS SELECT ids[1] AS a, price FROM t");
    assert_eq!(types(&node, "s", "a, price"), "- numeric");
}

#[test]
fn a_wide_avro_decimal_is_a_number() {
    let node = Node::start(&[]);
    let shop = Shop(&node);
    let decimal = |name: &str, precision: u32| {
        let kind =
            json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": 1});
        json!({"name": name, "type": kind, "default": "\u{f}"})
    };
    let fields = [decimal("a", 65), decimal("b", 65), decimal("c", 9)];
    let record = |fields: &[Value]| json!({"type": "record", "name": "T", "fields": fields});
    node.ok(&["topic", "create", "t", "--partitions", "1"]);
    shop.register("t-value", &record(&fields[..1]));
    let least = format!("-{}.5", "9".repeat(60));
    let lines = ["9.5", "100", least.as_str()].map(|a| format!("1|{}\n", json!({"a": a})));
    shop.produce("t", &lines.concat());
    shop.register("t-value", &record(&fields));
    assert_eq!(shop.rows("SELECT b, c FROM t"), ["1.5,1.5"; 3]);
    shop.sql("CREATE MATERIALIZED VIEW v AS SELECT a FROM t");
    shop.expect("SELECT min(a), max(a) FROM v", &[format!("{least},100.0")]);
    assert_eq!(types(&node, "v", "a"), "numeric");
}

#[test]
fn a_stream_writes_no_record_that_its_schema_cannot_read() {
    let node = Node::start(&[]);
    let shop = Shop(&node);
    let stream = "CREATE OR REPLACE STREAM s AS SELECT idle FROM t";
    node.ok(&["topic", "create", "t", "--partitions", "1"]);
    shop.produce("t", "1|{\"idle\": 100}\n");
    node.ok(&["schema", "infer", "t", "--register"]);
    shop.sql(stream);
    let stops = |words: &str| {
        eventually(words, TIMEOUT, || {
            node.ok(&["stream", "describe", "s"])
                .contains(words)
                .then_some(())
        });
    };
    node.ok(&["wait"]);
    assert!(produce(&node.http, &["t", "--raw"], "1|{\"idle\": 12.5}\n"));
    stops("widens the field");
    node.ok(&["schema", "infer", "t", "--register"]);
    let _ = node.run(&["stream", "resume", "s"]);
    stops("repeat the stream");
    shop.sql(stream);
    shop.expect("SELECT sum(idle) FROM s", &["112.5"]);
}
