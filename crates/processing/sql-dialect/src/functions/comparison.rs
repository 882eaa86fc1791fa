//! Comparisons for which DataFusion's type coercion fails or gives a different result than
//! PostgreSQL.

use super::decimal_text::without_exponent;
use super::difference::length;
use super::postgres_semantics::text;
use super::time_zone::wall_clock_text;
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType, TimeUnit};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::expr::InList;
use datafusion::logical_expr::utils::split_binary;
use datafusion::logical_expr::{
    Between, BinaryExpr, Expr, ExprSchemable, Operator, cast, lit, when,
};

/// Rewrites the sides of a comparison, `BETWEEN` or `IN`.
pub(super) fn comparison(expr: &Expr, schema: &DFSchema) -> Option<Expr> {
    match expr {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if op.supports_propagation() => {
            let [left, right] = coerce_sides([left.as_ref(), right.as_ref()], schema)?
                .try_into()
                .ok()?;
            Some(Expr::BinaryExpr(BinaryExpr {
                left: Box::new(left),
                op: *op,
                right: Box::new(right),
            }))
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if op.is_logic_operator() => {
            // The optimizer merges two lists of one operand, and replaces an empty result by a
            // constant that is not null.
            let is_negated = |side: &Expr| {
                matches!(
                    side,
                    Expr::Not(_) | Expr::InList(InList { negated: true, .. })
                )
            };
            if *op == Operator::Or && !is_negated(right) {
                return None;
            }
            let operand =
                list_operand(right).filter(|operand| list_operand(left) == Some(*operand))?;
            let guarded = || when(operand.clone().is_not_null(), expr.clone()).end().ok();
            operand.nullable(schema).ok()?.then(guarded)?
        }
        // The optimizer replaces `a # a` by zero, also for null.
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: Operator::BitwiseXor,
            right,
        }) if right.any_column_refs() => {
            let both = left.clone().is_not_null().and(right.clone().is_not_null());
            when(both, expr.clone()).end().ok()
        }
        Expr::Between(Between {
            expr,
            negated,
            low,
            high,
        }) => {
            let [expr, low, high] =
                coerce_sides([expr.as_ref(), low.as_ref(), high.as_ref()], schema)?
                    .try_into()
                    .ok()?;
            Some(Expr::Between(Between::new(
                Box::new(expr),
                *negated,
                Box::new(low),
                Box::new(high),
            )))
        }
        Expr::InList(test) => in_list(test, schema),
        _ => None,
    }
}

fn in_list(test: &InList, schema: &DFSchema) -> Option<Expr> {
    let InList {
        expr,
        list,
        negated,
    } = test;
    let sides = coerce_sides(std::iter::once(expr.as_ref()).chain(list), schema);
    let is_constant =
        |item: &Expr| !item.any_column_refs() && !item.contains_outer() && !is_null(item);
    if sides.is_none() && list.iter().all(is_constant) {
        return None;
    }
    let mut sides = sides.unwrap_or_else(|| {
        std::iter::once(expr.as_ref())
            .chain(list)
            .cloned()
            .collect()
    });
    let expr = sides.remove(0);
    // The optimizer intersects lists as if all their items were distinct constants.
    let (constants, others): (Vec<Expr>, Vec<Expr>) = sides.into_iter().partition(is_constant);
    if others.is_empty() {
        return Some(expr.in_list(constants, *negated));
    }
    let list = (!constants.is_empty()).then(|| expr.clone().in_list(constants, false));
    let tests = others.into_iter().map(|item| expr.clone().eq(item));
    let found = list.into_iter().chain(tests).reduce(Expr::or)?;
    Some(if *negated { !found } else { found })
}

fn is_null(item: &Expr) -> bool {
    match item {
        Expr::Cast(cast) => is_null(&cast.expr),
        other => other.as_literal().is_some_and(ScalarValue::is_null),
    }
}

/// Returns the operand of a condition that the optimizer turns into a list.
fn list_operand(condition: &Expr) -> Option<&Expr> {
    match condition {
        Expr::InList(list) => Some(&list.expr),
        Expr::Not(inner) => list_operand(inner),
        Expr::BinaryExpr(binary) if binary.op == Operator::Or => {
            let mut operands = split_binary(condition, Operator::Or)
                .into_iter()
                .map(|part| match part {
                    Expr::InList(list) => Some(list.expr.as_ref()),
                    Expr::BinaryExpr(test) if test.op == Operator::Eq => {
                        match (test.left.as_ref(), test.right.as_ref()) {
                            (column @ Expr::Column(_), other)
                            | (other, column @ Expr::Column(_))
                                if !other.any_column_refs() =>
                            {
                                Some(column)
                            }
                            _ => None,
                        }
                    }
                    _ => None,
                });
            let first = operands.next()??;
            operands
                .all(|operand| operand == Some(first))
                .then_some(first)
        }
        _ => None,
    }
}

/// Returns whether `side` can be an integer that DOUBLE PRECISION would round.
pub(crate) fn needs_exact_number(side: &Expr, side_type: &DataType) -> bool {
    match side {
        Expr::Literal(ScalarValue::Int64(Some(number)), _) => {
            number.unsigned_abs() >= 1 << f64::MANTISSA_DIGITS
        }
        _ => matches!(side_type, DataType::Int64 | DataType::UInt64),
    }
}

