//! Column types, their changes, and bounds.

use super::harness::{Harness, append, columns, maintain, position, stage, up_to};
use arrow::array::{
    Array, ArrayRef, BinaryArray, Decimal128Array, Int64Array, RecordBatch, StringArray,
    StructArray,
};
use arrow::buffer::NullBuffer;
use arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use millstream_lake::iceberg::spec::{Datum, Manifest};
use millstream_testing::Rng;
use millstream_types::Offset;
use std::sync::Arc;

fn record(members: Vec<(&str, DataType)>) -> DataType {
    let members = members.into_iter();
    DataType::Struct(
        members
            .map(|(name, of)| Field::new(name, of, true))
            .collect(),
    )
}

fn schema(columns: Vec<(&str, DataType)>) -> SchemaRef {
    let fields = columns
        .into_iter()
        .map(|(name, of)| Field::new(name, of, true));
    Arc::new(Schema::new(fields.collect::<Vec<_>>()))
}

fn from_json(schema: &SchemaRef, lines: &str) -> RecordBatch {
    let reader = arrow::json::ReaderBuilder::new(schema.clone());
    reader
        .build(lines.as_bytes())
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
}

fn every_type() -> RecordBatch {
    use TimeUnit::{Microsecond, Millisecond, Nanosecond};
    let utc = || Some("+00:00".into());
    let header = DataType::Struct(vec![Field::new("name", DataType::Utf8, false)].into());
    let entry = vec![
        Field::new("keys", DataType::Utf8, false),
        Field::new("values", DataType::Time32(Millisecond), true),
    ];
    let entry = Field::new("entries", DataType::Struct(entry.into()), false);
    let times = DataType::new_list(DataType::Timestamp(Millisecond, utc()), true);
    let schema = schema(vec![
        ("flag", DataType::Boolean),
        ("int", DataType::Int32),
        ("long", DataType::Int64),
        ("float", DataType::Float32),
        ("double", DataType::Float64),
        ("text", DataType::Utf8),
        ("date", DataType::Date32),
        ("time_ms", DataType::Time32(Millisecond)),
        ("time_us", DataType::Time64(Microsecond)),
        ("ms", DataType::Timestamp(Millisecond, utc())),
        ("us", DataType::Timestamp(Microsecond, None)),
        ("ns", DataType::Timestamp(Nanosecond, utc())),
        ("small", DataType::Decimal128(5, 2)),
        ("unsigned", DataType::Decimal128(20, 0)),
        ("nested", record(vec![("times", times)])),
        ("headers", DataType::new_list(header, false)),
        ("map", DataType::Map(Arc::new(entry), false)),
        ("_deleted", DataType::Boolean),
    ]);
    let lines = r#"{"flag":true,"int":-1,"long":9007199254740993,"float":0.1,"double":-0.5,"text":"é",
        "date":-3,"time_ms":86399999,"time_us":1,"ms":-1,"us":1700000000000001,"ns":1700000000000000001,
        "small":"-999.99","unsigned":"18446744073709551615","nested":{"times":[1,null]},
        "headers":[{"name":"a"}],"map":{"a":5,"b":null},"_deleted":false}
        {}
        {"nested":{"times":[]},"headers":[],"map":{}}"#;
    let batch = from_json(&schema, lines);
    let present = NullBuffer::from(vec![true, false, true]);
    let bytes: Vec<Option<&[u8]>> = vec![Some(&[0, 255]), None, Some(&[])];
    let others: [(&str, ArrayRef); 2] = [
        (
            "empty",
            Arc::new(StructArray::new_empty_fields(3, Some(present))),
        ),
        ("bytes", Arc::new(BinaryArray::from(bytes))),
    ];
    let mut fields = schema.fields().to_vec();
    let mut arrays = batch.columns().to_vec();
    for (name, array) in others {
        fields.push(Arc::new(Field::new(name, array.data_type().clone(), true)));
        arrays.push(array);
    }
    RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays).unwrap()
}

