//! The attempts of a query. Until its first row, a query that fails on several nodes runs again on
//! one, and a query that exceeds its memory runs again with the disk. All read the same offsets.

use crate::both::engine::{physical_plan, task_context};
use crate::both::query::Context;
use crate::worker::distributed::coordinator;
use crate::worker::memory_pool::{Policy, QueryPool};
use crate::worker::spill;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{DataFusionError, Result, resources_err};
use datafusion::execution::{SendableRecordBatchStream, SessionState};
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::physical_plan::execute_stream;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryFutureExt};
use millstream_sql_dialect::SharedRows;
use std::sync::Arc;
use std::time::Duration;

/// Longest wait for the tasks of a failed attempt to free their memory.
const FREE_TIME_MAX: Duration = Duration::from_secs(10);

/// Aggregates that keep all their values in memory.
const COLLECTING: [&str; 5] = [
    "array_agg",
    "string_agg",
    "percentile_cont",
    "percentile_disc",
    "mode",
];
/// The names of the operators that hold those values: the aggregate, and the sort for its ORDER BY.
const COLLECTORS: [&str; 2] = ["AggregateStream", "ExternalSorter"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    Anywhere,
    OneNode,
    WithDisk,
}

pub(crate) struct Attempts {
    pub(crate) state: SessionState,
    pub(crate) context: Arc<Context>,
    /// The plan before its optimization, which adds tables that keep the rows of one run.
    pub(crate) logical: LogicalPlan,
}

impl Attempts {
    pub(crate) async fn run(mut self) -> Result<SendableRecordBatchStream> {
        let limits = &self.context.limits;
        let mut attempt = Attempt::Anywhere;
        if limits.spill_bytes_max > 0 {
            if !only_collects(&self.logical) {
                self.set_policy(Policy::Cautious);
            }
            if limits.spills_at_once {
                attempt = Attempt::WithDisk;
            }
        }
        let rows = self.start(attempt).boxed().await?;
        let schema = rows.schema();
        let rows = self.first_row(attempt, rows).try_flatten_stream();
        Ok(Box::pin(RecordBatchStreamAdapter::new(schema, rows)))
    }

    async fn start(&mut self, attempt: Attempt) -> Result<SendableRecordBatchStream> {
        if attempt == Attempt::WithDisk {
            self.set_policy(Policy::Spilling);
            return spill::execute(&self.state, &self.context, &self.logical).await;
        }
        let (optimized, plan) =
            physical_plan(&mut self.state, &self.context, &self.logical).await?;
        if attempt == Attempt::OneNode {
            return execute_stream(plan, task_context(&self.state));
        }
        coordinator::execute(&self.state, &self.context, &optimized, plan)
            .boxed()
            .await
    }

    /// Returns all rows of the first attempt that has a row, or ends without an error.
    async fn first_row(
        mut self,
        mut attempt: Attempt,
        mut rows: SendableRecordBatchStream,
    ) -> Result<BoxStream<'static, Result<arrow::array::RecordBatch>>> {
        let before = self.context.counters.stats();
        loop {
            let error = match rows.next().await {
                None => return Ok(stream::empty().boxed()),
                Some(Err(error)) => error,
                Some(Ok(batch)) if batch.num_rows() == 0 => continue,
                Some(first) => {
                    if attempt != Attempt::WithDisk {
                        self.set_policy(Policy::Greedy);
                    }
                    return Ok(stream::iter([first]).chain(rows).boxed());
                }
            };
            attempt = self.after(attempt, error)?;
            drop(rows);
            let clock = &self.context.materialized.clock;
            let deadline = clock.elapsed() + FREE_TIME_MAX;
            while self.state.runtime_env().memory_pool.reserved() > 0 && clock.elapsed() < deadline
            {
                clock.sleep(Duration::from_millis(1)).await;
            }
            self.context.counters.set(before, &[]);
            rows = self.start(attempt).boxed().await?;
        }
    }

    /// Returns the attempt after a failed one, and tells the client about it.
    fn after(&self, failed: Attempt, error: DataFusionError) -> Result<Attempt> {
        let context = &self.context;
        if failed == Attempt::Anywhere && coordinator::runs_again_locally(&error) {
            let error = context.explain(error);
            let notice = format!("the query failed on several nodes and ran again on one: {error}");
            context.counters.notices.lock().push(notice);
            return Ok(Attempt::OneNode);
        }
        let is_memory = matches!(error.find_root(), DataFusionError::ResourcesExhausted(_));
        let is_collected = COLLECTORS.iter().any(|it| error.to_string().contains(it));
        if failed == Attempt::WithDisk
            || !is_memory
            || (is_collected && only_collects(&self.logical))
        {
            return Err(error);
        }
        if context.limits.spill_bytes_max == 0 {
            return if error.to_string().contains("DiskManager is disabled") {
                resources_err!("sql.spill.bytes is 0, so it can't use the disk")
            } else {
                Err(error)
            };
        }
        context.counters.notices.lock().push(format!(
            "the query was too large for its {} bytes of memory and ran again with the disk; raise sql.memory.bytes to make it faster",
            context.limits.memory_bytes_max
        ));
        Ok(Attempt::WithDisk)
    }

    fn set_policy(&self, policy: Policy) {
        if let Some(pool) = self
            .state
            .runtime_env()
            .memory_pool
            .downcast_ref::<QueryPool>()
        {
            *pool.policy.lock() = policy;
        }
    }
}

/// Returns whether a plan keeps rows only to collect all of them in one group. The disk cannot help it.
fn only_collects(plan: &LogicalPlan) -> bool {
    use LogicalPlan as P;
    let collects = |call: &Expr| {
        matches!(call.clone().unalias(), Expr::AggregateFunction(call)
            if COLLECTING.contains(&call.func.name()) && !call.params.distinct && call.params.filter.is_none())
    };
    let mut has_aggregate = false;
    let visited = plan.apply_with_subqueries(|node| {
        Ok(match node {
            P::Aggregate(it) if it.group_expr.is_empty() && it.aggr_expr.iter().all(collects) => {
                has_aggregate = true;
                TreeNodeRecursion::Continue
            }
            P::TableScan(_) if SharedRows::of(node).is_none() => TreeNodeRecursion::Continue,
            P::EmptyRelation(_)
            | P::Projection(_)
            | P::Filter(_)
            | P::SubqueryAlias(_)
            | P::Unnest(_)
            | P::Union(_) => TreeNodeRecursion::Continue,
            _ => TreeNodeRecursion::Stop,
        })
    });
    has_aggregate && matches!(visited, Ok(TreeNodeRecursion::Continue))
}
