//! The operators and functions of numbers.

use super::convert;
use crate::bind::{Binder, Call, Implementation, Value};
use crate::functions::arithmetic::{checked, operator};
use crate::functions::decimals::{
    DECIMAL_FORMULA, DECIMAL_LOG, DECIMAL_POWER, DECIMAL_ROUND, ROUNDED_FORMULA, Size,
};
use crate::functions::math::{FLOAT_FUNCTION, INTEGER_FUNCTION, ROUND_EVEN};
use crate::functions::width_bucket::WIDTH_BUCKET;
use crate::types::Type;
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType};
use datafusion::common::{Result, ScalarValue, internal_datafusion_err};
use datafusion::logical_expr::{ColumnarValue, Expr, Operator, binary_expr, lit};
use millstream_schema::FREE_NUMERIC;
use millstream_upgrade::Meaning;

/// Most places to which `round` and `trunc` fill a number with zeros.
const PLACES_MAX: i32 = 56;

pub(in crate::bind) const IMPLEMENTATIONS: &[(&str, Implementation)] = &[
    ("arithmetic", arithmetic),
    ("bucket", bucket),
    ("negate", negate),
    ("float", float),
    ("integer", integer),
    ("numeric_power", numeric_power),
    ("rounding", rounding),
];

fn arithmetic(binder: &Binder<'_>, call: Call<'_>) -> Result<Value> {
    let missing = || internal_datafusion_err!("{} is no operator", call.function);
    let op = operator(call.function).ok_or_else(missing)?;
    let [left, right] = operands(call.args, &call.result)?;
    if call.result != Type::Numeric {
        return Ok(left.map(|left| formula(left, op, right.expr)));
    }
    let of_left = Size::of(&left.layout);
    let of_right = Size::of(&right.layout);
    let both = of_left.union(of_right);
    let keeps_digits = binder.meaning >= Meaning::TABLES;
    let exact = match op {
        Operator::Plus | Operator::Minus => Some(both.with_carry()),
        Operator::Multiply if keeps_digits => of_left.times_exactly(of_right),
        Operator::Multiply => of_left.times(of_right),
        Operator::Modulo => Some(both),
        _ => None,
    };
    let layout = exact.unwrap_or_else(|| both.free()).layout();
    let is_narrow = |side: &Value| matches!(side.layout, DataType::Decimal128(..));
    // Arrow's operators are faster, but choose the layout themselves.
    let is_arrows = exact.is_some_and(|size| {
        let digits = (size.whole + size.scale).min(DECIMAL128_MAX_PRECISION.into());
        layout == DataType::Decimal128(digits as u8, size.scale as i8)
    });
    let expr = if is_arrows && op != Operator::Modulo && is_narrow(&left) && is_narrow(&right) {
        formula(left.expr, op, right.expr)
    } else {
        let kernel = match exact {
            None if keeps_digits => &ROUNDED_FORMULA,
            _ => &DECIMAL_FORMULA,
        };
        kernel.call(vec![left.expr, lit(call.function), right.expr], &layout)
    };
    Ok(Value::new(expr, Type::Numeric, layout))
}

fn negate(_: &Binder<'_>, call: Call<'_>) -> Result<Value> {
    let [value] = operands(call.args, &call.result)?;
    let negated = value.constant().map(ScalarValue::arithmetic_negate);
    Ok(match negated {
        // The product keeps the sign of NaN, on which its order depends.
        _ if value.layout.is_floating() => {
            let factor = lit(ScalarValue::new_negative_one(&value.layout)?);
            value.map(|expr| formula(expr, Operator::Multiply, factor))
        }
        Some(Ok(negated)) => value.map(|_| lit(negated)),
        _ => value.map(|expr| Expr::Negative(Box::new(expr))),
    })
}

