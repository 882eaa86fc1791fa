//! The mathematical functions of floats and integers. They fail outside of their domain and on
//! overflow, as in PostgreSQL. DataFusion's return NaN or an infinity, or have other error codes.

use super::arithmetic::division_by_zero;
use super::kernel::{Arguments, Kernel};
use super::number_casts::{converted, out_of_range};
use crate::{Error, SqlState};
use arrow::array::{ArrayRef, AsArray, Decimal128Array, Float64Array, StringArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Float64Type, Int64Type};
use datafusion::common::Result;
use std::f64::consts::{LN_2, PI};
use std::iter::zip;
use std::sync::Arc;

/// From here on, Rust's `asinh` and `acosh` can overflow in a square.
const HUGE: f64 = 1e150;
const RADIANS_PER_DEGREE: f64 = PI / 180.0;

pub(super) const KERNELS: &[&Kernel] = &[&FLOAT_FUNCTION, &INTEGER_FUNCTION, &ROUND_EVEN, &TO_HEX];

/// Takes the name of a function, and one or two floats or decimals.
pub(crate) static FLOAT_FUNCTION: Kernel = Kernel {
    name: "float_function",
    body: float_function,
};
/// Takes the name of a function, and one or two integers. The operators on bits are here too,
/// because DataFusion simplifies `k # k` to 0 also where `k` is null.
pub(crate) static INTEGER_FUNCTION: Kernel = Kernel {
    name: "integer_function",
    body: integer_function,
};
pub(crate) static ROUND_EVEN: Kernel = Kernel {
    name: "round_even",
    body: |args| {
        let floats = args.column(0)?;
        let floats = floats.as_primitive::<Float64Type>();
        Ok(Arc::new(
            floats.unary::<_, Float64Type>(f64::round_ties_even),
        ))
    },
};
static TO_HEX: Kernel = Kernel {
    name: "to_hex",
    body: |args| {
        let numbers = args.column(0)?;
        let bits = 8 * numbers.data_type().primitive_width().unwrap_or(8);
        let hex = |number: i64| format!("{:x}", number as u64 & (u64::MAX >> (64 - bits)));
        let numbers = cast(&numbers, &DataType::Int64)?;
        let texts = numbers.as_primitive::<Int64Type>().iter();
        Ok(Arc::new(StringArray::from_iter(
            texts.map(|it| it.map(hex)),
        )))
    },
};

/// Computes a function. A result that becomes a `numeric` may underflow to zero.
pub(super) fn float_value(name: &str, args: &[f64], is_numeric: bool) -> Result<f64, Error> {
    let x = args[0];
    let y = args[args.len() - 1];
    let result = unchecked(name, x, y);
    let fail = |state: SqlState, fault: &str| {
        let args = Vec::from_iter(args.iter().map(|arg| format!("{arg:?}"))).join(", ");
        Err(state.error(format!(
            "{name}({args}) is {fault}; exclude such values with CASE or nullif"
        )))
    };
    let is_finite = x.is_finite() && y.is_finite();
    match name {
        _ if x.is_nan() || y.is_nan() => Ok(result.abs()),
        "ln" | "log10" | "log" if x <= 0.0 || y <= 0.0 => {
            fail(SqlState::InvalidLogarithm, "undefined")
        }
        "log" if x == 1.0 => Err(division_by_zero()),
        "sqrt" if x < 0.0 => fail(SqlState::InvalidPower, "undefined"),
        "power" if (x == 0.0 && y < 0.0) || (x < 0.0 && y.floor() != y) => {
            fail(SqlState::InvalidPower, "undefined")
        }
        _ if result.is_nan() => fail(SqlState::OutOfRange, "undefined"),
        "exp" | "power" | "degrees" | "radians" if is_finite => {
            if result.is_infinite() || (result == 0.0 && x != 0.0 && !is_numeric) {
                return fail(SqlState::OutOfRange, "out of range");
            }
            Ok(result)
        }
        _ => Ok(result),
    }
}

