//! Metrics of queries: duration by outcome, returned rows and skipped records.

use futures::stream::{self, BoxStream, Stream, StreamExt};
use millstream_runtime::{Clock, Runtime};
use millstream_sql::{Error, Stats};
use millstream_telemetry::{Counter, Metrics, catalogue};
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone)]
pub struct Meter {
    clock: Arc<dyn Clock>,
    metrics: Metrics,
    rows: Counter,
    quarantined: Counter,
}

impl Meter {
    pub fn new(runtime: &Runtime, metrics: &Metrics) -> Self {
        Self {
            clock: runtime.clock.clone(),
            metrics: metrics.clone(),
            rows: metrics.counter(&catalogue::QUERY_ROWS, &[]),
            quarantined: metrics.counter(&catalogue::ROWS_QUARANTINED, &[]),
        }
    }

    /// Starts the measurement of a query.
    pub fn begin(&self) -> Measured {
        Measured { meter: self.clone(), begun: self.clock.elapsed(), outcome: "abandoned", stats: None }
    }
}

/// Measurement of one query, recorded on drop.
pub struct Measured {
    meter: Meter,
    begun: Duration,
    outcome: &'static str,
    stats: Option<Box<dyn Fn() -> Stats + Send>>,
}

impl Measured {
    /// Marks the query as failed and passes its error on.
    pub fn failed(&mut self, error: Error) -> Error {
        self.outcome = "failed";
        error
    }

    /// Marks the query as done after its last row, unless it has failed.
    fn ended(&mut self) {
        if self.outcome != "failed" {
            self.outcome = "done";
        }
    }

    /// Sets the source of the row counts.
    pub fn count(&mut self, stats: impl Fn() -> Stats + Send + 'static) {
        self.stats = Some(Box::new(stats));
    }

    /// Wraps the rows of the query. The measurement ends with them.
    pub fn follow<T: Send + 'static>(
        self,
        rows: impl Stream<Item = Result<T, Error>> + Send + 'static,
    ) -> BoxStream<'static, Result<T, Error>> {
        let state = (rows.boxed(), self);
        let step = |(mut rows, mut measured): (BoxStream<'static, Result<T, Error>>, Self)| async move {
            match rows.next().await {
                Some(Ok(piece)) => Some((Ok(piece), (rows, measured))),
                Some(Err(error)) => Some((Err(measured.failed(error)), (rows, measured))),
                None => {
                    measured.ended();
                    None
                }
            }
        };
        stream::unfold(state, step).boxed()
    }
}

impl Drop for Measured {
    fn drop(&mut self) {
        let took = self.meter.clock.elapsed().saturating_sub(self.begun);
        self.meter.metrics.histogram(&catalogue::QUERY_TIME, &[self.outcome]).observe(took);
        if let Some(stats) = &self.stats {
            let stats = stats();
            self.meter.rows.add(stats.rows_returned);
            self.meter.quarantined.add(stats.bad_rows);
        }
    }
}
