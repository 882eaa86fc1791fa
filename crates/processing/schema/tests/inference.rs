//! Inferred schemas: their columns, their next versions, and that every sampled object matches.

use millstream_schema::{
    Compatibility, Decoder, Inference, Inferred, Level, MemorySchemas, Registered, Schema,
    SchemaType, Shape, TableSchema,
};
use proptest::prelude::*;
use serde_json::{Value, json};
use std::sync::Arc;

fn infer(mut inference: Inference, values: &[&str]) -> Option<Inferred> {
    for value in values {
        inference.add(value.as_bytes());
    }
    inference.finish("t")
}

fn register(inferred: &Inferred) -> (Registered, Arc<MemorySchemas>) {
    let schemas = Arc::new(MemorySchemas::new());
    let registered = schemas.register("t-value", SchemaType::Json, &inferred.schema, &[]);
    (registered.expect("a schema"), schemas)
}

fn table(inferred: &Inferred) -> TableSchema {
    let (registered, schemas) = register(inferred);
    TableSchema::of(&registered, schemas.as_ref()).expect("columns")
}

fn describe(shape: &Shape) -> String {
    match shape {
        Shape::Struct(fields) => {
            let fields = fields
                .iter()
                .map(|field| format!("{} {}", field.name, describe(&field.shape)));
            format!("({})", Vec::from_iter(fields).join(", "))
        }
        Shape::List(item) => format!("[{}]", describe(item)),
        scalar => format!("{scalar:?}"),
    }
}

#[test]
fn a_column_has_the_narrowest_type_of_its_values() {
    let cases = [
        ("1 null -2", "Int64"),
        ("1 2.5", "Float64"),
        ("10.0", "Float64"),
        ("1 18446744073709551615", "Json"),
        ("9007199254740993 0.5", "Json"),
        ("9007199254740992 0.5", "Float64"),
        ("true", "Boolean"),
        (r#"1 "1""#, "Json"),
        ("null", "Json"),
        (r#""2026-01-31""#, "Date"),
        (r#""2026-01-31" "soon""#, "Text"),
        (
            r#""2026-01-31T10:00:00-05:00""#,
            "Timestamp(Microsecond, true)",
        ),
        (
            r#""2026-01-31T10:00:00.5""#,
            "Timestamp(Microsecond, false)",
        ),
        (r#""2026-01-31T10:00:00Z" "2026-01-31T10:00:00""#, "Text"),
        ("[] [1,null] [2.5]", "[Float64]"),
        ("[] []", "Json"),
        (r#"{"z":1} {"a":[{"b":"x"}]}"#, "(z Int64, a [(b Text)])"),
        (r#"{"z":1} [1] {"z":1}"#, "Json"),
    ];
    for (values, expected) in cases {
        let records = Vec::from_iter(values.split(' ').map(|value| format!(r#"{{"v":{value}}}"#)));
        let records = Vec::from_iter(records.iter().map(String::as_str));
        let inferred = infer(Inference::default(), &records).unwrap();
        assert_eq!(
            describe(&table(&inferred).fields()[0].shape),
            expected,
            "{values}"
        );
        assert_eq!(inferred.notes.len(), usize::from(expected == "Json"));
    }
}

#[test]
fn debeziums_times_in_avro_are_marked_as_encoded() {
    let text = r#"{"type":"record","name":"R","fields":[{"name":"id","type":"int"},
        {"name":"due","type":["null",{"type":"int","connect.name":"io.debezium.time.Date"}]}]}"#;
    let schemas = MemorySchemas::new();
    let registered = schemas.register("t-value", SchemaType::Avro, text, &[]);
    let table = TableSchema::of(&registered.unwrap(), &schemas).unwrap();
    assert!(!table.fields()[0].is_encoded && table.fields()[1].is_encoded);
}

#[test]
fn other_values_than_objects_add_no_column() {
    let inferred = infer(
        Inference::default(),
        &[r#"{"a":1}"#, r#"{"b":1,"#, "[1]", ""],
    )
    .unwrap();
    assert_eq!((inferred.records, inferred.skipped), (1, 3));
    assert_eq!(table(&inferred).fields().len(), 1);
    assert!(infer(Inference::default(), &["7", "{}"]).is_none());
}

#[test]
fn an_object_with_ids_as_names_stays_json() {
    let mut inference = Inference::default();
    for id in 0..5000 {
        inference.add(format!(r#"{{"by_id":{{"{id}":1}}}}"#).as_bytes());
    }
    let inferred = infer(inference, &[r#"{"last":1}"#]).unwrap();
    assert_eq!(
        describe(&Shape::Struct(table(&inferred).fields().to_vec())),
        "(by_id Json, last Int64)"
    );
}

fn value() -> impl Strategy<Value = Value> {
    let scalars = [
        json!(null),
        json!(true),
        json!(1),
        json!(1.5),
        json!("é\n"),
        json!("2026-01-31"),
        json!("2026-01-31T10:00:00Z"),
    ];
    prop::sample::select(scalars.to_vec()).prop_recursive(3, 12, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            prop::collection::btree_map("[ab\"]", inner, 0..3).prop_map(|members| json!(members)),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_next_version_is_compatible_and_matches_all_records(old in value(), new in value()) {
        let records = [json!({"v": old}).to_string(), json!({"v": new, "w": 1}).to_string()];
        let first = infer(Inference::default(), &[&records[0]]).unwrap();
        let (registered, schemas) = register(&first);
        let second = infer(Inference::extending(&registered).unwrap(), &[&records[1]]).unwrap();
        let parse = |inferred: &Inferred| Schema::parse(SchemaType::Json, &inferred.schema, &[], schemas.as_ref()).unwrap();
        let verdict = Compatibility::check(Level::Backward, &parse(&second), &[parse(&first)]);
        prop_assert!(verdict.is_compatible(), "{:?}", verdict.conflicts);
        let values = records.iter().map(|record| Some(record.as_bytes())).collect();
        let decoded = Decoder::new(Arc::new(table(&second)), &[0, 1], schemas).decode(&values).unwrap();
        prop_assert_eq!(decoded.bad, []);
    }
}
