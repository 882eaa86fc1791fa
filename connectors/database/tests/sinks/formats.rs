//! Avro, Protobuf, new versions of schemas, and Debezium's envelopes.

use crate::rig::{Rig, assert_has, either};
use millstream_schema::SchemaType;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn protobuf_keeps_its_types() {
    let rig = Rig::new();
    rig.compacted("t").await;
    let key = rig.encoder(
        "t-key",
        SchemaType::Protobuf,
        "syntax = 'proto3'; message K { int32 id = 1; }",
    );
    let value = rig.encoder(
        "t-value",
        SchemaType::Protobuf,
        "syntax = 'proto3'; import 'google/protobuf/timestamp.proto';
         message V { uint64 n = 1; bytes raw = 2; google.protobuf.Timestamp seen = 3; }",
    );
    let row = r#"{"n":18446744073709551615,"raw":"AP8=","seen":"2024-06-15T12:00:00Z"}"#;
    rig.produce("t", &[(key("{}"), value(row))]).await;
    rig.deploy(json!({}), json!({})).await;
    rig.settle("t").await;
    let raw = either("upper(encode(raw, 'hex'))", "hex(raw)");
    assert_eq!(
        rig.sql(&format!(
            "SELECT id, n, {raw}, extract(month FROM seen) FROM t"
        )),
        "0|18446744073709551615|00FF|6"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn avro_keeps_its_types_across_versions() {
    let rig = Rig::new();
    rig.compacted("t").await;
    let key = rig.avro(
        "t-key",
        r#"{"type":"record","name":"K","fields":[{"name":"id","type":"int"}]}"#,
    );
    let record = |fields: &str| format!(r#"{{"type":"record","name":"V","fields":[{fields}]}}"#);
    let first = rig.avro(
        "t-value",
        &record(
            r#"{"name":"n","type":"int"},{"name":"raw","type":"bytes"},
               {"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}},
               {"name":"day","type":["null",{"type":"int","logicalType":"date"}]},
               {"name":"seen","type":{"type":"long","logicalType":"local-timestamp-millis"}}"#,
        ),
    );
    let row = r#"{"n":1,"raw":"\u0000\u00ff","price":"-12.5","day":19753,"seen":1001}"#;
    rig.produce("t", &[(key(r#"{"id":1}"#), first(row))]).await;
    rig.deploy(json!({}), json!({})).await;
    rig.settle("t").await;
    let second = rig.avro("t-value", &record(r#"{"name":"n","type":"long"},{"name":"tags","type":{"type":"array","items":"string"}}"#));
    let records = [
        (key(r#"{"id":2}"#), first(row)),
        (
            key(r#"{"id":3}"#),
            second(r#"{"n":5000000000,"tags":["a b"]}"#),
        ),
        (key(r#"{"id":2}"#), Vec::new()),
    ];
    rig.produce("t", &records).await;
    rig.settle("t").await;
    let columns = either(
        "id integer, n bigint, raw bytea, price numeric(9,2), day date, seen timestamp(3) without time zone, tags text[]",
        "id int, n bigint, raw longblob, price decimal(9,2), day date, seen datetime(3), tags ",
    );
    assert_has(&rig.columns("t"), &[columns]);
    let raw = either("upper(encode(raw, 'hex'))", "hex(raw)");
    let tag = either("tags[1]", "json_unquote(json_extract(tags, '$[0]'))");
    assert_eq!(
        rig.sql(&format!(
            "SELECT id, n, {raw}, price, day, seen, {tag} FROM t ORDER BY id"
        )),
        "1|1|00FF|-12.50|2024-01-31|1970-01-01 00:00:01.001|NULL;3|5000000000|NULL|NULL|NULL|NULL|a b"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unchanged_large_value_of_debezium_is_kept() {
    let rig = Rig::new();
    let change = |id: u32, op: &str, body: &str, n: u32| {
        let row = format!(r#"{{"id":{id},"body":"{body}","n":{n}}}"#);
        let (before, after) = if op == "d" {
            (row.as_str(), "null")
        } else {
            ("null", row.as_str())
        };
        let value = format!(r#"{{"before":{before},"after":{after},"source":{{}},"op":"{op}"}}"#);
        (format!(r#"{{"id":{id}}}"#), value)
    };
    let unchanged = "__debezium_unavailable_value";
    rig.produce(
        "t",
        &[
            change(1, "r", "one", 0),
            change(2, "c", "two", 0),
            change(2, "u", unchanged, 1),
            change(3, "c", "three", 0),
        ],
    )
    .await;
    rig.deploy(json!({}), json!({})).await;
    rig.settle("t").await;
    rig.produce("t", &[change(1, "u", unchanged, 2), change(3, "d", "", 0)])
        .await;
    rig.settle("t").await;
    assert_eq!(rig.sql("SELECT * FROM t ORDER BY id"), "1|one|2;2|two|1");
}

#[tokio::test(flavor = "multi_thread")]
async fn records_of_kafka_connect_carry_their_schema() {
    let rig = Rig::new();
    let id = json!({"field": "id", "type": "int32", "optional": false});
    let price = json!({"field": "price", "type": "bytes", "name": "org.apache.kafka.connect.data.Decimal",
        "parameters": {"scale": "2", "connect.decimal.precision": "10"}});
    let day = json!({"field": "day", "type": "int32", "name": "io.debezium.time.Date"});
    let row = |name: &str| json!({"field": name, "type": "struct", "fields": [id, price, day]});
    let envelope = json!([row("before"), row("after"), {"field": "source"}, {"field": "op"}]);
    let wrap = |fields, payload| {
        format!(r#"{{"schema":{{"type":"struct","fields":{fields}}},"payload":{payload}}}"#)
    };
    let after = json!({"before": null, "after": {"id": 1, "price": "BNI=", "day": 1}, "source": {}, "op": "c"});
    rig.produce(
        "t",
        &[(wrap(json!([id]), json!({"id": 1})), wrap(envelope, after))],
    )
    .await;
    rig.deploy(json!({}), json!({})).await;
    rig.settle("t").await;
    assert_eq!(rig.sql("SELECT * FROM t"), "1|12.34|1970-01-02");
}
