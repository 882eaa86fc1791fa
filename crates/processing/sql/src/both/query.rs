//! A running query: a stream of rows with time and memory limits, computed on dedicated threads.

use crate::both::admission::Permit;
use crate::both::counters::{Counters, LeftOut, Stats};
use crate::both::files::Files;
use crate::both::index::waiter::Waiter;
use crate::both::key_lookup::PlannedLookup;
use crate::both::limits::{BUFFERED_BATCHES_MAX, RESULT_BYTES_MAX};
use crate::both::log::Log;
use crate::both::user_function::FunctionScope;
use crate::both::view::stored::MaterializedViews;
use crate::node::files::open::Stores;
use crate::{Error, Limits, SystemTables};
use arrow::datatypes::SchemaRef;
use arrow::record_batch::RecordBatch;
use datafusion::error::DataFusionError;
use datafusion::execution::SendableRecordBatchStream;
use futures::future::{BoxFuture, FutureExt, select};
use futures::{Stream, StreamExt};
use millstream_runtime::Compute;
use millstream_schema::SchemaLookup;
use millstream_sql_dialect::{ErrorContext, QueryBudget, array_bytes, explain_error, unsupported};
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::task::{self, Poll};
use tokio::sync::mpsc;

/// State and services of one query.
pub(crate) struct Context {
    pub(crate) log: Log,
    pub(crate) files: Arc<dyn Files>,
    pub(crate) stores: Arc<Stores>,
    pub(crate) schemas: Arc<dyn SchemaLookup>,
    pub(crate) system: Arc<dyn SystemTables>,
    pub(crate) materialized: Arc<MaterializedViews>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) functions: FunctionScope,
    pub(crate) semantics: millstream_sql_dialect::Semantics,
    pub(crate) bindings: crate::both::view::bindings::Bindings,
    /// Set by the planner if the query is a key lookup that the node has asked for.
    pub(crate) lookup: parking_lot::Mutex<Option<PlannedLookup>>,
    pub(crate) limits: Limits,
    /// Set once the query is admitted.
    pub(crate) permit: OnceLock<Weak<Permit>>,
    pub(crate) waiter: Arc<Waiter>,
}

impl std::fmt::Debug for Context {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Context")
    }
}

impl Context {
    /// Fixes the end offsets of the named tables, so that the query sees whole transactions.
    pub(crate) async fn fix_offsets(&self) -> Result<(), Error> {
        if self.log.seen.is_some() && self.log.as_of.is_none() {
            return Ok(());
        }
        let views = &self.materialized;
        if !self.bindings.is_continuous.load(Ordering::Relaxed) {
            self.log.require_not_replaced()?;
        }
        Box::pin(self.await_past()).await;
        self.log.end_between_transactions(views).await?;
        let time_max = self.limits.time_max;
        self.log
            .end_between_commits(views.clock.clone(), time_max)
            .await?;
        // The future of a view's health is large, and most queries do not need it.
        Box::pin(self.pin_bounds()).await
    }

    /// Refuses a table that has no stream of changes.
    pub(crate) fn refuse_if_continuous(&self, table: &str, instead: &str) -> Result<(), Error> {
        if !self.bindings.is_continuous.load(Ordering::Relaxed) {
            return Ok(());
        }
        let what = format!("{table} in a stream or materialized view");
        Err(unsupported(&what, instead))
    }

    /// Converts an error of DataFusion.
    pub(crate) fn explain(&self, error: DataFusionError) -> Error {
        explain_error(
            error,
            &ErrorContext {
                tables: &|| self.table_names(),
                memory_bytes_max: self.limits.memory_bytes_max,
            },
        )
    }
}

/// Dedicated threads of one query. Dropping them cancels the query; a thread that is busy ends
/// after its current batch.
pub(crate) struct Threads {
    compute: Compute,
    budget: Arc<QueryBudget>,
}