#[tokio::test(start_paused = true)]
async fn every_type_survives_a_commit_and_a_merge() {
    let harness = Harness::new(1);
    let batch = every_type();
    let mut table = harness.open_with(batch.schema()).await.unwrap();
    for _ in 0..8 {
        stage(&mut table, &batch).await.unwrap();
    }
    table.commit(&up_to(24)).await.unwrap();
    for files in [8, 1] {
        assert_eq!(harness.snapshot().await.files.len(), files);
        let all = harness.read(&batch.schema()).await.unwrap();
        assert_eq!((all.num_rows(), all.slice(21, 3)), (24, batch.clone()));
        maintain(&mut table).await.unwrap();
    }
    let snapshot = harness.snapshot().await;
    assert_eq!(snapshot.files[0].bounds["ms"], (-1000, -1000));
    assert!(snapshot.schema.field_by_name("_kafka_deleted").is_some());
    assert_eq!(snapshot.progress.clamped_values, 0);
    let reopened = harness.open_with(batch.schema()).await.unwrap();
    assert_eq!(reopened.loaded().metadata.schemas_iter().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn old_files_follow_their_field_ids() {
    use DataType::{Int32, Int64, Utf8};
    let harness = Harness::new(1);
    let old = schema(vec![("a", Int32), ("r", record(vec![("x", Int32)]))]);
    let new = schema(vec![
        ("r", record(vec![("x", Utf8)])),
        ("a", Int64),
        ("b", Utf8),
    ]);
    let mut table = harness.open_with(old.clone()).await.unwrap();
    stage(&mut table, &from_json(&old, r#"{"a":1,"r":{"x":2}}"#))
        .await
        .unwrap();
    table.commit(&up_to(1)).await.unwrap();
    table.set_columns(columns(new.clone())).await.unwrap();
    let row = from_json(&new, r#"{"a":3,"r":{"x":"y"},"b":"z"}"#);
    for _ in 0..7 {
        stage(&mut table, &row).await.unwrap();
    }
    table.commit(&up_to(8)).await.unwrap();
    assert_eq!(position(&table).exact_from, Offset(1));
    let both = record(vec![("x", Utf8), ("x_old_3", Int32)]);
    let all = schema(vec![("a", Int64), ("b", Utf8), ("r", both)]);
    let lines = r#"{"a":1,"r":{"x_old_3":2}} {"a":3,"r":{"x":"y"},"b":"z"}"#;
    for files in [8, 1] {
        assert_eq!(harness.snapshot().await.files.len(), files);
        assert_eq!(
            harness.read(&all).await.unwrap().slice(0, 2),
            from_json(&all, lines)
        );
        maintain(&mut table).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn names_that_readers_would_confuse_get_a_suffix() {
    use DataType::{Int64, Utf8};
    let harness = Harness::new(1);
    let columns_with = |second: DataType| {
        schema(vec![
            ("id", Int64),
            ("ID", second),
            ("a", record(vec![("b", Int64), ("B", Int64)])),
            ("a.b", Int64),
            ("_OFFSET", Int64),
            ("_offset", Int64),
        ])
    };
    let topic = columns_with(Int64);
    let row = r#"{"id":1,"ID":2,"a":{"b":3,"B":4},"a.b":5,"_OFFSET":6,"_offset":0}"#;
    let mut table = harness.open_with(topic.clone()).await.unwrap();
    stage(&mut table, &from_json(&topic, row)).await.unwrap();
    table.commit(&up_to(1)).await.unwrap();
    assert_eq!(harness.read(&topic).await.unwrap(), from_json(&topic, row));
    assert_eq!(harness.snapshot().await.files[0].bounds["ID"], (2, 2));
    table
        .set_columns(columns(columns_with(Utf8)))
        .await
        .unwrap();
    let reopened = harness.open_with(columns_with(Utf8)).await.unwrap();
    let metadata = &reopened.loaded().metadata;
    assert_eq!(metadata.schemas_iter().len(), 2);
    let names = (1..=9).map(|id| metadata.current_schema().name_by_field_id(id).unwrap());
    assert_eq!(
        Vec::from_iter(names).join(" "),
        "id ID_2_old_2 a a_b_2 _OFFSET_2 _offset a.b a.B_2 ID_2"
    );
}

#[tokio::test(start_paused = true)]
async fn values_out_of_range_leave_their_rows_to_the_log() {
    let harness = Harness::new(1);
    let mut table = harness.open().await.unwrap();
    append(&mut table, 2, i64::MAX / 2).await.unwrap();
    append(&mut table, 2, 0).await.unwrap();
    assert_eq!(table.progress().clamped_values, 2);
    assert_eq!(position(&table).exact_from, Offset(2));
    let decimals = Decimal128Array::from(vec![1 << 40, 7]).with_precision_and_scale(5, 0);
    let decimals: ArrayRef = Arc::new(decimals.unwrap());
    let batch = RecordBatch::try_from_iter_with_nullable([("d", decimals, true)]).unwrap();
    table.set_columns(columns(batch.schema())).await.unwrap();
    stage(&mut table, &batch).await.unwrap();
    table.commit(&up_to(6)).await.unwrap();
    assert_eq!(position(&table).exact_from, Offset(6));
    assert_eq!(
        harness.read(&batch.schema()).await.unwrap()["d"].null_count(),
        5
    );
}

#[tokio::test(start_paused = true)]
async fn bounds_enclose_long_strings() {
    let harness = Harness::new(1);
    let texts = ["a".repeat(100), "m".to_owned(), "z".repeat(100)];
    let column: ArrayRef = Arc::new(StringArray::from_iter_values(&texts));
    let batch = RecordBatch::try_from_iter([("text", column)]).unwrap();
    let mut table = harness.open_with(batch.schema()).await.unwrap();
    stage(&mut table, &batch).await.unwrap();
    table.commit(&up_to(3)).await.unwrap();
    let mut bounds = Vec::new();
    for path in harness.objects("/manifests/").await {
        // The other object is the list.
        if let Ok(manifest) = Manifest::parse_avro(&harness.store.get(&path).await.unwrap()) {
            let file = manifest.entries()[0].data_file();
            bounds.push((
                file.lower_bounds()[&1].clone(),
                file.upper_bounds()[&1].clone(),
            ));
        }
    }
    assert!(bounds[0].0 <= Datum::string(&texts[0]), "{bounds:?}");
    assert!(bounds[0].1 >= Datum::string(&texts[2]), "{bounds:?}");
}

#[tokio::test(start_paused = true)]
async fn ranges_across_chunks_equal_the_file() {
    let harness = Harness::new(1);
    let mut rng = Rng(1);
    let noise = (0..80_000).map(|_| rng.next_u64().cast_signed());
    let noise: ArrayRef = Arc::new(Int64Array::from_iter_values(noise));
    let batch = RecordBatch::try_from_iter([("noise", noise)]).unwrap();
    let mut table = harness.open_with(batch.schema()).await.unwrap();
    stage(&mut table, &batch).await.unwrap();
    table.commit(&up_to(80_000)).await.unwrap();
    let file = harness.snapshot().await.files[0].clone();
    let path = harness.objects("/data/").await.remove(0);
    let whole = harness.store.get(&path).await.unwrap();
    let size = file.bytes;
    assert!(size > 600_000, "{size}");
    let ranges = [
        300_000..300_001,
        262_143..524_289,
        5..5,
        size - 8..size,
        0..size,
    ];
    for range in ranges.clone() {
        let part = harness
            .lake
            .read(&harness.id, &file.name, size, range.clone());
        assert!(part.await.unwrap() == whole[range.start as usize..range.end as usize]);
    }
    let gets = harness.store.counters.stats().gets;
    for range in ranges {
        harness
            .lake
            .read(&harness.id, &file.name, size, range)
            .await
            .unwrap();
    }
    assert_eq!(harness.store.counters.stats().gets, gets, "all is cached");
    let outside = harness
        .lake
        .read(&harness.id, "../../checkpoints/1.json", 9, 0..9);
    assert!(outside.await.is_err());
}
