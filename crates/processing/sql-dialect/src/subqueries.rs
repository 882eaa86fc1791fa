//! Rewrites subqueries that DataFusion runs wrongly or not at all. Its joins for `IN (SELECT ...)`
//! only tell whether a row matches, so a second subquery tells whether the result is null.
//! After type coercion, [`joins`] replaces the subqueries that use columns of an outer query.

mod derived;
mod direct;
mod domain;
mod functions;
mod guarded;
mod joins;
mod nested;
mod shared;

use crate::sharing::queries::{for_uses, is_large, outer_columns};
use crate::sharing::rows::Stage;
use crate::statement::unsupported;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::functions_aggregate::expr_fn::{count, max};
use datafusion::logical_expr::expr::{Exists, InList, InSubquery, SetComparison, SetQuantifier};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{
    Aggregate, Distinct, Expr, Filter, LogicalPlan, LogicalPlanBuilder, Operator, Projection,
    Subquery, Volatility, ident, lit, when,
};
use datafusion::optimizer::decorrelate_predicate_subquery::DecorrelatePredicateSubquery;
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};
use std::sync::Arc;

/// Name of the column of a subquery whose test has been rewritten.
const VALUE: &str = "__value";
/// Name of the column of a correlated subquery that must become one join, without copies.
const JOINED_VALUE: &str = "__joined_value";
/// Alias of the query in `ARRAY(SELECT ...)`.
pub(crate) const ARRAY: &str = "__array";

pub(crate) use derived::check;
pub(crate) use domain::{columns, has_order, named, project};
pub(crate) use joins::SubqueryJoins;
pub(crate) use nested::depth;
pub(crate) use shared::reads_recursion;

pub(crate) fn rewrite(plan: LogicalPlan, is_sharing: bool) -> Result<LogicalPlan> {
    let three_valued = |expr| three_valued(expr, is_sharing);
    let plan = guarded::rewrite(plan)?;
    let rewritten = direct::compute_keys(plan)?.transform_up_with_subqueries(|node| match node {
        LogicalPlan::Filter(_) | LogicalPlan::Join(_) => {
            node.map_expressions(|expr| condition(expr, is_sharing))
        }
        LogicalPlan::Projection(_) => node.map_expressions(|expr| {
            if !expr.exists(|inner| Ok(is_test(inner)))? {
                return Ok(Transformed::no(expr));
            }
            // The optimizer would change the name of ANY and ALL.
            let (table, name) = expr.qualified_name();
            let expr = expr.unalias().transform_up(exists_by_count)?.data;
            let expr = expr.transform_up(three_valued)?.data;
            Ok(Transformed::yes(expr.alias_qualified(table, name)))
        }),
        _ if has_expression(&node, |expr| has_part(expr, is_test)) => {
            keeping_names(node, |expr| Ok(expr.transform_up(three_valued)?.data))
                .map(Transformed::yes)
        }
        _ => Ok(Transformed::no(node)),
    });
    Ok(rewritten?.data)
}

/// Replaces the only column of a subquery, and names it. The name keeps DataFusion from confusing
/// the column with those of the subquery's conditions.
pub(crate) fn with_value(
    subquery: &Subquery,
    name: &str,
    convert: impl Fn(Expr, &DFSchema) -> Result<Expr>,
) -> Result<Subquery> {
    let rows = match subquery.subquery.as_ref() {
        LogicalPlan::Distinct(Distinct::All(input)) => input,
        _ => &subquery.subquery,
    };
    let (values, input) = match rows.as_ref() {
        LogicalPlan::Projection(top) => (top.expr.clone(), &top.input),
        _ => (
            Vec::from_iter(rows.schema().columns().into_iter().map(Expr::Column)),
            rows,
        ),
    };
    let Ok([value]) = <[Expr; 1]>::try_from(values) else {
        return Err(unsupported(
            "comparing with several columns of a subquery",
            "write EXISTS",
        )
        .into());
    };
    let value = convert(value.unalias(), input.schema())?.alias(name);
    let plan = LogicalPlan::Projection(Projection::try_new(vec![value], input.clone())?);
    Ok(subquery.with_plan(Arc::new(plan)))
}

