//! The columns of a sink that archives records: removed fields stay, and unknown ones are refused.

use arrow::util::display::array_value_to_string;
use millstream_record::BinaryColumn;
use millstream_schema::layout::Layout;
use millstream_schema::{Decoder, MemorySchemas, SchemaCache, SchemaType, wire};
use serde_json::{Value, json};
use std::sync::Arc;

/// Writes each row with its version of the schema. Returns the archived rows, then the refusals.
fn archived(schema_type: SchemaType, versions: &[(Value, Value)]) -> Vec<String> {
    let schemas = Arc::new(MemorySchemas::new());
    let cache = SchemaCache::new(schemas.clone());
    let mut values = BinaryColumn::new();
    for (schema, row) in versions {
        let id = schemas
            .register("t-value", schema_type, &schema.to_string(), &[])
            .unwrap()
            .id;
        let mut value = Vec::from_iter(wire::prefix(id));
        value.extend_from_slice(
            &cache
                .by_id(id)
                .unwrap()
                .encode(row.to_string().as_bytes())
                .unwrap(),
        );
        values.push(Some(&value));
    }
    let table = Layout::for_archive("t", schemas.as_ref())
        .unwrap()
        .values
        .unwrap();
    let all = Vec::from_iter(0..table.fields().len());
    let mut decoder = Decoder::new(table, &all, schemas);
    decoder.refuse_unknown_fields("t");
    let decoded = decoder.decode(&values).unwrap();
    let rows = (0..decoded.batch.num_rows()).map(|row| {
        let columns = decoded.batch.columns().iter();
        Vec::from_iter(columns.map(|it| array_value_to_string(it, row).unwrap())).join("|")
    });
    rows.chain(decoded.bad.iter().map(|it| it.reason.clone()))
        .collect()
}

#[test]
fn avro_keeps_removed_fields_unless_an_alias_has_them() {
    let record = |fields| json!({"type": "record", "name": "R", "fields": fields});
    let named = |name| json!({"type": "enum", "name": name, "symbols": ["A", "B"]});
    let old = record(
        json!([{"name": "old", "type": "int"}, {"name": "state", "type": named("State")},
        {"name": "gone", "type": [named("Gone"), "null"]}]),
    );
    let new = record(json!([{"name": "new", "aliases": ["old"], "type": "long"},
        {"name": "status", "type": named("State"), "default": "A"}]));
    let versions = [
        (old, json!({"old": 1, "state": "B", "gone": "A"})),
        (new, json!({"new": 2, "status": "B"})),
    ];
    assert_eq!(archived(SchemaType::Avro, &versions), ["1|A|B|A", "2|B||"]);
}

#[test]
fn json_keeps_removed_members_and_refuses_unknown_ones() {
    let schema = |name: &str| {
        let item = json!({"type": "object", "properties": {name: {"type": "integer"}}, "required": [name]});
        json!({"type": "object", "properties": {"items": {"type": "array", "items": item}}})
    };
    let versions = [
        (schema("a"), json!({"items": [{"a": 1, "b": 2}]})),
        (schema("b"), json!({"items": [{"b": 3, "c": null}]})),
        (schema("b"), json!({"items": [{"b": 4, "c": 5}]})),
    ];
    let rows = archived(SchemaType::Json, &versions);
    assert_eq!(rows[..2], ["[{b: 2, a: 1}]", "[{b: 3, a: }]"]);
    assert!(rows[2].contains("\"items.c\""), "{rows:?}");
}
