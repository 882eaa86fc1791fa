//! Kernels that turn the argument of an aggregate into numbers, and that finish its result.

use super::kernel::{Arguments, Kernel};
use crate::{Error, SqlState};
use arrow::array::{Array, ArrayRef, AsArray, IntervalMonthDayNanoArray, LargeStringArray};
use arrow::datatypes::{
    DataType, Decimal128Type, Float64Type, Int64Type, IntervalMonthDayNano,
    IntervalMonthDayNanoType,
};
use datafusion::common::{Result, ScalarValue};
use std::sync::Arc;

pub(super) const KERNELS: &[&Kernel] = &[&FLOAT_RANK, &INTERVAL_PART, &INTERVAL_OF_PARTS, &JOINED];

/// Layout of the months, the days or the nanoseconds of an interval, whose sum cannot wrap around.
pub(crate) const PART: DataType = DataType::Decimal128(19, 0);
const DAY_NANOS: i128 = 86_400_000_000_000;

/// Converts a float to an integer with the same order, in which NaN is the largest, or such an
/// integer back. DataFusion's `min` and `max` of groups are wrong for NaN and for infinities.
pub(crate) static FLOAT_RANK: Kernel = Kernel {
    name: "float_rank",
    body: float_rank,
};

/// `interval_part(interval, index)` returns the months, the days or the nanoseconds.
pub(crate) static INTERVAL_PART: Kernel = Kernel {
    name: "interval_part",
    body: interval_part,
};

/// `interval_of_parts(months, days, nanoseconds, divisor of the nanoseconds)`.
pub(crate) static INTERVAL_OF_PARTS: Kernel = Kernel {
    name: "interval_of_parts",
    body: interval_of_parts,
};

/// `joined(texts, delimiter)` skips nulls, and is null if no text remains, as `string_agg` is.
pub(crate) static JOINED: Kernel = Kernel {
    name: "joined",
    body: |args| {
        let arrays = args.column(0)?;
        let delimiters = args.column(1)?;
        let arrays = arrays.as_list::<i32>().iter();
        let rows = arrays.zip(delimiters.as_string::<i32>());
        let joined = rows.map(|(texts, delimiter)| {
            let texts = Vec::from_iter(texts.as_ref()?.as_string::<i32>().iter().flatten());
            (!texts.is_empty()).then(|| texts.join(delimiter.unwrap_or_default()))
        });
        Ok(Arc::new(joined.collect::<LargeStringArray>()))
    },
};

fn float_rank(args: &Arguments<'_>) -> Result<ArrayRef> {
    let flip = |bits: i64| if bits < 0 { bits ^ i64::MAX } else { bits };
    let values = args.column(0)?;
    Ok(match values.as_primitive_opt::<Float64Type>() {
        Some(floats) => Arc::new(floats.unary::<_, Int64Type>(|float| {
            let float = if float.is_nan() { f64::NAN } else { float };
            flip(float.to_bits().cast_signed())
        })),
        None => {
            let float = |rank| f64::from_bits(flip(rank).cast_unsigned());
            Arc::new(
                values
                    .as_primitive::<Int64Type>()
                    .unary::<_, Float64Type>(float),
            )
        }
    })
}

fn interval_part(args: &Arguments<'_>) -> Result<ArrayRef> {
    let part: fn(IntervalMonthDayNano) -> i128 = match args.constant(1) {
        Some(ScalarValue::Int32(Some(0))) => |interval| interval.months.into(),
        Some(ScalarValue::Int32(Some(1))) => |interval| interval.days.into(),
        _ => |interval| interval.nanoseconds.into(),
    };
    let intervals = args.column(0)?;
    let intervals = intervals.as_primitive::<IntervalMonthDayNanoType>();
    let parts = intervals.unary::<_, Decimal128Type>(part);
    Ok(Arc::new(parts.with_data_type(PART)))
}

fn interval_of_parts(args: &Arguments<'_>) -> Result<ArrayRef> {
    let columns = [args.column(0)?, args.column(1)?, args.column(2)?];
    let parts = columns
        .each_ref()
        .map(AsArray::as_primitive::<Decimal128Type>);
    let divisors = args.column(3)?;
    let divisors = divisors.as_primitive::<Int64Type>();
    let intervals = (0..args.rows).map(|row| {
        let is_valid = parts.iter().all(|part| part.is_valid(row)) && divisors.value(row) > 0;
        let interval = || interval(parts.map(|part| part.value(row)), divisors.value(row));
        is_valid.then(interval).transpose()
    });
    Ok(Arc::new(
        intervals.collect::<Result<IntervalMonthDayNanoArray, Error>>()?,
    ))
}

/// The time is rounded to microseconds, with halves to even. If it is longer than the 292 years that
/// fit, its whole days become days, which leaves the interval equal.
fn interval(
    [months, mut days, nanos]: [i128; 3],
    divisor: i64,
) -> Result<IntervalMonthDayNano, Error> {
    let divisor = i128::from(divisor) * 1000;
    let micros = nanos.div_euclid(divisor);
    let rounds_up = 2 * nanos.rem_euclid(divisor) + (micros & 1) > divisor;
    let mut nanos = (micros + i128::from(rounds_up)) * 1000;
    if i64::try_from(nanos).is_err() {
        days += nanos / DAY_NANOS;
        nanos %= DAY_NANOS;
    }
    match (months.try_into(), days.try_into(), nanos.try_into()) {
        (Ok(months), Ok(days), Ok(nanos)) => Ok(IntervalMonthDayNano::new(months, days, nanos)),
        _ => Err(SqlState::DatetimeOverflow
            .error("a sum of intervals is out of range; sum extract(epoch FROM ...) instead")),
    }
}
