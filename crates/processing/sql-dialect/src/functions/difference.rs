//! Differences of two timestamps. In PostgreSQL they are intervals of days and a time, in
//! DataFusion durations.

use super::postgres_semantics::text;
use crate::Error;
use arrow::array::{AsArray, DurationMicrosecondArray};
use arrow::datatypes::{DataType, IntervalMonthDayNanoType, IntervalUnit, TimeUnit};
use datafusion::common::{DFSchema, Result};
use datafusion::functions::datetime::date_part;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility, cast, lit,
};
use std::sync::Arc;

const MINUTE_MICROS: i64 = 60_000_000;
const HOUR_MICROS: i64 = 60 * MINUTE_MICROS;
const DAY_MICROS: i64 = 24 * HOUR_MICROS;

/// PostgreSQL compares intervals as if every month had 30 days.
const MONTH_DAYS: i64 = 30;

/// Rewrites `extract` and `date_part` of a duration. In DataFusion its epoch has no fraction, its
/// minutes include the hours, and its seconds overflow.
pub(super) fn part_of_difference(call: &ScalarFunction, schema: &DFSchema) -> Option<Expr> {
    let [part, difference] = call.args.as_slice() else {
        return None;
    };
    if call.func.name() != "date_part"
        || !matches!(difference.get_type(schema).ok()?, DataType::Duration(_))
    {
        return None;
    }
    let micros = cast(
        cast(
            difference.clone(),
            DataType::Duration(TimeUnit::Microsecond),
        ),
        DataType::Int64,
    );
    let float = |micros: Expr, unit: f64| cast(micros, DataType::Float64) / lit(unit);
    Some(match text(part)?.to_ascii_lowercase().as_str() {
        "epoch" => float(micros, 1e6),
        "day" | "days" => micros / lit(DAY_MICROS),
        "hour" | "hours" => micros % lit(DAY_MICROS) / lit(HOUR_MICROS),
        "minute" | "minutes" => micros % lit(HOUR_MICROS) / lit(MINUTE_MICROS),
        "second" | "seconds" => float(micros % lit(MINUTE_MICROS), 1e6),
        "millisecond" | "milliseconds" => float(micros % lit(MINUTE_MICROS), 1e3),
        "microsecond" | "microseconds" => micros % lit(MINUTE_MICROS),
        _ => return None,
    })
}

/// Rewrites `extract(epoch FROM interval)`, in which a year has 365.25 days. In DataFusion it has
/// twelve months of 30 days.
pub(super) fn epoch_of_interval(call: &ScalarFunction, schema: &DFSchema) -> Option<Expr> {
    let [part, interval] = call.args.as_slice() else {
        return None;
    };
    if call.func.name() != "date_part"
        || !text(part)?.eq_ignore_ascii_case("epoch")
        || !matches!(interval.get_type(schema).ok()?, DataType::Interval(_))
    {
        return None;
    }
    let seconds = cast(
        cast(length(interval.clone()), DataType::Int64),
        DataType::Float64,
    ) / lit(1e6);
    let years = cast(
        date_part().call(vec![lit("year"), interval.clone()]),
        DataType::Float64,
    );
    Some(seconds + years * lit(5.25 * 86_400.0))
}

/// Returns the length of an interval as a duration.
pub(crate) fn length(interval: Expr) -> Expr {
    let interval = cast(interval, DataType::Interval(IntervalUnit::MonthDayNano));
    ScalarUDF::new_from_impl(Length::new()).call(vec![interval])
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Length {
    signature: Signature,
}

impl Length {
    pub(super) fn new() -> Self {
        let interval = DataType::Interval(IntervalUnit::MonthDayNano);
        Self {
            signature: Signature::uniform(1, vec![interval], Volatility::Immutable),
        }
    }
}

impl ScalarUDFImpl for Length {
    fn name(&self) -> &'static str {
        "interval_length"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Duration(TimeUnit::Microsecond))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        let [intervals] = arrays.as_slice() else {
            return Err(Error::Internal {
                reason: "interval_length has one argument".to_owned(),
            }
            .into());
        };
        let lengths: DurationMicrosecondArray = intervals
            .as_primitive::<IntervalMonthDayNanoType>()
            .unary(|interval| {
                let days = i64::from(interval.months) * MONTH_DAYS + i64::from(interval.days);
                days.saturating_mul(DAY_MICROS)
                    .saturating_add(interval.nanoseconds / 1000)
            });
        Ok(ColumnarValue::Array(Arc::new(lengths)))
    }
}
