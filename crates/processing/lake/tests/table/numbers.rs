//! Numbers without a limit keep their digits in both forms of tables.

use super::{Node, assert_has};
use arrow::array::RecordBatch;
use arrow::datatypes::DataType;
use arrow::util::display::array_value_to_string;
use millstream_schema::SchemaType;
use object_store::ObjectStoreExt;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;

async fn with_numbers(is_upsert: bool) -> Node {
    let node = Node::new(1, is_upsert).await;
    let schema =
        r#"{"type":"object","properties":{"n":{"type":"string","millstream.type":"numeric"}}}"#;
    node.schemas
        .register("orders-value", SchemaType::Json, schema, &[])
        .unwrap();
    node
}

async fn produce(node: &Node, number: &str) {
    let row = format!(r#"{{"n":"{number}"}}"#);
    node.produce(0, &[(number, row.as_str())]).await;
}

/// Returns the sorted values of the column in the current files, which must have this type.
async fn values(node: &Node, expected: &DataType) -> String {
    let snapshot = node.store.snapshot().await;
    let mut values = Vec::new();
    for path in node.store.objects("/data/").await {
        let name = path.to_string();
        if !snapshot.files.iter().any(|it| name.ends_with(&it.name)) {
            continue;
        }
        let content = node.store.objects.get(&path).await.unwrap();
        let reader = ParquetRecordBatchReaderBuilder::try_new(content.bytes().await.unwrap());
        for batch in reader.unwrap().build().unwrap() {
            let batch: RecordBatch = batch.unwrap();
            assert_eq!(batch["n"].data_type(), expected);
            for row in 0..batch.num_rows() {
                values.push(array_value_to_string(&batch["n"], row).unwrap());
            }
        }
    }
    values.sort();
    values.join(" ")
}

#[tokio::test(start_paused = true)]
async fn an_upsert_table_widens_a_column_for_a_number() {
    let mut node = with_numbers(true).await;
    for (number, kind, expected) in [
        ("1.5", DataType::Decimal128(38, 9), "1.500000000"),
        (
            "-0.0000000015",
            DataType::Decimal128(38, 20),
            "-0.00000000150000000000 1.50000000000000000000",
        ),
        ("NaN", DataType::Utf8, "-0.0000000015 1.5 NaN"),
    ] {
        produce(&node, number).await;
        assert_eq!(node.commit().await.warnings, [""; 0]);
        assert_eq!(values(&node, &kind).await, expected);
        node.restart().await;
        node.commit().await;
        let stored = node.store.snapshot().await.stored_schema().unwrap();
        assert_eq!(stored.field_with_name("n").unwrap().data_type(), &kind);
    }
}

#[tokio::test(start_paused = true)]
async fn a_number_that_no_decimal_holds_is_text_also_after_a_rebuild() {
    let huge = "9".repeat(30);
    let fine = format!("0.{}", "3".repeat(21));
    for is_upsert in [true, false] {
        for number in ["NaN", "-Infinity", huge.as_str(), fine.as_str()] {
            let node = with_numbers(is_upsert).await;
            produce(&node, number).await;
            assert_has(&node.commit().await.notices, &["column n as text"]);
            assert_eq!(values(&node, &DataType::Utf8).await, number);
            assert_has(&node.rebuild().await.notices, &["column n as text"]);
            assert_eq!(values(&node, &DataType::Utf8).await, number);
        }
    }
}
