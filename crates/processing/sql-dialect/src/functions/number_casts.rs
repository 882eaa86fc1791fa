//! The casts to numbers that can round or fail. Arrow's truncate, round twice, or read other texts.

use super::decimal_text::{Digits, special_numeric, trimmed};
use super::decimals::{Size, decimals, shifted, unscaled};
use super::kernel::{Arguments, Kernel};
use crate::statement::unsupported;
use crate::types::Type;
use crate::{Error, SqlState};
use arrow::array::{Array, PrimitiveArray, StringArray};
use arrow::array::{ArrayRef, AsArray, Decimal256Array, Float64Array, Int64Array};
use arrow::compute::cast;
use arrow::datatypes::{ArrowPrimitiveType, DataType, Decimal256Type, DecimalType};
use arrow::datatypes::{Float64Type, Int64Type, i256};
use datafusion::common::Result;
use millstream_schema::{FREE_NUMERIC, without_trailing_zeros};
use std::fmt::Display;
use std::num::IntErrorKind;
use std::sync::Arc;

/// Largest power of ten that a `double precision` holds exactly.
const EXACT_POWER_MAX: i64 = 22;

pub(super) const KERNELS: &[&Kernel] = &[&AS_NUMBER, &PARSE_NUMBER, &NUMERIC_TEXT];

/// Converts any numbers to the layout of the result.
pub(crate) static AS_NUMBER: Kernel = Kernel {
    name: "as_number",
    body: |args| converted(&args.column(0)?, args.result),
};
pub(crate) static PARSE_NUMBER: Kernel = Kernel {
    name: "parse_number",
    body: parse,
};
/// Writes decimals without zeros at the end of their fraction.
pub(crate) static NUMERIC_TEXT: Kernel = Kernel {
    name: "free_numeric_text",
    body: |args| {
        let texts = cast(&args.column(0)?, &DataType::Utf8)?;
        let texts = texts.as_string::<i32>().iter();
        let texts = texts.map(|text| text.map(without_trailing_zeros));
        Ok(Arc::new(texts.collect::<StringArray>()))
    },
};

pub(super) fn converted(numbers: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    let from = numbers.data_type();
    if from == to {
        return Ok(numbers.clone());
    }
    if from.is_floating() {
        return of_floats(numbers, to);
    }
    if from.is_signed_integer() && to.is_integer() {
        return integers(cast(numbers, &DataType::Int64)?.as_primitive(), to);
    }
    let (numbers, given) = unscaled(numbers)?;
    let too_large = |number| out_of_range(decimal_text(number, given), to);
    match to {
        DataType::Float64 => Ok(Arc::new(
            numbers.try_unary::<_, Float64Type, Error>(|it| Ok(unscaled_as_float(it, given)))?,
        )),
        DataType::Float32 => {
            let real = |number| parse_float(&decimal_text(number, given), to);
            Ok(cast(&numbers.try_unary::<_, Float64Type, _>(real)?, to)?)
        }
        _ if to.is_integer() => {
            let whole = |number| i64::try_from(shifted(number, -given)?.to_i128()?).ok();
            let wholes = numbers.try_unary(|it| whole(it).ok_or_else(|| too_large(it)));
            integers(&wholes?, to)
        }
        _ => {
            let places = i64::from(Size::of(to).scale) - given;
            let scaled = numbers.try_unary(|it| shifted(it, places).ok_or_else(|| too_large(it)));
            in_digits(&scaled?, to)
        }
    }
}

/// Returns the nearest float. Arrow's quotient is that only if both of its sides are exact.
pub(super) fn unscaled_as_float(number: i256, scale: i64) -> f64 {
    match (number.to_i128(), scale) {
        (Some(small), 0..=EXACT_POWER_MAX) if small as f64 as i128 == small => {
            small as f64 / 10_u128.pow(scale as u32) as f64
        }
        _ => format!("{number}e{}", -scale).parse().unwrap_or(f64::NAN),
    }
}

/// Returns the first 15 digits of a float as an unscaled number, or `None` on overflow.
pub(super) fn float_as_decimal(float: f64, scale: i64) -> Result<Option<i256>, Error> {
    parse_decimal(&format!("{float:.14e}"), scale)
}

pub(super) fn out_of_range(value: impl Display, layout: &DataType) -> Error {
    let size = Size::of(layout);
    let expected = match layout {
        _ if *layout == FREE_NUMERIC => format!(
            "numeric, which has {} whole digits without a scale; cast it to numeric(38,0) or float8",
            size.whole
        ),
        _ if layout.is_decimal() => format!(
            "numeric({},{}), which has {} whole digits; cast it to a larger type",
            size.whole + size.scale,
            size.scale,
            size.whole
        ),
        DataType::Float64 => "double precision; scale the value".to_owned(),
        _ => format!("{}; cast it to a larger type", Type::of_layout(layout)),
    };
    SqlState::OutOfRange.error(format!("{value} is out of range for {expected}"))
}

