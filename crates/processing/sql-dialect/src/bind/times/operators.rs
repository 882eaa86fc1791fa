//! Arithmetic on times. A sum or difference of timestamps stays an operator of DataFusion where
//! that is exact, because pruning and the time bounds of views look for those.

use super::{Binder, Call, Value, at_zone, computed, convert, in_own_unit, zone};
use crate::functions::time_arithmetic::{
    ADD_DAYS, ADD_INTERVAL, DIVIDE_INTERVAL, MULTIPLY_INTERVAL, NEGATE_INTERVAL, OVERLAPS,
    SUBTRACT_DAYS,
};
use crate::types::{DURATION, Type};
use arrow::datatypes::IntervalMonthDayNano;
use datafusion::common::utils::take_function_args;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{Operator, binary_expr};

pub(super) fn add_days(binder: &Binder<'_>, mut call: Call<'_>) -> Result<Value> {
    call.args.sort_by_key(|arg| arg.kind != Type::Date);
    if let Some(days) = call.args.pop_if(|days| days.kind == Type::BigInt) {
        call.args.push(binder.convert(days, &Type::Integer)?);
    }
    let kernel = if call.name == "-" {
        &SUBTRACT_DAYS
    } else {
        &ADD_DAYS
    };
    computed(kernel, call.args, call.result)
}

pub(super) fn add_interval(binder: &Binder<'_>, mut call: Call<'_>) -> Result<Value> {
    (call.args).sort_by_key(|arg| (arg.kind == Type::Interval, arg.kind == Type::Time));
    let [value, step] = take_function_args(call.name, call.args)?;
    let value = convert(binder, value, &call.result)?;
    let step = convert(binder, step, &Type::Interval)?.canonical()?;
    let op = if call.name == "-" {
        Operator::Minus
    } else {
        Operator::Plus
    };
    let zone = zone(binder).filter(|_| value.kind == Type::TimestampTz);
    let is_timestamp = matches!(value.kind, Type::Timestamp | Type::TimestampTz);
    let parts = match step.constant() {
        Some(ScalarValue::IntervalMonthDayNano(Some(parts)))
            if is_timestamp && value.constant().is_none() =>
        {
            *parts
        }
        _ => {
            let step = if op == Operator::Minus {
                negated(step)?
            } else {
                step
            };
            return computed(
                &ADD_INTERVAL,
                [value, step].into_iter().chain(zone),
                call.result,
            );
        }
    };
    let Some(zone) = zone else {
        return shifted(value, op, parts);
    };
    // The months and days move the wall clock, and the rest is elapsed time.
    let mut time = value;
    for (months, days) in [(parts.months, 0), (0, parts.days)] {
        if months != 0 || days != 0 {
            let local = at_zone(binder, zone.clone(), time)?;
            let moved = shifted(local, op, IntervalMonthDayNano::new(months, days, 0))?;
            time = at_zone(binder, zone.clone(), moved)?;
        }
    }
    shifted(time, op, IntervalMonthDayNano::new(0, 0, parts.nanoseconds))
}

pub(super) fn difference(binder: &Binder<'_>, call: Call<'_>) -> Result<Value> {
    let [later, earlier] = take_function_args(call.name, call.canonical_args()?)?;
    if later.kind == Type::Time {
        let later = convert(binder, later, &Type::Interval)?;
        let earlier = convert(binder, earlier, &Type::Interval)?;
        return computed(&ADD_INTERVAL, [later, negated(earlier)?], call.result);
    }
    Ok(Value::new(later.expr - earlier.expr, call.result, DURATION))
}

pub(super) fn negated(interval: Value) -> Result<Value> {
    computed(&NEGATE_INTERVAL, [interval], Type::Interval)
}

pub(super) fn scale_interval(_: &Binder<'_>, mut call: Call<'_>) -> Result<Value> {
    call.args.sort_by_key(|arg| arg.kind != Type::Interval);
    let kernel = if call.name == "/" {
        &DIVIDE_INTERVAL
    } else {
        &MULTIPLY_INTERVAL
    };
    computed(kernel, call.args, call.result)
}

/// A period can have its length in the place of its end.
pub(super) fn overlaps(binder: &Binder<'_>, mut call: Call<'_>) -> Result<Value> {
    for end in [1, 3] {
        if call.args[end].kind == Type::Interval {
            call.args[end] = binder.call("+", call.args[end - 1..=end].to_vec())?;
        }
    }
    computed(&OVERLAPS, call.args, call.result)
}

/// Moves a timestamp by a constant, with days of 24 hours.
fn shifted(time: Value, op: Operator, step: IntervalMonthDayNano) -> Result<Value> {
    if step == IntervalMonthDayNano::ZERO {
        return Ok(time.map(|time| time));
    }
    let time = match step.nanoseconds % 1_000_000 {
        0 => in_own_unit(time)?,
        _ => time.canonical()?,
    };
    let step = Value::literal(
        ScalarValue::IntervalMonthDayNano(Some(step)),
        Type::Interval,
    );
    Ok(time.map(|time| binary_expr(time, op, step.expr)))
}
