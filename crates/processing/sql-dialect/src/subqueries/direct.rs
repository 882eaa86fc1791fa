//! Direct subqueries: those whose conditions on the outer query can move up into one join.
//! DataFusion makes that join. It needs no domain, so it reads the outer query once, and streams and
//! time bounds work with it. The state of stored views depends on these plans.

use super::domain::{has_order, references};
use super::subquery_of;
use crate::guards::needs_guard;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, JoinType, Result};
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{
    BinaryExpr, Distinct, Expr, FetchType, Filter, Join, LogicalPlan, LogicalPlanBuilder, Operator,
    lit,
};

/// Returns whether the subquery of an expression over `outer` is direct.
pub(super) fn is_direct(expr: &Expr, outer: &DFSchema) -> bool {
    let Some(subquery) = subquery_of(expr) else {
        return true;
    };
    let plan = subquery.subquery.as_ref();
    if subquery.outer_ref_columns.is_empty() || !has_clear_names(plan, outer) {
        return false;
    }
    match (expr, plan) {
        (Expr::ScalarSubquery(_), _) => is_total(plan),
        (Expr::Exists(_), LogicalPlan::Limit(limit)) => {
            limit.skip.is_none()
                && matches!(limit.get_fetch_type(), Ok(FetchType::Literal(Some(1..))))
                && conditions_move(&limit.input, false)
        }
        _ if plan
            .schema()
            .has_column_with_unqualified_name(super::JOINED_VALUE) =>
        {
            false
        }
        // The left side moves into the subquery, where a table of the same name would hide it.
        (Expr::SetComparison(test), _) => {
            let columns = test.expr.column_refs();
            let is_hidden =
                plan.exists(|node| Ok(columns.iter().any(|one| node.schema().has_column(one))));
            matches!(is_hidden, Ok(false)) && conditions_move(plan, false)
        }
        _ => conditions_move(plan, false),
    }
}

/// Returns whether the right side of a lateral join is direct.
pub(super) fn is_direct_join(join: &Join) -> bool {
    let LogicalPlan::SubqueryAlias(alias) = join.right.as_ref() else {
        return false;
    };
    let LogicalPlan::Subquery(subquery) = alias.input.as_ref() else {
        return false;
    };
    let plan = &subquery.subquery;
    let pads_no_row =
        join.join_type == JoinType::Inner || join.filter.as_ref().is_none_or(|on| *on == lit(true));
    join.on.is_empty()
        && has_clear_names(plan, join.left.schema())
        && (conditions_move(plan, false) || pads_no_row && is_total(plan))
}

/// Makes more subqueries direct: computes the inner side of `lower(inner) = outer` below its filter.
pub(super) fn compute_keys(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut key_count = 0;
    let rewritten = plan.transform_up_with_subqueries(|node| match &node {
        LogicalPlan::Filter(filter) => Ok(with_keys_below(filter, &mut key_count)?
            .map_or_else(|| Transformed::no(node), Transformed::yes)),
        _ => Ok(Transformed::no(node)),
    });
    Ok(rewritten?.data)
}

/// Returns whether the join finds the columns of the conditions: the outer ones in `outer`, and the
/// inner ones by their names alone, among the results of the subquery.
fn has_clear_names(plan: &LogicalPlan, outer: &DFSchema) -> bool {
    let inner = compared_columns(plan);
    let all = [inner.clone(), plan.schema().columns()].concat();
    let is_clear = |one: &Column| {
        all.iter()
            .all(|other| other == one || other.name != one.name)
    };
    inner.iter().all(is_clear) && references(plan).iter().all(|one| outer.has_column(one))
}

/// Returns the inner columns in the conditions on the outer query.
fn compared_columns(plan: &LogicalPlan) -> Vec<Column> {
    let mut found = Vec::from_iter(plan.inputs().into_iter().flat_map(compared_columns));
    if let LogicalPlan::SubqueryAlias(node) = plan {
        found
            .iter_mut()
            .for_each(|one| one.relation = Some(node.alias.clone()));
    } else if let LogicalPlan::Filter(filter) = plan {
        let parts = split_conjunction(&filter.predicate).into_iter();
        found.extend(
            parts
                .filter(|part| part.contains_outer())
                .flat_map(Expr::column_refs)
                .cloned(),
        );
    }
    found
}

