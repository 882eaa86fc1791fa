//! Metrics of queries: duration by outcome, returned rows and skipped records.

use futures::stream::{self, BoxStream, Stream, StreamExt};
use millstream_runtime::{Clock, Runtime};
use millstream_sql::{Error, Stats};
use millstream_telemetry::{Counter, Metrics, catalogue};
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone)]
pub(crate) struct QueryMetrics {
    clock: Arc<dyn Clock>,
    metrics: Metrics,
    rows: Counter,
    quarantined: Counter,
    node_calls: Counter,
    kept_plans: Counter,
}

impl QueryMetrics {
    pub(crate) fn new(runtime: &Runtime, metrics: &Metrics) -> Self {
        Self {
            clock: runtime.clock.clone(),
            metrics: metrics.clone(),
            rows: metrics.counter(&catalogue::QUERY_ROWS, &[]),
            quarantined: metrics.counter(&catalogue::ROWS_QUARANTINED, &[]),
            kept_plans: metrics.counter(&catalogue::QUERY_KEPT_PLANS, &[]),
            node_calls: metrics.counter(&catalogue::QUERY_NODE_CALLS, &[]),
        }
    }

    /// Starts the measurement of a query.
    pub(crate) fn start(&self) -> Measurement {
        Measurement {
            query_metrics: self.clone(),
            started: self.clock.elapsed(),
            outcome: "abandoned",
            stats: None,
        }
    }
}

/// Measurement of one query, recorded on drop.
pub(crate) struct Measurement {
    query_metrics: QueryMetrics,
    started: Duration,
    outcome: &'static str,
    stats: Option<Box<dyn Fn() -> Stats + Send>>,
}

impl Measurement {
    /// Marks the query as failed and passes its error on.
    pub(crate) fn fail(&mut self, error: Error) -> Error {
        self.outcome = "failed";
        error
    }

    /// Marks the query as done after its last row, unless it has failed.
    fn finish(&mut self) {
        if self.outcome != "failed" {
            self.outcome = "done";
        }
    }

    /// Sets the source of the row counts.
    pub(crate) fn set_stats(&mut self, stats: impl Fn() -> Stats + Send + 'static) {
        self.stats = Some(Box::new(stats));
    }

    /// Wraps the rows of the query. The measurement ends with them.
    pub(crate) fn track<T: Send + 'static>(
        self,
        rows: impl Stream<Item = Result<T, Error>> + Send + 'static,
    ) -> BoxStream<'static, Result<T, Error>> {
        let state = (rows.boxed(), self);
        let step = |(mut rows, mut measurement): (BoxStream<'static, Result<T, Error>>, Self)| async move {
            match rows.next().await {
                Some(Ok(item)) => Some((Ok(item), (rows, measurement))),
                Some(Err(error)) => Some((Err(measurement.fail(error)), (rows, measurement))),
                None => {
                    measurement.finish();
                    None
                }
            }
        };
        stream::unfold(state, step).boxed()
    }
}

impl Drop for Measurement {
    fn drop(&mut self) {
        let elapsed = self
            .query_metrics
            .clock
            .elapsed()
            .saturating_sub(self.started);
        if let Some(stats) = &self.stats {
            let stats = stats();
            self.query_metrics
                .kept_plans
                .add(u64::from(stats.has_kept_plan));
            self.query_metrics.node_calls.add(stats.node_calls);
            self.query_metrics.rows.add(stats.rows_returned);
            self.query_metrics.quarantined.add(stats.bad_rows);
        }
        self.query_metrics
            .metrics
            .histogram(&catalogue::QUERY_TIME, &[self.outcome])
            .observe(elapsed);
    }
}
