//! Small batches for plans that read a topic from its ends, such as
//! `ORDER BY _offset DESC LIMIT 5`. Operators buffer a whole batch, so small ones reach the
//! operator that stops the scan sooner.

use super::exec::TopicExec;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::error::DataFusionError;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::FilterExec;
use std::sync::Arc;

/// Batch size of a plan that reads a topic from its ends. Operators buffer this many rows, so a
/// small size lets rows reach the operator that stops the scan sooner.
pub(crate) const TWO_ENDED_BATCH_ROWS: usize = 32;

/// Returns whether a scan in `plan` reads a topic from its ends.
pub(crate) fn is_two_ended(plan: &Arc<dyn ExecutionPlan>) -> Result<bool, DataFusionError> {
    plan.exists(|node| {
        Ok(node
            .downcast_ref::<TopicExec>()
            .is_some_and(TopicExec::is_two_ended))
    })
}

/// Sets the batch size of the filters, which have taken it from the session when they were planned.
pub(crate) fn shrink_filters(
    plan: Arc<dyn ExecutionPlan>,
    rows: usize,
) -> Result<Arc<dyn ExecutionPlan>, DataFusionError> {
    let shrunk = plan.transform_up(|node| {
        let Some(filter) = node.downcast_ref::<FilterExec>() else {
            return Ok(Transformed::no(node));
        };
        let filter: Arc<dyn ExecutionPlan> = Arc::new(filter.with_batch_size(rows)?);
        Ok(Transformed::yes(filter))
    })?;
    Ok(shrunk.data)
}
