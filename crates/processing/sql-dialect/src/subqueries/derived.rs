//! Refuses queries that rely on the order of a subquery's rows where DataFusion loses it, or on a
//! WITH query with random results being computed only once.

use crate::apply_with_shared;
use crate::sharing::rows::SHARED;
use crate::statement::unsupported;
use datafusion::common::Result;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::{Expr, LogicalPlan};
use millstream_upgrade::Meaning;

/// Functions whose result depends on the order of their input.
pub(super) const ORDERED: [&str; 9] = [
    "array_agg",
    "string_agg",
    "first_value",
    "last_value",
    "nth_value",
    "row_number",
    "lag",
    "lead",
    "ntile",
];

pub(crate) fn check(plan: &LogicalPlan, meaning: Meaning) -> Result<()> {
    let mut volatile: Vec<LogicalPlan> = Vec::new();
    let has_volatile = reads_volatile(plan)?;
    // A shared query is copied after all for the disk, and in some views.
    let is_random = |query: &LogicalPlan| {
        if meaning >= Meaning::SINGLE_CALLS {
            reads_volatile(query)
        } else {
            query.exists(is_volatile)
        }
    };
    let checked = apply_with_shared(plan, |node| {
        match node {
            LogicalPlan::Aggregate(aggregate) if !super::is_array(aggregate) => {
                check_order(&aggregate.aggr_expr, &aggregate.input)?
            }
            LogicalPlan::Window(window) => check_order(&window.window_expr, &window.input)?,
            LogicalPlan::SubqueryAlias(alias)
                if has_volatile
                    && !alias.alias.table().starts_with(SHARED)
                    && is_random(&alias.input)? =>
            {
                if volatile.contains(node) {
                    let what = format!("reading {} twice, which has random results,", alias.alias);
                    return Err(
                        unsupported(&what, "store its rows with CREATE TABLE ... AS").into(),
                    );
                }
                volatile.push(node.clone());
            }
            _ => {}
        }
        Ok(TreeNodeRecursion::Continue)
    });
    checked.map(drop)
}

/// Returns whether a call depends on the order of its input, and has no ORDER BY of its own.
pub(super) fn takes_order(call: &Expr) -> bool {
    without_order(call).is_some_and(|name| ORDERED.contains(&name))
}

pub(super) fn is_volatile(node: &LogicalPlan) -> Result<bool> {
    Ok(super::has_expression(node, Expr::is_volatile))
}

fn reads_volatile(plan: &LogicalPlan) -> Result<bool> {
    let mut is_found = false;
    apply_with_shared(plan, |node| {
        is_found |= is_volatile(node)?;
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(is_found)
}

fn check_order(calls: &[Expr], input: &LogicalPlan) -> Result<()> {
    if !is_sorted(input) {
        return Ok(());
    }
    let unordered = calls
        .iter()
        .filter_map(without_order)
        .find(|name| ORDERED.contains(name));
    unordered.map_or(Ok(()), |name| {
        let instead = "move ORDER BY into the call, as in array_agg(x ORDER BY y) or row_number() OVER (ORDER BY y)";
        Err(unsupported(&format!("{name} in the order of a subquery"), instead).into())
    })
}

/// Returns the function of a call without ORDER BY.
fn without_order(call: &Expr) -> Option<&str> {
    match call {
        Expr::Alias(alias) => without_order(&alias.expr),
        // The binder sorts the result of such a call.
        Expr::AggregateFunction(call)
            if call.params.distinct && call.func.name() == "array_agg" =>
        {
            None
        }
        Expr::AggregateFunction(call) if call.params.order_by.is_empty() => Some(call.func.name()),
        Expr::WindowFunction(call) if call.params.order_by.is_empty() => Some(call.fun.name()),
        _ => None,
    }
}

fn is_sorted(mut plan: &LogicalPlan) -> bool {
    loop {
        plan = match plan {
            LogicalPlan::Projection(projection) => &projection.input,
            LogicalPlan::SubqueryAlias(alias) => &alias.input,
            LogicalPlan::Filter(filter) => &filter.input,
            other => return matches!(other, LogicalPlan::Sort(_)),
        };
    }
}
