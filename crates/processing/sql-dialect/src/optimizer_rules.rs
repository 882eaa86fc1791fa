//! DataFusion's logical optimizer rules, with exceptions and additions.

use crate::{guards, opaque_filters, sharing, subqueries};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::SessionState;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Aggregate, Expr, LogicalPlan, Projection};
use datafusion::optimizer::extract_leaf_expressions::PushDownLeafProjections;
use datafusion::optimizer::push_down_filter::PushDownFilter;
use datafusion::optimizer::single_distinct_to_groupby::SingleDistinctToGroupBy;
use datafusion::optimizer::{ApplyOrder, Optimizer, OptimizerConfig, OptimizerRule};
use std::sync::Arc;

const SPLIT_DISTINCT: &str = "single_distinct_aggregation_to_group_by";

/// The rules that bring conditions and limits to the scans, and those without which a plan fails.
const FOR_FEW_ROWS: [&str; 9] = [
    "simplify_expressions",
    "extract_equijoin_predicate",
    "eliminate_duplicated_expr",
    "distinct_sort_keys",
    "eliminate_cross_join",
    "push_down_limit",
    "push_down_filter",
    "sort_conditions",
    "optimize_projections",
];

type Shared = Arc<dyn OptimizerRule + Send + Sync>;
type Rewrite = fn(LogicalPlan, &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>>;

pub(crate) fn rules() -> Vec<Shared> {
    let ours = |name: &'static str, rewrite: Rewrite| Arc::new(Rule { name, rewrite }) as Shared;
    let rules = Optimizer::new().rules.into_iter();
    let rules = rules.flat_map(|rule| match rule.name() {
        "decorrelate_predicate_subquery" => {
            vec![rule, ours("join_subqueries", subqueries::join_subqueries)]
        }
        "eliminate_duplicated_expr" => vec![rule, ours("distinct_sort_keys", distinct_sort_keys)],
        "push_down_filter" => vec![ours("push_down_filter", push_down_filter)],
        "common_sub_expression_eliminate" => vec![ours("sort_conditions", sort_conditions), rule],
        "push_down_leaf_projections" => vec![ours("push_down_leaf_projections", push_down_fields)],
        SPLIT_DISTINCT => vec![ours(SPLIT_DISTINCT, split_distinct)],
        _ => vec![rule],
    });
    rules.collect()
}

pub(crate) fn for_few_rows(state: &SessionState) -> Vec<Shared> {
    let rules = state.optimizers().iter();
    let needed = rules.filter(|rule| FOR_FEW_ROWS.contains(&rule.name()));
    needed.cloned().collect()
}

#[derive(Debug)]
struct Rule {
    name: &'static str,
    rewrite: Rewrite,
}

impl OptimizerRule for Rule {
    fn name(&self) -> &str {
        self.name
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::TopDown)
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        config: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        (self.rewrite)(plan, config)
    }
}

fn sort_conditions(plan: LogicalPlan, _: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
    Ok(guards::sort_conditions(plan))
}

/// Moves the reading of fields towards the scans, except where DataFusion's rule would give two
/// columns one name.
fn push_down_fields(
    plan: LogicalPlan,
    config: &dyn OptimizerConfig,
) -> Result<Transformed<LogicalPlan>> {
    if !matches!(plan, LogicalPlan::Projection(_)) {
        return Ok(Transformed::no(plan));
    }
    match PushDownLeafProjections::new().rewrite(plan.clone(), config) {
        Err(error) if matches!(error.find_root(), DataFusionError::SchemaError(..)) => {
            Ok(Transformed::no(plan))
        }
        result => result,
    }
}

/// Computes an aggregate with DISTINCT in two steps, unless that changes a type: a sum of sums of
/// decimals has more digits.
fn split_distinct(
    plan: LogicalPlan,
    config: &dyn OptimizerConfig,
) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::Aggregate(aggregate) = &plan else {
        return Ok(Transformed::no(plan));
    };
    let split = if aggregate.aggr_expr.iter().any(is_distinct_variance) {
        split_under_aliases(aggregate, config)?
    } else {
        SingleDistinctToGroupBy::new().rewrite(plan.clone(), config)?
    };
    let keeps_types = split
        .data
        .schema()
        .logically_equivalent_names_and_types(plan.schema());
    Ok(if keeps_types {
        split
    } else {
        Transformed::no(plan)
    })
}