/// Binds a function that computes in floats, also if it takes and returns `numeric`.
fn float(binder: &Binder<'_>, call: Call<'_>) -> Result<Value> {
    let args = call.canonical_args()?;
    if matches!(call.function, "floor" | "ceil") {
        return binder.session_call(call.function, args, call.result);
    }
    let args = args.into_iter().map(|arg| arg.expr);
    let layout = call.result.layout();
    let expr = match call.function {
        "ln" | "log" if layout.is_decimal() => DECIMAL_LOG.call(args.collect(), &layout),
        "log10" if layout.is_decimal() => {
            let ten = lit(ScalarValue::Decimal128(Some(10), 2, 0));
            DECIMAL_LOG.call([ten].into_iter().chain(args).collect(), &layout)
        }
        "round" => ROUND_EVEN.call(args.collect(), &layout),
        name => FLOAT_FUNCTION.call([lit(name)].into_iter().chain(args).collect(), &layout),
    };
    Ok(Value::of(expr, call.result))
}

fn integer(_: &Binder<'_>, call: Call<'_>) -> Result<Value> {
    let layout = match call.result {
        Type::Numeric => Size::WHOLE.layout(),
        _ if call.args.iter().any(Value::is_wide) && call.function == "abs" => DataType::Int64,
        _ => call.result.layout(),
    };
    let args = call.args.into_iter().map(|arg| arg.expr);
    let args = [lit(call.function)].into_iter().chain(args).collect();
    let expr = INTEGER_FUNCTION.call(args, &layout);
    Ok(Value::new(expr, call.result, layout))
}

fn bucket(binder: &Binder<'_>, call: Call<'_>) -> Result<Value> {
    let mut numbers = call.canonical_args()?;
    let count = numbers.pop();
    let args = binder.common_layout(numbers)?.into_iter().chain(count);
    let expr = WIDTH_BUCKET.call(args.map(|arg| arg.expr).collect(), &DataType::Int32);
    Ok(Value::of(expr, call.result))
}

fn numeric_power(_: &Binder<'_>, call: Call<'_>) -> Result<Value> {
    let [base, exponent] = operands(call.args, &Type::Numeric)?;
    let layout = Size::of(&base.layout).free().layout();
    let expr = DECIMAL_POWER.call(vec![base.expr, exponent.expr], &layout);
    Ok(Value::new(expr, Type::Numeric, layout))
}

/// Binds `round`, `trunc`, `floor`, `ceil` and `sign` of a `numeric`.
fn rounding(_: &Binder<'_>, mut call: Call<'_>) -> Result<Value> {
    let places = match call.args.drain(1..).next() {
        Some(places) => places.canonical()?,
        None => Value::literal(0_i32, Type::Integer),
    };
    let [number] = operands(call.args, &Type::Numeric)?;
    let size = Size::of(&number.layout).with_carry();
    let layout = match places.constant() {
        Some(ScalarValue::Int32(Some(places @ ..=PLACES_MAX))) => size.with_scale(*places).layout(),
        Some(ScalarValue::Int32(None)) => FREE_NUMERIC,
        _ => size.free().layout(),
    };
    let args = vec![number.expr, lit(call.function), places.expr];
    let expr = DECIMAL_ROUND.call(args, &layout);
    Ok(Value::new(expr, Type::Numeric, layout))
}

/// Converts the arguments of a call to one type, in its canonical layout.
fn operands<const N: usize>(args: Vec<Value>, kind: &Type) -> Result<[Value; N]> {
    let is_wide = kind.is_integer() && args.iter().any(Value::is_wide);
    let args = args.into_iter().map(|arg| {
        if is_wide {
            return Ok(arg.arrow_cast(kind.clone(), &DataType::Int64));
        }
        convert(arg, kind)?.canonical()
    });
    let args = args.collect::<Result<Vec<_>>>()?.try_into();
    args.map_err(|_| internal_datafusion_err!("a call needs {N} operands"))
}

/// Returns DataFusion's operator, or its value for two literals if it does not fail.
fn formula(left: Expr, op: Operator, right: Expr) -> Expr {
    if let (Some(left), Some(right)) = (left.as_literal(), right.as_literal())
        && let Ok(ColumnarValue::Scalar(value)) =
            checked(&left.clone().into(), op, &right.clone().into())
    {
        return lit(value);
    }
    binary_expr(left, op, right)
}
