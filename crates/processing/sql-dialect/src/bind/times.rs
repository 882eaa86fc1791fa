//! Binds the casts, operators and functions of dates, times, timestamps and intervals.
//!
//! A `timestamptz` is an instant in UTC. Each expression that depends on the session's zone names
//! that zone, if possible in a call of `timezone`, which pruning and the windows of views understand.

mod fields;
mod operators;

use super::calls::computed;
use super::{Binder, Call, Implementation, Value};
use crate::functions::age::AGE;
use crate::functions::kernel::Kernel;
use crate::functions::template::Template;
use crate::functions::time_arithmetic::{
    ADD_INTERVAL, INTERVAL_LENGTH, ROUND_TIME, SERIES, TIME_OF_DAY, TO_INTERVAL,
};
use crate::functions::time_text::{MAKE_TIMESTAMP, PARSE_TIME, STORED_TIME, TO_TIMESTAMP};
use crate::functions::time_zone::{Zone, session_zone};
use crate::functions::timestamp_diff::TIMESTAMP_DIFF;
use crate::functions::to_char::{INTERVAL_TO_CHAR, READ_TIME, TO_CHAR};
use crate::statement::unsupported;
use crate::types::{DURATION, INTERVAL, Type};
use arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{WindowFrame, WindowFrameBound};
use millstream_schema::UTC;

pub(super) const IMPLEMENTATIONS: &[(&str, Implementation)] = &[
    ("add_days", operators::add_days),
    ("add_interval", operators::add_interval),
    ("difference", operators::difference),
    ("negate_interval", |_, mut call| {
        operators::negated(call.args.remove(0))
    }),
    ("scale_interval", operators::scale_interval),
    ("extract", fields::extract),
    ("date_trunc", fields::date_trunc),
    ("date_bin", fields::date_bin),
    ("now", |binder, call| now(binder, &call.result)),
    ("age", age),
    ("timezone", |binder, call| {
        at_zone(binder, call.args[0].clone(), call.args[1].clone())
    }),
    ("to_char", to_char),
    ("overlaps", operators::overlaps),
    ("timestampdiff", timestamp_diff),
    ("read_time", read_time),
    ("series", series),
    // Flink, Spark and MySQL give the wall time of the session's zone.
    ("from_unixtime", |binder, call| {
        convert(
            binder,
            computed(&TO_TIMESTAMP, call.args, Type::TimestampTz)?,
            &call.result,
        )
    }),
    ("make_timestamptz", |binder, call| match call.args.len() {
        6 => zoned_call(binder, &MAKE_TIMESTAMP, call),
        _ => computed(&MAKE_TIMESTAMP, call.args, call.result),
    }),
];

/// Converts among the types of this module, or the seconds since 1970 to a timestamp.
pub(super) fn convert(binder: &Binder<'_>, value: Value, to: &Type) -> Result<Value> {
    let cast = |value: Value, to: &Type| value.arrow_cast(to.clone(), &to.layout());
    match (&value.kind, to, zone(binder)) {
        (from, ..) if from == to => Ok(value),
        _ if value.is_null() => Value::null(to.clone(), &to.layout()),
        (from, ..) if from.is_integer() => computed(&TO_TIMESTAMP, [value], to.clone()),
        (Type::Time, ..) => computed(&TO_INTERVAL, [value], Type::Interval),
        (Type::Interval, ..) => {
            let midnight = Value::literal(ScalarValue::Time64Microsecond(Some(0)), Type::Time);
            computed(&ADD_INTERVAL, [midnight, value], Type::Time)
        }
        (Type::TimestampTz, _, Some(zone)) => convert(binder, at_zone(binder, zone, value)?, to),
        (_, Type::TimestampTz, Some(zone)) => at_zone(binder, zone, cast(value, &Type::Timestamp)),
        (_, Type::Time, _) => computed(&TIME_OF_DAY, [value], Type::Time),
        _ => Ok(cast(in_own_unit(value)?, to)),
    }
}

