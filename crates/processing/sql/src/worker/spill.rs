//! The attempt of a query that uses the disk. DataFusion's sorts, groups and sort-merge joins write
//! the rows that exceed their share of the memory to *spill files*.

pub(crate) mod files;
pub(crate) mod plan;
pub(crate) mod window;

use crate::both::calls::message::Message;
use crate::both::engine::physical_plan;
use crate::both::query::Context;
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::disk_manager::DiskManagerBuilder;
use datafusion::execution::runtime_env::RuntimeEnvBuilder;
use datafusion::execution::{SendableRecordBatchStream, SessionState, SessionStateBuilder};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::execute_stream;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::TryStreamExt;
use millstream_sql_dialect::copy_shared;
use std::sync::Arc;

/// Number of files in one merge, which keeps four batches of each in memory.
const MERGED_FILES_MAX: usize = 4;
/// A batch has one row for this much of the query's memory, so that several merges fit.
pub(crate) const BYTES_PER_BATCH_ROW: usize = 128 << 10;

/// Plans a query for the disk, and starts it.
pub(crate) async fn execute(
    state: &SessionState,
    context: &Arc<Context>,
    logical: &LogicalPlan,
) -> Result<SendableRecordBatchStream> {
    if let Some(node) = context.materialized.node.get() {
        node.link.call("spill", Message::default()).await?;
    }
    let files = files::SpillFiles::new(context.limits.clone());
    let disk = DiskManagerBuilder::default()
        .with_temp_file_factory(Arc::new(files.clone()))
        .with_max_spill_merge_fan_in(MERGED_FILES_MAX);
    let env = RuntimeEnvBuilder::new()
        .with_memory_pool(state.runtime_env().memory_pool.clone())
        .with_disk_manager_builder(disk)
        .build_arc()?;
    let mut rules = state.physical_optimizers().to_vec();
    rules.insert(0, Arc::new(plan::SpillingPlan));
    let mut state = SessionStateBuilder::new_from_existing(state.clone())
        .with_runtime_env(env)
        .with_physical_optimizer_rules(rules)
        .build();
    let options = &mut state.config_mut().options_mut().execution;
    options.target_partitions = 1;
    // The pool already keeps half of the memory for merges and scans.
    options.sort_spill_reservation_bytes = 0;
    // A sort that joins its batches can grow at a moment when it cannot spill.
    options.sort_in_place_threshold_bytes = 0;
    // The rows of a shared query must fit into memory, and those of its copies need not.
    let logical = copy_shared(logical.clone()).unwrap_or_else(|_| logical.clone());
    let (_, plan) = physical_plan(&mut state, context, &logical).await?;
    let schema = plan.schema();
    let rows = execute_stream(plan, crate::both::engine::task_context(&state))?
        .map_err(move |error| files.failure().map_or(error, DataFusionError::from));
    Ok(Box::pin(RecordBatchStreamAdapter::new(schema, rows)))
}