fn of_floats(numbers: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
    let is_real = *numbers.data_type() != DataType::Float64;
    let floats = cast(numbers, &DataType::Float64)?;
    let floats = floats.as_primitive::<Float64Type>();
    let too_large = |float: f64| out_of_range(format_args!("{float:?}"), to);
    if to.is_integer() {
        let whole = |float: f64| {
            let whole = i64::try_from(float.round_ties_even() as i128).ok();
            whole.filter(|_| !float.is_nan())
        };
        let wholes = floats.try_unary(|it| whole(it).ok_or_else(|| too_large(it)));
        return integers(&wholes?, to);
    }
    if to.is_floating() {
        let is_lost = |float: &f64| {
            let real = *float as f32;
            real.is_infinite() != float.is_infinite() || (real == 0.0) != (*float == 0.0)
        };
        return match floats.iter().flatten().find(is_lost) {
            Some(float) => Err(too_large(float).into()),
            None => Ok(cast(floats, to)?),
        };
    }
    let scale = Size::of(to).scale.into();
    let decimal = |float: f64| {
        let number = if is_real {
            parse_decimal(&format!("{float:.5e}"), scale)
        } else {
            float_as_decimal(float, scale)
        };
        number?.ok_or_else(|| too_large(float))
    };
    in_digits(&floats.try_unary(decimal)?, to)
}

fn integers(numbers: &Int64Array, to: &DataType) -> Result<ArrayRef> {
    let narrow = cast(numbers, to)?;
    let is_lost = |row: &usize| narrow.is_null(*row) && numbers.is_valid(*row);
    if narrow.null_count() > numbers.null_count()
        && let Some(row) = (0..numbers.len()).find(is_lost)
    {
        return Err(out_of_range(numbers.value(row), to).into());
    }
    Ok(narrow)
}

fn in_digits(numbers: &Decimal256Array, to: &DataType) -> Result<ArrayRef> {
    let scale = Size::of(to).scale.into();
    decimals(numbers, to, |it| out_of_range(decimal_text(it, scale), to))
}

fn decimal_text(number: i256, scale: i64) -> String {
    let text = Decimal256Type::format_decimal(number, u8::MAX, scale as i8);
    without_trailing_zeros(&text).to_owned()
}

fn parse(args: &Arguments<'_>) -> Result<ArrayRef> {
    let texts = cast(&args.column(0)?, &DataType::Utf8)?;
    let to = args.result;
    if to.is_floating() {
        let floats: Float64Array = each_text(&texts, |text| parse_float(text, to))?;
        return Ok(cast(&floats, to)?);
    }
    if to.is_integer() {
        let wholes = each_text::<Int64Type>(&texts, |text| parse_integer(text, to))?;
        return integers(&wholes, to);
    }
    let scale = Size::of(to).scale.into();
    let decimal = |text: &str| parse_decimal(text, scale)?.ok_or_else(|| out_of_range(text, to));
    in_digits(&each_text(&texts, decimal)?, to)
}

fn each_text<T: ArrowPrimitiveType>(
    texts: &ArrayRef,
    read: impl Fn(&str) -> Result<T::Native, Error>,
) -> Result<PrimitiveArray<T>, Error> {
    let texts = texts.as_string::<i32>().iter();
    texts.map(|text| text.map(&read).transpose()).collect()
}

fn parse_integer(text: &str, to: &DataType) -> Result<i64, Error> {
    let number = trimmed(text).parse::<i64>();
    number.map_err(|error| match error.kind() {
        IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => out_of_range(text, to),
        _ => invalid(text, to, "a whole number such as -12"),
    })
}

fn parse_float(text: &str, to: &DataType) -> Result<f64, Error> {
    let float = match to {
        DataType::Float32 => trimmed(text).parse::<f32>().map(f64::from),
        _ => trimmed(text).parse(),
    };
    match float.map_err(|_| invalid(text, to, "a number such as -1.5 or 2e3"))? {
        // The sign of NaN would change its order.
        float if float.is_nan() => Ok(f64::NAN),
        float if float.is_normal() => Ok(float),
        float => match Digits::parse(text) {
            Some(digits) if !digits.is_zero() && !float.is_subnormal() => {
                Err(out_of_range(text, to))
            }
            _ => Ok(float),
        },
    }
}

fn parse_decimal(text: &str, scale: i64) -> Result<Option<i256>, Error> {
    let digits = Digits::parse(text).ok_or_else(|| match special_numeric(text) {
        Some(special) => unsupported(&format!("{special} as a numeric"), "cast it to float8"),
        None => invalid(text, &FREE_NUMERIC, "a number such as -1.5 or 2e3"),
    })?;
    Ok(digits.unscaled(scale))
}

fn invalid(text: &str, to: &DataType, expected: &str) -> Error {
    SqlState::InvalidText.error(format!(
        "{text:?} is not a valid {}: expected {expected}; filter such rows out, or use TRY_CAST",
        Type::of_layout(to)
    ))
}
