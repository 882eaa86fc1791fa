//! Flattens deeply nested subqueries before the optimizer. DataFusion validates its input, and visits
//! a subquery twice for each one around it.

use crate::sharing::queries::{for_uses, outer_columns};
use crate::sharing::rows::Stage;
use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::LogicalPlan;
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerContext};
use std::sync::Arc;

/// Subqueries up to this depth are left to the optimizer.
const DEPTH_MAX: usize = 4;
/// The rules that turn subqueries into joins.
const RULES: [&str; 5] = [
    "rewrite_set_comparison",
    "replace_distinct_aggregate",
    "decorrelate_predicate_subquery",
    "join_subqueries",
    "scalar_subquery_to_join",
];
/// The optimizer numbers its own aliases from 1.
const FIRST_ALIAS: usize = 1_000_000;

pub(super) fn flatten(mut plan: LogicalPlan, options: &ConfigOptions) -> Result<LogicalPlan> {
    if depth(&plan)? <= DEPTH_MAX {
        return Ok(plan);
    }
    let mut options = options.clone();
    (options.optimizer).enable_physical_uncorrelated_scalar_subquery = true;
    let context = OptimizerContext::new_with_config_options(Arc::new(options));
    context.alias_generator().update_min_id(FIRST_ALIAS);
    let rules = crate::optimizer_rules::rules();
    for rule in rules.iter().filter(|rule| RULES.contains(&rule.name())) {
        let rewrite = |node| rule.rewrite(node, &context);
        let rewritten = match rule.apply_order() {
            Some(ApplyOrder::TopDown) => plan.transform_down_with_subqueries(rewrite),
            Some(ApplyOrder::BottomUp) => plan.transform_up_with_subqueries(rewrite),
            None => rewrite(plan),
        };
        plan = rewritten?.data;
    }
    // The scalar subqueries without outer columns remain.
    let shared = plan.transform_up_with_subqueries(|node| match node {
        LogicalPlan::Subquery(_) if outer_columns(&node).is_empty() => {
            node.map_children(|rows| for_uses(rows, 2, Stage::Analyzed).map(Transformed::yes))
        }
        _ => Ok(Transformed::no(node)),
    });
    Ok(shared?.data)
}

/// Returns the number of subqueries around the innermost node of a plan.
pub(crate) fn depth(plan: &LogicalPlan) -> Result<usize> {
    let mut deepest = 0;
    plan.apply(|node| {
        node.apply_subqueries(|subquery| {
            deepest = deepest.max(1 + depth(subquery)?);
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    Ok(deepest)
}
