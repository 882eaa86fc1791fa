//! Turns a range of an expression's values into a range of the timestamps that can give them, for
//! conditions such as `_timestamp::date = '2026-01-02'`.

use super::prune::{Position, bound, position};
use arrow::datatypes::{DataType, TimeUnit};
use datafusion::logical_expr::{BinaryExpr, Cast, Expr, Operator};
use datafusion::scalar::ScalarValue;

pub(crate) const DAY_MS: i64 = 24 * HOUR_MS;
const HOUR_MS: i64 = 3_600_000;
/// No time zone has been further from UTC.
const ZONE_OFFSET_MS_MAX: i64 = 16 * HOUR_MS;

/// First and last value. The type is wide, so that open ends do not overflow.
type Span = (i128, i128);

/// Returns the milliseconds of `_timestamp` for which `expr` can be in `values`, or `None` if they
/// are unknown. Times, dates and durations count in milliseconds.
pub(crate) fn timestamps(expr: &Expr, values: (i64, i64)) -> Option<(i64, i64)> {
    let values = (values.0.into(), values.1.into());
    let (first, last) = of_epoch(expr, values).or_else(|| of_time(expr, values))?;
    // An open end stays open, although it has been shifted.
    let narrow = |value: i128| match i64::try_from(value * 2) {
        Ok(double) => double / 2,
        Err(_) if value < 0 => i64::MIN,
        Err(_) => i64::MAX,
    };
    Some((narrow(first), narrow(last)))
}

/// `extract(epoch FROM …)`, which has a fraction.
fn of_epoch(expr: &Expr, seconds: Span) -> Option<Span> {
    match call(expr)? {
        ("extract", part, time) if part.try_as_str()??.eq_ignore_ascii_case("epoch") => {
            of_time(time, widen((seconds.0 * 1000, seconds.1 * 1000), 1000))
        }
        _ => None,
    }
}

fn of_time(expr: &Expr, span: Span) -> Option<Span> {
    match expr {
        Expr::Column(_) => is_timestamp(expr).then_some(span),
        Expr::Cast(Cast { expr, field }) => match field.data_type() {
            DataType::Date32 => of_time(expr, untruncate(span, DAY_MS)),
            DataType::Timestamp(TimeUnit::Second, _) | DataType::Duration(TimeUnit::Second) => None,
            DataType::Timestamp(_, Some(zone)) if !matches!(&**zone, "+00:00" | "UTC") => None,
            DataType::Timestamp(..) | DataType::Duration(_) => of_time(expr, span),
            _ => None,
        },
        // A constant can have a fraction of a millisecond.
        Expr::BinaryExpr(arithmetic) => of_arithmetic(arithmetic, widen(span, 2)),
        _ => match call(expr)? {
            ("timezone", _, time) => of_time(time, widen(span, ZONE_OFFSET_MS_MAX)),
            ("date_trunc", unit, time) => of_time(time, of_unit(unit.try_as_str()??, span)?),
            ("date_bin", stride, time) => {
                of_time(time, widen((span.0, span.1 + interval_ms(stride)?), 2))
            }
            _ => None,
        },
    }
}

fn of_arithmetic(BinaryExpr { left, op, right }: &BinaryExpr, span: Span) -> Option<Span> {
    let shift = match (&**left, op, &**right) {
        (time, Operator::Plus, Expr::Literal(by, _)) if is_timestamp(time) => -interval_ms(by)?,
        (time, Operator::Minus, Expr::Literal(by, _)) if is_timestamp(time) => interval_ms(by)?,
        (Expr::Literal(now, _), Operator::Minus, time) if is_timestamp(time) => {
            let now = i128::from(bound(now)?.floor);
            return of_time(time, (now - span.1, now - span.0));
        }
        _ => return None,
    };
    of_time(left, (span.0 + shift, span.1 + shift))
}

fn of_unit(unit: &str, span: Span) -> Option<Span> {
    let days_max = match unit.to_ascii_lowercase().as_str() {
        "second" => return Some(untruncate(span, 1000)),
        "minute" => return Some(untruncate(span, 60_000)),
        "hour" => return Some(untruncate(span, HOUR_MS)),
        "day" => return Some(untruncate(span, DAY_MS)),
        "week" => 7,
        "month" => 31,
        "quarter" => 92,
        "year" => 366,
        _ => return None,
    };
    Some((span.0, span.1 + i128::from(days_max * DAY_MS)))
}

/// Returns the values that are in `span` after they were rounded down to a multiple of `unit`.
fn untruncate(span: Span, unit: i64) -> Span {
    let unit = i128::from(unit);
    let next_multiple = |value: i128| (value.div_euclid(unit) + 1) * unit;
    (next_multiple(span.0 - 1), next_multiple(span.1) - 1)
}

fn widen(span: Span, by: i64) -> Span {
    (span.0 - i128::from(by), span.1 + i128::from(by))
}

fn is_timestamp(expr: &Expr) -> bool {
    position(expr) == Some(Position::Timestamp)
}

/// Splits a call into the function's name, its constant first argument and its second argument.
fn call(expr: &Expr) -> Option<(&str, &ScalarValue, &Expr)> {
    let Expr::ScalarFunction(function) = expr else {
        return None;
    };
    match function.args.as_slice() {
        [Expr::Literal(first, _), second] => Some((function.name(), first, second)),
        [Expr::Literal(stride, _), second, _] if function.name() == "date_bin" => {
            Some((function.name(), stride, second))
        }
        _ => None,
    }
}

fn interval_ms(value: &ScalarValue) -> Option<i128> {
    match value {
        ScalarValue::IntervalMonthDayNano(Some(interval)) if interval.months == 0 => {
            Some((i64::from(interval.days) * DAY_MS + interval.nanoseconds / 1_000_000).into())
        }
        _ => None,
    }
}
