//! Wrappers for operators that DataFusion can't cancel, or whose memory it does not count.
//!
//! Tokio can only abort a task that yields, and DataFusion's operators yield when they read input.
//! A join can produce billions of rows from a small input within one poll. The wrapper checks for
//! cancellation at every batch that such an operator produces.

use crate::topic::exec::TopicExec;
use arrow::array::{Array, ArrayRef, AsArray};
use arrow::record_batch::RecordBatch;
use datafusion::common::internal_err;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::error::DataFusionError;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::coop::make_cooperative;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::{
    CrossJoinExec, HashJoinExec, NestedLoopJoinExec, PiecewiseMergeJoinExec, SortMergeJoinExec,
};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::unnest::UnnestExec;
use datafusion::physical_plan::windows::WindowAggExec;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures::StreamExt;
use millstream_sql_dialect::{QueryBudget, array_bytes};
use std::fmt;
use std::sync::Arc;

/// Batch size of a plan that reads a topic from its ends. Operators buffer this many rows, so a
/// small size lets rows reach the operator that stops the scan sooner.
pub(crate) const TWO_ENDED_BATCH_ROWS: usize = 32;

/// Operator that passes on the rows of `inner`.
#[derive(Debug)]
struct Guarded {
    inner: Arc<dyn ExecutionPlan>,
    rows: RowUse,
}

/// Use of the rows by the parent operator.
#[derive(Debug, Clone)]
enum RowUse {
    /// The parent processes one batch at a time.
    Passed,
    /// The parent buffers all rows without reserving memory.
    Kept,
    /// The parent copies each row for every item of the lists in these columns, in one batch.
    Unnested(Vec<usize>),
}

/// Returns whether a scan in `plan` reads a topic from its ends.
pub(crate) fn is_two_ended(plan: &Arc<dyn ExecutionPlan>) -> Result<bool, DataFusionError> {
    plan.exists(|node| {
        Ok(node
            .downcast_ref::<TopicExec>()
            .is_some_and(TopicExec::is_two_ended))
    })
}

/// Wraps the operators of `plan` that need it.
pub(crate) fn guard_operators(
    plan: Arc<dyn ExecutionPlan>,
) -> Result<Arc<dyn ExecutionPlan>, DataFusionError> {
    let wrap = |inner, rows| Arc::new(Guarded { inner, rows }) as Arc<dyn ExecutionPlan>;
    let is_two_ended = is_two_ended(&plan)?;
    let guarded = plan.transform_up(|node| {
        if let Some(filter) = node.downcast_ref::<FilterExec>().filter(|_| is_two_ended) {
            return Ok(Transformed::yes(
                Arc::new(filter.with_batch_size(TWO_ENDED_BATCH_ROWS)?) as Arc<dyn ExecutionPlan>,
            ));
        }
        if let Some(unnest) = node.downcast_ref::<UnnestExec>() {
            let lists = unnest
                .list_column_indices()
                .iter()
                .map(|list| list.index_in_input_schema)
                .collect();
            let input = wrap(unnest.input().clone(), RowUse::Unnested(lists));
            return Ok(Transformed::yes(wrap(
                replace_children_if_necessary(node, vec![input])?,
                RowUse::Passed,
            )));
        }
        if let Some(window) = node.downcast_ref::<WindowAggExec>() {
            let input = wrap(window.input().clone(), RowUse::Kept);
            return Ok(Transformed::yes(replace_children_if_necessary(
                node,
                vec![input],
            )?));
        }
        let makes_rows = node.children().is_empty()
            || node.is::<CrossJoinExec>()
            || node.is::<HashJoinExec>()
            || node.is::<NestedLoopJoinExec>()
            || node.is::<PiecewiseMergeJoinExec>()
            || node.is::<SortMergeJoinExec>();
        Ok(if makes_rows {
            Transformed::yes(wrap(node, RowUse::Passed))
        } else {
            Transformed::no(node)
        })
    })?;
    Ok(guarded.data)
}

impl RowUse {
    fn check(
        &self,
        batch: &RecordBatch,
        reservation: &MemoryReservation,
    ) -> Result<(), DataFusionError> {
        match self {
            Self::Passed => Ok(()),
            Self::Kept => reservation.try_grow(batch.get_array_memory_size()),
            Self::Unnested(lists) => check_copies(batch, lists),
        }
    }
}

/// Fails if the copies of one row would exceed the maximum size of a value.
fn check_copies(batch: &RecordBatch, lists: &[usize]) -> Result<(), DataFusionError> {
    let Some(budget) = QueryBudget::current() else {
        return Ok(());
    };
    let others = batch
        .columns()
        .iter()
        .enumerate()
        .filter(|(index, _)| !lists.contains(index));
    let others: Vec<&ArrayRef> = others.map(|(_, column)| column).collect();
    let width = |from, rows| {
        others
            .iter()
            .map(|column| array_bytes(&column.slice(from, rows)))
            .sum::<usize>()
    };
    let fits = |bytes: usize, items: usize| bytes.saturating_mul(items) <= budget.value_bytes_max();
    for list in lists
        .iter()
        .filter_map(|index| batch.column(*index).as_list_opt::<i32>())
    {
        let lengths = || list.offsets().lengths();
        if fits(width(0, batch.num_rows()), lengths().max().unwrap_or(0)) {
            continue;
        }
        if let Some((row, items)) = lengths()
            .enumerate()
            .find(|(row, items)| !fits(width(*row, 1), *items))
        {
            let reason = format!(
                "unnest would copy a row of {} bytes for each of {items} items",
                width(row, 1)
            );
            return Err(DataFusionError::ResourcesExhausted(reason));
        }
    }
    Ok(())
}

impl DisplayAs for Guarded {
    fn fmt_as(&self, _kind: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Guarded: {:?}", self.rows)
    }
}

impl ExecutionPlan for Guarded {
    fn name(&self) -> &'static str {
        "Guarded"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.inner.properties()
    }

    fn maintains_input_order(&self) -> Vec<bool> {
        vec![true]
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.inner]
    }

    fn with_new_children(
        self: Arc<Self>,
        mut children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>, DataFusionError> {
        match (children.pop(), children.is_empty()) {
            (Some(inner), true) => Ok(Arc::new(Self {
                inner,
                rows: self.rows.clone(),
            })),
            _ => internal_err!("a guard is around one operator"),
        }
    }

    fn apply_expressions(
        &self,
        _visit: &mut dyn FnMut(
            &Arc<dyn PhysicalExpr>,
        ) -> Result<TreeNodeRecursion, DataFusionError>,
    ) -> Result<TreeNodeRecursion, DataFusionError> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream, DataFusionError> {
        let reservation = MemoryConsumer::new("rows of a window").register(context.memory_pool());
        let input = self.inner.execute(partition, context)?;
        let schema = input.schema();
        let row_use = self.rows.clone();
        let rows = input.map(move |batch| {
            QueryBudget::check_current()?;
            let batch = batch?;
            row_use.check(&batch, &reservation)?;
            Ok(batch)
        });
        Ok(make_cooperative(Box::pin(RecordBatchStreamAdapter::new(
            schema, rows,
        ))))
    }
}
