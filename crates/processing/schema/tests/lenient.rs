//! Malformed schemas that a registry can have stored keep their meaning.

use millstream_schema::{MemorySchemas, Schema, SchemaType, Validator};
use serde_json::{Value, json};

fn parse(schema_type: SchemaType, schema: &Value) -> Schema {
    let text = schema.to_string();
    Schema::parse(schema_type, &text, &[], &MemorySchemas::new()).expect(&text)
}

#[test]
fn malformed_attributes_of_avro_are_ignored() {
    let plain = json!({"type": "record", "name": "R", "fields": [
        {"name": "a", "type": {"type": "enum", "name": "enum", "symbols": ["A"]}},
        {"name": "b", "type": {"type": "array", "items": {"type": "fixed", "name": "F", "size": 1}}},
        {"name": "c", "type": ["null", {"type": "map", "values": {"type": "record", "name": "I", "fields": []}}]},
        {"name": "d", "type": {"type": "enum"}},
    ]});
    let columns = parse(SchemaType::Avro, &plain).fields();
    let check = |schema: &Value| {
        let parsed = parse(SchemaType::Avro, schema);
        assert_eq!(format!("{:?}", parsed.fields()), format!("{columns:?}"));
        assert!(Validator::new(&parsed).unwrap().check(&[0; 4]).is_ok());
    };
    for place in [
        "",
        "/fields/0",
        "/fields/0/type",
        "/fields/1/type/items",
        "/fields/2/type/1/values",
    ] {
        for attribute in ["doc", "namespace", "aliases"] {
            for value in [json!(null), json!(1), json!({}), json!(["x", 1])] {
                let mut schema = plain.clone();
                schema.pointer_mut(place).unwrap()[attribute] = value;
                check(&schema);
            }
        }
    }
    let mut schema = plain.clone();
    schema["aliases"] = json!("x");
    let fields = schema["fields"].as_array_mut().unwrap();
    fields.extend([json!(null), json!("int"), json!([])]);
    check(&schema);
}

#[test]
fn an_enum_of_any_draft_can_be_empty_or_repeat_values() {
    for draft in [
        "http://json-schema.org/draft-04/schema#",
        "http://json-schema.org/draft-06/schema#",
        "http://json-schema.org/draft-07/schema#",
        "https://json-schema.org/draft/2019-09/schema",
        "https://json-schema.org/draft/2020-12/schema",
    ] {
        for (values, fitting) in [
            (json!([]), "{}"),
            (json!([1, 1, 1.0]), r#"{"default":1}"#),
            (json!([[1], [1.0], "a", "a"]), r#"{"default":[1]}"#),
            (json!([{"enum": []}]), r#"{"default":{"enum":[]}}"#),
        ] {
            let schema = json!({"$schema": draft, "properties": {"default": {"enum": values}}});
            let validator = Validator::new(&parse(SchemaType::Json, &schema)).unwrap();
            assert!(validator.check(fitting.as_bytes()).is_ok(), "{schema}");
            assert!(validator.check(br#"{"default":2}"#).is_err(), "{schema}");
        }
    }
}