/// Returns whether DataFusion can compute a call only in two steps.
fn is_distinct_variance(call: &Expr) -> bool {
    matches!(call.clone().unalias(), Expr::AggregateFunction(call)
        if call.params.distinct && ["stddev", "var"].iter().any(|it| call.func.name().starts_with(it)))
}

/// DataFusion's rule skips calls with an alias, so a projection gives them their names afterwards.
fn split_under_aliases(
    aggregate: &Aggregate,
    config: &dyn OptimizerConfig,
) -> Result<Transformed<LogicalPlan>> {
    let calls = Vec::from_iter(aggregate.aggr_expr.iter().cloned().map(Expr::unalias));
    let bare = Aggregate::try_new(aggregate.input.clone(), aggregate.group_expr.clone(), calls)?;
    let split = SingleDistinctToGroupBy::new().rewrite(LogicalPlan::Aggregate(bare), config)?;
    if !split.transformed {
        return Ok(Transformed::no(LogicalPlan::Aggregate(aggregate.clone())));
    }
    let columns = split.data.schema().columns().into_iter().map(Expr::Column);
    let named = (columns.zip(aggregate.schema.iter()))
        .map(|(column, (table, field))| column.alias_qualified(table.cloned(), field.name()));
    let projection = Projection::try_new(named.collect(), Arc::new(split.data))?;
    Ok(Transformed::yes(LogicalPlan::Projection(projection)))
}

/// An aggregate panics on a key that its ORDER BY repeats, which `DISTINCT ON` passes to one.
fn distinct_sort_keys(
    plan: LogicalPlan,
    _: &dyn OptimizerConfig,
) -> Result<Transformed<LogicalPlan>> {
    if !matches!(plan, LogicalPlan::Aggregate(_)) {
        return Ok(Transformed::no(plan));
    }
    let names = NamePreserver::new(&plan);
    let without_repeats = |mut expr: Expr| {
        let mut is_changed = false;
        if let Expr::AggregateFunction(call) = &mut expr {
            let keys = &mut call.params.order_by;
            for key in std::mem::take(keys) {
                if keys.iter().any(|earlier| earlier.expr == key.expr) {
                    is_changed = true;
                } else {
                    keys.push(key);
                }
            }
        }
        Ok(Transformed::new_transformed(expr, is_changed))
    };
    plan.map_expressions(|expr| {
        let name = names.save(&expr);
        let rewritten = expr.transform_up(without_repeats)?;
        Ok(rewritten.update_data(|expr| name.restore(expr)))
    })
}

/// A filter stays above an aggregate that has a row without any input. DataFusion would move a
/// condition without columns below it. It also stays above the joins that guard it, and in its
/// place within a subquery that has not become a join.
fn push_down_filter(
    mut plan: LogicalPlan,
    config: &dyn OptimizerConfig,
) -> Result<Transformed<LogicalPlan>> {
    if sharing::is_on(&config.options()) {
        opaque_filters::group_conditions(&mut plan);
    }
    let mut below = &plan;
    while let LogicalPlan::Filter(filter) = below {
        below = &filter.input;
    }
    if let LogicalPlan::Aggregate(aggregate) = below
        && matches!(aggregate.group_expr[..], [] | [Expr::GroupingSet(_)])
    {
        return Ok(Transformed::no(plan));
    }
    if let LogicalPlan::Filter(filter) = &plan
        && (filter.predicate.contains_outer()
            || guards::is_guarded_by_join(&filter.predicate, below)?)
    {
        return Ok(Transformed::no(plan));
    }
    if matches!(plan, LogicalPlan::Filter(_)) && sharing::is_on(&config.options()) {
        return sharing::filters::push_down(plan, config);
    }
    PushDownFilter::new().rewrite(plan, config)
}
