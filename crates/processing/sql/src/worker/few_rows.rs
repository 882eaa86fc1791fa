//! Finds the queries that read *few rows*: constants, and rows of tables by an index. Planning
//! costs them more than their rows do. So they get one pass of a few logical rules and a single
//! stream, which needs none of DataFusion's physical rules.
//!
//! A wrong estimate costs only time. But each accepted operator must be valid without those rules:
//! it must have one partition, and must not need sorted input or a rewrite.

use crate::both::limits::BATCH_ROWS_MAX;
use crate::both::topic::latest::LatestTable;
use crate::both::view::table::ViewTable;
use datafusion::catalog::TableProvider;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::config::ConfigOptions;
use datafusion::datasource::source_as_provider;
use datafusion::execution::SessionState;
use datafusion::logical_expr::{
    BinaryExpr, Expr, JoinType, LogicalPlan, Operator, Sort, TableScan,
};
use millstream_types::DeclaredIndex;
use std::any::Any;

/// A larger plan is not tried, because a failed trial wastes a pass.
const OPERATORS_MAX: usize = 24;

/// Returns the optimized plan if it reads few rows, and sets the options of `state` for it.
pub(crate) fn optimize(state: &mut SessionState, plan: &LogicalPlan) -> Option<LogicalPlan> {
    let mut optimized = None;
    // The operators that spill need their inputs sorted.
    if !state.runtime_env().disk_manager.tmp_files_enabled() && is_candidate(plan) {
        let trial = millstream_sql_dialect::optimize_small(state, plan);
        optimized = trial
            .ok()
            .filter(|it| has_few_rows(it) && has_small_subqueries(it));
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

/// Returns whether a plan is small, has no correlated subquery, and reads only tables with a key.
pub(crate) fn is_candidate(plan: &LogicalPlan) -> bool {
    let mut operators = 0;
    let visited = plan.apply_with_subqueries(|node| {
        operators += 1;
        let is_possible = match node {
            LogicalPlan::Subquery(subquery) => subquery.outer_ref_columns.is_empty(),
            LogicalPlan::Distinct(_) => false,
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
        P::TableScan(scan) => first_columns(plan).iter().any(|key| {
            let is_bounded_by = |sides: [Operator; 2]| {
                let mut comparisons = scan.filters.iter().filter_map(|it| comparison(it, key));
                comparisons.any(|op| sides.contains(&op))
            };
            is_few(scan.fetch)
                || scan.filters.iter().any(|one| lists_values(one, key))
                || (is_bounded_by([Operator::Gt, Operator::GtEq])
                    && is_bounded_by([Operator::Lt, Operator::LtEq])
                    && scan.filters.iter().any(has_slot))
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

/// Returns whether each subquery gives one value from few rows. The others need rules that make joins.
fn has_small_subqueries(plan: &LogicalPlan) -> bool {
    let is_unfit = |part: &Expr| {
        Ok(match part {
            Expr::ScalarSubquery(query) => !has_few_rows(&query.subquery),
            Expr::Exists(_) | Expr::InSubquery(_) | Expr::SetComparison(_) => true,
            other => matches!(other, Expr::OuterReferenceColumn(..)),
        })
    };
    let visited = plan.apply_with_subqueries(|node| {
        node.apply_expressions(|expr| {
            Ok(if expr.exists(is_unfit)? {
                TreeNodeRecursion::Stop
            } else {
                TreeNodeRecursion::Continue
            })
        })
    });
    matches!(visited, Ok(TreeNodeRecursion::Continue))
}

/// A plan with slots is kept, which saves more than a second stream could.
fn has_slot(filter: &Expr) -> bool {
    let found = filter.exists(|part| Ok(matches!(part, Expr::Placeholder(_))));
    found.unwrap_or(false)
}

fn is_key(expr: &Expr, rows: &LogicalPlan) -> bool {
    column_of(expr).is_some_and(|name| first_columns(rows).iter().any(|key| key == name))
}

/// Returns the column that an expression casts, converts to its key, or reads a field of.
fn column_of(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::Column(column) => Some(&column.name),
        Expr::Cast(cast) => column_of(&cast.expr),
        Expr::ScalarFunction(call) if ["get_field", "numeric_key"].contains(&call.name()) => {
            column_of(call.args.first()?)
        }
        _ => None,
    }
}

const fn is_constant(expr: &Expr) -> bool {
    matches!(expr, Expr::Literal(..) | Expr::Placeholder(_))
}

/// Returns the operator with which a filter compares a column with a constant on its right.
fn comparison(filter: &Expr, column: &str) -> Option<Operator> {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = filter else {
        return None;
    };
    let sides = [(left, Some(*op), right), (right, op.swap(), left)];
    let mut sides = sides.into_iter();
    sides
        .find(|(one, _, other)| column_of(one) == Some(column) && is_constant(other))?
        .1
}

/// Returns whether a filter is `=`, `IN`, or several of them with `OR`.
fn lists_values(filter: &Expr, column: &str) -> bool {
    match filter {
        Expr::InList(list) => {
            !list.negated
                && column_of(&list.expr) == Some(column)
                && list.list.iter().all(is_constant)
        }
        Expr::BinaryExpr(binary) if binary.op == Operator::Or => {
            // A null in a list has this form.
            let is_null = binary.right.as_literal().is_some_and(|it| it.is_null());
            lists_values(&binary.left, column) && (is_null || lists_values(&binary.right, column))
        }
        _ => comparison(filter, column) == Some(Operator::Eq),
    }
}

/// Returns the first column of each index, or none unless a plan only filters and projects a table
/// with a key.
fn first_columns(plan: &LogicalPlan) -> Vec<String> {
    use LogicalPlan as P;
    let scan = match plan {
        P::Projection(_) | P::Filter(_) | P::SubqueryAlias(_) => {
            return first_columns(plan.inputs()[0]);
        }
        P::TableScan(scan) => source_as_provider(&scan.source).ok(),
        _ => None,
    };
    let Some(table) = scan.as_deref() else {
        return Vec::new();
    };
    let (key, topic) = match (
        as_view(table),
        (table as &dyn Any).downcast_ref::<LatestTable>(),
    ) {
        (Some(view), _) => (view.key_columns().to_vec(), &view.table.topic),
        (None, Some(latest)) => (latest.table.declared_key(), &latest.table.topic),
        (None, None) => return Vec::new(),
    };
    let declared = DeclaredIndex::all(&topic.configs).into_iter();
    let declared = declared.filter_map(|index| Some(index.columns.into_iter().next()?.name));
    key.into_iter().take(1).chain(declared).collect()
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
