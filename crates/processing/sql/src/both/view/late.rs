//! Records of the topic for late rows. They have the same columns for every input, so that SQL can
//! query them.

use super::encoding::RowEncoder;
use crate::Error;
use arrow::datatypes::{DataType, Field, Schema};
use millstream_dataflow::LateRow;
use millstream_record::Columns;
use millstream_schema::layout::Layout;
use millstream_schema::rows::RowBuilder;
use millstream_schema::{SchemaLookup, json_schema};
use millstream_task::Output;
use serde_json::json;
use std::sync::Arc;

/// Index of the topic among the outputs of the task.
const OUTPUT: usize = 1;

pub(crate) fn schema() -> String {
    let columns = [
        ("source_topic", DataType::Utf8),
        ("source_partition", DataType::Int64),
        ("source_offset", DataType::Int64),
        ("reason", DataType::Utf8),
        ("record", DataType::Utf8),
    ];
    json_schema(
        "late row",
        &Schema::new(
            columns
                .map(|(name, kind)| Field::new(name, kind, true))
                .to_vec(),
        ),
    )
}

/// Returns one record for each late row of `input`. Its timestamp is the current time, because
/// retention could delete a record with its original timestamp at once.
pub(crate) fn output(
    layout: &Layout,
    (partition, input): (i32, &Columns),
    late: &[LateRow],
    schemas: &Arc<dyn SchemaLookup>,
    now_ms: i64,
) -> Result<Output, Error> {
    let mut originals = Columns::default();
    late.iter()
        .for_each(|late| originals.push_from(input, late.row as usize));
    if let Some(table) = layout.values.as_ref().filter(|table| !table.is_inferred()) {
        let mut row_builder = RowBuilder::new(
            layout,
            &Vec::from_iter(0..table.fields().len()),
            schemas.clone(),
        );
        originals.values =
            RowEncoder::JSON.encode(&row_builder.build(&originals, partition)?.batch)?;
    }
    let mut records = Columns::default();
    for (at, late) in late.iter().enumerate() {
        let value = json!({
            "source_topic": layout.topic,
            "source_partition": partition,
            "source_offset": originals.offsets[at],
            "reason": late.reason,
            "record": originals.values.get(at).map(String::from_utf8_lossy),
        });
        records.push(
            now_ms,
            originals.keys.get(at),
            Some(value.to_string().as_bytes()),
            originals.headers.get(at),
        );
    }
    millstream_schema::IdHeader::Value.remove(&mut records);
    Ok(Output {
        topic: OUTPUT,
        name: None,
        records,
        inputs: late.iter().map(|late| late.row).collect(),
    })
}
