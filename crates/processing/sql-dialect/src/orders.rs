//! Keeps DataFusion from taking the order of a subquery for granted. With sorted input it limits
//! rows before they are grouped, claims orders that a join does not have, removes sorts, and moves
//! others below an OFFSET.

use crate::opaque_filters::OPAQUE;
use crate::plan::replace_columns;
use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::functions::expr_fn::random;
use datafusion::logical_expr::{Expr, JoinType, Limit, LogicalPlan, lit};
use std::sync::Arc;

/// A limit that no sort reaches.
const ALL_ROWS: usize = usize::MAX / 4;

/// Rewrites an optimized plan.
pub(crate) fn rewrite(plan: LogicalPlan) -> Result<LogicalPlan> {
    let rewritten = plan.transform_up_with_subqueries(|node| match &node {
        LogicalPlan::Aggregate(aggregate)
            if matches!(aggregate.group_expr[..], [Expr::GroupingSet(_)]) =>
        {
            node.map_children(hide_values)
        }
        LogicalPlan::Join(join) => {
            let mut is_padded = [JoinType::Right, JoinType::Left]
                .map(|kind| [kind, JoinType::Full].contains(&join.join_type))
                .into_iter();
            node.map_children(|input| {
                if is_padded.next() == Some(true) && !is_scan(&input) {
                    hide_values(input)
                } else if is_ordered(&input) {
                    hide_order(input)
                } else {
                    Ok(Transformed::no(input))
                }
            })
        }
        _ if uses_order(&node) => {
            let is_hidden = sorts_union(&node);
            node.map_children(|input| {
                if is_hidden || is_ordered(&input) {
                    hide_order(input)
                } else {
                    Ok(Transformed::no(input))
                }
            })
        }
        LogicalPlan::Limit(Limit {
            fetch: None, input, ..
        }) if !matches!(**input, LogicalPlan::Sort(_)) => node.map_children(keep_sort),
        _ => Ok(Transformed::no(node)),
    });
    Ok(rewritten?.data)
}

/// Returns whether DataFusion plans a node by the order of its input, or sorts that input.
fn uses_order(node: &LogicalPlan) -> bool {
    match node {
        LogicalPlan::Sort(_) => true,
        LogicalPlan::Aggregate(aggregate) => {
            !aggregate.group_expr.is_empty() || aggregate.aggr_expr.iter().any(has_keys)
        }
        // The windows of one SELECT can share a sort.
        LogicalPlan::Window(window) => {
            let input = match &*window.input {
                LogicalPlan::Projection(projection) => &projection.input,
                other => other,
            };
            let shares = matches!(input, LogicalPlan::Window(below) if below.window_expr.iter().any(has_keys));
            !shares && window.window_expr.iter().any(has_keys)
        }
        _ => false,
    }
}

fn has_keys(call: &Expr) -> bool {
    let found = call.exists(|part| {
        Ok(match part {
            Expr::AggregateFunction(call) => !call.params.order_by.is_empty(),
            Expr::WindowFunction(call) => {
                !call.params.order_by.is_empty() || !call.params.partition_by.is_empty()
            }
            _ => false,
        })
    });
    found.unwrap_or(true)
}

/// Returns whether a node may sort a union. DataFusion would sort each input, take a key for another
/// column that is equal in one of them, and then miss the key in the order of the union.
fn sorts_union(node: &LogicalPlan) -> bool {
    let sorts = match node {
        LogicalPlan::Aggregate(aggregate) => aggregate.aggr_expr.iter().any(has_keys),
        other => matches!(other, LogicalPlan::Sort(_) | LogicalPlan::Window(_)),
    };
    sorts && node.inputs().into_iter().any(reads_union)
}

fn reads_union(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Union(_) => true,
        LogicalPlan::Aggregate(_) => false,
        other => other.inputs().into_iter().any(reads_union),
    }
}

fn hide_order(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let mut plan = Arc::new(plan);
    replace_columns(&mut plan, |_, column, _| {
        Ok(Some(OPAQUE.call(vec![column.clone()])))
    })?;
    Ok(Transformed::yes(Arc::unwrap_or_clone(plan)))
}

/// DataFusion assumes that columns which are constant or equal below `ROLLUP` or an outer join are so
/// above it, where some are NULL, and drops them from a sort. It assumes neither, nor an order, of a
/// call with these arguments.
fn hide_values(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let mut plan = Arc::new(plan);
    let is_changed = replace_columns(&mut plan, |index, column, _| {
        let arguments = vec![column.clone(), lit(index as u64), random()];
        Ok(Some(OPAQUE.call(arguments)))
    })?;
    let plan = Arc::unwrap_or_clone(plan);
    Ok(Transformed::new_transformed(plan, is_changed))
}

fn is_scan(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::SubqueryAlias(alias) => is_scan(&alias.input),
        other => matches!(other, LogicalPlan::TableScan(_)),
    }
}

fn is_ordered(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Sort(_) | LogicalPlan::Window(_) => true,
        LogicalPlan::Aggregate(_) | LogicalPlan::Join(_) => false,
        other => other.inputs().into_iter().any(is_ordered),
    }
}

/// A sort below `OFFSET` is removed if a projection drops its key, unless the sort has a limit.
fn keep_sort(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    match plan {
        LogicalPlan::Sort(mut sort) => {
            sort.fetch.get_or_insert(ALL_ROWS);
            Ok(Transformed::yes(LogicalPlan::Sort(sort)))
        }
        LogicalPlan::Projection(_) | LogicalPlan::SubqueryAlias(_) | LogicalPlan::Filter(_) => {
            plan.map_children(keep_sort)
        }
        other => Ok(Transformed::no(other)),
    }
}