/// Optimizer rule that follows DataFusion's, which turns the tests in filters into joins. It does
/// the same for a SELECT list, and switches off the faulty handling of nulls in anti joins.
pub(crate) fn join_subqueries(
    plan: LogicalPlan,
    config: &dyn OptimizerConfig,
) -> Result<Transformed<LogicalPlan>> {
    let has_test = |expr: &Expr| has_part(expr, is_test);
    match plan {
        LogicalPlan::Join(mut join) if join.null_aware => {
            join.null_aware = false;
            Ok(Transformed::yes(LogicalPlan::Join(join)))
        }
        LogicalPlan::Projection(projection) if projection.expr.iter().any(has_test) => {
            Ok(match with_joins(&projection, config)? {
                Some(joined) => Transformed::yes(LogicalPlan::Projection(joined)),
                None => Transformed::no(LogicalPlan::Projection(projection)),
            })
        }
        other => Ok(Transformed::no(other)),
    }
}

/// Passes the expressions to DataFusion's rule as the list in the condition of a filter.
fn with_joins(projection: &Projection, config: &dyn OptimizerConfig) -> Result<Option<Projection>> {
    let list = projection.expr.iter().cloned().map(Expr::unalias).collect();
    let mut filter = Filter::try_new(lit(true), projection.input.clone())?;
    filter.predicate = Expr::InList(InList::new(Box::new(lit(true)), list, false));
    let joined =
        DecorrelatePredicateSubquery::new().rewrite(LogicalPlan::Filter(filter), config)?;
    let LogicalPlan::Projection(top) = joined.data else {
        return Ok(None);
    };
    let LogicalPlan::Filter(Filter {
        predicate: Expr::InList(list),
        input,
        ..
    }) = top.input.as_ref()
    else {
        return Ok(None);
    };
    let names = NamePreserver::new_for_projection();
    let exprs = std::iter::zip(&projection.expr, &list.list)
        .map(|(old, new)| names.save(old).restore(new.clone()));
    Projection::try_new(exprs.collect(), input.clone()).map(Some)
}

/// Rewrites the expressions of a node, and keeps the names of its columns.
pub(crate) fn keeping_names(
    node: LogicalPlan,
    mut rewrite: impl FnMut(Expr) -> Result<Expr>,
) -> Result<LogicalPlan> {
    let names = NamePreserver::new(&node);
    let mut keeping_name = |expr: Expr| -> Result<Transformed<Expr>> {
        Ok(Transformed::yes(names.save(&expr).restore(rewrite(expr)?)))
    };
    let rewritten = node.map_expressions(|expr| match expr {
        Expr::GroupingSet(_) => expr.map_children(&mut keeping_name),
        _ => keeping_name(expr),
    });
    Ok(rewritten?.data)
}

fn refuse<T>(what: &str) -> Result<T> {
    let what = format!("{what} in a subquery that uses columns of the outer query");
    Err(unsupported(&what, "write the subquery as a join").into())
}

fn has_expression(node: &LogicalPlan, matches: impl Fn(&Expr) -> bool) -> bool {
    let found = node.apply_expressions(|expr| {
        Ok(if matches(expr) {
            TreeNodeRecursion::Stop
        } else {
            TreeNodeRecursion::Continue
        })
    });
    matches!(found, Ok(TreeNodeRecursion::Stop))
}

fn has_part(expr: &Expr, matches: impl Fn(&Expr) -> bool) -> bool {
    expr.exists(|part| Ok(matches(part))).unwrap_or(true)
}

/// Returns whether an expression depends on more than its row, so that other passes must see it.
pub(crate) fn is_fixed_in_place(expr: &Expr) -> bool {
    has_part(expr, |part| match part {
        Expr::ScalarFunction(call) => call.func.signature().volatility != Volatility::Immutable,
        Expr::OuterReferenceColumn(..) | Expr::Placeholder(_) => true,
        other => subquery_of(other).is_some(),
    })
}

pub(crate) const fn subquery_of(expr: &Expr) -> Option<&Subquery> {
    match expr {
        Expr::ScalarSubquery(subquery)
        | Expr::Exists(Exists { subquery, .. })
        | Expr::InSubquery(InSubquery { subquery, .. })
        | Expr::SetComparison(SetComparison { subquery, .. }) => Some(subquery),
        _ => None,
    }
}

/// Matches the aggregate of `ARRAY(SELECT ...)`.
fn is_array(aggregate: &Aggregate) -> bool {
    matches!(aggregate.input.as_ref(), LogicalPlan::SubqueryAlias(input) if input.alias.table() == ARRAY)
}

fn is_test(expr: &Expr) -> bool {
    matches!(
        expr,
        Expr::Exists(_) | Expr::InSubquery(_) | Expr::SetComparison(_)
    )
}

/// A join without keys would compare all pairs of rows.
fn exists_by_count(expr: Expr) -> Result<Transformed<Expr>> {
    match &expr {
        Expr::Exists(Exists { subquery, negated }) if subquery.outer_ref_columns.is_empty() => {
            let rows = aggregate(subquery, count(lit(1)))?;
            Ok(Transformed::yes(if *negated {
                rows.eq(lit(0))
            } else {
                rows.gt(lit(0))
            }))
        }
        _ => Ok(Transformed::no(expr)),
    }
}

