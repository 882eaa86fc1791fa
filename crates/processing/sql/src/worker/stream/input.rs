//! Finds the *input* of a stream, whose records cause its results. If that is a table, the stream
//! reads its changes. It looks up the current rows of the other tables.

use crate::both::topic::latest::LatestTable;
use crate::both::topic::table::TopicTable;
use crate::both::view::table::ViewTable;
use datafusion::catalog::TableProvider;
use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::datasource::{provider_as_source, source_as_provider};
use datafusion::logical_expr::{JoinType, LogicalPlan};
use millstream_schema::FormerValues;
use millstream_schema::layout::Layout;
use millstream_sql_dialect::{LATEST_SUFFIX, apply_with_shared, copy_shared};
use std::any::Any;
use std::sync::Arc;

/// Lets a stream read the changes of its input. Each part of a union has an input of its own, and
/// so has each side of an `ASOF JOIN`.
pub(super) fn read_changes(plan: LogicalPlan, has_lateness: bool) -> Result<LogicalPlan> {
    if !has_node(&plan, |node| changes_of(node).is_some()) {
        return Ok(plan);
    }
    // One reader of a shared query can be the input, and another a lookup.
    with_changes(copy_shared(plan)?, has_lateness)
}

/// Returns whether a plan, a subquery or a shared query has such a node.
pub(super) fn has_node(plan: &LogicalPlan, matches: impl Fn(&LogicalPlan) -> bool) -> bool {
    let mut is_found = false;
    // The closure returns no errors, so the traversal cannot fail.
    let _ = apply_with_shared(plan, |node| {
        is_found |= matches(node);
        Ok(TreeNodeRecursion::Continue)
    });
    is_found
}

fn with_changes(mut plan: LogicalPlan, has_lateness: bool) -> Result<LogicalPlan> {
    if let Some(table) = changes_of(&plan)
        && let LogicalPlan::TableScan(scan) = &mut plan
    {
        scan.source = provider_as_source(Arc::new(table));
        return Ok(plan);
    }
    let side = input_side(&plan, has_lateness);
    let mut index = 0;
    let changed = plan.map_children(|child| {
        index += 1;
        if side.is_some_and(|side| side + 1 != index) {
            return Ok(Transformed::no(child));
        }
        with_changes(child, has_lateness).map(Transformed::yes)
    });
    Ok(changed?.data)
}

/// Returns the side of a join that has the input: the first one with events or with a table's name.
/// Only a stream with a lateness can join two inputs, so without one a topic of events goes first.
fn input_side(plan: &LogicalPlan, has_lateness: bool) -> Option<usize> {
    let LogicalPlan::Join(join) = plan else {
        return None;
    };
    if join.join_type == JoinType::Right {
        return Some(1);
    }
    let first = |is_input: fn(&LogicalPlan) -> bool| {
        let mut sides = [&join.left, &join.right].into_iter();
        sides.position(|side| side.exists(|node| Ok(is_input(node))).unwrap_or(false))
    };
    let of_events = if has_lateness {
        None
    } else {
        first(has_events)
    };
    let side = of_events.or_else(|| first(|node| has_events(node) || changes_of(node).is_some()));
    Some(side.unwrap_or(0))
}

fn provider(node: &LogicalPlan) -> Option<(Arc<dyn TableProvider>, &str)> {
    let LogicalPlan::TableScan(scan) = node else {
        return None;
    };
    Some((
        source_as_provider(&scan.source).ok()?,
        scan.table_name.table(),
    ))
}

fn has_events(node: &LogicalPlan) -> bool {
    provider(node).is_some_and(|(provider, _)| {
        let provider: &dyn Any = provider.as_ref();
        let view = provider.downcast_ref::<ViewTable>();
        provider.is::<TopicTable>() || view.is_some_and(|view| !view.has_key())
    })
}

/// Returns the changes of the table that a scan names without `latest()`.
fn changes_of(node: &LogicalPlan) -> Option<TopicTable> {
    let (provider, _) = provider(node).filter(|(_, name)| !name.ends_with(LATEST_SUFFIX))?;
    let provider: &dyn Any = provider.as_ref();
    let table = &provider.downcast_ref::<LatestTable>()?.table;
    let mut layout = Layout::clone(&table.layout);
    // No later record replaces a value of a former type in a result.
    layout.former_values = layout.former_values.and(Some(FormerValues::RefuseSelected));
    Some(TopicTable {
        layout: Arc::new(layout),
        ..table.clone()
    })
}
