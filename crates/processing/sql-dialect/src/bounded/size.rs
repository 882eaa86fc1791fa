//! Upper bounds for the sizes of a function's input and result, computed from its arguments.
//!
//! The result of most functions is not larger than their arguments. [`estimate_result_bytes`] has a
//! rule for each function whose result can be larger. The bounds are rough for many rows, because a
//! call with a high bound is split by rows. They are close for a single row.

use arrow::array::{Array, AsArray};
use arrow::compute::{cast, max, min};
use arrow::datatypes::{DataType, Int64Type, TimeUnit};
use datafusion::common::ScalarValue;
use datafusion::error::DataFusionError;
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs};

/// Upper bounds of one call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Cost {
    /// Bytes that the function reads, including repeated reads. A measure of its run time.
    pub(super) read_bytes: usize,
    /// Size of the result in bytes.
    pub(super) result_bytes: usize,
}

/// Returns the bounds of a call for `rows` rows.
pub(super) fn cost(
    name: &str,
    args: &ScalarFunctionArgs,
    rows: usize,
) -> Result<Cost, DataFusionError> {
    let read_bytes = args.args.iter().map(|value| {
        if let ColumnarValue::Array(array) = value {
            array_bytes(array)
        } else {
            0
        }
    });
    let values = Args {
        values: &args.args,
        rows,
    };
    let read_bytes = match name {
        // The function compares every character of one text with every character of the other.
        "levenshtein" => rows
            .saturating_mul(values.longest(0))
            .saturating_mul(values.longest(1)),
        _ => read_bytes.fold(0, usize::saturating_add),
    };
    let result_bytes = match args.return_field.data_type() {
        fixed if fixed.is_primitive() || matches!(fixed, DataType::Boolean | DataType::Null) => 0,
        _ => estimate_result_bytes(name, &values)?,
    };
    Ok(Cost {
        read_bytes,
        result_bytes,
    })
}

struct Args<'a> {
    values: &'a [ColumnarValue],
    rows: usize,
}

fn estimate_result_bytes(name: &str, args: &Args<'_>) -> Result<usize, DataFusionError> {
    let all = (0..args.values.len())
        .map(|index| args.bytes(index))
        .fold(0, usize::saturating_add);
    Ok(match name {
        "repeat" => args.bytes(0).saturating_mul(args.largest(1)?),
        "array_repeat" => args
            .bytes(0)
            .saturating_add(args.rows * 8)
            .saturating_mul(args.largest(1)?),
        "lpad" | "rpad" => {
            let width = args.values.get(2).map_or(1, |_| args.longest(2).min(4));
            all.saturating_add(
                args.rows
                    .saturating_mul(args.largest(1)?)
                    .saturating_mul(width),
            )
        }
        "array_resize" => {
            let item = args
                .values
                .get(2)
                .map_or(0, |_| args.longest(2))
                .saturating_add(8);
            all.saturating_add(
                args.rows
                    .saturating_mul(args.largest(1)?)
                    .saturating_mul(item),
            )
        }
        "range" | "generate_series" => args
            .rows
            .saturating_mul(args.series_length()?)
            .saturating_mul(8),
        "replace" => {
            let places = args.bytes(0) / args.shortest(1).max(1) + args.rows;
            all.saturating_add(places.saturating_mul(args.longest(2)))
        }
        // There can be a match between any two characters, and the replacement can repeat the
        // matched text by \1.
        "regexp_replace" => {
            let places = if args.values.len() > 3 {
                args.bytes(0).saturating_add(args.rows)
            } else {
                args.rows
            };
            let copies = args.bytes(0).saturating_mul(args.longest(2) / 2);
            all.saturating_add(places.saturating_mul(args.longest(2)))
                .saturating_add(copies)
        }
        // Each item of a list has a size of at least one byte.
        "array_to_string" | "array_replace" | "array_replace_n" | "array_replace_all"
        | "arrays_zip" => {
            let longest = (1..args.values.len())
                .map(|index| args.longest(index))
                .max()
                .unwrap_or(0);
            all.saturating_add(args.bytes(0).saturating_mul(longest.saturating_add(1)))
        }
        "concat_ws" => all.saturating_add(args.bytes(0).saturating_mul(args.values.len())),
        "translate" | "encode" | "string_to_array" | "regexp_match" => all.saturating_mul(8),
        _ => all,
    })
}

