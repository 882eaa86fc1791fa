//! Kernels that find the overflows of aggregates of floats, which DataFusion lets pass.

use super::kernel::{Arguments, Kernel};
use crate::SqlState;
use arrow::array::{Array, ArrayRef, AsArray, BooleanArray};
use arrow::buffer::{BooleanBuffer, NullBuffer};
use arrow::datatypes::{Float64Type, Int64Type};
use datafusion::common::Result;
use std::iter::zip;
use std::sync::Arc;

pub(super) const KERNELS: &[&Kernel] = &[&NOT_FINITE, &FINITE, &BOUNDED];

/// Returns true for NaN and the infinities, and null for other floats, so that `count` finds them.
pub(crate) static NOT_FINITE: Kernel = Kernel {
    name: "float_not_finite",
    body: |args| {
        let values = args.column(0)?;
        let floats = values.as_primitive::<Float64Type>().values();
        let found = BooleanBuffer::collect_bool(floats.len(), |row| !floats[row].is_finite());
        let nulls = NullBuffer::union(Some(&NullBuffer::new(found.clone())), values.nulls());
        Ok(Arc::new(BooleanArray::new(found, nulls)))
    },
};

/// Takes the result of an aggregate, and the count of its values that are not finite. Without such a
/// value, only an overflow gives a result that is not finite.
pub(crate) static FINITE: Kernel = Kernel {
    name: "float_finite",
    body: finite,
};

/// Takes a float and a limit for its size. A quotient of sums can hide their overflow, so its
/// aggregate refuses the values that could cause one.
pub(crate) static BOUNDED: Kernel = Kernel {
    name: "float_bounded",
    body: bounded,
};

fn finite(args: &Arguments<'_>) -> Result<ArrayRef> {
    let results = args.column(0)?;
    let counts = args.column(1)?;
    let mut rows = zip(
        results.as_primitive::<Float64Type>(),
        counts.as_primitive::<Int64Type>(),
    );
    if rows
        .any(|(result, count)| count.unwrap_or(0) == 0 && result.is_some_and(|it| !it.is_finite()))
    {
        let reason = "a sum is out of range for double precision; scale its values down";
        return Err(SqlState::OutOfRange.error(reason).into());
    }
    Ok(results)
}

fn bounded(args: &Arguments<'_>) -> Result<ArrayRef> {
    let values = args.column(0)?;
    let limit = args.column(1)?.as_primitive::<Float64Type>().value(0);
    let mut floats = values.as_primitive::<Float64Type>().iter().flatten();
    if let Some(value) = floats.find(|it| it.is_finite() && it.abs() > limit) {
        let reason = format!(
            "{value:e} is out of range for a sum of squares, expected at most {limit:e}; scale the values down"
        );
        return Err(SqlState::OutOfRange.error(reason).into());
    }
    Ok(values)
}
