//! Converts Avro values to JSON text, for columns of unions and recursive types.

use super::datum::Datum;
use super::nodes::Nodes;
use super::plan::push_bytes;
use super::write_json;
use crate::column::Column;
use crate::mismatch::DecodeResult;

/// Reads a value and adds it as JSON text. Null stays null.
pub(super) fn push(
    nodes: &Nodes,
    node: usize,
    datum: &mut Datum<'_>,
    column: &mut Column,
    depth: usize,
) -> DecodeResult {
    if !column.keep() {
        datum.skip(nodes, node, depth)?;
        column.pushed();
        return Ok(());
    }
    let mut json = Vec::new();
    write_json::write(nodes, node, datum, depth, &mut json)?;
    if json == b"null" {
        column.push_null();
    } else {
        push_bytes(&json, column);
        column.pushed();
    }
    Ok(())
}

/// Converts bytes to characters with those code points, as in Avro's JSON encoding.
pub(super) fn characters(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| char::from(*byte)).collect()
}

/// Formats 16 bytes as a UUID.
pub(super) fn uuid(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(36);
    for (index, byte) in bytes.iter().enumerate() {
        if matches!(index, 4 | 6 | 8 | 10) {
            text.push('-');
        }
        for digit in [byte >> 4, byte & 15] {
            text.extend(char::from_digit(u32::from(digit), 16));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use crate::{Decoder, MemorySchemas, SchemaType, TableSchema};
    use arrow::array::AsArray;
    use millstream_record::Columns;
    use std::sync::Arc;

    #[test]
    fn a_json_column_keeps_infinity_decimals_and_branch_names() {
        let schemas = Arc::new(MemorySchemas::new());
        let union = r#"["double","string",{"type":"fixed","name":"F","size":20,"logicalType":"decimal","precision":9,"scale":2}]"#;
        let schema =
            format!(r#"{{"type":"record","name":"R","fields":[{{"name":"u","type":{union}}}]}}"#);
        let registered = schemas
            .register("t-value", SchemaType::Avro, &schema, &[])
            .unwrap();
        let table = TableSchema::of(&registered, schemas.as_ref()).unwrap();
        let mut records = Columns::default();
        records.push(
            0,
            None,
            Some(&[&[0, 0, 0, 0, 1, 0][..], &f64::INFINITY.to_le_bytes()].concat()),
            [],
        );
        records.push(
            0,
            None,
            Some(&[&[0, 0, 0, 0, 1, 4][..], &[0xff; 20]].concat()),
            [],
        );
        let decoded = Decoder::new(Arc::new(table), &[0], schemas)
            .decode(&records.values)
            .unwrap();
        let texts: Vec<&str> = decoded
            .batch
            .column(0)
            .as_string::<i32>()
            .iter()
            .flatten()
            .collect();
        assert_eq!(texts, [r#"{"double":"Infinity"}"#, r#"{"fixed":"-0.01"}"#]);
    }
}
