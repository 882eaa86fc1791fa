//! Size of rows as text. The node encodes results, and text can be far larger than its arrays.

use crate::batch_bytes;
use arrow::array::{Array, AsArray, RecordBatch, StructArray, make_array};
use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use millstream_sql_dialect::array_bytes;

/// Size of `null` and a separator.
const VALUE_BYTES: usize = 5;
/// Size limit of a table with its padding.
const ALIGNED_BYTES_MAX: usize = 8 << 20;

/// Estimates the size of rows as JSON.
pub(crate) fn text_bytes(batch: &RecordBatch) -> usize {
    batch_bytes(batch).saturating_add(repeated_bytes(&StructArray::from(batch.clone())))
}

/// Returns rows as lines without padding, if an aligned table of them would be too large.
pub(crate) fn unaligned(batches: &[RecordBatch]) -> Result<Option<String>, ArrowError> {
    let Some(first) = batches.first() else {
        return Ok(None);
    };
    let names = Vec::from_iter(
        first
            .schema_ref()
            .fields()
            .iter()
            .map(|one| one.name().as_str()),
    );
    let mut widths = Vec::from_iter(names.iter().map(|name| name.len()));
    let mut text = format!("| {} |\n", names.join(" | "));
    let options = FormatOptions::default();
    for batch in batches {
        let columns = batch
            .columns()
            .iter()
            .map(|one| ArrayFormatter::try_new(one.as_ref(), &options));
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        for row in 0..batch.num_rows() {
            for (column, width) in columns.iter().zip(&mut widths) {
                text.push_str("| ");
                let start = text.len();
                std::fmt::write(&mut text, format_args!("{} ", column.value(row)))
                    .map_err(|error| ArrowError::ExternalError(error.into()))?;
                *width = text[start..].lines().map(str::len).fold(*width, usize::max);
            }
            text.push_str("|\n");
        }
    }
    // The formatter keeps each line of each cell as a string.
    let line_bytes = widths.iter().sum::<usize>() + widths.len() * size_of::<String>();
    Ok((line_bytes.saturating_mul(text.lines().count()) > ALIGNED_BYTES_MAX).then_some(text))
}

/// Returns the bytes that text repeats and an array does not: names, nulls and shared values.
fn repeated_bytes(array: &dyn Array) -> usize {
    let rows = array.len();
    let whole = |array: &dyn Array| array_bytes(array).saturating_add(repeated_bytes(array));
    let items = |items: &dyn Array, offsets: &[i32]| {
        repeated_bytes(&items.slice(offsets[0] as usize, (offsets[rows] - offsets[0]) as usize))
    };
    let inner = match array.data_type() {
        DataType::Struct(fields) => (fields.iter().zip(array.as_struct().columns()))
            .map(|(field, column)| repeated_bytes(column).saturating_add(rows * field.name().len()))
            .fold(0, usize::saturating_add),
        DataType::List(_) => items(
            array.as_list::<i32>().values(),
            array.as_list::<i32>().value_offsets(),
        ),
        DataType::Map(..) => items(array.as_map().entries(), array.as_map().value_offsets()),
        DataType::BinaryView => array
            .as_binary_view()
            .lengths()
            .map(|bytes| bytes as usize)
            .sum(),
        // In the other types with children, such as dictionaries, each row may use all of them.
        _ => (array.to_data().child_data().iter())
            .map(|child| whole(&make_array(child.clone())).saturating_mul(rows))
            .fold(0, usize::saturating_add),
    };
    inner.saturating_add(rows * VALUE_BYTES)
}
