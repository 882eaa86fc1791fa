//! Rewrites expressions whose semantics differ between DataFusion and PostgreSQL. Runs before type
//! coercion.

use super::by_row::ByRow;
use super::comparison::comparison;
use super::decimal_text::decimal_text;
use super::difference::{epoch_of_interval, part_of_difference};
use super::json_lookup::Lookup;
use super::milliseconds::with_finer_constant;
use super::modulo;
use super::regular_expressions::with_pattern;
use super::template::Template;
use super::text_form::{self, INTERVAL_WORDS, TIME_OF_DAY};
use super::time_zone::{wall_clock, with_all_parts};
use crate::{Error, guards};
use arrow::array::{AsArray, Float64Array};
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType, Float64Type, TimeUnit};
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::functions::datetime::{current_date, date_part};
use datafusion::functions::math::round;
use datafusion::logical_expr::expr::{Cast, Like, ScalarFunction, TryCast, WindowFunction};
use datafusion::logical_expr::expr_rewriter::FunctionRewrite;
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, ExprSchemable, Operator, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility, cast, lit,
};
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct PostgresSemantics;

impl FunctionRewrite for PostgresSemantics {
    fn name(&self) -> &'static str {
        "postgresql_meanings"
    }

    fn rewrite(
        &self,
        mut expr: Expr,
        schema: &DFSchema,
        _config: &ConfigOptions,
    ) -> Result<Transformed<Expr>> {
        if text_form::rewrite(&mut expr, schema) {
            return Ok(Transformed::yes(expr));
        }
        let rewritten = match &expr {
            Expr::ScalarFunction(call) => read_template(call)?
                .or_else(|| part_of_difference(call, schema))
                .or_else(|| epoch_of_interval(call, schema))
                .or_else(|| time_of_float(&expr, call, schema))
                .or_else(|| with_pattern(&expr))
                .or_else(|| fractional_seconds(call))
                .or_else(|| round_places(call))
                .or_else(|| modulo::operator(call))
                .or_else(|| Some(Lookup::named(call.name())?.call(call.args.clone())))
                .or_else(|| age_today(call)),
            Expr::SimilarTo(like) => similar_to(like)?,
            Expr::BinaryExpr(binary) if binary.op.is_numerical_operators() => {
                date_and_interval(binary, schema)
                    .or_else(|| quotient(binary, schema))
                    .or_else(|| real_and_exact(binary, schema))
            }
            Expr::BinaryExpr(_) | Expr::Between(_) | Expr::InList(_) => with_pattern(&expr)
                .or_else(|| with_finer_constant(&expr, schema))
                .or_else(|| comparison(&expr, schema)),
            Expr::WindowFunction(call) if has_inexact_default(call, schema) => {
                let reason = format!(
                    "the default of {} has a fraction, and its column has none; cast the column",
                    call.fun.name()
                );
                return Err(Error::Invalid { reason }.into());
            }
            Expr::AggregateFunction(_) | Expr::WindowFunction(_) => {
                guards::behind_filter(&expr, schema)
            }
            Expr::Cast(Cast { expr, field }) => {
                before_cast(expr, field.data_type(), schema).map(|expr| {
                    Expr::Cast(Cast {
                        expr: Box::new(expr),
                        field: field.clone(),
                    })
                })
            }
            Expr::TryCast(TryCast { expr, field }) => before_cast(expr, field.data_type(), schema)
                .map(|expr| {
                    Expr::TryCast(TryCast {
                        expr: Box::new(expr),
                        field: field.clone(),
                    })
                }),
            _ => None,
        };
        Ok(rewritten.map_or_else(|| Transformed::no(expr), Transformed::yes))
    }
}

pub(super) fn text(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::Literal(ScalarValue::Utf8(Some(text)), _) => Some(text),
        _ => None,
    }
}