pub(super) fn parse(binder: &Binder<'_>, text: Value, to: &Type) -> Result<Value> {
    let zone = zone(binder).filter(|_| *to == Type::TimestampTz);
    let args = [text].into_iter().chain(zone).map(|arg| arg.expr);
    Ok(Value::of(
        PARSE_TIME.call(args.collect(), &to.layout()),
        to.clone(),
    ))
}

pub(super) fn in_layout(value: Value, layout: &DataType) -> Result<Value> {
    let kind = value.kind.clone();
    let step = |kernel: &'static Kernel, value: Value, layout: DataType| {
        Value::new(kernel.call(vec![value.expr], &layout), kind.clone(), layout)
    };
    let cast = |value: Value, layout: &DataType| value.arrow_cast(kind.clone(), layout);
    let next = match (&value.layout, layout) {
        (own, _) if own == layout => return Ok(value),
        (DataType::Dictionary(_, values), _) => {
            let values = values.as_ref().clone();
            cast(value, &values)
        }
        (own, _) if own.is_string() && layout.is_string() => cast(value, layout),
        (own, _) if own.is_string() => {
            step(&PARSE_TIME, cast(value, &DataType::Utf8), kind.layout())
        }
        (DataType::Duration(_), DataType::Duration(_)) => cast(value, layout),
        (DataType::Duration(_), _) => step(&TO_INTERVAL, cast(value, &DURATION), INTERVAL),
        (_, DataType::Duration(_)) => step(&INTERVAL_LENGTH, value.canonical()?, DURATION),
        _ if layout.is_string() => step(&STORED_TIME, value.canonical()?, DataType::Utf8),
        _ => cast(value, layout),
    };
    in_layout(next, layout)
}

/// Rounds a time or timestamp to fewer than 6 digits after the seconds.
pub(super) fn with_precision(value: Value, digits: u32) -> Result<Value> {
    if digits >= 3 && matches!(value.layout, DataType::Timestamp(TimeUnit::Millisecond, _)) {
        return Ok(value);
    }
    let kind = value.kind.clone();
    let step = Value::literal(10_i64.pow(6_u32.saturating_sub(digits)), Type::BigInt);
    computed(&ROUND_TIME, [value, step], kind)
}

/// Returns the length by which an interval compares.
pub(super) fn length(value: Value) -> Result<Value> {
    in_layout(value, &DURATION)
}

/// Refuses a frame of days over instants, in which DataFusion gives each day 24 hours.
pub(super) fn check_frame(binder: &Binder<'_>, order: &Value, frame: &WindowFrame) -> Result<()> {
    let Some(name) = binder
        .zone
        .as_deref()
        .filter(|_| order.kind == Type::TimestampTz)
    else {
        return Ok(());
    };
    let has_days = |bound: &WindowFrameBound| {
        let (WindowFrameBound::Preceding(distance) | WindowFrameBound::Following(distance)) = bound
        else {
            return false;
        };
        matches!(distance, ScalarValue::IntervalMonthDayNano(Some(parts))
            if parts.months != 0 || parts.days != 0)
    };
    let [winter, summer] = Zone::named(session_zone(name))?.seasons();
    if winter != summer && (has_days(&frame.start_bound) || has_days(&frame.end_bound)) {
        let what = format!("RANGE in days or months over a timestamptz in {name}");
        let instead =
            "write the distance in hours, or cast the key of ORDER BY to timestamp or date";
        return Err(unsupported(&what, instead).into());
    }
    Ok(())
}

/// Returns the name of the session's zone, unless that is UTC.
fn zone(binder: &Binder<'_>) -> Option<Value> {
    Some(Value::literal(
        session_zone(binder.zone.as_deref()?),
        Type::Text,
    ))
}

/// Calls a kernel whose last argument is the session's zone, if the call has instants.
fn zoned_call(binder: &Binder<'_>, kernel: &'static Kernel, call: Call<'_>) -> Result<Value> {
    let has_instant = call.result == Type::TimestampTz
        || call.args.iter().any(|arg| arg.kind == Type::TimestampTz);
    let zone = zone(binder).filter(|_| has_instant);
    computed(kernel, call.args.into_iter().chain(zone), call.result)
}

