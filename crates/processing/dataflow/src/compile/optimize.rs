//! Optimizes the plan of a continuous query, and refuses expressions that do not depend on their
//! row and the clock alone.

use super::clock;
use crate::guest::is_guest_call;
use datafusion::common::Result;
use datafusion::common::internal_datafusion_err;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::execution::SessionState;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, LogicalPlan, Projection, Volatility};
use datafusion::optimizer::Optimizer;
use millstream_sql_dialect::{copy_shared, unsupported};
use std::sync::Arc;

/// The optimizer rules of continuous queries, in their order. They determine the layouts of stored
/// states, so a new rule of the dialect or of DataFusion does not apply by itself.
const RULES: [&str; 27] = [
    "rewrite_set_comparison",
    "optimize_unions",
    "unions_to_filter",
    "simplify_expressions",
    "replace_distinct_aggregate",
    "eliminate_join",
    "decorrelate_predicate_subquery",
    "join_subqueries",
    "scalar_subquery_to_join",
    "decorrelate_lateral_join",
    "extract_equijoin_predicate",
    "eliminate_duplicated_expr",
    "distinct_sort_keys",
    "eliminate_filter",
    "eliminate_cross_join",
    "eliminate_limit",
    "propagate_empty_relation",
    "filter_null_join_keys",
    "eliminate_outer_join",
    "push_down_limit",
    "push_down_filter",
    "eliminate_group_by_constant",
    "sort_conditions",
    "common_sub_expression_eliminate",
    "extract_leaf_expressions",
    "push_down_leaf_projections",
    "optimize_projections",
];

#[derive(Clone, Copy)]
pub(super) struct Start {
    pub(super) is_analyzed: bool,
    /// Set if each reader of a shared query gets a copy of it.
    pub(super) copies: bool,
}

pub(super) fn optimize(
    state: &SessionState,
    plan: LogicalPlan,
    start: Start,
) -> Result<LogicalPlan> {
    let mut state = state.clone();
    // All subqueries must become joins.
    state
        .config_mut()
        .options_mut()
        .optimizer
        .enable_physical_uncorrelated_scalar_subquery = false;
    let copied = |plan| {
        if start.copies {
            copy_shared(plan)
        } else {
            Ok(plan)
        }
    };
    let mut analyzed = copied(plan)?;
    if !start.is_analyzed {
        let plan = clock::isolate(analyzed)?;
        let options = state.config_options();
        analyzed = copied(
            state
                .analyzer()
                .execute_and_check(plan, options, |_, _| {})?,
        )?;
    }
    let analyzed = clock::replace_calls(analyzed)?;
    check(&analyzed, check_repeatable)?;
    check(&analyzed, check_single_row)?;
    let analyzed = analyzed.transform_up_with_subqueries(rename_scalars)?.data;
    let rule = |name: &&str| {
        let found = state.optimizers().iter().find(|rule| rule.name() == *name);
        found
            .cloned()
            .ok_or_else(|| internal_datafusion_err!("the optimizer lacks the rule {name}"))
    };
    let rules = RULES.iter().map(rule).collect::<Result<_>>()?;
    // Generated names must not depend on other queries, because they can be part of the
    // fingerprint.
    state.mark_start_execution();
    let optimizer = Optimizer::with_rules(rules);
    let optimized = optimizer.optimize(analyzed, &state, |_, _| {})?;
    check(&optimized, check_no_subquery)?;
    Ok(optimized)
}

/// Renames the column of a scalar subquery if the input of its node has an unqualified column of that
/// name, such as `sum(o.p)`. The join of the two would be ambiguous.
fn rename_scalars(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let inputs = node.inputs().into_iter();
    let mut taken = Vec::from_iter(inputs.flat_map(|input| input.schema().columns()));
    taken.retain(|column| column.relation.is_none());
    let rename = |expr: Expr| {
        let Expr::ScalarSubquery(scalar) = &expr else {
            return Ok(Transformed::no(expr));
        };
        let rows = scalar.subquery.clone();
        let name = rows.schema().field(0).name();
        if !scalar.outer_ref_columns.is_empty() || taken.iter().all(|it| it.name != *name) {
            return Ok(Transformed::no(expr));
        }
        let value = super::column(rows.schema(), 0).alias("__scalar");
        let rows = LogicalPlan::Projection(Projection::try_new(vec![value], rows)?);
        let renamed = scalar.with_plan(Arc::new(rows));
        Ok(Transformed::yes(Expr::ScalarSubquery(renamed)))
    };
    let names = NamePreserver::new(&node);
    node.map_expressions(|expr| {
        let name = names.save(&expr);
        let renamed = expr.transform_up(rename)?;
        if !renamed.transformed {
            return Ok(renamed);
        }
        Ok(renamed.update_data(|expr| name.restore(expr)))
    })
}

fn check(plan: &LogicalPlan, check: fn(&Expr) -> Result<TreeNodeRecursion>) -> Result<()> {
    plan.apply_with_subqueries(|node| node.apply_expressions(|expr| expr.apply(check)))
        .map(drop)
}

fn check_repeatable(expr: &Expr) -> Result<TreeNodeRecursion> {
    let Expr::ScalarFunction(call) = expr else {
        return Ok(TreeNodeRecursion::Continue);
    };
    if call.func.signature().volatility == Volatility::Immutable
        || is_guest_call(expr)
        || clock::is_clock(expr)
    {
        return Ok(TreeNodeRecursion::Continue);
    }
    let instead = "its value changes without any input; use a column such as _timestamp, or call it in a query over the result";
    Err(unsupported(
        &format!("{}() in a continuous query", call.func.name()),
        instead,
    )
    .into())
}

/// Refuses a scalar subquery that can return several rows. SQL requires an error then, but the
/// optimizer turns the subquery into a join, which would duplicate the outer row.
fn check_single_row(expr: &Expr) -> Result<TreeNodeRecursion> {
    if matches!(expr, Expr::ScalarSubquery(scalar) if scalar.subquery.max_rows().is_none_or(|rows| rows > 1))
    {
        let what = "a scalar subquery that can have several rows in a continuous query";
        return Err(unsupported(what, "use an aggregate such as max in it").into());
    }
    Ok(TreeNodeRecursion::Continue)
}

fn check_no_subquery(expr: &Expr) -> Result<TreeNodeRecursion> {
    if matches!(
        expr,
        Expr::ScalarSubquery(_) | Expr::Exists(_) | Expr::InSubquery(_) | Expr::SetComparison(_)
    ) {
        return Err(unsupported(
            "this form of subquery in a continuous query",
            "write it as a join",
        )
        .into());
    }
    Ok(TreeNodeRecursion::Continue)
}