/// Converts the template in `to_timestamp(text, 'YYYY-MM-DD')` to chrono's format. A template with
/// a percent sign is already in that format.
fn read_template(call: &ScalarFunction) -> Result<Option<Expr>> {
    let name = call.func.name();
    let reads =
        matches!(name, "to_date" | "to_time" | "to_unixtime") || name.starts_with("to_timestamp");
    let is_template = |arg: &Expr| text(arg).is_some_and(|text| !text.contains('%'));
    if !reads || !call.args.iter().skip(1).any(is_template) {
        return Ok(None);
    }
    let mut args = call.args.clone();
    for arg in args.iter_mut().skip(1).filter(|arg| is_template(arg)) {
        let template = text(arg).unwrap_or_default();
        let format = Template::parse(template).chrono().map_err(|field| Error::Invalid {
            reason: format!("{name} can't read the field {field} of the template {template:?}; to_char can write it"),
        })?;
        // DataFusion reads an incomplete time as midnight.
        let has = |field: &str| format.contains(field);
        if name != "to_date"
            && (((has("%H") || has("%I")) && !has("%M")) || (has("%I") && !has("%p")))
        {
            let reason = format!(
                "the template {template:?} has an incomplete time; {name} needs HH24:MI, or HH12:MI AM"
            );
            return Err(Error::Invalid { reason }.into());
        }
        *arg = lit(format);
    }
    Ok(Some(Expr::ScalarFunction(ScalarFunction {
        func: call.func.clone(),
        args,
    })))
}

/// `extract(second FROM x)` includes fractions. DataFusion's microseconds include the seconds, so
/// they provide both.
fn fractional_seconds(call: &ScalarFunction) -> Option<Expr> {
    let [part, time] = call.args.as_slice() else {
        return None;
    };
    if call.func.name() != "date_part" {
        return None;
    }
    let divisor = match text(part)?.to_ascii_lowercase().as_str() {
        "second" | "seconds" => 1_000_000.0,
        "millisecond" | "milliseconds" => 1_000.0,
        _ => return None,
    };
    let micros = date_part().call(vec![lit("microsecond"), time.clone()]);
    Some(cast(micros, DataType::Float64) / lit(divisor))
}

/// `to_timestamp(seconds)` rounds to microseconds, and fails beyond its range. DataFusion's
/// truncates, and returns the year 2262 for every later time.
fn time_of_float(expr: &Expr, call: &ScalarFunction, schema: &DFSchema) -> Option<Expr> {
    let [seconds] = call.args.as_slice() else {
        return None;
    };
    if call.func.name() != "to_timestamp" || seconds.get_type(schema).ok()? != DataType::Float64 {
        return None;
    }
    let micros = cast(
        round().call(vec![seconds.clone() * lit(1e6)]),
        DataType::Int64,
    );
    Some(cast(micros, expr.get_type(schema).ok()?))
}

/// Returns whether DataFusion would cut the fraction off the default of `lag` or `lead`.
fn has_inexact_default(call: &WindowFunction, schema: &DFSchema) -> bool {
    let [
        value,
        _,
        Expr::Literal(ScalarValue::Float64(Some(default)), _),
    ] = call.params.args.as_slice()
    else {
        return false;
    };
    default.fract() != 0.0
        && value
            .get_type(schema)
            .is_ok_and(|of_value| of_value.is_integer())
}

/// Passes the places of `round` in the type that it expects. Behind a cast they are unknown until
/// the optimizer has run, so the scale of a decimal result would change after its comparisons and
/// sums were planned.
fn round_places(call: &ScalarFunction) -> Option<Expr> {
    let [number, Expr::Literal(ScalarValue::Int64(Some(places)), _)] = call.args.as_slice() else {
        return None;
    };
    let places = i32::try_from(*places)
        .ok()
        .filter(|_| call.func.name() == "round")?;
    Some(call.func.call(vec![number.clone(), lit(places)]))
}

/// `age(x)` is the age at the start of the current day.
fn age_today(call: &ScalarFunction) -> Option<Expr> {
    let [time] = call.args.as_slice() else {
        return None;
    };
    let args = vec![current_date().call(Vec::new()), time.clone()];
    (call.func.name() == "age").then(|| {
        Expr::ScalarFunction(ScalarFunction {
            func: call.func.clone(),
            args,
        })
    })
}

