//! A *short run* of a kept plan stays on the thread that serves the link, and answers with one
//! message. That saves a small statement most of its changes of thread.
//!
//! It sends nothing before it has all rows. So after anything unusual, such as a large result, a long
//! wait or an answer that only the node has, the statement starts again on the compute threads.

use super::{KeptPlan, Shape};
use crate::both::limits::RESULT_BYTES_MAX;
use crate::both::query::Context;
use crate::both::text_size::text_bytes;
use crate::worker::proxy::Proxy;
use crate::{Request, Session};
use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use futures::TryStreamExt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const TIME_MAX: Duration = Duration::from_millis(20);
/// Number of runs of a plan that start on the compute threads after one that was not short.
const SKIPPED_RUNS: u32 = 16;

/// Refuses the lookups that would block, until it is dropped.
struct WithoutBlocking<'a>(&'a Proxy);

/// Returns all rows of a query with their context, or `None` if it needs the compute threads.
pub(crate) async fn run(
    session: &Session,
    request: &Request,
) -> Option<(RecordBatch, Arc<Context>)> {
    let proxy = session.engine.proxy()?;
    let shape = Shape::of(request)?;
    let plan = proxy.known_catalog()?.plans.find(&shape)?;
    let skips = &plan.skipped_short_runs;
    if let Some(left) = skips.load(Ordering::Relaxed).checked_sub(1) {
        skips.store(left, Ordering::Relaxed);
        return None;
    }
    *proxy.has_missed.lock() = Some(false);
    let _restored = WithoutBlocking(proxy);
    let now_ms = (*proxy.query_time_ms.lock())?;
    let context = session.context_in(request.semantics(), request);
    let rows = tokio::select! {
        biased;
        rows = collect(&plan, request, (&shape, now_ms), &context) => rows,
        () = session.engine.runtime().clock.sleep(TIME_MAX) => None,
    };
    // The compute threads get the answer, and the worker keeps most kinds for the next run.
    if *proxy.has_missed.lock() != Some(false) {
        return None;
    }
    if rows.is_none() {
        skips.store(SKIPPED_RUNS, Ordering::Relaxed);
    }
    context.counters.note_kept_plan();
    Some((rows?, context))
}

async fn collect(
    plan: &KeptPlan,
    request: &Request,
    values: (&Shape, i64),
    context: &Arc<Context>,
) -> Option<RecordBatch> {
    let mut rows = plan.start(request, values, context).await.ok()?;
    let mut batches = Vec::new();
    let mut free_bytes = RESULT_BYTES_MAX.min(context.limits.memory_bytes_max / 8);
    while let Some(batch) = rows.try_next().await.ok()? {
        free_bytes = free_bytes.checked_sub(text_bytes(&batch))?;
        batches.push(batch);
    }
    concat_batches(&plan.schema, &batches).ok()
}

impl Drop for WithoutBlocking<'_> {
    fn drop(&mut self) {
        *self.0.has_missed.lock() = None;
    }
}
