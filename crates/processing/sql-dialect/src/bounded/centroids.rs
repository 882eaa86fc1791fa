//! Limits the centroids of approximate percentiles. DataFusion allocates them in advance, outside
//! of the memory pool, and a failed allocation aborts the process.

use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Result, ScalarValue, plan_err};
use datafusion::logical_expr::{Expr, LogicalPlan};

const CENTROIDS_MAX: u64 = 10_000;

/// Checks an optimized plan, in which constants are literals.
pub(crate) fn check_centroids(plan: &LogicalPlan) -> Result<()> {
    plan.apply_with_subqueries(|node| node.apply_expressions(|expr| expr.apply(check_call)))
        .map(drop)
}

fn check_call(expr: &Expr) -> Result<TreeNodeRecursion> {
    let (name, arguments) = match expr {
        Expr::AggregateFunction(call) => (call.func.name(), &call.params.args),
        Expr::WindowFunction(call) => (call.fun.name(), &call.params.args),
        _ => return Ok(TreeNodeRecursion::Continue),
    };
    let centroids = match name {
        "approx_percentile_cont" => arguments.get(2),
        "approx_percentile_cont_with_weight" => arguments.get(3),
        _ => None,
    };
    match centroids.map(|centroids| centroids.clone().unalias()) {
        Some(centroids) if !centroids.as_literal().is_some_and(is_allowed) => {
            plan_err!(
                "{name} takes a constant of at most {CENTROIDS_MAX} centroids; pass fewer, or leave out the last argument"
            )
        }
        _ => Ok(TreeNodeRecursion::Continue),
    }
}

fn is_allowed(centroids: &ScalarValue) -> bool {
    centroids
        .to_string()
        .parse::<u64>()
        .is_ok_and(|count| count <= CENTROIDS_MAX)
}
