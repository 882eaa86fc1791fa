//! Hides the aggregates and window calls of a wide select list from DataFusion's planner, which
//! visits all of them for each item. It takes a *hidden* call for a constant with the call's name.
//! The binder then adds the calls to the plan at once.

use crate::functions::kernel::SIGNATURE;
use crate::names::output::expr_name;
use crate::signatures::is_aggregate;
use crate::subqueries::subquery_of;
use crate::walk::{walk_expressions, walk_expressions_mut, walk_mut};
use arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result, plan_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, LogicalPlan, LogicalPlanBuilder, Projection, ScalarFunctionArgs,
    ScalarUDF, ScalarUDFImpl, Signature, ident,
};
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Distinct, Expr as Sql, GroupByExpr, Query, Select, SelectItem, SetExpr,
    Statement, Value, Visit, VisitorMut,
};
use millstream_upgrade::Meaning;
use std::collections::HashSet;
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Operator whose left operand the planner gives to [`hidden`].
pub(super) const HIDE: &str = "__hide";
/// Number of calls of a select list that stay visible.
const CALLS_MAX: usize = 32;

/// Marks the calls to hide with [`HIDE`].
pub(crate) fn mark(statement: &mut Statement, meaning: Meaning) {
    let ControlFlow::Continue(()) = walk_mut(statement, &mut Marker(meaning));
}

/// A call stays visible if the planner has to resolve or to refuse a part of it.
pub(super) fn hidden(call: Expr, schema: &DFSchema) -> Result<Expr> {
    let needs_planner = call.exists(|part| {
        Ok(match part {
            Expr::Column(column) => schema.qualified_field_from_column(column).is_err(),
            other => {
                matches!(other, Expr::OuterReferenceColumn(..)) || subquery_of(other).is_some()
            }
        })
    })?;
    if needs_planner {
        return Ok(call);
    }
    Ok(ScalarUDF::from(Hidden(call)).call(Vec::new()))
}

/// Moves the hidden calls of an unbound projection into the nodes below it.
pub(crate) fn reveal(mut projection: Projection) -> Result<Projection> {
    let mut calls = Vec::new();
    for expr in &mut projection.expr {
        *expr = with_columns(std::mem::take(expr), &mut calls)?.data;
    }
    if calls.is_empty() {
        return Ok(projection);
    }
    let rows = Arc::unwrap_or_clone(projection.input);
    projection.input = Arc::new(if matches!(calls[0], Expr::WindowFunction(_)) {
        let visible = rows.columnized_output_exprs()?.into_iter();
        let calls = new_calls(calls, visible.map(|(call, _)| call));
        LogicalPlanBuilder::window_plan(rows, calls)?
    } else {
        with_aggregates(rows, &mut calls)?
    });
    Ok(projection)
}

/// Only `HAVING` and windows are between a select list and its aggregate. `HAVING` can name an item.
fn with_aggregates(plan: LogicalPlan, calls: &mut Vec<Expr>) -> Result<LogicalPlan> {
    if let LogicalPlan::Aggregate(mut node) = plan {
        let added = new_calls(std::mem::take(calls), node.aggr_expr.iter());
        node.aggr_expr.extend(added);
        return LogicalPlan::Aggregate(node).recompute_schema();
    }
    let plan = plan.map_expressions(|expr| with_columns(expr, calls))?.data;
    let plan = plan.map_children(|rows| with_aggregates(rows, calls).map(Transformed::yes))?;
    plan.data.recompute_schema()
}

fn new_calls<'a>(mut calls: Vec<Expr>, visible: impl Iterator<Item = &'a Expr>) -> Vec<Expr> {
    let mut known = HashSet::<_>::from_iter(visible.cloned());
    calls.retain(|call| known.insert(call.clone()));
    calls
}