/// Rewrites sides that DataFusion does not convert as PostgreSQL does. Returns `None` if nothing
/// changes.
fn coerce_sides<'a>(
    sides: impl IntoIterator<Item = &'a Expr>,
    schema: &DFSchema,
) -> Option<Vec<Expr>> {
    let sides: Vec<&Expr> = sides.into_iter().collect();
    let types = sides
        .iter()
        .map(|side| side.get_type(schema).ok())
        .collect::<Option<Vec<_>>>()?;
    let has = |is: fn(&DataType) -> bool| types.iter().any(is);
    let is_exact = sides
        .iter()
        .zip(&types)
        .any(|(side, side_type)| needs_exact_number(side, side_type));
    let convert: fn(&Expr, &DataType) -> Option<Expr> =
        if has(DataType::is_integer) && !is_exact && sides.iter().any(|side| is_json_text(side)) {
            // DataFusion casts the text to the integer's type, which fails for 2.5.
            |side, _| is_json_text(side).then(|| cast(side.clone(), DataType::Float64))
        } else if has(DataType::is_floating) && has(DataType::is_decimal) {
            decimal_to_float
        } else if has(DataType::is_decimal) {
            |side, _| exact_decimal(text(side)?)
        } else if has(|side| matches!(side, DataType::Timestamp(_, Some(_)))) {
            |side, _| text(side).and_then(with_seconds).map(lit)
        } else if has(|side| matches!(side, DataType::Timestamp(_, None))) {
            |side, _| text(side).map(wall_clock_text).map(lit)
        } else if has(|side| matches!(side, DataType::Duration(_) | DataType::Interval(_))) {
            interval_to_length
        } else if has(|side| *side == DataType::Boolean) {
            |side, _| Some(cast(lit(text(side)?), DataType::Boolean))
        } else {
            return None;
        };
    let converted: Vec<Option<Expr>> = sides
        .iter()
        .zip(&types)
        .map(|(side, side_type)| convert(side, side_type))
        .collect();
    converted.iter().any(Option::is_some).then(|| {
        converted
            .into_iter()
            .zip(sides)
            .map(|(new, old)| new.unwrap_or_else(|| old.clone()))
            .collect()
    })
}

fn is_json_text(side: &Expr) -> bool {
    match side {
        Expr::Alias(alias) => is_json_text(&alias.expr),
        Expr::ScalarFunction(call) if call.name() == super::LABEL => {
            call.args.first().is_some_and(is_json_text)
        }
        Expr::ScalarFunction(call) => call.name() == "json_as_text",
        _ => false,
    }
}

/// DataFusion casts the other side to a decimal with 15 places, in which 385379.58 is
/// 385379.580000000016298.
fn decimal_to_float(side: &Expr, side_type: &DataType) -> Option<Expr> {
    side_type
        .is_decimal()
        .then(|| cast(side.clone(), DataType::Float64))
}

/// DataFusion rounds a text to the scale of the other side, so that 10.05 is not greater than
/// '10.049'.
pub(crate) fn exact_decimal(text: &str) -> Option<Expr> {
    let plain = without_exponent(text);
    let text = plain.as_deref().unwrap_or(text);
    let (whole, fraction) = text
        .split_once('.')
        .or(plain.as_ref().map(|_| (text, "")))?;
    let precision = u8::try_from(whole.len() + fraction.len())
        .ok()
        .filter(|all| *all <= DECIMAL128_MAX_PRECISION)?;
    Some(cast(
        lit(text),
        DataType::Decimal128(precision, i8::try_from(fraction.len()).ok()?),
    ))
}

/// DataFusion compares the months, then the days, then the time, so that 240 hours are less than
/// one day.
fn interval_to_length(side: &Expr, side_type: &DataType) -> Option<Expr> {
    const LENGTH: DataType = DataType::Duration(TimeUnit::Microsecond);
    match side_type {
        DataType::Duration(TimeUnit::Microsecond) => None,
        DataType::Duration(_) => Some(cast(side.clone(), LENGTH)),
        DataType::Interval(_) => Some(length(side.clone())),
        _ => text(side).map(|text| length(lit(text))),
    }
}

/// Converts `2024-02-10 10:00` to `2024-02-10 10:00:00`, with or without a time zone after it.
/// Returns `None` for any other text.
pub(super) fn with_seconds(text: &str) -> Option<String> {
    const SHAPE: &[u8; 16] = b"0000-00-00 00:00";
    let (minutes, zone) = text.split_at_checked(SHAPE.len())?;
    let fits = minutes.bytes().zip(SHAPE).all(|(byte, shape)| match shape {
        b'0' => byte.is_ascii_digit(),
        b' ' => matches!(byte, b' ' | b'T'),
        _ => byte == *shape,
    });
    let is_zone = zone.is_empty() || zone.starts_with(['+', '-', 'Z', 'z', ' ']);
    (fits && is_zone).then(|| format!("{minutes}:00{zone}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_seconds_are_added() {
        for (text, expected) in [
            ("2024-02-10 10:00", Some("2024-02-10 10:00:00")),
            ("2024-02-10T10:00Z", Some("2024-02-10T10:00:00Z")),
            ("2024-02-10 10:00+02", Some("2024-02-10 10:00:00+02")),
            ("2024-02-10 10:00:07", None),
            ("2024-02-10", None),
            ("2024-02-10 1o:00", None),
        ] {
            assert_eq!(with_seconds(text).as_deref(), expected, "{text}");
        }
    }
}