/// Two dates have no time zone, so each day between them has 24 hours.
fn timestamp_diff(binder: &Binder<'_>, mut call: Call<'_>) -> Result<Value> {
    for date in call.args.iter_mut().filter(|arg| arg.kind == Type::Date) {
        *date = binder.convert(date.clone(), &Type::Timestamp)?;
    }
    zoned_call(binder, &TIMESTAMP_DIFF, call)
}

/// Keeps the layout of a timestamp in milliseconds, such as `_timestamp`, so that a scan still finds
/// its column. All other values become canonical.
fn in_own_unit(value: Value) -> Result<Value> {
    match &value.layout {
        DataType::Timestamp(TimeUnit::Millisecond, zone)
            if zone.as_deref().is_none_or(|zone| zone == UTC) =>
        {
            Ok(value)
        }
        _ => value.canonical(),
    }
}

/// Converts an instant to the wall time of a zone, or back.
fn at_zone(binder: &Binder<'_>, zone: Value, time: Value) -> Result<Value> {
    let time = time.canonical()?;
    let known = zone.text().map(Zone::named).transpose()?;
    let (kind, convert): (_, fn(Zone, i64) -> _) = match time.kind {
        Type::Timestamp => (Type::TimestampTz, Zone::instant),
        _ => (Type::Timestamp, Zone::local),
    };
    if let Some(zone) = known
        && let Some(ScalarValue::TimestampMicrosecond(Some(micros), _)) = time.constant()
    {
        let converted = Value::literal(convert(zone, *micros)?, Type::BigInt);
        return Ok(converted.arrow_cast(kind.clone(), &kind.layout()));
    }
    let function = crate::ScalarFunctions::of(binder.state).get("timezone")?;
    Ok(Value::of(
        function.call(vec![zone.canonical()?.expr, time.expr]),
        kind,
    ))
}

fn now(binder: &Binder<'_>, kind: &Type) -> Result<Value> {
    convert(
        binder,
        binder.session_call("now", Vec::new(), Type::TimestampTz)?,
        kind,
    )
}

/// `age(time)` is the age at the start of the current day.
fn age(binder: &Binder<'_>, mut call: Call<'_>) -> Result<Value> {
    if call.args.len() == 1 {
        call.args.insert(0, now(binder, &Type::Date)?);
    }
    let local = |time: Value| convert(binder, time, &Type::Timestamp);
    let times = call.args.into_iter().map(local);
    computed(&AGE, times.collect::<Result<Vec<_>>>()?, call.result)
}

/// A time of day is written as an interval, except in chrono's format.
fn to_char(binder: &Binder<'_>, mut call: Call<'_>) -> Result<Value> {
    let is_chrono = call.args[1].text().is_some_and(|text| text.contains('%'));
    if call.args[0].kind == Type::Interval || (call.args[0].kind == Type::Time && !is_chrono) {
        call.args[0] = convert(binder, call.args[0].clone(), &Type::Interval)?;
        return computed(&INTERVAL_TO_CHAR, call.args, call.result);
    }
    zoned_call(binder, &TO_CHAR, call)
}

fn read_time(binder: &Binder<'_>, mut call: Call<'_>) -> Result<Value> {
    let Some(template) = call.args.get(1) else {
        return parse(binder, call.args.remove(0).canonical()?, &call.result);
    };
    template.text().map(Template::readable).transpose()?;
    zoned_call(binder, &READ_TIME, call)
}

fn series(binder: &Binder<'_>, mut call: Call<'_>) -> Result<Value> {
    if call.args.len() == 2 {
        call.args.push(Value::literal(1, Type::Integer));
    }
    if call.args[0].kind == Type::Numeric {
        let args = call.args.into_iter();
        let args = args.map(|arg| binder.convert(arg, &Type::Numeric)?.canonical());
        let args = binder.common_layout(args.collect::<Result<_>>()?)?;
        let layout = DataType::new_list(args[0].layout.clone(), true);
        let series = SERIES.call(args.into_iter().map(|arg| arg.expr).collect(), &layout);
        return Ok(Value::new(series, call.result, layout));
    }
    zoned_call(binder, &SERIES, call)
}
