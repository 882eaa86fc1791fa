//! Converts numbers, and chooses the layouts of `numeric`.
//!
//! A `numeric` is a decimal whose layout has PostgreSQL's scale, if that is known while planning.
//! Otherwise it is *free*: it has the layout [`FREE_NUMERIC`], and is shown without zeros at the end.
//! Captured columns, and literals that no decimal can hold, are texts until a formula needs them.

mod operators;

pub(super) use operators::IMPLEMENTATIONS;

use super::Value;
use crate::functions::decimal_text::{Digits, special_numeric, without_exponent};
use crate::functions::decimals::Size;
use crate::functions::kernel::Kernel;
use crate::functions::number_casts::{AS_NUMBER, NUMERIC_TEXT, PARSE_NUMBER};
use crate::types::Type;
use arrow::datatypes::{DECIMAL256_MAX_PRECISION, DataType};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::lit;
use millstream_schema::{ColumnType, FREE_NUMERIC};

/// Most digits of a decimal that Arrow converts to the nearest `double precision`.
const EXACT_DIGITS_MAX: u8 = 15;

/// Gives a literal of the planner its type.
pub(super) fn literal(number: &ScalarValue) -> Result<Value> {
    Ok(match number {
        ScalarValue::Int64(Some(whole)) => match i32::try_from(*whole) {
            Ok(small) => Value::literal(small, Type::Integer),
            Err(_) => Value::literal(*whole, Type::BigInt),
        },
        ScalarValue::UInt64(Some(whole)) => numeric_literal(&whole.to_string()),
        _ => Value::literal(number.clone(), Type::of_layout(&number.data_type())),
    })
}

/// Converts among numbers, and between integers and `boolean`.
pub(super) fn convert(value: Value, to: &Type) -> Result<Value> {
    let layout = to.layout();
    let is_float = layout.is_floating();
    Ok(match (&value.kind, to) {
        (from, _) if from == to => value,
        (from, Type::Numeric) if from.is_integer() => integer_as_numeric(value),
        (Type::SmallInt, Type::Integer) if value.is_wide() => {
            value.arrow_cast(Type::Integer, &DataType::Int64)
        }
        (Type::Boolean, _)
        | (_, Type::Boolean)
        | (Type::SmallInt, _)
        | (Type::Integer, Type::BigInt)
        | (Type::Real, Type::Double) => value.arrow_cast(to.clone(), &layout),
        (from, _) if from.is_integer() && is_float => value.arrow_cast(to.clone(), &layout),
        (Type::Numeric, _) => match value.layout {
            DataType::Decimal128(..=EXACT_DIGITS_MAX, _) if *to == Type::Double => {
                value.arrow_cast(Type::Double, &layout)
            }
            DataType::Decimal128(..) | DataType::Decimal256(..) => through(&AS_NUMBER, value, to),
            _ if is_float => through(&PARSE_NUMBER, value, to),
            _ => through(&AS_NUMBER, in_layout(value, &Size::WHOLE.layout())?, to),
        },
        _ => through(&AS_NUMBER, value, to),
    })
}

/// Reads a text as a number. A literal `numeric` gets its own scale.
pub(super) fn parse(text: Value, to: &Type) -> Result<Value> {
    Ok(match text.text() {
        Some(literal) if *to == Type::Numeric => numeric_literal(literal),
        _ => through(&PARSE_NUMBER, text, to),
    })
}

/// Returns a `numeric` in another layout, and rounds it if it must.
pub(super) fn in_layout(value: Value, layout: &DataType) -> Result<Value> {
    let kernel = match (value.layout.is_decimal(), layout.is_decimal()) {
        (true, true) if !Size::of(layout).holds(Size::of(&value.layout)) => &AS_NUMBER,
        (false, true) => &PARSE_NUMBER,
        (true, false) if value.layout == FREE_NUMERIC => {
            let text = NUMERIC_TEXT.call(vec![value.expr], &DataType::Utf8);
            return Ok(Value::of(text, Type::Text).arrow_cast(Type::Numeric, layout));
        }
        _ => return Ok(value.arrow_cast(Type::Numeric, layout)),
    };
    let expr = kernel.call(vec![value.expr], layout);
    Ok(Value::new(expr, Type::Numeric, layout.clone()))
}

/// Converts a number or a text to `numeric(p, s)`. It rounds only once.
pub(super) fn with_digits(value: Value, layout: &DataType) -> Result<Value> {
    let kernel = match &value.kind {
        Type::Numeric => return value.in_layout(layout),
        whole if whole.is_integer() => return integer_as_numeric(value).in_layout(layout),
        Type::Real | Type::Double => &AS_NUMBER,
        _ => &PARSE_NUMBER,
    };
    let expr = kernel.call(vec![value.expr], layout);
    Ok(Value::new(expr, Type::Numeric, layout.clone()))
}

/// Returns the decimal with the most whole digits and the most places. It is free if one is.
pub(super) fn common_layout(layouts: &[&DataType]) -> DataType {
    let sizes = layouts.iter().map(|layout| Size::of(layout));
    sizes.reduce(Size::union).map_or(FREE_NUMERIC, Size::layout)
}

/// Returns the decimal for a column that is a text because it declares more than 38 digits.
pub(super) fn declared_layout(value: &Value) -> Option<DataType> {
    if value.kind != Type::Numeric || !value.layout.is_string() {
        return None;
    }
    let digits_max = u32::from(DECIMAL256_MAX_PRECISION);
    match ColumnType::of(value.source.as_ref()?) {
        ColumnType::Decimal { precision, scale } if precision.max(scale) <= digits_max => {
            Some(DataType::Decimal256(DECIMAL256_MAX_PRECISION, scale as i8))
        }
        _ => None,
    }
}

/// A literal that no decimal can hold, such as `1e300`, stays a text: it may yet become a float.
fn numeric_literal(text: &str) -> Value {
    let size = Digits::parse(text).and_then(|digits| Size::exact(digits.whole(), digits.places()));
    let special = || special_numeric(text).map(str::to_owned);
    if size.is_none()
        && let Some(plain) = without_exponent(text).or_else(special)
    {
        return Value::literal(plain.as_str(), Type::Numeric);
    }
    let layout = size.unwrap_or(FREE_NUMERIC);
    let expr = PARSE_NUMBER.call(vec![lit(text)], &layout);
    Value::new(expr, Type::Numeric, layout)
}

fn integer_as_numeric(value: Value) -> Value {
    let digits = match (value.constant(), &value.kind) {
        (Some(number), _) if !number.is_null() => return numeric_literal(&number.to_string()),
        _ if value.is_wide() => 19,
        (_, Type::SmallInt) => 5,
        (_, Type::Integer) => 10,
        _ => 19,
    };
    value.arrow_cast(Type::Numeric, &DataType::Decimal128(digits, 0))
}

fn through(kernel: &'static Kernel, value: Value, to: &Type) -> Value {
    Value::of(kernel.call(vec![value.expr], &to.layout()), to.clone())
}