/// The sum of a date and an interval is a timestamp. DataFusion returns a date without the hours.
fn date_and_interval(sum: &BinaryExpr, schema: &DFSchema) -> Option<Expr> {
    let BinaryExpr {
        left,
        op: op @ (Operator::Plus | Operator::Minus),
        right,
    } = sum
    else {
        return None;
    };
    let time = |date: &Expr| {
        Box::new(cast(
            date.clone(),
            DataType::Timestamp(TimeUnit::Microsecond, None),
        ))
    };
    let sum = |left, right| {
        Some(Expr::BinaryExpr(BinaryExpr {
            left,
            op: *op,
            right,
        }))
    };
    match (left.get_type(schema).ok()?, right.get_type(schema).ok()?) {
        (DataType::Date32, DataType::Interval(_)) => sum(time(left), right.clone()),
        (DataType::Interval(_), DataType::Date32) => sum(left.clone(), time(right)),
        _ => None,
    }
}

/// Scale of a decimal before a division. The quotient has four more decimal places.
const DIVIDEND_SCALE: i8 = 12;

/// A quotient of decimals has sixteen decimal places. DataFusion returns four for
/// `sum(x) / count(*)`.
fn quotient(binary: &BinaryExpr, schema: &DFSchema) -> Option<Expr> {
    let BinaryExpr {
        left,
        op: Operator::Divide,
        right,
    } = binary
    else {
        return None;
    };
    let of_right = right.get_type(schema).ok()?;
    let scale = match left.get_type(schema).ok()? {
        DataType::Decimal128(_, scale) => scale,
        dividend if dividend.is_integer() && of_right.is_decimal() => 0,
        _ => return None,
    };
    let wanted = match of_right {
        DataType::Decimal128(_, divisor) => DIVIDEND_SCALE.min(DIVIDEND_SCALE + 2 - divisor),
        divisor if divisor.is_integer() => DIVIDEND_SCALE,
        _ => return None,
    };
    let left = (scale < wanted).then(|| {
        cast(
            *left.clone(),
            DataType::Decimal128(DECIMAL128_MAX_PRECISION, wanted),
        )
    })?;
    Some(Expr::BinaryExpr(BinaryExpr {
        left: Box::new(left),
        op: Operator::Divide,
        right: right.clone(),
    }))
}

/// Arithmetic on REAL and an integer or a decimal has the type DOUBLE PRECISION. DataFusion's
/// result is REAL, which has seven digits.
fn real_and_exact(binary: &BinaryExpr, schema: &DFSchema) -> Option<Expr> {
    let is_exact = |side: &DataType| side.is_integer() || matches!(side, DataType::Decimal128(..));
    let double = |side: &Expr| Box::new(cast(side.clone(), DataType::Float64));
    let BinaryExpr { left, op, right } = binary;
    let (left, right) = match (left.get_type(schema).ok()?, right.get_type(schema).ok()?) {
        (DataType::Float32, other) if is_exact(&other) => (double(left), right.clone()),
        (other, DataType::Float32) if is_exact(&other) => (left.clone(), double(right)),
        _ => return None,
    };
    Some(Expr::BinaryExpr(BinaryExpr {
        left,
        op: *op,
        right,
    }))
}

/// Returns the operand with which DataFusion's cast gives PostgreSQL's result.
fn before_cast(expr: &Expr, to: &DataType, schema: &DFSchema) -> Option<Expr> {
    let applied =
        |function| Some(ScalarUDF::new_from_impl(ByRow::new(function)).call(vec![expr.clone()]));
    match to {
        _ if to.is_temporal() && expr.get_type(schema).ok()?.is_string() => match to {
            DataType::Timestamp(_, Some(_)) => with_all_parts(expr),
            DataType::Timestamp(_, None) | DataType::Date32 => wall_clock(expr),
            DataType::Time64(_) => applied(TIME_OF_DAY),
            DataType::Interval(_) if text(expr).is_none() => applied(INTERVAL_WORDS),
            _ => None,
        },
        DataType::Decimal256(_, ..=38) if expr.get_type(schema).ok()?.is_string() => {
            decimal_text(expr)
        }
        _ => round_before_cast(expr, to, schema),
    }
}

