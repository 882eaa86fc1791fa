//! The columns of a sink that archives records: removed fields stay, and unknown ones are refused.

use arrow::util::display::array_value_to_string;
use millstream_record::BinaryColumn;
use millstream_schema::layout::Layout;
use millstream_schema::{Decoder, MemorySchemas, SchemaCache, SchemaType, wire};
use serde_json::{Value, json};
use std::sync::Arc;

/// Writes each row with its version of the schema. Returns the archived rows, then the refusals.
fn archived(schema_type: SchemaType, versions: &[(Value, Value)]) -> Vec<String> {
    archived_from(&[], schema_type, versions)
}

/// Like `archived`, but the first versions belong to other subjects, which is as if they were deleted.
fn archived_from(
    subjects: &[&str],
    schema_type: SchemaType,
    versions: &[(Value, Value)],
) -> Vec<String> {
    let schemas = Arc::new(MemorySchemas::new());
    let cache = SchemaCache::new(schemas.clone());
    let mut values = BinaryColumn::new();
    for (index, (schema, row)) in versions.iter().enumerate() {
        let subject = subjects.get(index).unwrap_or(&"t-value");
        let text = schema.as_str().map_or(schema.to_string(), str::to_owned);
        let id = schemas
            .register(subject, schema_type, &text, &[])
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

/// Checks that the value 77 of the first version is kept, or refused if the subject lacks that version.
fn is_kept_or_refused(schema_type: SchemaType, versions: &[(Value, Value); 2]) {
    let rows = archived(schema_type, versions);
    let counts = Vec::from_iter(rows.iter().map(|it| it.matches("77").count()));
    assert_eq!(counts, [1, 0], "{rows:?} of {versions:?}");
    assert!(rows[1].contains("55"), "{rows:?} of {versions:?}");
    let rows = archived_from(&["other"], schema_type, versions);
    assert!(
        rows[1].contains("values would be lost"),
        "{rows:?} of {versions:?}"
    );
}

#[test]
fn no_removed_field_of_avro_is_dropped() {
    let record = |name, fields| json!({"type": "record", "name": name, "fields": fields});
    let inner = record("Inner", json!([{"name": "n", "type": "int"}]));
    let removed = [
        (json!("int"), json!(77)),
        (json!(["null", "string"]), json!("77")),
        (json!(["int", "string"]), json!(77)),
        (
            json!({"type": "enum", "name": "E", "symbols": ["A77"]}),
            json!("A77"),
        ),
        (json!({"type": "array", "items": inner}), json!([{"n": 77}])),
        (json!(["null", "Part"]), json!({"kept": 77, "gone": null})),
    ];
    let nested = |kind, value| {
        (
            record("R", json!([{"name": "a", "type": kind}])),
            json!({"a": value}),
        )
    };
    let places = |fields: Value, row: Value| {
        let part = record("Part", fields);
        [
            nested(part.clone(), row.clone()),
            nested(json!(["null", part]), row.clone()),
            nested(json!({"type": "array", "items": part}), json!([row])),
            nested(json!({"type": "map", "values": part}), json!({"k": row})),
            (part, row),
        ]
    };
    let kept = json!({"name": "kept", "type": "int"});
    for (kind, value) in removed {
        let old = places(
            json!([{"name": "gone", "type": kind}, kept]),
            json!({"kept": 1, "gone": value}),
        );
        for (old, new) in old
            .into_iter()
            .zip(places(json!([kept]), json!({"kept": 55})))
        {
            is_kept_or_refused(SchemaType::Avro, &[old, new]);
        }
    }
}

#[test]
fn no_removed_field_of_protobuf_is_dropped() {
    let removed = [
        ("optional int32 gone = 2;", json!(77)),
        ("required string gone = 2;", json!("77")),
        ("oneof one { int64 gone = 2; }", json!(77)),
        (
            "enum E { A = 0; A77 = 1; } repeated E gone = 2;",
            json!(["A77"]),
        ),
        (
            "message M { optional int32 n = 1; } map<string, M> gone = 2;",
            json!({"k": {"n": 77}}),
        ),
        ("optional Part gone = 2;", json!({"kept": 77})),
    ];
    let places = |fields: &str, row: Value| {
        let part = format!("message Part {{ optional int32 kept = 1; {fields} }}");
        [
            ("message R { optional Part a = 1; }", json!({"a": row})),
            ("message R { repeated Part a = 1; }", json!({"a": [row]})),
            (
                "message R { map<string, Part> a = 1; }",
                json!({"a": {"k": row}}),
            ),
            ("", row),
        ]
        .map(|(first, row)| (json!(format!("syntax = \"proto2\"; {first} {part}")), row))
    };
    for (field, value) in removed {
        for successor in ["", "optional bool gone = 3;", "extensions 100 to 199;"] {
            let old = places(field, json!({"kept": 1, "gone": value}));
            for (old, new) in old.into_iter().zip(places(successor, json!({"kept": 55}))) {
                is_kept_or_refused(SchemaType::Protobuf, &[old, new]);
            }
        }
    }
}