impl Threads {
    pub(crate) fn new(shared: &Compute, count: usize, memory_bytes_max: usize) -> Self {
        let budget = Arc::new(QueryBudget::new(memory_bytes_max));
        let thread_budget = budget.clone();
        Self {
            compute: shared.dedicated("query", count, move || thread_budget.clone().enter()),
            budget,
        }
    }

    /// Runs `part` on the threads of the query.
    pub(crate) fn run<F>(
        &self,
        part: F,
    ) -> impl Future<Output = Result<F::Output, Error>> + Send + use<F>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        let compute = self.compute.clone();
        async move {
            compute.run(part).await.map_err(|error| Error::Aborted {
                reason: error.to_string(),
            })
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.budget.cancel();
    }
}

/// Rows of a query. Dropping the stream cancels the query.
pub struct QueryStream {
    schema: SchemaRef,
    pub(crate) context: Arc<Context>,
    batches: mpsc::Receiver<Result<RecordBatch, Error>>,
    /// Moves batches from the plan to this stream; `None` after its end.
    pump: Option<BoxFuture<'static, Result<(), Error>>>,
    /// Returns the error that ends the query early.
    interruption: BoxFuture<'static, Error>,
    is_finished: bool,
    threads: Threads,
    permit: Arc<Permit>,
}

impl QueryStream {
    /// `is_relayed` is set if a worker computes the rows.
    pub(crate) fn new(
        (threads, is_relayed): (Threads, bool),
        context: Arc<Context>,
        plan: SendableRecordBatchStream,
        interruption: BoxFuture<'static, Error>,
        permit: Arc<Permit>,
    ) -> Self {
        let (sender, batches) = mpsc::channel(BUFFERED_BATCHES_MAX);
        let schema = plan.schema();
        let waiter = context.waiter.clone();
        let mut pump = pump(
            plan,
            sender,
            context.clone(),
            threads.budget.value_bytes_max(),
        )
        .map(move |()| {
            waiter.end_scans();
            Ok(())
        })
        .boxed();
        // A small result has arrived whole, and needs no task.
        let is_done = is_relayed && (&mut pump).now_or_never().is_some();
        // The eviction runs on the threads of the query, so that it frees the memory of the plan
        // even if the client never polls again.
        let pump = (!is_done).then(|| {
            let first = select(permit.evicted().map(Err).boxed(), pump);
            let pump = first.map(|first| first.factor_first().0);
            threads.run(pump).map(Result::flatten).boxed()
        });
        permit.set_idle(true);
        Self {
            schema,
            context,
            batches,
            pump,
            interruption,
            is_finished: false,
            threads,
            permit,
        }
    }

    #[must_use]
    pub fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    /// Statistics so far; final once the stream has ended.
    #[must_use]
    pub fn stats(&self) -> Stats {
        self.context.counters.stats()
    }

    /// Returns the warnings about the views and tables that the query reads.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        self.context.counters.warnings()
    }

    /// Returns a function that takes the warnings that have arisen since the query was planned.
    pub fn watch_notices(&self) -> impl Fn() -> Vec<String> + Send + 'static {
        let counters = self.context.counters.clone();
        move || std::mem::take(&mut *counters.notices.lock())
    }

    /// Returns a function that reads the statistics. It can outlive the stream.
    pub fn watch_stats(&self) -> impl Fn() -> Stats + Send + 'static {
        let counters = self.context.counters.clone();
        move || counters.stats()
    }

    /// Returns a function that reads the number of skipped records by topic; final once the stream
    /// has ended. It can outlive the stream.
    pub fn watch_left_out(&self) -> impl Fn() -> Vec<LeftOut> + Send + 'static {
        let counters = self.context.counters.clone();
        move || counters.left_out()
    }

    /// Checks that the caller may still read the topics of the query.
    ///
    /// # Errors
    /// The caller has lost a right.
    pub fn require_readable(&self) -> Result<(), Error> {
        self.context.log.require_readable()
    }

    /// Collects all rows. Use this only for small results.
    ///
    /// # Errors
    /// The errors of the stream.
    pub async fn collect_all(&mut self) -> Result<Vec<RecordBatch>, Error> {
        let mut batches = Vec::new();
        while let Some(batch) = self.next().await {
            batches.push(batch?);
        }
        Ok(batches)
    }

    fn finish<T>(&mut self, last: T) -> Poll<T> {
        self.is_finished = true;
        self.permit.set_idle(true);
        self.pump = None;
        self.context.waiter.end_scans();
        self.batches.close();
        self.threads.budget.cancel();
        Poll::Ready(last)
    }
}

