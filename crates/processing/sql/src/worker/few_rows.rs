//! Finds the queries that read *few rows*: constants, and rows of tables by their keys. Planning
//! costs them more than their rows do. So they get one pass of a few logical rules and a single
//! stream, which needs none of DataFusion's physical rules.
//!
//! A wrong estimate costs only time. But each accepted operator must be valid without those rules:
//! it must have one partition, and must not need sorted input or a rewrite.

use crate::both::limits::BATCH_ROWS_MAX;
use crate::both::topic::latest::LatestTable;
use crate::both::view::table::ViewTable;
use crate::worker::topic::latest::wanted::selects_keys;
use datafusion::catalog::TableProvider;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::config::ConfigOptions;
use datafusion::datasource::source_as_provider;
use datafusion::execution::SessionState;
use datafusion::logical_expr::{Expr, JoinType, LogicalPlan, Sort, TableScan};
use std::any::Any;

/// A larger plan is not tried, because a failed trial wastes a pass.
const OPERATORS_MAX: usize = 24;

/// Returns the optimized plan if it reads few rows, and sets the options of `state` for it.
pub(crate) fn optimize(state: &mut SessionState, plan: &LogicalPlan) -> Option<LogicalPlan> {
    let mut optimized = None;
    // The operators that spill need their inputs sorted.
    if !state.runtime_env().disk_manager.tmp_files_enabled() && is_candidate(plan) {
        let trial = millstream_sql_dialect::optimize_small(state, plan);
        optimized = trial.ok().filter(has_few_rows);
    }
    let options = state.config_mut().options_mut();
    options.optimizer.enable_round_robin_repartition = optimized.is_none();
    if optimized.is_some() {
        options.execution.target_partitions = 1;
    }
    optimized
}

/// Returns whether [`optimize`] has accepted the plan that has these options.
pub(crate) const fn is_chosen(options: &ConfigOptions) -> bool {
    !options.optimizer.enable_round_robin_repartition
}

/// Returns whether a plan is small, has no subquery, and reads only tables with a key.
fn is_candidate(plan: &LogicalPlan) -> bool {
    let mut operators = 0;
    let visited = plan.apply_with_subqueries(|node| {
        operators += 1;
        let is_possible = match node {
            LogicalPlan::Subquery(_) | LogicalPlan::Distinct(_) => false,
            LogicalPlan::TableScan(scan) => has_key(scan),
            _ => true,
        };
        Ok(if is_possible && operators <= OPERATORS_MAX {
            TreeNodeRecursion::Continue
        } else {
            TreeNodeRecursion::Stop
        })
    });
    matches!(visited, Ok(TreeNodeRecursion::Continue))
}

fn has_few_rows(plan: &LogicalPlan) -> bool {
    use LogicalPlan as P;
    let is_few = |rows: Option<usize>| rows.is_some_and(|rows| rows <= BATCH_ROWS_MAX);
    let needs_rules = |part: &Expr| {
        Ok(matches!(part, Expr::AggregateFunction(call)
            if call.params.distinct || !call.params.order_by.is_empty()))
    };
    match plan {
        P::Sort(Sort { fetch: Some(0), .. }) | P::TableScan(TableScan { fetch: Some(0), .. }) => {
            false
        }
        P::Values(_) | P::EmptyRelation(_) => true,
        P::TableScan(scan) => first_key_column(plan).is_some_and(|key| {
            let key = [key];
            is_few(scan.fetch) || scan.filters.iter().any(|one| selects_keys(one, &key))
        }),
        P::Sort(sort) => {
            let is_by_key = sort
                .expr
                .first()
                .is_some_and(|by| is_key(&by.expr, &sort.input));
            (is_few(sort.fetch) && is_by_key) || has_few_rows(&sort.input)
        }
        P::Join(join) => {
            let sides = (has_few_rows(&join.left), has_few_rows(&join.right));
            join.on
                .iter()
                .any(|(left, right)| match (sides, join.join_type) {
                    ((true, true), _) => true,
                    ((true, false), JoinType::Inner | JoinType::Left) => is_key(right, &join.right),
                    ((false, true), JoinType::Inner) => is_key(left, &join.left),
                    _ => false,
                })
        }
        P::Aggregate(aggregate) => {
            let mut calls = aggregate.aggr_expr.iter();
            !calls.any(|call| call.exists(needs_rules).unwrap_or(true))
                && has_few_rows(&aggregate.input)
        }
        P::Projection(_)
        | P::Filter(_)
        | P::SubqueryAlias(_)
        | P::Limit(_)
        | P::Explain(_)
        | P::Analyze(_) => plan.inputs().into_iter().all(has_few_rows),
        _ => false,
    }
}

fn is_key(expr: &Expr, rows: &LogicalPlan) -> bool {
    let column = expr.try_as_col();
    column.is_some_and(|column| first_key_column(rows).is_some_and(|key| key == column.name))
}

/// Returns `None` unless a plan only filters and projects a table with a key.
fn first_key_column(plan: &LogicalPlan) -> Option<String> {
    use LogicalPlan as P;
    match plan {
        P::Projection(_) | P::Filter(_) | P::SubqueryAlias(_) => {
            first_key_column(plan.inputs().pop()?)
        }
        P::TableScan(scan) => {
            let table = source_as_provider(&scan.source).ok()?;
            match as_view(table.as_ref()) {
                Some(view) => view.key_columns().first().cloned(),
                None => LatestTable::primary_key(table.as_ref()).into_iter().next(),
            }
        }
        _ => None,
    }
}

fn has_key(scan: &TableScan) -> bool {
    source_as_provider(&scan.source).is_ok_and(|table| {
        let any: &dyn Any = table.as_ref();
        any.is::<LatestTable>() || as_view(table.as_ref()).is_some_and(ViewTable::has_key)
    })
}

fn as_view(table: &dyn TableProvider) -> Option<&ViewTable> {
    let table: &dyn Any = table;
    table.downcast_ref()
}
