//! Reads the parameters of a key lookup. It accepts only the plain spellings that drivers send, and
//! leaves all others, and all errors, to the planner.

use crate::Parameter;
use crate::both::key_lookup::plan::{LookupPlan, Operand};
use arrow::array::ArrayRef;
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType, Date32Type, Field, Schema};
use chrono::{DateTime, NaiveDate};
use datafusion::common::ScalarValue;
use millstream_schema::UTC;
use millstream_sql_dialect::Type;
use serde_json::Value;

/// Returns the value of each key column, and the type to which the statement converts it.
pub(crate) fn key<'a>(
    plan: &LookupPlan,
    table: &Schema,
    parameters: &[Parameter],
    types: &'a Schema,
) -> Option<Vec<(ArrayRef, &'a DataType)>> {
    let read = |operand: Operand| match operand {
        Operand::Parameter(index) => {
            let field = types.fields().get(index)?;
            Some((value(parameters.get(index)?, field)?, field.data_type()))
        }
        Operand::Constant => None,
    };
    for limit in &plan.limits {
        if !matches!(
            read(*limit)?,
            (
                ScalarValue::Int64(Some(1..=0x7fff_ffff)),
                DataType::Int32 | DataType::Int64
            )
        ) {
            return None;
        }
    }
    let key = plan.key.iter().map(|(column, operand)| {
        // A cast of a `uuid` or `numeric` to text leaves no trace in the plan but this type.
        if let Some(Operand::Parameter(index)) = operand
            && Type::of(types.fields().get(*index)?) == Type::Text
            && matches!(
                Type::of(table.field(*column)),
                Type::Uuid | Type::Numeric | Type::Captured(_)
            )
        {
            return None;
        }
        let (value, data_type) = read((*operand)?)?;
        Some((value.to_array().ok()?, data_type))
    });
    key.collect()
}

/// `field` has the type that the statement gives to a parameter without one.
pub(crate) fn value(parameter: &Parameter, field: &Field) -> Option<ScalarValue> {
    let (text, sql_type) = match (&parameter.value, parameter.sql_type.as_deref()) {
        (Value::Number(number), None) => return number.as_i64().map(ScalarValue::from),
        (Value::String(text), None) => (text.as_str(), inferred_type(text, field)),
        (Value::String(text), Some(sql_type)) => (text.as_str(), sql_type.to_owned()),
        _ => return None,
    };
    let sql_type = sql_type.as_str();
    Some(match sql_type {
        "text" | "uuid" if Type::of(field).to_string() == sql_type => text.into(),
        "smallint" => i64::from(text.parse::<i16>().ok()?).into(),
        "integer" => i64::from(text.parse::<i32>().ok()?).into(),
        "bigint" => text.parse::<i64>().ok()?.into(),
        "boolean" => text.parse::<bool>().ok()?.into(),
        "date" => {
            let date = text
                .parse()
                .ok()
                .filter(|date: &NaiveDate| date.to_string() == text)?;
            ScalarValue::Date32(Some(Date32Type::from_naive_date(date)))
        }
        "timestamp" => ScalarValue::TimestampMicrosecond(Some(micros(&format!("{text}Z"))?), None),
        "timestamptz" => {
            // PostgreSQL leaves out the minutes of an offset.
            let micros = micros(text).or_else(|| micros(&format!("{text}:00")))?;
            ScalarValue::TimestampMicrosecond(Some(micros), Some(UTC.into()))
        }
        _ => decimal(text, sql_type)?,
    })
}

/// Returns the type of a parameter without one, as a driver would declare it.
fn inferred_type(text: &str, field: &Field) -> String {
    match Type::of(field) {
        Type::Timestamp => "timestamp".to_owned(),
        Type::TimestampTz => "timestamptz".to_owned(),
        Type::Numeric => {
            let places = text.split_once('.').unwrap_or_default().1.len();
            format!("numeric({DECIMAL128_MAX_PRECISION},{places})")
        }
        other => other.to_string(),
    }
}

fn micros(text: &str) -> Option<i64> {
    let time = DateTime::parse_from_rfc3339(text).ok()?;
    time.timestamp_subsec_nanos()
        .is_multiple_of(1_000)
        .then(|| time.timestamp_micros())
}

fn decimal(text: &str, sql_type: &str) -> Option<ScalarValue> {
    let (precision, scale) = sql_type
        .strip_prefix("numeric(")?
        .strip_suffix(')')?
        .split_once(',')?;
    let precision = precision
        .parse()
        .ok()
        .filter(|digits| *digits <= DECIMAL128_MAX_PRECISION)?;
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if scale.parse() != Ok(fraction.len()) || fraction.starts_with(['+', '-']) {
        return None;
    }
    let unscaled = format!("{whole}{fraction}").parse().ok()?;
    Some(ScalarValue::Decimal128(
        Some(unscaled),
        precision,
        scale.parse().ok()?,
    ))
}
