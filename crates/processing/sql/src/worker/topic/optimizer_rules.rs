//! Exceptions to DataFusion's physical optimizer rules.

use super::exec::TopicExec;
use crate::worker::files::exec::FileExec;
use crate::worker::index::rules::IndexRule;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::error::DataFusionError;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::{CaseExpr, Column};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_optimizer::optimizer::PhysicalOptimizer;
use datafusion::physical_optimizer::output_requirements::OutputRequirements;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::NestedLoopJoinExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use std::collections::HashSet;
use std::sync::Arc;

/// Largest `LIMIT` with `OFFSET` for which an aggregate keeps only its first groups.
const TOP_GROUPS_MAX: usize = 1_024;

/// Most projections in a row whose expressions DataFusion may merge.
const CHAINED_PROJECTIONS_MAX: usize = 5;

type Rule = Arc<dyn PhysicalOptimizerRule + Send + Sync>;

/// Returns DataFusion's physical optimizer rules with the exceptions, and ours for indexes.
pub(crate) fn physical_rules() -> Vec<Rule> {
    let rules = PhysicalOptimizer::new().rules.into_iter();
    let except = |rule: Rule| match rule.name() {
        "CombinePartialFinalAggregate" => Arc::new(ConditionalRule {
            rule,
            skips: aggregates_positions,
        }) as Rule,
        "FilterPushdown(Post)" => Arc::new(ConditionalRule {
            rule,
            // Each round of a recursive query would begin with the filters of the last one.
            skips: |node| {
                node.name() == "RecursiveQueryExec"
                    || repeats_column_name(node)
                    || publishes_wrong_bounds(node)
                    || ends_long_chain(node)
            },
        }),
        // A filter such as `a = 1` claims one distinct value, also if its estimated rows are none.
        "aggregate_statistics" => Arc::new(ConditionalRule {
            rule,
            skips: |node| node.is::<FileExec>() || node.is::<TopicExec>(),
        }),
        "LimitAggregation" => Arc::new(ConditionalRule {
            rule,
            skips: |node| has_large_limit(node) || hides_group_column(node),
        }),
        "ProjectionPushdown" => Arc::new(ConditionalRule {
            rule: Arc::new(KeepFiltersFirst(rule)),
            skips: |node| {
                is_projecting_filter(node) || has_guarded_pairs(node) || ends_long_chain(node)
            },
        }),
        "SanityCheckPlan" => rule,
        _ => Arc::new(ConditionalRule {
            rule,
            skips: |_| false,
        }),
    };
    // This rule would merge a filter with its guard. Topics take only the filters of the later one.
    let rules = rules.filter(|rule| rule.name() != "FilterPushdown");
    let mut all: Vec<Rule> = vec![Arc::new(IndexRule::Limits)];
    all.extend(rules.map(except));
    all.push(Arc::new(IndexRule::Joins));
    all
}

/// Returns whether a formula has the name of a column of an aggregate below it, as in `-n AS n`.
/// DataFusion would keep the first groups in the order of that column.
fn hides_group_column(node: &dyn ExecutionPlan) -> bool {
    let Some(projection) = node.downcast_ref::<ProjectionExec>() else {
        return false;
    };
    let is_hidden = |below: &Arc<dyn ExecutionPlan>| {
        let schema = below.schema();
        let mut formulas =
            (projection.expr().iter()).filter(|item| item.expr.downcast_ref::<Column>().is_none());
        Ok(below.downcast_ref::<AggregateExec>().is_some()
            && formulas.any(|item| schema.column_with_name(&item.alias).is_some()))
    };
    projection.input().exists(is_hidden).unwrap_or(true)
}

/// Returns whether a node is the last of many projections in a row that compute columns. DataFusion
/// would put each expression into the next ones, or into a filter, and the copies would multiply.
fn ends_long_chain(node: &dyn ExecutionPlan) -> bool {
    let inputs = std::iter::successors(Some(node), |node| match node.children()[..] {
        [input] if !node.is::<AggregateExec>() => Some(input.as_ref()),
        _ => None,
    });
    let is_computing = |node: &&dyn ExecutionPlan| {
        let projection = node.downcast_ref::<ProjectionExec>();
        projection.is_some_and(|it| it.expr().iter().any(|one| !one.expr.is::<Column>()))
    };
    is_computing(&node)
        && inputs
            .filter(is_computing)
            .nth(CHAINED_PROJECTIONS_MAX)
            .is_some()
}

/// Returns whether a join without keys has `CASE` in its condition. DataFusion would compute the
/// parts of its branches below the join, for all rows.
fn has_guarded_pairs(node: &dyn ExecutionPlan) -> bool {
    let is_case = |part: &Arc<dyn PhysicalExpr>| Ok(part.downcast_ref::<CaseExpr>().is_some());
    let filter = (node.downcast_ref::<NestedLoopJoinExec>()).and_then(NestedLoopJoinExec::filter);
    filter.is_some_and(|filter| filter.expression().exists(is_case).unwrap_or(true))
}

/// Marks each sort as required. Later rules would remove one below `UNION ALL` or `unnest`.
#[derive(Debug)]
pub(crate) struct KeepSorts;