async fn pump(
    mut plan: SendableRecordBatchStream,
    sender: mpsc::Sender<Result<RecordBatch, Error>>,
    context: Arc<Context>,
    row_bytes_max: usize,
) {
    while let Some(batch) = plan.next().await {
        let split_batch = batch
            .and_then(|batch| split_batch(&batch, row_bytes_max))
            .map_err(|error| context.explain(error));
        let (split_batch, failed) = match split_batch {
            Ok(split_batch) => (split_batch.into_iter().map(Ok).collect(), false),
            Err(error) => (vec![Err(error)], true),
        };
        for piece in split_batch {
            if sender.send(piece).await.is_err() {
                return;
            }
        }
        if failed {
            return;
        }
    }
}

/// Splits a batch, because its rows are encoded on the I/O thread of the client's connection.
fn split_batch(
    batch: &RecordBatch,
    row_bytes_max: usize,
) -> Result<Vec<RecordBatch>, DataFusionError> {
    let rows = batch.num_rows();
    let bytes = crate::both::text_size::text_bytes(batch);
    if bytes <= RESULT_BYTES_MAX || rows == 0 {
        return Ok(vec![batch.clone()]);
    }
    if rows == 1 {
        return if bytes > row_bytes_max {
            Err(DataFusionError::ResourcesExhausted(format!(
                "a row of the result has {bytes} bytes, and a single row may have {row_bytes_max}"
            )))
        } else {
            Ok(vec![batch.clone()])
        };
    }
    let half = rows / 2;
    let mut all = split_batch(&batch.slice(0, half), row_bytes_max)?;
    all.extend(split_batch(&batch.slice(half, rows - half), row_bytes_max)?);
    Ok(all)
}

/// Returns the size of the values in a batch.
#[must_use]
pub fn batch_bytes(batch: &RecordBatch) -> usize {
    batch
        .columns()
        .iter()
        .map(|column| array_bytes(column))
        .sum()
}

impl Stream for QueryStream {
    type Item = Result<RecordBatch, Error>;

    fn poll_next(
        mut self: Pin<&mut Self>,
        task: &mut task::Context<'_>,
    ) -> Poll<Option<Self::Item>> {
        if self.is_finished {
            return Poll::Ready(None);
        }
        if let Poll::Ready(error) = self.interruption.poll_unpin(task) {
            return self.finish(Some(Err(error)));
        }
        if let Some(pump) = &mut self.pump
            && let Poll::Ready(done) = pump.poll_unpin(task)
        {
            self.pump = None;
            if let Err(error) = done {
                return self.finish(Some(Err(error)));
            }
        }
        let received = self.batches.poll_recv(task);
        self.permit.set_idle(received.is_ready());
        match received {
            Poll::Pending => Poll::Pending,
            Poll::Ready(None) if self.pump.is_some() => Poll::Pending,
            Poll::Ready(None) => self.finish(None),
            Poll::Ready(Some(Err(error))) => self.finish(Some(Err(error))),
            Poll::Ready(Some(Ok(batch))) => {
                self.context.counters.add_returned(batch.num_rows());
                Poll::Ready(Some(Ok(batch)))
            }
        }
    }
}

#[cfg(test)]
mod tests;
