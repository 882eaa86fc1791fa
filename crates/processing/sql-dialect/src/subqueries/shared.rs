//! The outer query runs once for its rows and again for the domain of each subquery. A part that
//! can give other rows in a second run, such as a limit or a sum of floats, therefore runs only once
//! and keeps its rows in memory. Otherwise an outer row could miss the result of its subquery.

use super::derived::{ORDERED, is_volatile};
use super::domain::references;
use super::{has_part, refuse};
use crate::sharing::rows::{SharedRows, Stage};
use datafusion::catalog::cte_worktable::CteWorkTable;
use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::{Distinct, Expr, LogicalPlan};
use std::any::Any;

/// Returns a plan that has the same rows each time that a query runs it.
pub(super) fn repeatable(plan: LogicalPlan) -> Result<LogicalPlan> {
    if reads_recursion(&plan) {
        return refuse("reading the rows of a recursive query in this way");
    }
    let rewritten = plan.transform_down_with_subqueries(|node| {
        if !ends_varying_part(&node)? {
            return Ok(Transformed::no(node));
        }
        if !references(&node).is_empty() {
            return if varies(&node)? {
                refuse("a second such subquery over a limit, a window function or a sum of floats")
            } else {
                Ok(Transformed::no(node))
            };
        }
        let scan = SharedRows::scan_of(node, Stage::Varying)?;
        Ok(Transformed::new(scan, true, TreeNodeRecursion::Jump))
    });
    Ok(rewritten?.data)
}

/// The rows of the last round of a recursive query can be read only once.
pub(crate) fn reads_recursion(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::RecursiveQuery(_) => false,
        LogicalPlan::TableScan(scan) => source_as_provider(&scan.source)
            .is_ok_and(|table| (table.as_ref() as &dyn Any).is::<CteWorkTable>()),
        _ => plan.inputs().into_iter().any(reads_recursion),
    }
}

/// Includes the filters and projections above an operator that varies, which save memory.
fn ends_varying_part(node: &LogicalPlan) -> Result<bool> {
    use LogicalPlan as P;
    let is_narrowing = matches!(node, P::Projection(_) | P::Filter(_) | P::SubqueryAlias(_));
    Ok(varies(node)? || is_narrowing && ends_varying_part(node.inputs()[0])?)
}

fn varies(node: &LogicalPlan) -> Result<bool> {
    let is_ordered = |part: &Expr| matches!(part, Expr::AggregateFunction(call) if ORDERED.contains(&call.func.name()) || call.func.name().starts_with("approx_"));
    Ok(is_volatile(node)?
        || match node {
            LogicalPlan::Limit(_)
            | LogicalPlan::Window(_)
            | LogicalPlan::Distinct(Distinct::On(_)) => true,
            LogicalPlan::Aggregate(groups) => {
                groups
                    .schema
                    .fields()
                    .iter()
                    .any(|one| one.data_type().is_floating())
                    || groups
                        .aggr_expr
                        .iter()
                        .any(|call| has_part(call, is_ordered))
            }
            _ => false,
        })
}