impl PhysicalOptimizerRule for KeepSorts {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        config: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>, DataFusionError> {
        let mark = OutputRequirements::new_add_mode();
        let marked = plan.transform_up(|node| {
            if node.is::<SortExec>() {
                mark.optimize(node, config).map(Transformed::yes)
            } else {
                Ok(Transformed::no(node))
            }
        });
        Ok(marked?.data)
    }

    fn name(&self) -> &'static str {
        "KeepSorts"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// A rule that is not applied to plans with an operator for which `skips` is true, nor to those of
/// [`crate::worker::few_rows`].
#[derive(Debug)]
struct ConditionalRule {
    rule: Rule,
    skips: fn(&dyn ExecutionPlan) -> bool,
}

impl PhysicalOptimizerRule for ConditionalRule {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        config: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>, DataFusionError> {
        if crate::worker::few_rows::is_chosen(config)
            || plan.exists(|node| Ok((self.skips)(node.as_ref())))?
        {
            Ok(plan)
        } else {
            self.rule.optimize(plan, config)
        }
    }

    fn name(&self) -> &str {
        self.rule.name()
    }

    fn schema_check(&self) -> bool {
        self.rule.schema_check()
    }
}

/// Drops the result of a rule that has moved an expression below a filter. There it would fail on
/// rows that the query leaves out, as in `SELECT id, a / b FROM t WHERE id = 1`.
#[derive(Debug)]
struct KeepFiltersFirst(Rule);

impl PhysicalOptimizerRule for KeepFiltersFirst {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        config: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>, DataFusionError> {
        let optimized = self.0.optimize(plan.clone(), config)?;
        let has_moved = computed_before_filters(&optimized, 0) > computed_before_filters(&plan, 0);
        Ok(if has_moved { plan } else { optimized })
    }

    fn name(&self) -> &str {
        self.0.name()
    }

    fn schema_check(&self) -> bool {
        self.0.schema_check()
    }
}

/// Counts each computed column once for each filter above it. `filters` are above the plan.
fn computed_before_filters(plan: &Arc<dyn ExecutionPlan>, filters: usize) -> usize {
    let projection = plan.downcast_ref::<ProjectionExec>();
    let columns = projection.into_iter().flat_map(ProjectionExec::expr);
    let computed = columns.filter(|column| !column.expr.is::<Column>()).count();
    let above_inputs = filters + usize::from(plan.is::<FilterExec>());
    let inputs = plan.children().into_iter();
    let below = inputs.map(|input| computed_before_filters(input, above_inputs));
    computed * filters + below.sum::<usize>()
}

/// An aggregate that keeps only its first groups allocates ten times the limit in advance, outside
/// of the memory pool. A failed allocation aborts the process.
fn has_large_limit(node: &dyn ExecutionPlan) -> bool {
    node.downcast_ref::<SortExec>()
        .and_then(SortExec::fetch)
        .is_some_and(|rows| rows > TOP_GROUPS_MAX)
}

/// The first run of the rule moves projections into filters. The second would take the output
/// columns of such a filter for its input columns.
fn is_projecting_filter(node: &dyn ExecutionPlan) -> bool {
    node.downcast_ref::<FilterExec>()
        .is_some_and(|filter| filter.projection().is_some())
}

/// DataFusion finds the columns of a pushed filter by name. Above a join of tables with equal
/// column names, the filter would be applied to the wrong table. The logical plan has already
/// pushed the filters that are known in advance.
fn repeats_column_name(node: &dyn ExecutionPlan) -> bool {
    let schema = node.schema();
    let mut names = HashSet::new();
    !schema
        .fields()
        .iter()
        .all(|field| names.insert(field.name()))
}

/// The dynamic filter of several `min` and `max` ignores those whose argument is an expression, and
/// those that have seen only nulls so far. A `min` whose first batch has only nulls is ignored until
/// the end (DataFusion's issue 25147). A scan would skip the rows that they need.
fn publishes_wrong_bounds(node: &dyn ExecutionPlan) -> bool {
    let aggregate = node.downcast_ref::<AggregateExec>();
    let Some(aggregate) = aggregate.filter(|_| aggregates_positions(node)) else {
        return false;
    };
    let schema = aggregate.input().schema();
    let calls = aggregate.aggr_expr().iter();
    let arguments = Vec::from_iter(calls.flat_map(|call| call.expressions()));
    let is_one_call = arguments.len() == 1;
    let has_value = |argument: &Arc<dyn PhysicalExpr>| {
        argument.is::<Column>() && (is_one_call || argument.nullable(&schema).is_ok_and(|is| !is))
    };
    aggregate.filter_expr().iter().any(Option::is_some) || !arguments.iter().all(has_value)
}

/// Matches aggregates such as `max(_offset)`. Only a partial aggregate publishes a dynamic filter
/// ([`super::dynamic_filter`]). For a topic with one partition, DataFusion would combine it with
/// the final aggregate.
fn aggregates_positions(node: &dyn ExecutionPlan) -> bool {
    let Some(aggregate) = node.downcast_ref::<AggregateExec>() else {
        return false;
    };
    let is_end = |name: &str| name == "min" || name == "max";
    *aggregate.mode() == AggregateMode::Partial
        && aggregate.group_expr().is_empty()
        && aggregate
            .aggr_expr()
            .iter()
            .all(|call| is_end(call.fun().name()))
}
