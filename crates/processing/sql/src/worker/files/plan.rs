//! Decisions that need the whole plan of a query: which topics it reads from their Iceberg tables,
//! whether it must keep the order of rows, and whether to tell the user that a table would be
//! faster.

use super::exec::FileExec;
use super::lake_table::LakeTable;
use super::prune::Filter;
use super::url_table::UrlTable;
use crate::both::query::Context;
use crate::both::topic::table::TopicTable;
use crate::worker::topic::exec::TopicExec;
use crate::worker::topic::optimizer_rules::KeepSorts;
use arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result};
use datafusion::datasource::{provider_as_source, source_as_provider};
use datafusion::execution::{SessionState, SessionStateBuilder};
use datafusion::logical_expr::{
    Expr, LogicalPlan, LogicalPlanBuilder, TableProviderFilterPushDown, col,
};
use datafusion::physical_plan::ExecutionPlan;
use millstream_schema::layout::{OFFSET, Rows};
use millstream_sql_dialect::{apply_with_shared, copy_shared, map_with_shared};
use millstream_task::TopicView;
use millstream_types::TopicConfig;
use std::any::Any;
use std::collections::HashMap;
use std::sync::Arc;

/// Files whose rows are larger are read in the small batches of topics.
const NARROW_ROW_BYTES_MAX: usize = 1 << 10;
/// A query that reads this many records of a topic from the log gets a notice.
const NOTICE_RECORDS_MIN: u64 = 1_000_000;

/// Lets the topics with `lake.enable` read their tables. Only queries do this, so streams, views
/// and `latest` read the log.
pub(crate) fn with_tables(plan: LogicalPlan) -> Result<LogicalPlan> {
    let mut tables: HashMap<_, Arc<dyn TableProvider>> = HashMap::new();
    let mut change = |mut node: LogicalPlan| {
        if let LogicalPlan::TableScan(scan) = &mut node {
            let provider = source_as_provider(&scan.source)?;
            let provider: &dyn Any = provider.as_ref();
            if let Some(table) = provider.downcast_ref::<TopicTable>()
                && (table.layout.rows == Rows::Quarantined || !table.layout.has_added_value())
                && !table.layout.has_operation()
                && table.context.log.as_of.is_none()
                && !table.context.log.is_uncommitted(table.topic.id)
                && has_table(&table.topic).is_some_and(|is_on| is_on || is_kept_quarantine(table))
            {
                let key = (table.topic.id, table.layout.schema.clone());
                let is_history = table.layout.rows == Rows::Quarantined;
                let new = || Arc::new(LakeTable::new(table.clone(), is_history)) as _;
                scan.source = provider_as_source(tables.entry(key).or_insert_with(new).clone());
                return Ok(Transformed::yes(node));
            }
        }
        Ok(Transformed::no(node))
    };
    map_with_shared(plan, |plan| {
        Ok(plan.transform_up_with_subqueries(&mut change)?.data)
    })
}