/// Replaces hidden calls by their columns, and collects them.
fn with_columns(expr: Expr, calls: &mut Vec<Expr>) -> Result<Transformed<Expr>> {
    expr.transform_up(|part| {
        let Expr::ScalarFunction(function) = &part else {
            return Ok(Transformed::no(part));
        };
        let Some(Hidden(call)) = function.func.inner().downcast_ref() else {
            return Ok(Transformed::no(part));
        };
        // `count(*)` has an alias.
        let call = call.clone().unalias();
        let column = ident(call.schema_name().to_string());
        calls.push(call);
        Ok(Transformed::yes(column))
    })
}

struct Marker(Meaning);

impl VisitorMut for Marker {
    type Break = Infallible;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Infallible> {
        let marks_all = self.0 >= Meaning::SINGLE_CALLS;
        let sorts_by_call = has(&query.order_by, &|it| is_window(it) || is_grouping(it));
        let mut bodies = vec![query.body.as_mut()];
        while let Some(body) = bodies.pop() {
            match body {
                SetExpr::SetOperation { left, right, .. } if marks_all => {
                    bodies.extend([left.as_mut(), right.as_mut()]);
                }
                // With DISTINCT, the planner compares the keys of ORDER BY with the items.
                SetExpr::Select(select)
                    if !sorts_by_call || (marks_all && select.distinct.is_none()) =>
                {
                    mark_select(select, has(&query.order_by, &is_grouping));
                }
                _ => {}
            }
        }
        ControlFlow::Continue(())
    }
}

fn mark_select(select: &mut Select, sorts_by_aggregate: bool) {
    let GroupByExpr::Expressions(keys, _) = &select.group_by else {
        return;
    };
    if select.qualify.is_some() || matches!(select.distinct, Some(Distinct::On(_))) {
        return;
    }
    let has_groups = !keys.is_empty()
        || sorts_by_aggregate
        || select.having.is_some()
        || has(&select.projection, &is_grouping);
    let is_call: &dyn Fn(&Sql) -> bool = if has_groups { &is_grouping } else { &is_window };
    let is_moved = |it: &Sql| {
        matches!(
            it,
            Sql::Subquery(_) | Sql::Exists { .. } | Sql::InSubquery { .. }
        ) || matches!(it, Sql::Function(_) if expr_name(it).as_deref() == Some("unnest"))
            || (has_groups && is_window(it))
    };
    let items = select.projection.iter_mut();
    let items = items.filter(|item| has(&**item, is_call) && !has(&**item, &is_moved));
    // The visible calls make the planner add their node.
    let mut count = 0;
    let mut hides = |it: &Sql| {
        count += usize::from(is_call(it));
        count > CALLS_MAX && is_call(it)
    };
    items.for_each(|item| mark_calls(item, &mut hides));
}

fn is_window(expr: &Sql) -> bool {
    matches!(expr, Sql::Function(call) if call.over.is_some())
}

fn is_grouping(expr: &Sql) -> bool {
    matches!(expr, Sql::Function(call) if call.over.is_none())
        && expr_name(expr).is_some_and(|name| is_aggregate(&name))
}

fn has(tree: &impl Visit, matches: &dyn Fn(&Sql) -> bool) -> bool {
    let found = walk_expressions(tree, |it| {
        if matches(it) {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    });
    found.is_break()
}

fn mark_calls(item: &mut SelectItem, hides: &mut dyn FnMut(&Sql) -> bool) {
    let null = || Box::new(Sql::value(Value::Null));
    let ControlFlow::Continue(()) = walk_expressions_mut(item, |call| {
        if hides(call) {
            let left = Box::new(std::mem::replace(call, *null()));
            let op = BinaryOperator::Custom(HIDE.to_owned());
            *call = Sql::BinaryOp {
                left,
                op,
                right: null(),
            };
        }
        ControlFlow::<Infallible>::Continue(())
    });
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Hidden(Expr);

impl ScalarUDFImpl for Hidden {
    fn name(&self) -> &'static str {
        HIDE
    }

    fn schema_name(&self, _args: &[Expr]) -> Result<String> {
        Ok(self.0.schema_name().to_string())
    }

    fn signature(&self) -> &Signature {
        &SIGNATURE
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Null)
    }

    fn invoke_with_args(&self, _args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        plan_err!("{} is not allowed in this place", self.0.human_display())
    }
}