/// Rewrites an expression for which null and false have the same effect.
fn condition(expr: Expr, is_sharing: bool) -> Result<Transformed<Expr>> {
    let three_valued = |expr| three_valued(expr, is_sharing);
    match expr {
        Expr::BinaryExpr(ref binary) if binary.op.is_logic_operator() => {
            expr.map_children(|part| condition(part, is_sharing))
        }
        Expr::InSubquery(test) if !test.negated => {
            let value = test.expr.transform_up(three_valued)?.data;
            Ok(Transformed::yes(has_match(
                value,
                named_value(&test.subquery)?,
            )))
        }
        _ => expr.transform_up(three_valued),
    }
}

fn three_valued(expr: Expr, is_sharing: bool) -> Result<Transformed<Expr>> {
    let is_new = |subquery: &Subquery| {
        !subquery
            .subquery
            .schema()
            .has_column_with_unqualified_name(VALUE)
    };
    let (value, subquery, op, quantifier) = match &expr {
        Expr::InSubquery(test) if is_new(&test.subquery) && test.negated => (
            &test.expr,
            &test.subquery,
            Operator::NotEq,
            SetQuantifier::All,
        ),
        Expr::InSubquery(test) if is_new(&test.subquery) => {
            (&test.expr, &test.subquery, Operator::Eq, SetQuantifier::Any)
        }
        Expr::SetComparison(test) => (&test.expr, &test.subquery, test.op, test.quantifier),
        _ => return Ok(Transformed::no(expr)),
    };
    let compared = |subquery| {
        let test = SetComparison::new(value.clone(), subquery, op, quantifier);
        Ok(Transformed::yes(Expr::SetComparison(test)))
    };
    // The tests for null copy the subquery.
    let mut subquery = named_value(subquery)?;
    if is_sharing && is_large(&subquery.subquery, 2) {
        if !outer_columns(&subquery.subquery).is_empty() {
            return compared(with_value(&subquery, JOINED_VALUE, |value, _| Ok(value))?);
        }
        let rows = for_uses(subquery.subquery.as_ref().clone(), 2, Stage::Bound)?;
        subquery = subquery.with_plan(Arc::new(rows));
    }
    let negated = match (op, quantifier) {
        (Operator::Eq, SetQuantifier::Any) => false,
        (Operator::NotEq, SetQuantifier::All) => true,
        _ => return compared(subquery),
    };
    let is_unknown = meets_null(value, &subquery)?;
    let found = has_match(value.as_ref().clone(), subquery);
    let null = lit(ScalarValue::Boolean(None));
    Ok(Transformed::yes(if negated {
        (!found).and((!is_unknown).or(null))
    } else {
        found.or(is_unknown.and(null))
    }))
}

fn named_value(subquery: &Subquery) -> Result<Subquery> {
    with_value(subquery, VALUE, |value, _| Ok(value))
}

fn has_match(value: Expr, subquery: Subquery) -> Expr {
    Expr::InSubquery(InSubquery::new(Box::new(value), subquery, false))
}

/// Returns whether the comparison of a value with some row of a subquery is null.
fn meets_null(value: &Expr, subquery: &Subquery) -> Result<Expr> {
    let is_null = ident(VALUE).is_null();
    if subquery.outer_ref_columns.is_empty() {
        // Unlike a count, this level rarely changes, so a materialized view keeps its rows.
        let level = aggregate(subquery, max(when(is_null, lit(2)).otherwise(lit(1))?))?;
        let needed = when(value.clone().is_null(), lit(1)).otherwise(lit(2))?;
        return Ok(level.gt_eq(needed).is_true());
    }
    let exists = |subquery: Subquery| Expr::Exists(Exists::new(subquery, false));
    let nulls = LogicalPlanBuilder::from(subquery.subquery.clone()).filter(is_null)?;
    let has_null = exists(subquery.with_plan(Arc::new(nulls.build()?)));
    Ok(has_null.or(value.clone().is_null().and(exists(subquery.clone()))))
}

fn aggregate(subquery: &Subquery, call: Expr) -> Result<Expr> {
    let plan = LogicalPlanBuilder::from(subquery.subquery.clone())
        .aggregate(Vec::<Expr>::new(), [call])?;
    let columns = plan.schema().columns().into_iter().map(Expr::Column);
    Ok(Expr::ScalarSubquery(
        subquery.with_plan(Arc::new(plan.project(columns)?.build()?)),
    ))
}
