//! Window functions that need the end of their partition, such as `sum(x) OVER (PARTITION BY k)`.
//! DataFusion's operator keeps its whole sorted input in memory, and this form only the open
//! partition.

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use datafusion::common::Result;
use datafusion::common::utils::evaluate_partition_ranges;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::windows::WindowAggExec;
use futures::{StreamExt, stream};
use std::sync::Arc;

pub(super) fn execute(
    window: &WindowAggExec,
    partition: usize,
    task: Arc<TaskContext>,
) -> Result<SendableRecordBatchStream> {
    let input = window.input().execute(partition, task)?;
    let keys = window.partition_by_sort_keys()?;
    let schema = window.schema();
    let window = window.clone();
    let mut waiting: Vec<RecordBatch> = Vec::new();
    let step = move |next: Option<Result<RecordBatch>>| -> Result<RecordBatch> {
        let is_end = next.is_none();
        waiting.extend(next.transpose()?);
        // The rows of an open partition are copied again only after they have doubled.
        let count: usize = waiting.iter().map(RecordBatch::num_rows).sum();
        if count == 0 || (!is_end && count < 2 * waiting[0].num_rows()) {
            return Ok(RecordBatch::new_empty(window.schema()));
        }
        let rows = concat_batches(&window.input().schema(), &std::mem::take(&mut waiting))?;
        let keys = keys.iter().map(|key| key.evaluate_to_sort_column(&rows));
        let ranges = evaluate_partition_ranges(count, &keys.collect::<Result<Vec<_>>>()?)?;
        let mut complete =
            Vec::from_iter(ranges.iter().map(|one| rows.slice(one.start, one.len())));
        waiting.extend(complete.pop_if(|_| !is_end));
        for part in &mut complete {
            let mut columns = part.columns().to_vec();
            for function in window.window_expr() {
                columns.push(function.evaluate(part)?);
            }
            *part = RecordBatch::try_new(window.schema(), columns)?;
        }
        Ok(concat_batches(&window.schema(), &complete)?)
    };
    let rows = input.map(Some).chain(stream::iter([None])).map(step);
    Ok(Box::pin(RecordBatchStreamAdapter::new(schema, rows)))
}
