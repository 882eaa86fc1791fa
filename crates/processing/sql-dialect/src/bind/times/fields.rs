//! `extract`, `date_trunc` and `date_bin`. A call with common constants becomes DataFusion's
//! function, which pruning and the windows of views understand. Any other one becomes a kernel.

use super::{Binder, Call, Value, at_zone, computed, convert, in_own_unit, zone};
use crate::functions::time_fields::{BIN_TIME, EXTRACT, TRUNCATE_TIME, Unit};
use crate::functions::time_zone::Zone;
use crate::types::Type;
use arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::utils::take_function_args;
use datafusion::common::{Result, ScalarValue};
use millstream_schema::FREE_NUMERIC;

pub(super) fn extract(binder: &Binder<'_>, call: Call<'_>) -> Result<Value> {
    let [name, mut value] = take_function_args(call.name, call.canonical_args()?)?;
    let unit = name.text().map(Unit::named).transpose()?;
    let is_date = value.kind == Type::Date;
    let layout = match unit {
        _ if call.result == Type::Double => DataType::Float64,
        Some(Unit::Epoch) if is_date => DataType::Decimal128(13, 0),
        Some(Unit::Epoch) => DataType::Decimal128(22, 6),
        Some(Unit::Second) => DataType::Decimal128(8, 6),
        Some(Unit::Millisecond) => DataType::Decimal128(8, 3),
        Some(Unit::Julian) if !is_date => FREE_NUMERIC,
        Some(_) => DataType::Decimal128(10, 0),
        None => FREE_NUMERIC,
    };
    let zone =
        zone(binder).filter(|_| value.kind == Type::TimestampTz && unit != Some(Unit::Epoch));
    // The optimizer turns a comparison with DataFusion's year into a range of the column.
    if unit == Some(Unit::Year) && !matches!(value.kind, Type::Time | Type::Interval) {
        if let Some(zone) = zone {
            value = at_zone(binder, zone, value)?;
        }
        let year =
            binder.session_call("date_part", vec![text(Unit::Year), value], Type::Integer)?;
        return Ok(year.arrow_cast(call.result, &layout));
    }
    // `date_part` also has the hours of a date.
    if is_date && call.result == Type::Double {
        value = convert(binder, value, &Type::Timestamp)?;
    }
    let args = [unit.map_or(name, text), value].into_iter().chain(zone);
    let expr = EXTRACT.call(args.map(|arg| arg.expr).collect(), &layout);
    Ok(Value::new(expr, call.result, layout))
}

pub(super) fn date_trunc(binder: &Binder<'_>, mut call: Call<'_>) -> Result<Value> {
    if call.args.len() == 2 && call.result == Type::TimestampTz {
        call.args.extend(zone(binder));
    }
    let unit = call.args[0].text().map(Unit::named).transpose()?;
    let unit = unit
        .filter(|unit| unit.micros().is_some() || unit.months().is_some_and(|months| months <= 12));
    let known = match call.args.get(2) {
        Some(zone) => zone.text().map(Zone::named).transpose()?,
        None => Some(Zone::Fixed(0)),
    };
    let time = call.args[1].clone();
    let is_column = time.kind != Type::Interval && time.constant().is_none();
    let (Some(unit), Some(known), true) = (unit, known, is_column) else {
        return computed(&TRUNCATE_TIME, call.args, call.result);
    };
    let truncated = |time: Value| {
        let kind = time.kind.clone();
        binder.session_call("date_trunc", vec![text(unit), in_own_unit(time)?], kind)
    };
    // The wall clock would merge the two hours at the end of daylight saving time.
    let starts_with_utc = match (unit, unit.micros()) {
        (Unit::Day | Unit::Week, _) | (_, None) => known == Zone::Fixed(0),
        (_, Some(step)) => (known.seasons().iter()).all(|offset| offset * 1_000_000 % step == 0),
    };
    if starts_with_utc {
        return truncated(time);
    }
    let local = at_zone(binder, call.args[2].clone(), time)?;
    at_zone(binder, call.args[2].clone(), truncated(local)?)
}

/// Without an origin, the stride can also be months.
pub(super) fn date_bin(binder: &Binder<'_>, mut call: Call<'_>) -> Result<Value> {
    let mut args = call.canonical_args()?;
    let has_plain_stride = match args[0].constant() {
        Some(ScalarValue::IntervalMonthDayNano(Some(stride))) => {
            match (stride.months, stride.days, stride.nanoseconds) {
                (1.., 0, 0) => args.len() == 2,
                (0, 0, 0) => false,
                (0, 0..100_000, nanos @ 0..) => nanos % 1_000_000 == 0,
                _ => false,
            }
        }
        _ => false,
    };
    let has_plain_origin = args.get(2).is_none_or(|origin| {
        matches!(origin.constant(), Some(ScalarValue::TimestampMicrosecond(Some(micros), _))
            if micros % 1000 == 0 && micros.checked_mul(1000).is_some())
    });
    if !has_plain_stride || !has_plain_origin {
        return computed(&BIN_TIME, args, call.result);
    }
    args[1] = in_own_unit(call.args.swap_remove(1))?;
    if let Some(origin) = args.get_mut(2)
        && let DataType::Timestamp(_, zone) = origin.layout.clone()
    {
        *origin = (origin.clone()).in_layout(&DataType::Timestamp(TimeUnit::Nanosecond, zone))?;
    }
    binder.session_call("date_bin", args, call.result)
}

fn text(unit: Unit) -> Value {
    Value::literal(unit.name(), Type::Text)
}
