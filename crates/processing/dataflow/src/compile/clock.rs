//! Rewrites plans that call `now()`, which the optimizer would replace by the time of planning.

use arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, Filter, LogicalPlan, Operator, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility, binary_expr, lit,
};
use millstream_schema::UTC;
use millstream_sql_dialect::windows::LENGTH_MS_MAX;
use std::sync::Arc;

/// Stands for the current time. It is volatile, so that the optimizer leaves it alone.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Clock(Signature);

impl ScalarUDFImpl for Clock {
    fn name(&self) -> &'static str {
        "clock"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(clock_type())
    }

    fn invoke_with_args(&self, _args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        internal_err!("a view reads the clock outside a temporal operator")
    }
}

pub(super) fn clock_type() -> DataType {
    DataType::Timestamp(TimeUnit::Microsecond, Some(UTC.into()))
}

pub(super) fn is_clock(expr: &Expr) -> bool {
    matches!(expr, Expr::ScalarFunction(call) if call.func.inner().downcast_ref::<Clock>().is_some())
}

pub(super) fn reads_clock(expr: &Expr) -> bool {
    expr.exists(|inner| Ok(is_clock(inner))).unwrap_or(false)
}

pub(super) fn comparison(expr: &Expr) -> Option<&BinaryExpr> {
    use Operator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    match expr {
        Expr::BinaryExpr(binary) if matches!(binary.op, Eq | NotEq | Lt | LtEq | Gt | GtEq) => {
            Some(binary)
        }
        _ => None,
    }
}

/// Returns an interval that is equally long in every time zone.
pub(super) fn fixed_interval(length_ms: i64) -> Expr {
    lit(ScalarValue::new_interval_mdn(
        0,
        0,
        length_ms.saturating_mul(1_000_000),
    ))
}

/// Rewrites `now() - time < length` to `now() - length < time`, for which rows can be indexed. The
/// plan must not be analyzed yet.
pub(super) fn isolate(plan: LogicalPlan) -> Result<LogicalPlan> {
    rewrite(plan, &|expr| {
        let outer = comparison(expr)?;
        let ScalarValue::DurationMicrosecond(Some(micros)) = outer.right.as_literal()? else {
            return None;
        };
        let length_ms = micros / 1000;
        let Expr::BinaryExpr(age) = outer.left.as_ref() else {
            return None;
        };
        let is_age = age.op == Operator::Minus
            && matches!(age.left.as_ref(), Expr::ScalarFunction(call) if call.name() == "now")
            && micros % 1000 == 0
            && length_ms.abs() <= LENGTH_MS_MAX;
        is_age.then(|| {
            let threshold = age.left.as_ref().clone() - fixed_interval(length_ms);
            binary_expr(threshold, outer.op, age.right.as_ref().clone())
        })
    })
}

/// Expresses `now()` of an analyzed plan by the clock.
pub(super) fn replace_calls(plan: LogicalPlan) -> Result<LogicalPlan> {
    let clock = ScalarUDF::new_from_impl(Clock(Signature::nullary(Volatility::Volatile)));
    let clock = clock.call(Vec::new());
    rewrite(plan, &|expr| match expr {
        Expr::ScalarFunction(call) if call.name() == "now" => Some(clock.clone()),
        Expr::Between(range) if reads_clock(expr) => {
            let [value, low, high] =
                [&range.expr, &range.low, &range.high].map(|part| part.as_ref().clone());
            let within = value.clone().gt_eq(low).and(value.lt_eq(high));
            Some(if range.negated { !within } else { within })
        }
        _ => None,
    })
}

/// Applies the other conditions of a filter before those on the clock, which store their input.
pub(super) fn split_filters(plan: LogicalPlan) -> Result<LogicalPlan> {
    let split = plan.transform_up(|node| match node {
        LogicalPlan::Filter(filter) if reads_clock(&filter.predicate) => {
            let (temporal, others): (Vec<Expr>, Vec<Expr>) =
                split_conjunction_owned(filter.predicate)
                    .into_iter()
                    .partition(reads_clock);
            let mut plan = Arc::unwrap_or_clone(filter.input);
            for condition in [others, temporal].into_iter().filter_map(conjunction) {
                plan = LogicalPlan::Filter(Filter::try_new(condition, Arc::new(plan))?);
            }
            Ok(Transformed::yes(plan))
        }
        other => Ok(Transformed::no(other)),
    });
    Ok(split?.data)
}

/// Replaces expressions from the inside out, and keeps the names of columns.
fn rewrite(plan: LogicalPlan, replacement: &dyn Fn(&Expr) -> Option<Expr>) -> Result<LogicalPlan> {
    let rewritten = plan.transform_up_with_subqueries(|node| {
        let names = NamePreserver::new(&node);
        node.map_expressions(|expr| {
            let name = names.save(&expr);
            let replaced = expr.transform_up(|inner| {
                Ok(match replacement(&inner) {
                    Some(new) => Transformed::yes(new),
                    None => Transformed::no(inner),
                })
            })?;
            Ok(replaced.update_data(|expr| name.restore(expr)))
        })
    });
    Ok(rewritten?.data)
}
