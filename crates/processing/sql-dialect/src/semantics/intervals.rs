//! Orders intervals by their length, as PostgreSQL does. DataFusion compares the months, then the
//! days, then the time.

use super::{replace, type_of};
use crate::functions::interval_length;
use crate::statement::unsupported;
use arrow::datatypes::{DataType, Field};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result};
use datafusion::functions_aggregate::first_last::first_value_udaf;
use datafusion::logical_expr::{Distinct, Expr, LogicalPlan, SortExpr, cast};

/// Rewrites one expression, and returns whether it has changed.
pub(super) fn rewrite(expr: &mut Expr, schema: &DFSchema) -> Result<bool> {
    let has_interval = |args: &[Expr]| args.iter().any(|arg| length(arg, schema).is_some());
    let refuse = |what: String| -> Result<bool> {
        let instead = "apply it to extract(epoch FROM interval)";
        Err(unsupported(&what, instead).into())
    };
    match expr {
        Expr::AggregateFunction(call) => {
            if let name @ ("min" | "max") = call.func.name()
                && let [value] = call.params.args.as_slice()
                && let Some(key) = micros(value, schema)
            {
                call.params.order_by = vec![key.sort(name == "min", false)];
                call.params.distinct = false;
                call.func = first_value_udaf();
                return Ok(true);
            }
            Ok(sort(&mut call.params.order_by, schema))
        }
        Expr::WindowFunction(call) => match call.fun.name() {
            name @ ("min" | "max") if has_interval(&call.params.args) => {
                refuse(format!("{name} of intervals over a window"))
            }
            _ => Ok(
                replace(&mut call.params.partition_by, |key| micros(key, schema))
                    | sort(&mut call.params.order_by, schema),
            ),
        },
        Expr::ScalarFunction(call)
            if matches!(call.name(), "greatest" | "least") && has_interval(&call.args) =>
        {
            refuse(format!("{} of intervals", call.name()))
        }
        _ => Ok(false),
    }
}

/// Rewrites the keys of `ORDER BY` and `DISTINCT ON`.
pub(super) fn rewrite_keys(mut node: LogicalPlan, schema: &DFSchema) -> Transformed<LogicalPlan> {
    let is_changed = match &mut node {
        LogicalPlan::Sort(order) => sort(&mut order.expr, schema),
        LogicalPlan::Distinct(Distinct::On(distinct)) => {
            let order = distinct.sort_expr.as_deref_mut().unwrap_or_default();
            replace(&mut distinct.on_expr, |key| micros(key, schema)) | sort(order, schema)
        }
        _ => false,
    };
    Transformed::new_transformed(node, is_changed)
}

/// Converts an interval that is compared with another one, or with a difference of times.
pub(super) fn compared(value: &Expr, schema: &DFSchema, other: &Field) -> Result<Option<Expr>> {
    Ok(match other.data_type() {
        DataType::Interval(_) | DataType::Duration(_) => length(value, schema),
        _ => None,
    })
}

fn sort(keys: &mut [SortExpr], schema: &DFSchema) -> bool {
    let keys = keys.iter_mut().map(|key| &mut key.expr);
    replace(keys, |key| micros(key, schema))
}

/// Returns the key of an interval. It is an integer, because a window cannot sort by a duration.
fn micros(value: &Expr, schema: &DFSchema) -> Option<Expr> {
    Some(cast(length(value, schema)?, DataType::Int64))
}

fn length(value: &Expr, schema: &DFSchema) -> Option<Expr> {
    matches!(type_of(value, schema), DataType::Interval(_)).then(|| interval_length(value.clone()))
}
