//! Subqueries that use columns of the outer query. DataFusion moves the conditions with such
//! columns up into a join, also past operators whose result depends on them. This module refuses
//! those subqueries, or rewrites them.

use crate::statement::unsupported;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, JoinType, Result};
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{
    BinaryExpr, Expr, Filter, Join, LogicalPlan, LogicalPlanBuilder, Operator, SkipType, Subquery,
};

pub(super) fn rewrite(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut key_count = 0;
    let rewritten = plan.transform_up_with_subqueries(|node| {
        match &node {
            LogicalPlan::Subquery(subquery) if !subquery.outer_ref_columns.is_empty() => {
                check(&subquery.subquery)?
            }
            LogicalPlan::Join(join) => check_lateral(join)?,
            _ => {}
        }
        let names = NamePreserver::new(&node);
        let node = node.map_expressions(|expr| {
            if !expr.exists(|inner| Ok(correlated_subquery(inner).is_some()))? {
                return Ok(Transformed::no(expr));
            }
            let name = names.save(&expr);
            Ok(expr
                .transform_up(rewrite_aggregate_test)?
                .update_data(|expr| name.restore(expr)))
        })?;
        node.transform_data(|node| match &node {
            LogicalPlan::Filter(filter) => Ok(with_keys_below(filter, &mut key_count)?
                .map_or_else(|| Transformed::no(node), Transformed::yes)),
            _ => Ok(Transformed::no(node)),
        })
    });
    Ok(rewritten?.data)
}

/// ANY and ALL move their left side into the subquery, where DataFusion would take its columns for
/// those of a table with the same name.
pub(super) fn check_names(left: &Expr, subquery: &Subquery) -> Result<()> {
    let columns = left.column_refs();
    let is_hidden = |node: &LogicalPlan| -> Result<bool> {
        Ok(node.contains_outer_reference()
            && columns
                .iter()
                .any(|column| node.schema().has_column(column)))
    };
    match subquery.subquery.exists(is_hidden)? {
        true => reject(
            "a table with the name of an outer table",
            "give it an alias",
        ),
        false => Ok(()),
    }
}

/// Refuses an optimized plan in which a subquery has become a join without the table of its
/// condition.
pub(crate) fn check_levels(plan: &LogicalPlan) -> Result<()> {
    let checked = plan.apply_with_subqueries(|node| {
        if let LogicalPlan::Join(join) = node
            && let Some(filter) = &join.filter
            && let Some(column) = filter.column_refs().into_iter().find(|column| {
                let sides = [join.left.schema(), join.right.schema()];
                sides
                    .iter()
                    .all(|side| side.index_of_column(column).is_err())
            })
        {
            let what = format!("a subquery that uses {column} from two levels above it");
            let instead = "compare with a column of the level in between, or write a join";
            return Err(unsupported(&what, instead).into());
        }
        Ok(TreeNodeRecursion::Continue)
    });
    checked.map(drop)
}

fn is_correlated(plan: &LogicalPlan) -> Result<bool> {
    plan.exists(|node| Ok(node.contains_outer_reference()))
}

fn reject<T>(what: &str, instead: &str) -> Result<T> {
    Err(unsupported(
        &format!("{what} in a subquery that uses columns of the outer query"),
        instead,
    )
    .into())
}

fn check(plan: &LogicalPlan) -> Result<()> {
    const JOIN: &str = "write the subquery as a join";
    let checked = plan.apply(|node| match node {
        LogicalPlan::Window(_) if is_correlated(node)? => reject(
            "a window function",
            "use PARTITION BY instead of the condition, and join with the result",
        ),
        LogicalPlan::Limit(limit)
            if !matches!(limit.get_skip_type()?, SkipType::Literal(0)) && is_correlated(node)? =>
        {
            reject("OFFSET", JOIN)
        }
        LogicalPlan::Filter(filter) if is_scalar_aggregate(&filter.input)? => reject(
            "HAVING without GROUP BY",
            "compare its result instead, as in (SELECT count(*) ...) > 1",
        ),
        LogicalPlan::Aggregate(aggregate)
            if matches!(aggregate.group_expr[..], [Expr::GroupingSet(_)])
                && is_correlated(node)? =>
        {
            reject("ROLLUP, CUBE or GROUPING SETS", JOIN)
        }
        LogicalPlan::SubqueryAlias(alias)
            if matches!(&*alias.input, LogicalPlan::Projection(top) if is_scalar_aggregate(&top.input)?) =>
        {
            reject("an aggregate in FROM", JOIN)
        }
        LogicalPlan::Join(join) if pads_correlated_rows(node, join)? => {
            reject("this outer join", JOIN)
        }
        _ => Ok(TreeNodeRecursion::Continue),
    });
    checked.map(drop)
}

