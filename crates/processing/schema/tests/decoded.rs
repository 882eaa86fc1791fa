//! The JSON that functions get: Avro's schema resolution, and its types in the SDKs' languages.

use millstream_schema::{JsonForm, Language, MemorySchemas, Schema, SchemaType, generate_types};
use serde_json::{Value, json};

fn schema(schema_type: SchemaType, text: &str) -> Schema {
    Schema::parse(schema_type, text, &[], &MemorySchemas::new()).unwrap()
}

fn avro(fields: &Value) -> JsonForm {
    let record = json!({"type": "record", "name": "R", "fields": fields});
    JsonForm::new(schema(SchemaType::Avro, &record.to_string())).unwrap()
}

#[test]
fn avro_is_resolved_to_the_readers_form() {
    let writer = avro(&json!([
        {"name": "gone", "type": "string"},
        {"name": "old", "type": {"type": "array", "items": "int"}},
        {"name": "u", "type": ["null", "string"]},
        {"name": "e", "type": {"type": "enum", "name": "E", "symbols": ["A", "B"]}}]));
    let reader = avro(&json!([
        {"name": "e", "type": {"type": "enum", "name": "E", "symbols": ["A"], "default": "A"}},
        {"name": "new", "aliases": ["old"], "type": {"type": "array", "items": ["null", "long"]}},
        {"name": "u", "type": ["bytes", "string"]},
        {"name": "d", "default": "\u{5}", "type": {"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2}}]));
    let payload = writer
        .encode(br#"{"gone":"x","old":[1],"u":"y","e":"B"}"#)
        .unwrap();
    let json = writer.decode_for(&reader, &payload).unwrap();
    assert_eq!(
        String::from_utf8_lossy(&json),
        r#"{"new":[1],"u":{"string":"y"},"e":"A","d":"0.05"}"#
    );
    let strict = avro(&json!([{"name": "must", "type": "int"}]));
    let error = writer.decode_for(&strict, &payload).unwrap_err();
    assert!(
        error.to_string().contains(r#""must": the record lacks it"#),
        "{error}"
    );
}

#[test]
fn all_kinds_of_schemas_give_the_same_types() {
    let home =
        json!({"type": "record", "name": "Home", "fields": [{"name": "for", "type": "string"}]});
    let record = avro(&json!([
        {"name": "userIds", "type": {"type": "array", "items": "long"}},
        {"name": "home", "type": ["null", home]}]));
    let protobuf = "syntax = 'proto3'; message R { repeated int64 userIds = 1; Home home = 2; } message Home { string for = 1; }";
    let json = r#"{"type":"object","required":["userIds","home"],"properties":{
        "userIds":{"type":"array","items":{"type":"integer"}},
        "home":{"type":["object","null"],"required":["for"],"properties":{"for":{"type":"string"}}}}}"#;
    for (language, lines) in [
        (
            Language::Rust,
            ["pub for_: String,", "pub user_ids: Vec<i64>,"],
        ),
        (
            Language::TypeScript,
            ["interface Event {", "home: Home | null;"],
        ),
        (Language::Python, ["\"for\": str,", "userIds: list[int]"]),
        (
            Language::Go,
            ["type Home struct", "[]int64 `json:\"userIds\"`"],
        ),
    ] {
        let text = generate_types(record.schema(), language, "Event");
        assert!(lines.iter().all(|line| text.contains(line)), "{text}");
        for other in [
            schema(SchemaType::Protobuf, protobuf),
            schema(SchemaType::Json, json),
        ] {
            assert_eq!(generate_types(&other, language, "Event"), text);
        }
    }
}