fn unchecked(name: &str, x: f64, y: f64) -> f64 {
    match name {
        "power" => x.powf(y),
        "sqrt" => x.sqrt(),
        "cbrt" => x.cbrt(),
        "exp" => x.exp(),
        "ln" => x.ln(),
        "log10" => x.log10(),
        "log" => y.ln() / x.ln(),
        "trunc" => x.trunc(),
        "sign" => f64::from(i8::from(x > 0.0) - i8::from(x < 0.0)),
        "degrees" => x / RADIANS_PER_DEGREE,
        "radians" => x * RADIANS_PER_DEGREE,
        "sin" => x.sin(),
        "cos" => x.cos(),
        "tan" => x.tan(),
        "cot" => 1.0 / x.tan(),
        "asin" => x.asin(),
        "acos" => x.acos(),
        "atan" => x.atan(),
        "atan2" => x.atan2(y),
        "sinh" => x.sinh(),
        "cosh" => x.cosh(),
        "tanh" => x.tanh(),
        "asinh" if x.abs() > HUGE => (x.abs().ln() + LN_2).copysign(x),
        "asinh" => x.asinh(),
        "acosh" if x > HUGE => x.ln() + LN_2,
        "acosh" => x.acosh(),
        "atanh" => x.abs().atanh().copysign(x),
        _ => f64::NAN,
    }
}

fn float_function(args: &Arguments<'_>) -> Result<ArrayRef> {
    let name = args.text(0);
    let count = args.values.len() - 1;
    let first = converted(&args.column(1)?, &DataType::Float64)?;
    let last = match count {
        1 => first.clone(),
        _ => converted(&args.column(count)?, &DataType::Float64)?,
    };
    let is_numeric = args.result.is_decimal();
    let rows = zip(
        first.as_primitive::<Float64Type>(),
        last.as_primitive::<Float64Type>(),
    );
    let value = |(x, y)| float_value(name, &[x, y][..count], is_numeric);
    let results = rows.map(|(x, y)| x.zip(y).map(value).transpose());
    let results: ArrayRef = Arc::new(results.collect::<Result<Float64Array, _>>()?);
    converted(&results, args.result)
}

fn integer_function(args: &Arguments<'_>) -> Result<ArrayRef> {
    let name = args.text(0);
    let first = cast(&args.column(1)?, &DataType::Int64)?;
    let last = cast(&args.column(args.values.len() - 1)?, &DataType::Int64)?;
    let rows = zip(
        first.as_primitive::<Int64Type>(),
        last.as_primitive::<Int64Type>(),
    );
    let value = |(x, y)| {
        let result = integer_value(name, x, y, args.result);
        result.ok_or_else(|| out_of_range(format_args!("{name}({x})"), args.result))
    };
    let results = rows.map(|(x, y)| x.zip(y).map(value).transpose());
    let results = results.collect::<Result<Decimal128Array, _>>()?;
    let results: ArrayRef = Arc::new(results.with_precision_and_scale(38, 0)?);
    converted(&results, args.result)
}

/// A shift drops the bits that leave its type, and takes its count as x86 and ARM do.
fn integer_value(name: &str, x: i64, y: i64, layout: &DataType) -> Option<i128> {
    let count = y as u32;
    let gcd = || {
        let mut pair = (i128::from(x).abs(), i128::from(y).abs());
        while pair.1 != 0 {
            pair = (pair.1, pair.0 % pair.1);
        }
        pair.0
    };
    Some(match (name, layout) {
        ("<<", DataType::Int16) => ((x as i32).wrapping_shl(count) as i16).into(),
        ("<<", DataType::Int32) => (x as i32).wrapping_shl(count).into(),
        ("<<", _) => x.wrapping_shl(count).into(),
        (">>", DataType::Int64) => x.wrapping_shr(count).into(),
        (">>", _) => (x as i32).wrapping_shr(count).into(),
        ("&", _) => (x & y).into(),
        ("|", _) => (x | y).into(),
        ("#", _) => (x ^ y).into(),
        ("~", _) => (!x).into(),
        ("abs", _) => x.unsigned_abs().into(),
        ("gcd", _) => gcd(),
        ("lcm", _) => (i128::from(x) * i128::from(y)).abs() / gcd().max(1),
        ("factorial", _) if x >= 0 => (1..=x.into()).try_fold(1, i128::checked_mul)?,
        _ => return None,
    })
}
