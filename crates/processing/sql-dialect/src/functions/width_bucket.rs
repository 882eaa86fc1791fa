//! `width_bucket(x, first, last, count)` divides a range into buckets of equal width, and returns the
//! number of the one that has `x`. Values before the range are in 0, and those after it in `count + 1`.

use super::kernel::{Arguments, Kernel};
use crate::{Error, SqlState};
use arrow::array::{Array, ArrayRef, AsArray, Int32Array};
use arrow::compute::cast;
use arrow::datatypes::{
    ArrowPrimitiveType, DECIMAL256_MAX_PRECISION, DataType, Decimal256Type, Float64Type, Int32Type,
    i256,
};
use datafusion::common::Result;
use std::sync::Arc;

/// Takes three floats or three decimals of one layout, and the count.
pub(crate) static WIDTH_BUCKET: Kernel = Kernel {
    name: "width_bucket",
    body: |args| match args.values[0].data_type() {
        DataType::Decimal128(_, scale) | DataType::Decimal256(_, scale) => {
            let layout = DataType::Decimal256(DECIMAL256_MAX_PRECISION, scale);
            buckets::<Decimal256Type>(args, &layout, of_decimals)
        }
        _ => buckets::<Float64Type>(args, &DataType::Float64, of_floats),
    },
};

fn buckets<T: ArrowPrimitiveType>(
    args: &Arguments<'_>,
    layout: &DataType,
    bucket: impl Fn([T::Native; 3], i32) -> Result<i32, Error>,
) -> Result<ArrayRef> {
    let column = |at| -> Result<ArrayRef> { Ok(cast(&args.column(at)?, layout)?) };
    let columns = [column(0)?, column(1)?, column(2)?];
    let numbers = columns.each_ref().map(AsArray::as_primitive::<T>);
    let counts = args.column(3)?;
    let counts = counts.as_primitive::<Int32Type>().iter().enumerate();
    let results = counts.map(|(row, count)| {
        let is_known = numbers.iter().all(|column| column.is_valid(row));
        let numbers = numbers.map(|column| column.value(row));
        match count {
            Some(..1) if is_known => Err(invalid("needs at least 1 bucket")),
            Some(_) if is_known && numbers[1] == numbers[2] => {
                Err(invalid("needs two different bounds"))
            }
            Some(count) if is_known => bucket(numbers, count).map(Some),
            _ => Ok(None),
        }
    });
    Ok(Arc::new(results.collect::<Result<Int32Array, Error>>()?))
}

fn of_floats(numbers: [f64; 3], count: i32) -> Result<i32, Error> {
    let [x, first, last] = numbers;
    if x.is_nan() || !first.is_finite() || !last.is_finite() {
        return Err(invalid("needs finite bounds, and a value that is not NaN"));
    }
    let mut before = f64::from(count) * (x - first) / (last - first);
    if !before.is_finite() || (last - first).is_infinite() {
        before = f64::from(count) * ((x / 2.0 - first / 2.0) / (last / 2.0 - first / 2.0));
    }
    place(numbers, count, Some(((before + 1.0) as i32).min(count)))
}

fn of_decimals(numbers: [i256; 3], count: i32) -> Result<i32, Error> {
    let [x, first, last] = numbers;
    let inside = || {
        let distance = x.checked_sub(first)?.checked_mul(i256::from(count))?;
        let before = distance.checked_div(last.checked_sub(first)?)?;
        i32::try_from(before.to_i128()?).ok()?.checked_add(1)
    };
    place(numbers, count, inside())
}

/// `inside` is the bucket if the value is within the range, or `None` after an overflow.
fn place<T: PartialOrd>(numbers: [T; 3], count: i32, inside: Option<i32>) -> Result<i32, Error> {
    let [x, first, last] = &numbers;
    let precedes = |one: &T, other: &T| {
        if first < last {
            one < other
        } else {
            one > other
        }
    };
    let bucket = if precedes(x, first) {
        Some(0)
    } else if precedes(x, last) {
        inside
    } else {
        count.checked_add(1)
    };
    let reason = "width_bucket is out of range; use fewer buckets";
    bucket.ok_or_else(|| SqlState::OutOfRange.error(reason))
}

fn invalid(fault: &str) -> Error {
    SqlState::InvalidBucket.error(format!("width_bucket {fault}"))
}
