//! Comparisons of a time in milliseconds, such as `_timestamp`, with a constant between two
//! milliseconds. The optimizer truncates the constant. No value equals it, so each comparison can
//! be written with `>` and `<=`, which stay correct.

use arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::{Between, BinaryExpr, Expr, ExprSchemable, Operator};

pub(super) fn with_finer_constant(expr: &Expr, schema: &DFSchema) -> Option<Expr> {
    let applies = |time: &Expr, constant: &Expr| {
        has_microseconds(constant)
            && !has_microseconds(time)
            && matches!(
                time.get_type(schema),
                Ok(DataType::Timestamp(TimeUnit::Millisecond, _))
            )
    };
    match expr {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if applies(left, right) => {
            rewrite_comparison(left, *op, right)
        }
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if applies(right, left) => {
            rewrite_comparison(right, op.swap()?, left)
        }
        Expr::Between(Between {
            expr,
            negated,
            low,
            high,
        }) if applies(expr, low) => {
            let inside = rewrite_comparison(expr, Operator::GtEq, low)?
                .and(expr.as_ref().clone().lt_eq(*high.clone()));
            Some(if *negated { !inside } else { inside })
        }
        Expr::InList(test) if test.list.iter().any(|item| applies(&test.expr, item)) => {
            let mut test = test.clone();
            test.list.retain(|item| !has_microseconds(item));
            if test.list.is_empty() {
                let op = if test.negated {
                    Operator::Eq
                } else {
                    Operator::NotEq
                };
                return Some(Expr::BinaryExpr(BinaryExpr::new(
                    test.expr.clone(),
                    op,
                    test.expr,
                )));
            }
            Some(Expr::InList(test))
        }
        _ => None,
    }
}

fn rewrite_comparison(time: &Expr, op: Operator, constant: &Expr) -> Option<Expr> {
    let after = time.clone().gt(constant.clone());
    let before = time.clone().lt_eq(constant.clone());
    match op {
        Operator::GtEq => Some(after),
        Operator::Lt => Some(before),
        Operator::Eq => Some(after.and(before)),
        Operator::NotEq => Some(after.or(before)),
        _ => None,
    }
}

fn has_microseconds(constant: &Expr) -> bool {
    match constant {
        Expr::Cast(cast) => {
            matches!(
                cast.field.data_type(),
                DataType::Timestamp(TimeUnit::Microsecond | TimeUnit::Nanosecond, _)
            ) && has_microseconds(&cast.expr)
        }
        Expr::Literal(ScalarValue::TimestampMicrosecond(Some(micros), _), _) => micros % 1_000 != 0,
        Expr::Literal(ScalarValue::TimestampNanosecond(Some(nanos), _), _) => {
            nanos % 1_000_000 != 0
        }
        Expr::Literal(ScalarValue::Utf8(Some(text)), _) => {
            text.split_once('.').is_some_and(|(_, fraction)| {
                fraction
                    .bytes()
                    .take_while(u8::is_ascii_digit)
                    .skip(3)
                    .any(|digit| digit != b'0')
            })
        }
        _ => false,
    }
}