impl Args<'_> {
    /// Returns the size of an argument. A constant counts once per row.
    fn bytes(&self, index: usize) -> usize {
        match self.values.get(index) {
            None => 0,
            Some(ColumnarValue::Array(array)) => array_bytes(array),
            Some(ColumnarValue::Scalar(value)) => scalar_bytes(value).saturating_mul(self.rows),
        }
    }

    fn lengths(&self, index: usize) -> Vec<usize> {
        match self.values.get(index) {
            None => Vec::new(),
            Some(ColumnarValue::Scalar(value)) => vec![scalar_bytes(value)],
            Some(ColumnarValue::Array(array)) => match array.data_type() {
                DataType::Utf8 => array
                    .as_string::<i32>()
                    .iter()
                    .map(|text| text.map_or(0, str::len))
                    .collect(),
                DataType::LargeUtf8 => array
                    .as_string::<i64>()
                    .iter()
                    .map(|text| text.map_or(0, str::len))
                    .collect(),
                DataType::Utf8View => array
                    .as_string_view()
                    .iter()
                    .map(|text| text.map_or(0, str::len))
                    .collect(),
                _ => vec![array_bytes(array)],
            },
        }
    }

    /// Returns the size of the largest value of an argument.
    fn longest(&self, index: usize) -> usize {
        self.lengths(index).into_iter().max().unwrap_or(0)
    }

    fn shortest(&self, index: usize) -> usize {
        self.lengths(index).into_iter().min().unwrap_or(0)
    }

    /// Returns the smallest and the largest number in an argument.
    fn extent(&self, index: usize) -> Result<Option<(i64, i64)>, DataFusionError> {
        let Some(value) = self.values.get(index) else {
            return Ok(None);
        };
        let array = match value {
            ColumnarValue::Array(array) => array.clone(),
            ColumnarValue::Scalar(value) => value.to_array()?,
        };
        let array = match array.data_type() {
            DataType::Date32 | DataType::Date64 | DataType::Timestamp(..) => cast(
                &cast(&array, &DataType::Timestamp(TimeUnit::Millisecond, None))?,
                &DataType::Int64,
            )?,
            _ => cast(&array, &DataType::Int64)?,
        };
        let numbers = array.as_primitive::<Int64Type>();
        Ok(min(numbers).zip(max(numbers)))
    }

    fn largest(&self, index: usize) -> Result<usize, DataFusionError> {
        Ok(self
            .extent(index)?
            .map_or(0, |(_, most)| usize::try_from(most).unwrap_or(0)))
    }

    /// Returns the maximum length of a series. The arguments are start, end and step, or only the
    /// end.
    fn series_length(&self) -> Result<usize, DataFusionError> {
        let is_time = self
            .values
            .first()
            .is_some_and(|value| value.data_type().is_temporal());
        let first = self.extent(0)?;
        let second = self.extent(1)?;
        let (Some(from), Some(to)) = (if self.values.len() == 1 {
            (Some((0, 0)), first)
        } else {
            (first, second)
        }) else {
            return Ok(0);
        };
        let span = from.1.abs_diff(to.0).max(to.1.abs_diff(from.0));
        let step = match self.values.get(2) {
            None => 1,
            Some(step) if is_time => milliseconds(step),
            Some(_) => self.extent(2)?.map_or(1, |(least, most)| {
                if least <= 0 && most >= 0 {
                    1
                } else {
                    least.unsigned_abs().min(most.unsigned_abs())
                }
            }),
        };
        // The step is 0 if it is shorter than a millisecond.
        let steps = span
            .checked_div(step)
            .unwrap_or_else(|| span.saturating_mul(1_000_000));
        Ok(usize::try_from(steps.saturating_add(1)).unwrap_or(usize::MAX))
    }
}

/// Returns the shortest interval in an argument in milliseconds, rounded down.
fn milliseconds(value: &ColumnarValue) -> u64 {
    let of = |value: &ScalarValue| match value {
        ScalarValue::IntervalMonthDayNano(Some(interval)) => {
            let days = i64::from(interval.months) * 28 + i64::from(interval.days);
            (days * 86_400_000 + interval.nanoseconds / 1_000_000).unsigned_abs()
        }
        _ => 0,
    };
    match value {
        ColumnarValue::Scalar(value) => of(value),
        ColumnarValue::Array(array) if array.len() == 1 => {
            ScalarValue::try_from_array(array, 0).map_or(0, |value| of(&value))
        }
        ColumnarValue::Array(_) => 0,
    }
}

fn scalar_bytes(value: &ScalarValue) -> usize {
    match value {
        ScalarValue::Utf8(text) | ScalarValue::LargeUtf8(text) | ScalarValue::Utf8View(text) => {
            text.as_ref().map_or(0, String::len)
        }
        ScalarValue::List(list) => array_bytes(list.as_ref()),
        other => other.size().saturating_sub(size_of::<ScalarValue>()).max(8),
    }
}

/// Returns the size of an array's rows. Buffers that a slice shares with other rows do not count.
pub fn array_bytes(array: &dyn Array) -> usize {
    let between = |offsets: &[i32]| {
        offsets
            .last()
            .zip(offsets.first())
            .map_or(0, |(last, first)| (last - first) as usize)
    };
    let rows = array.len();
    match array.data_type() {
        DataType::Utf8 => rows * 4 + between(array.as_string::<i32>().value_offsets()),
        DataType::Binary => rows * 4 + between(array.as_binary::<i32>().value_offsets()),
        DataType::Utf8View => array
            .as_string_view()
            .views()
            .iter()
            .map(|view| 16 + (*view as u32) as usize)
            .sum(),
        DataType::List(_) => {
            let list = array.as_list::<i32>();
            let first = list
                .value_offsets()
                .first()
                .map_or(0, |first| *first as usize);
            rows * 4 + array_bytes(&list.values().slice(first, between(list.value_offsets())))
        }
        DataType::Struct(_) => array
            .as_struct()
            .columns()
            .iter()
            .map(|column| array_bytes(column))
            .sum(),
        other => match other.primitive_width() {
            Some(width) => rows * width,
            // Arrow computes the size of the other types.
            None => array.to_data().get_slice_memory_size().unwrap_or(rows * 16),
        },
    }
}