/// A cast to an integer rounds. Halves of DOUBLE PRECISION round to the nearest even number, those
/// of decimals away from zero.
fn round_before_cast(expr: &Expr, to: &DataType, schema: &DFSchema) -> Option<Expr> {
    if let DataType::Decimal128(_, scale @ 0..) = to {
        return match expr.get_type(schema).ok()? {
            // The optimizer removes a bare cast from a comparison with a constant, also one that
            // rounds.
            DataType::Decimal128(_, finer) if finer > *scale && !expr.column_refs().is_empty() => {
                Some(round().call(vec![expr.clone(), lit(i32::from(*scale))]))
            }
            from if from == DataType::Float64 || from.is_string() => decimal_text(expr),
            _ => None,
        };
    }
    if !to.is_integer() {
        return None;
    }
    match expr.get_type(schema).ok()? {
        DataType::Float32 | DataType::Float64 => Some(
            ScalarUDF::new_from_impl(RoundEven::new())
                .call(vec![cast(expr.clone(), DataType::Float64)]),
        ),
        DataType::Decimal128(..) | DataType::Decimal256(..) => {
            Some(round().call(vec![expr.clone()]))
        }
        _ => None,
    }
}

/// Rounds to the nearest integer, with halves to even.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct RoundEven {
    signature: Signature,
}

impl RoundEven {
    pub(super) fn new() -> Self {
        Self {
            signature: Signature::uniform(1, vec![DataType::Float64], Volatility::Immutable),
        }
    }
}

impl ScalarUDFImpl for RoundEven {
    fn name(&self) -> &'static str {
        "round_even"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Float64)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        let [numbers] = arrays.as_slice() else {
            return Err(Error::Internal {
                reason: "round_even has one argument".to_owned(),
            }
            .into());
        };
        let rounded: Float64Array = numbers
            .as_primitive::<Float64Type>()
            .unary(f64::round_ties_even);
        Ok(ColumnarValue::Array(Arc::new(rounded)))
    }
}

/// `SIMILAR TO` matches the whole text and supports `%` and `_`. DataFusion searches for a regular
/// expression anywhere in the text.
fn similar_to(like: &Like) -> Result<Option<Expr>> {
    let Some(pattern) = text(&like.pattern) else {
        let instead = "write the pattern as a text, or use ~ with a regular expression".to_owned();
        return Err(Error::Unsupported {
            what: "SIMILAR TO with a computed pattern".to_owned(),
            instead,
        }
        .into());
    };
    // A plan can be analyzed several times, so the pattern may already be converted.
    if pattern.starts_with(ANCHOR) {
        return Ok(None);
    }
    let regex = regex_of(pattern, like.escape_char.unwrap_or('\\'));
    Ok(Some(Expr::SimilarTo(Like {
        pattern: Box::new(lit(regex)),
        escape_char: None,
        ..like.clone()
    })))
}

const ANCHOR: &str = "^(?s:";

/// Converts a `SIMILAR TO` pattern to a regular expression.
fn regex_of(pattern: &str, escape: char) -> String {
    let mut regex = ANCHOR.to_owned();
    let mut in_class = false;
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            _ if character == escape => {
                let next = characters.next().unwrap_or(escape);
                if !next.is_alphanumeric() {
                    regex.push('\\');
                }
                regex.push(next);
            }
            '[' | ']' => {
                in_class = character == '[';
                regex.push(character);
            }
            '%' if !in_class => regex.push_str(".*"),
            '_' if !in_class => regex.push('.'),
            '.' | '^' | '$' | '\\' if !in_class => regex.extend(['\\', character]),
            _ => regex.push(character),
        }
    }
    regex + ")$"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_patterns_become_regular_expressions() {
        for (pattern, expected) in [
            ("(a|b)%", "^(?s:(a|b).*)$"),
            ("a_c.d", r"^(?s:a.c\.d)$"),
            ("[a%]+", "^(?s:[a%]+)$"),
            (r"50\%", r"^(?s:50\%)$"),
        ] {
            assert_eq!(regex_of(pattern, '\\'), expected, "{pattern}");
        }
    }
}
