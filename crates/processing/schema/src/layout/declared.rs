//! Conversion of decoded columns to the types of a view, which its record format lacks.

use arrow::array::{Array, ArrayRef, AsArray, BinaryArray, Int64Array, ListArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, TimeUnit};
use arrow::error::ArrowError;
use std::sync::Arc;

/// Converts a decoded column to its declared type.
pub(crate) fn restore(column: &ArrayRef, declared: &DataType) -> Result<ArrayRef, ArrowError> {
    match (column.data_type(), declared) {
        (decoded, _) if decoded == declared => Ok(column.clone()),
        (DataType::List(_), DataType::List(item)) => {
            let (_, offsets, values, nulls) = column.as_list::<i32>().clone().into_parts();
            let values = restore(&values, item.data_type())?;
            Ok(Arc::new(ListArray::try_new(
                item.clone(),
                offsets,
                values,
                nulls,
            )?))
        }
        (DataType::Utf8, DataType::Binary) => {
            let bytes = column
                .as_string::<i32>()
                .iter()
                .map(|text| hex::decode(text?).ok());
            Ok(Arc::new(bytes.collect::<BinaryArray>()))
        }
        (DataType::Utf8, DataType::Duration(unit)) => {
            let ticks = column
                .as_string::<i32>()
                .iter()
                .map(|text| duration(text?, *unit));
            cast(&ticks.collect::<Int64Array>(), declared)
        }
        _ => cast(column, declared),
    }
}

/// Parses a duration as Arrow writes it: `P0D`, or seconds such as `-PT1.5S`.
fn duration(text: &str, unit: TimeUnit) -> Option<i64> {
    if text == "P0D" {
        return Some(0);
    }
    let (sign, seconds) = text.strip_suffix('S')?.split_once("PT")?;
    let (whole, fraction) = seconds.split_once('.').unwrap_or((seconds, ""));
    let digits = match unit {
        TimeUnit::Second => 0,
        TimeUnit::Millisecond => 3,
        TimeUnit::Microsecond => 6,
        TimeUnit::Nanosecond => 9,
    };
    format!("{sign}{whole}{fraction:0<digits$}").parse().ok()
}