/// Matches an aggregate without groups that can be grouped by the columns of its conditions.
pub(super) fn is_total(plan: &LogicalPlan) -> bool {
    match plan {
        _ if plan.contains_outer_reference() || plan.expressions().iter().any(has_subquery) => {
            false
        }
        LogicalPlan::Projection(projection) => is_total(&projection.input),
        LogicalPlan::Aggregate(total) => {
            total.group_expr.is_empty()
                && !(total.aggr_expr.iter().any(super::derived::takes_order)
                    && has_order(&total.input))
                && conditions_move(&total.input, true)
        }
        _ => false,
    }
}

/// Returns whether only filters use the outer query, and their conditions can move above `plan`.
/// Only equalities can pass an operator that groups.
fn conditions_move(plan: &LogicalPlan, is_grouped: bool) -> bool {
    let below = |is_grouped| (plan.inputs().iter()).all(|one| conditions_move(one, is_grouped));
    match plan {
        _ if references(plan).is_empty() => true,
        LogicalPlan::Filter(filter) => {
            let moves = |part: &Expr| {
                !part.contains_outer() || !has_subquery(part) && (!is_grouped || is_key(part))
            };
            split_conjunction(&filter.predicate).into_iter().all(moves) && below(is_grouped)
        }
        _ if plan.contains_outer_reference() || hides_compared_column(plan) => false,
        LogicalPlan::Projection(_) => below(is_grouped),
        LogicalPlan::SubqueryAlias(node) => {
            let is_selected = |one: &Column| node.input.schema().has_column(one);
            compared_columns(&node.input).iter().all(is_selected) && below(is_grouped)
        }
        LogicalPlan::Distinct(Distinct::All(_)) => below(true),
        LogicalPlan::Aggregate(groups) => {
            !matches!(groups.group_expr[..], [] | [Expr::GroupingSet(_)]) && below(true)
        }
        _ => false,
    }
}

/// A node cannot also return a column whose name it has given to an alias or a cast.
fn hides_compared_column(node: &LogicalPlan) -> bool {
    let compared = compared_columns(node);
    super::has_expression(node, |expr| {
        let name = expr.schema_name().to_string();
        !matches!(expr, Expr::Column(_))
            && compared
                .iter()
                .any(|one| one.relation.is_some() && (one.flat_name() == name || one.name == name))
    })
}

fn is_key(condition: &Expr) -> bool {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = condition else {
        return false;
    };
    let is_pair = |inner: &Expr, outer: &Expr| {
        let inner = match inner {
            Expr::Cast(cast) => cast.expr.as_ref(),
            other => other,
        };
        matches!(inner, Expr::Column(_)) && !outer.any_column_refs()
    };
    *op == Operator::Eq && (is_pair(left, right) || is_pair(right, left))
}

pub(super) fn has_subquery(expr: &Expr) -> bool {
    super::has_part(expr, |part| subquery_of(part).is_some())
}

/// `key_count` numbers the keys in the whole plan, because those of nested subqueries meet.
fn with_keys_below(filter: &Filter, key_count: &mut usize) -> Result<Option<LogicalPlan>> {
    if !filter.predicate.contains_outer() || matches!(*filter.input, LogicalPlan::Aggregate(_)) {
        return Ok(None);
    }
    let mut keys = Vec::new();
    let predicate = filter.predicate.clone().transform_down(|mut expr| {
        // A key is computed for all rows, also for those that the left side of OR decides.
        if matches!(&expr, Expr::BinaryExpr(it) if it.op == Operator::Or)
            && needs_guard(&expr, filter.input.schema())
        {
            return Ok(Transformed::new(expr, false, TreeNodeRecursion::Jump));
        }
        let known = keys.len();
        if let Expr::BinaryExpr(BinaryExpr {
            left,
            op: Operator::Eq,
            right,
        }) = &mut expr
        {
            let (inner, outer) = if left.contains_outer() {
                (right, left)
            } else {
                (left, right)
            };
            let is_computed = inner.any_column_refs() && !matches!(**inner, Expr::Column(_));
            if is_computed && outer.contains_outer() && !inner.contains_outer() {
                let name = format!("__correlation_{key_count}");
                *key_count += 1;
                keys.push(
                    std::mem::replace(inner.as_mut(), Expr::Column(Column::from_name(&name)))
                        .alias(name),
                );
            }
        }
        Ok(Transformed::new_transformed(expr, keys.len() > known))
    })?;
    if keys.is_empty() {
        return Ok(None);
    }
    let columns = || {
        filter
            .input
            .schema()
            .columns()
            .into_iter()
            .map(Expr::Column)
    };
    let below = LogicalPlanBuilder::from(filter.input.clone()).project(columns().chain(keys))?;
    below
        .filter(predicate.data)?
        .project(columns())?
        .build()
        .map(Some)
}
