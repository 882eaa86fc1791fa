//! Bounds the growth of conditions on their way to the scans. Below a projection, a condition has a
//! copy of the expression of each column that it reads.

use super::expression::{Place, SharedExpression, weight};
use crate::Semantics;
use crate::guards::{can_fail, needs_guard};
use crate::subqueries::is_fixed_in_place;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{
    Expr, ExpressionPlacement, Filter, LogicalPlan, Projection, SubqueryAlias,
};
use datafusion::optimizer::push_down_filter::{PushDownFilter, replace_cols_by_name};
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};
use millstream_upgrade::Meaning;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// A condition stays where it is if more projections than this compute its columns, one from the
/// other. No scan could use it.
const COMPUTATIONS_MAX: usize = 3;
/// A condition of more [`weight`] is shared before it grows.
const WEIGHT_MAX: usize = 200;

/// Moves the filters at the top of a plan below the next node.
pub(crate) fn push_down(
    plan: LogicalPlan,
    config: &dyn OptimizerConfig,
) -> Result<Transformed<LogicalPlan>> {
    let mut parts = Vec::new();
    let mut input = &plan;
    while let LogicalPlan::Filter(filter) = input {
        parts.splice(..0, split_conjunction(&filter.predicate));
        input = &filter.input;
    }
    if Semantics::meaning_of(&config.options()) >= Meaning::SINGLE_CALLS
        && let LogicalPlan::Projection(projection) = input
        && let Some(moved) = with_guarding_fields(&parts, projection)?
    {
        return Ok(Transformed::yes(match moved {
            LogicalPlan::Filter(_) => push_down(moved, config)?.data,
            _ => moved,
        }));
    }
    let exprs = computed(input);
    let rule = PushDownFilter::new();
    if !exprs.iter().any(is_computed) {
        return rule.rewrite(plan, config);
    }
    let schema = input.schema();
    let grows = |part: &Expr| {
        let mut read = positions([part], schema).into_iter();
        read.any(|at| exprs.get(at).is_some_and(is_computed))
    };
    // A condition must not pass one that guards it.
    let (late, early): (Vec<_>, Vec<_>) =
        (parts.iter().copied()).partition(|part| grows(part) || needs_guard(part, schema));
    let counts = late.iter().map(|part| computations(part, input));
    let counts = counts.collect::<Option<Vec<_>>>().unwrap_or_default();
    if counts.iter().any(|count| *count > COMPUTATIONS_MAX) {
        if early.is_empty() {
            return Ok(Transformed::no(plan));
        }
        let below = rule.rewrite(filtered(input.clone(), early.into_iter().cloned()), config)?;
        let all = filtered(below.data, late.into_iter().cloned());
        return Ok(Transformed::yes(all));
    }
    let is_large = |part: &Expr| grows(part) && weight(part) > WEIGHT_MAX && !part.is_volatile();
    if !late.into_iter().any(is_large) {
        return rule.rewrite(plan, config);
    }
    let place = Place {
        schema,
        config,
        analyzer: None,
        guests: None,
    };
    let mut all = Vec::new();
    for part in parts {
        let shared = is_large(part).then(|| SharedExpression::call(part, 0, &place));
        let shared = shared.transpose()?.flatten();
        all.push(shared.unwrap_or_else(|| part.clone()));
    }
    let pushed = rule.rewrite(filtered(input.clone(), all), config)?;
    Ok(Transformed::yes(pushed.data))
}

/// Moves the conditions on fields, such as `doc->>'kind'`, below a projection that they can guard.
/// DataFusion leaves them above it.
fn with_guarding_fields(parts: &[&Expr], projection: &Projection) -> Result<Option<LogicalPlan>> {
    let Projection { expr, schema, .. } = projection;
    let is_field = |it: &Expr| it.placement() == ExpressionPlacement::MoveTowardsLeafNodes;
    let (guards, others): (Vec<&Expr>, Vec<&Expr>) = parts.iter().partition(|part| {
        let read = Vec::from_iter(positions([**part], schema).into_iter().map(|at| &expr[at]));
        read.iter().any(|it| is_field(it))
            && !read.iter().any(|it| is_computed(it))
            && !(part.is_volatile() || is_fixed_in_place(part) || needs_guard(part, schema))
    });
    let below = projection.input.schema();
    if guards.is_empty() || !expr.iter().any(|it| needs_guard(it, below)) {
        return Ok(None);
    }
    let names = schema.columns().into_iter().map(|it| it.flat_name());
    let values = HashMap::from_iter(names.zip(expr.iter().map(|it| it.clone().unalias())));
    let guards = (guards.into_iter()).map(|it| replace_cols_by_name(it.clone(), &values));
    let rows = projection.input.as_ref().clone();
    let mut moved = projection.clone();
    moved.input = Arc::new(filtered(rows, guards.collect::<Result<Vec<_>>>()?));
    let moved = LogicalPlan::Projection(moved);
    Ok(Some(filtered(moved, others.into_iter().cloned())))
}

/// Counts the projections in a row that compute the columns of a condition. Returns `None` if the
/// condition may be the guard of another of their columns, and so must get below them.
fn computations(condition: &Expr, mut plan: &LogicalPlan) -> Option<usize> {
    let mut read = positions([condition], plan.schema());
    let mut count = 0;
    loop {
        let exprs = computed(plan);
        let input = match plan {
            LogicalPlan::Filter(Filter { input, .. })
            | LogicalPlan::SubqueryAlias(SubqueryAlias { input, .. }) => {
                plan = input;
                continue;
            }
            _ if read.last().is_some_and(|at| *at < exprs.len()) => plan.inputs()[0],
            _ => return Some(count),
        };
        let schema = input.schema();
        let own = || read.iter().map(|at| &exprs[*at]);
        let below = positions(own(), schema);
        let is_guarded = |(at, other): (usize, &Expr)| {
            !read.contains(&at)
                && can_fail(other, schema)
                && (needs_guard(other, schema) || !positions([other], schema).is_disjoint(&below))
        };
        if exprs.iter().enumerate().any(is_guarded) {
            return None;
        }
        count += usize::from(own().any(is_computed));
        read = below;
        plan = input;
    }
}

/// Returns the expressions of the first columns of a node, below which a condition on those can move.
fn computed(plan: &LogicalPlan) -> &[Expr] {
    match plan {
        LogicalPlan::Projection(projection) => &projection.expr,
        LogicalPlan::Aggregate(aggregate) => &aggregate.group_expr,
        _ => &[],
    }
}

fn positions<'a>(exprs: impl IntoIterator<Item = &'a Expr>, schema: &DFSchema) -> BTreeSet<usize> {
    let columns = exprs.into_iter().flat_map(Expr::column_refs);
    BTreeSet::from_iter(columns.filter_map(|column| schema.maybe_index_of_column(column)))
}

/// The optimizer can take a cast out of a condition again, and a scan can then use it.
pub(crate) fn is_computed(expr: &Expr) -> bool {
    match expr {
        Expr::Alias(alias) => is_computed(&alias.expr),
        Expr::Cast(cast) => is_computed(&cast.expr),
        other => !other.placement().should_push_to_leaves() && other.as_literal().is_none(),
    }
}

fn filtered(input: LogicalPlan, parts: impl IntoIterator<Item = Expr>) -> LogicalPlan {
    match conjunction(parts) {
        Some(all) => LogicalPlan::Filter(Filter::new(all, Arc::new(input))),
        None => input,
    }
}