/// Returns whether a plan is a correlated aggregate without groups, which has a row even if no
/// input row matches.
fn is_scalar_aggregate(plan: &LogicalPlan) -> Result<bool> {
    Ok(
        matches!(plan, LogicalPlan::Aggregate(aggregate) if aggregate.group_expr.is_empty())
            && is_correlated(plan)?,
    )
}

/// Returns whether the outer query decides which rows of an outer join are padded with nulls.
fn pads_correlated_rows(node: &LogicalPlan, join: &Join) -> Result<bool> {
    Ok(match join.join_type {
        JoinType::Left | JoinType::LeftAnti => {
            node.contains_outer_reference() || is_correlated(&join.right)?
        }
        JoinType::Right => node.contains_outer_reference() || is_correlated(&join.left)?,
        JoinType::Full => is_correlated(node)?,
        _ => false,
    })
}

/// DISTINCT would also compare the columns of the conditions, which differ unless the conditions
/// are equalities.
fn check_lateral(join: &Join) -> Result<()> {
    let is_lateral = match join.right.as_ref() {
        LogicalPlan::SubqueryAlias(alias) => alias
            .input
            .exists(|node| Ok(matches!(node, LogicalPlan::Subquery(_))))?,
        other => matches!(other, LogicalPlan::Subquery(_)),
    };
    let is_inequality = |condition: &Expr| {
        condition.contains_outer()
            && !matches!(
                condition,
                Expr::BinaryExpr(BinaryExpr {
                    op: Operator::Eq,
                    ..
                })
            )
    };
    let has_inequality = |node: &LogicalPlan| -> Result<bool> {
        let LogicalPlan::Filter(filter) = node else {
            return Ok(false);
        };
        Ok(split_conjunction(&filter.predicate)
            .into_iter()
            .any(is_inequality))
    };
    let is_wrong = |node: &LogicalPlan| -> Result<bool> {
        Ok(matches!(node, LogicalPlan::Distinct(_)) && node.exists(has_inequality)?)
    };
    if is_lateral && join.right.exists(is_wrong)? {
        return reject(
            "DISTINCT with an inequality",
            "move DISTINCT to the outer query",
        );
    }
    Ok(())
}

/// Returns the correlated subquery of EXISTS, IN, ANY or ALL.
fn correlated_subquery(expr: &Expr) -> Option<&Subquery> {
    match expr {
        Expr::Exists(Exists { subquery, .. })
        | Expr::InSubquery(InSubquery { subquery, .. })
        | Expr::SetComparison(SetComparison { subquery, .. }) => {
            Some(subquery).filter(|subquery| !subquery.outer_ref_columns.is_empty())
        }
        _ => None,
    }
}

/// DataFusion's joins for such tests lose the row of an aggregate without input. Its scalar
/// subqueries keep it.
fn rewrite_aggregate_test(expr: Expr) -> Result<Transformed<Expr>> {
    let Some(subquery) = correlated_subquery(&expr).cloned() else {
        return Ok(Transformed::no(expr));
    };
    if !subquery.subquery.exists(is_scalar_aggregate)? {
        return Ok(Transformed::no(expr));
    }
    let is_one_row = matches!(subquery.subquery.as_ref(), LogicalPlan::Projection(top) if is_scalar_aggregate(&top.input)?);
    let (left, op) = match expr {
        Expr::InSubquery(test) if is_one_row => (
            test.expr,
            if test.negated {
                Operator::NotEq
            } else {
                Operator::Eq
            },
        ),
        Expr::SetComparison(test) if is_one_row => (test.expr, test.op),
        _ => {
            let instead = "an aggregate always returns a row; compare its result, as in (SELECT count(*) ...) > 0";
            return reject("testing the rows of an aggregate", instead);
        }
    };
    Ok(Transformed::yes(Expr::BinaryExpr(BinaryExpr::new(
        left,
        op,
        Box::new(Expr::ScalarSubquery(subquery)),
    ))))
}

/// For `inner::date = outer`, DataFusion groups by the column instead of its cast, which repeats
/// rows of the outer query, and it has no join for other expressions. This computes them below the
/// filter. `key_count` numbers them in the whole plan, because those of nested subqueries meet.
fn with_keys_below(filter: &Filter, key_count: &mut usize) -> Result<Option<LogicalPlan>> {
    if !filter.predicate.contains_outer() || matches!(*filter.input, LogicalPlan::Aggregate(_)) {
        return Ok(None);
    }
    let mut keys = Vec::new();
    let predicate = filter.predicate.clone().transform_down(|mut expr| {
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
