//! Decides which queries are shared, and applies passes to a plan together with its shared queries.

use super::rows::{SharedRows, Stage};
use crate::SqlState;
use crate::subqueries::{has_order, reads_recursion};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, Result, ScalarValue};
use datafusion::datasource::provider_as_source;
use datafusion::logical_expr::{Expr, LogicalPlan, Projection, lit};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

/// A query with more subqueries and repeated scans is not copied, because its copies would multiply.
const REPEATS_MAX: usize = 2;
/// A query is not copied either if that adds more operators.
const ADDED_OPERATORS_MAX: usize = 500;
/// Maximum number of operators in a query that reads outer columns, and so must be copied.
const CORRELATED_OPERATORS_MAX: usize = 500;
/// Maximum number of operators in all copies of the shared queries of a plan.
const COPIED_OPERATORS_MAX: usize = 2_000;

/// Returns the plan to put in each of `uses` places: itself, or a scan of its shared rows.
pub(crate) fn for_uses(plan: LogicalPlan, uses: usize, stage: Stage) -> Result<LogicalPlan> {
    if uses < 2 || !is_large(&plan, uses) {
        return Ok(plan);
    }
    let can_share = outer_columns(&plan).is_empty() && !reads_recursion(&plan);
    let copied = if can_share { share(plan, stage)? } else { plan };
    check_copies(&copied)?;
    Ok(copied)
}

/// Returns whether a plan should not be in `uses` places.
pub(crate) fn is_large(plan: &LogicalPlan, uses: usize) -> bool {
    let mut tables = HashSet::new();
    let mut repeats = 0;
    let mut added = 0;
    let visited = plan.apply_with_subqueries(|node| {
        added += uses - 1;
        repeats += usize::from(match node {
            LogicalPlan::TableScan(scan) => !tables.insert(Some(scan.table_name.clone())),
            LogicalPlan::Values(_) | LogicalPlan::EmptyRelation(_) => !tables.insert(None),
            other => matches!(other, LogicalPlan::Subquery(_)),
        });
        Ok(stop_if(
            repeats > REPEATS_MAX || added > ADDED_OPERATORS_MAX,
        ))
    });
    !matches!(visited, Ok(TreeNodeRecursion::Continue))
}

/// Refuses a query that cannot be shared, and whose copies have multiplied.
pub(crate) fn check_copies(plan: &LogicalPlan) -> Result<()> {
    count_copied(plan, &mut 0, CORRELATED_OPERATORS_MAX)
}

/// Returns the columns that a plan and its subqueries read from outer queries. It can name more.
pub(crate) fn outer_columns(plan: &LogicalPlan) -> HashSet<Column> {
    let mut found = HashSet::new();
    // The closures return no errors, so the traversals cannot fail.
    let _ = plan.apply_subqueries(|subquery| {
        found.extend(outer_columns(subquery));
        Ok(TreeNodeRecursion::Continue)
    });
    let inputs = plan.inputs();
    found.retain(|column| !inputs.iter().any(|input| input.schema().has_column(column)));
    for (index, input) in inputs.iter().enumerate() {
        let is_lateral = index == 1 && matches!(plan, LogicalPlan::Join(_)) && is_lateral(input);
        let is_free = |column: &Column| !is_lateral || !inputs[0].schema().has_column(column);
        found.extend(outer_columns(input).into_iter().filter(is_free));
    }
    let _ = plan.apply_expressions(|expr| {
        expr.apply(|part| {
            if let Expr::OuterReferenceColumn(_, column) = part {
                found.insert(column.clone());
            }
            Ok(TreeNodeRecursion::Continue)
        })
    });
    found
}