/// Returns whether a plan passes on the rows of files one by one. It then needs a single stream to
/// keep the order of each partition, which a copy into another topic relies on.
pub(crate) fn keeps_order(plan: &LogicalPlan) -> Result<bool> {
    let mut has_files = false;
    apply_with_shared(plan, |node| {
        if let LogicalPlan::TableScan(scan) = node {
            let provider = source_as_provider(&scan.source)?;
            let provider: &dyn Any = provider.as_ref();
            has_files |= provider.is::<LakeTable>() || provider.is::<UrlTable>();
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(has_files && !combines_rows(plan)?)
}

/// Sorts the rows of partitioned tables for a copy into another topic, where the last record of a
/// key must stay the last. Other queries do not pay for that.
pub(crate) async fn in_log_order(
    state: &mut SessionState,
    plan: LogicalPlan,
) -> Result<LogicalPlan> {
    // The sorts below need to see each scan.
    let plan = if combines_rows(&plan)? {
        plan
    } else {
        copy_shared(plan)?
    };
    if plan.exists(|node| Ok(is_combining(node)))? {
        return Ok(plan);
    }
    let table_of = |node: &LogicalPlan| {
        let LogicalPlan::TableScan(scan) = node else {
            return None;
        };
        let provider: Arc<dyn Any + Send + Sync> = source_as_provider(&scan.source).ok()?;
        provider.downcast::<LakeTable>().ok()
    };
    let mut tables = Vec::new();
    plan.apply(|node| {
        tables.extend(table_of(node));
        Ok(TreeNodeRecursion::Continue)
    })?;
    let mut is_ordered = true;
    for table in tables {
        // The scan reports an error.
        if let Ok(Some(open)) = table.open().await {
            is_ordered &= open.snapshot.is_ordered;
        }
    }
    if is_ordered {
        return Ok(plan);
    }
    let mut rules = state.physical_optimizers().to_vec();
    rules.insert(0, Arc::new(KeepSorts));
    *state = SessionStateBuilder::new_from_existing(state.clone())
        .with_physical_optimizer_rules(rules)
        .build();
    state.config_mut().options_mut().execution.target_partitions = 1;
    let sorted = plan.transform_up(|node| {
        if table_of(&node).is_none() {
            return Ok(Transformed::no(node));
        }
        let sorted = LogicalPlanBuilder::from(node).sort_by([col(OFFSET)])?;
        sorted.build().map(Transformed::yes)
    });
    Ok(sorted?.data)
}

/// Returns whether a plan reads rows that can be large.
pub(crate) fn has_wide_rows(plan: &Arc<dyn ExecutionPlan>) -> Result<bool> {
    plan.exists(|node| {
        let files = node.downcast_ref::<FileExec>();
        let is_wide = |exec: &FileExec| exec.estimate.row_bytes > NARROW_ROW_BYTES_MAX;
        Ok(node.is::<TopicExec>() || files.is_some_and(is_wide))
    })
}

/// Returns a notice for each topic that the query would read much faster from a table.
pub(crate) fn notices(
    context: &Context,
    logical: &LogicalPlan,
    physical: &Arc<dyn ExecutionPlan>,
) -> Result<Vec<String>> {
    let mut records: HashMap<String, u64> = HashMap::new();
    physical.apply(|node| {
        let topic = node.downcast_ref::<TopicExec>();
        let topic = topic.filter(|exec| !exec.is_two_ended());
        let scans = topic.map(|exec| &exec.scans);
        let scans = scans.or_else(|| Some(&node.downcast_ref::<FileExec>()?.log));
        let scans = scans.map_or(&[][..], Vec::as_slice);
        if let Some(first) = scans.first().filter(|one| one.layout.rows == Rows::Valid) {
            let count = records.entry(first.layout.topic.clone()).or_default();
            *count = scans
                .iter()
                .map(|one| one.records_max())
                .sum::<u64>()
                .max(*count);
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    records.retain(|_, count| *count >= NOTICE_RECORDS_MIN);
    // Other plans usually end at a limit, or spend their time on the rows of the result.
    if records.is_empty() || !combines_rows(logical)? {
        return Ok(Vec::new());
    }
    let notice = |(topic, count): (String, u64)| {
        let advice = if has_table(&context.log.topic(&topic)?)? {
            format!(
                "its table lacks them or has other rows for them: `millstream lake status {topic}` has the cause and the remedy"
            )
        } else {
            format!(
                "a copy as Parquet is much faster: `millstream topic alter {topic} --config lake.enable=true`"
            )
        };
        Some(format!(
            "the query reads {count} records of {topic:?} from the log; {advice}"
        ))
    };
    Ok(records.into_iter().filter_map(notice).collect())
}

/// Offers every condition to the scan that it can plan by itself.
pub(crate) fn pushdown(filter: &Expr) -> Result<TableProviderFilterPushDown> {
    let has_subquery = filter.exists(|part| {
        Ok(matches!(
            part,
            Expr::ScalarSubquery(_)
                | Expr::InSubquery(_)
                | Expr::Exists(_)
                | Expr::OuterReferenceColumn(..)
        ))
    })?;
    Ok(if has_subquery {
        TableProviderFilterPushDown::Unsupported
    } else {
        TableProviderFilterPushDown::Inexact
    })
}

/// Plans the conditions of a scan. They only save work, and the filter above reports their errors.
pub(crate) fn physical_filters(
    state: &dyn Session,
    columns: &SchemaRef,
    filters: &[Expr],
) -> Result<Vec<Filter>> {
    let columns = DFSchema::try_from(columns.clone())?;
    let plan = |filter: &Expr| state.create_physical_expr(filter.clone(), &columns).ok();
    Ok(filters.iter().filter_map(plan).collect())
}

/// Returns whether queries of a topic use a table, or `None` if they cannot.
fn has_table(topic: &TopicView) -> Option<bool> {
    let config = TopicConfig::parse(&topic.configs).ok()?;
    (!config.compact).then_some(config.lake_enable)
}

/// Returns whether this is the quarantine of a topic whose table was switched off, and stays.
fn is_kept_quarantine(table: &TopicTable) -> bool {
    table.layout.rows == Rows::Quarantined
        && table
            .topic
            .configs
            .contains_key(millstream_types::LAKE_ENABLE)
}

fn combines_rows(plan: &LogicalPlan) -> Result<bool> {
    let mut found = false;
    apply_with_shared(plan, |node| {
        found |= is_combining(node);
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(found)
}

const fn is_combining(node: &LogicalPlan) -> bool {
    use LogicalPlan as P;
    matches!(
        node,
        P::Aggregate(_) | P::Distinct(_) | P::Join(_) | P::Sort(_) | P::Window(_)
    )
}