/// Like `apply_with_subqueries`, and visits a shared query in the place of its scans: twice if it has
/// several, so that a count tells one from many.
///
/// # Errors
/// Those of `visit`.
pub fn apply_with_shared(
    plan: &LogicalPlan,
    mut visit: impl FnMut(&LogicalPlan) -> Result<TreeNodeRecursion>,
) -> Result<TreeNodeRecursion> {
    let mut open = vec![plan.clone()];
    let mut scans = HashMap::new();
    while let Some(plan) = open.pop() {
        let visited = plan.apply_with_subqueries(|node| {
            let Some(rows) = SharedRows::of(node) else {
                return visit(node);
            };
            if *scans.entry(rows.id).and_modify(|it| *it += 1).or_insert(1) <= 2 {
                open.push(rows.plan().clone());
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
        if visited == TreeNodeRecursion::Stop {
            return Ok(visited);
        }
    }
    Ok(TreeNodeRecursion::Continue)
}

/// Applies a pass to a plan that is not optimized, and once to each of its shared queries.
///
/// # Errors
/// Those of `pass`.
pub fn map_with_shared(
    plan: LogicalPlan,
    mut pass: impl FnMut(LogicalPlan) -> Result<LogicalPlan>,
) -> Result<LogicalPlan> {
    map(plan, &mut pass, &mut HashMap::new())
}

/// Optimizes a plan and its shared queries. Each computes only the columns that a scan reads.
///
/// # Errors
/// Those of `optimize`, which is told whether a plan has been analyzed.
pub fn optimize_with_shared(
    plan: &LogicalPlan,
    mut optimize: impl FnMut(&LogicalPlan, bool) -> Result<LogicalPlan>,
) -> Result<LogicalPlan> {
    let mut open = BTreeMap::new();
    let root = note_scans(optimize(plan, false)?, &mut open)?;
    // The readers of a query have higher ids, or have created it while they were optimized.
    while let Some((_, (rows, read))) = open.pop_last() {
        let mut exprs = Vec::new();
        for (at, (table, field)) in rows.plan().schema().iter().enumerate() {
            exprs.push(if read.contains(&at) {
                Expr::from((table, field))
            } else {
                let null = lit(ScalarValue::try_from(field.data_type())?);
                null.alias_qualified(table.cloned(), field.name())
            });
        }
        let narrowed = Projection::try_new(exprs, Arc::new(rows.plan().clone()))?;
        let optimized = optimize(
            &LogicalPlan::Projection(narrowed),
            rows.stage != Stage::Bound,
        )?;
        rows.set_optimized(note_scans(optimized, &mut open)?);
    }
    Ok(root)
}

/// Replaces each scan of a shared query by a copy of that query, in a plan that is not optimized.
///
/// # Errors
/// The copies are too large.
pub fn copy_shared(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut operators = 0;
    let copied = plan.transform_down_with_subqueries(|node| {
        let Some(rows) = SharedRows::of(&node).filter(|rows| !rows.varies()) else {
            return Ok(Transformed::no(node));
        };
        count_copied(rows.plan(), &mut operators, COPIED_OPERATORS_MAX)?;
        Ok(Transformed::yes(rows.plan().clone()))
    });
    Ok(copied?.data)
}

/// The operators that give the rows an order stay outside, where their readers see them.
fn share(plan: LogicalPlan, stage: Stage) -> Result<LogicalPlan> {
    if !has_order(&plan) && !matches!(plan, LogicalPlan::SubqueryAlias(_)) {
        return SharedRows::scan_of(plan, stage);
    }
    let shared = plan.map_children(|input| share(input, stage).map(Transformed::yes))?;
    shared.data.recompute_schema()
}

fn is_lateral(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::SubqueryAlias(_) | LogicalPlan::Projection(_) => is_lateral(plan.inputs()[0]),
        other => matches!(other, LogicalPlan::Subquery(_)),
    }
}

const fn stop_if(is_done: bool) -> TreeNodeRecursion {
    if is_done {
        TreeNodeRecursion::Stop
    } else {
        TreeNodeRecursion::Continue
    }
}

fn count_copied(plan: &LogicalPlan, operators: &mut usize, limit: usize) -> Result<()> {
    plan.apply_with_subqueries(|_| {
        *operators += 1;
        Ok(stop_if(*operators > limit))
    })?;
    if *operators <= limit {
        return Ok(());
    }
    Err(SqlState::TooLarge.error(format!(
        "the copies of nested subqueries or WITH queries have more than {limit} operators, which is the limit; \
         write a subquery that uses outer columns as a join, or store an inner query as a table or a materialized view"
    )).into())
}

fn map(
    plan: LogicalPlan,
    pass: &mut dyn FnMut(LogicalPlan) -> Result<LogicalPlan>,
    done: &mut HashMap<u64, Arc<SharedRows>>,
) -> Result<LogicalPlan> {
    let plan = replace_tables(plan, |rows, _| {
        if !done.contains_key(&rows.id) {
            let changed = map(rows.plan().clone(), pass, done)?;
            done.insert(rows.id, Arc::new(rows.with_plan(changed)));
        }
        Ok(done[&rows.id].clone())
    })?;
    pass(plan)
}

/// Gives the scans of shared queries tables that have not run, and notes the columns that they read.
fn note_scans(
    plan: LogicalPlan,
    open: &mut BTreeMap<u64, (Arc<SharedRows>, BTreeSet<usize>)>,
) -> Result<LogicalPlan> {
    replace_tables(plan, |rows, projection| {
        let new = || {
            (
                Arc::new(rows.with_plan(rows.plan().clone())),
                BTreeSet::new(),
            )
        };
        let (table, read) = open.entry(rows.id).or_insert_with(new);
        match projection {
            Some(columns) => read.extend(columns),
            None => read.extend(0..rows.plan().schema().fields().len()),
        }
        Ok(table.clone())
    })
}

fn replace_tables(
    plan: LogicalPlan,
    mut replace: impl FnMut(&SharedRows, Option<&[usize]>) -> Result<Arc<SharedRows>>,
) -> Result<LogicalPlan> {
    let found = plan.apply_with_subqueries(|node| Ok(stop_if(SharedRows::of(node).is_some())))?;
    if found != TreeNodeRecursion::Stop {
        return Ok(plan);
    }
    let replaced = plan.transform_up_with_subqueries(|node| {
        let (LogicalPlan::TableScan(scan), Some(rows)) = (&node, SharedRows::of(&node)) else {
            return Ok(Transformed::no(node));
        };
        let mut scan = scan.clone();
        scan.source = provider_as_source(replace(rows, scan.projection.as_deref())?);
        Ok(Transformed::yes(LogicalPlan::TableScan(scan)))
    });
    Ok(replaced?.data)
}
