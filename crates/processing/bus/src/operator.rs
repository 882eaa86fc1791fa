//! Operator of a rule: passes on the records that match the pattern and drops the others.

use crate::dispatch::Dispatcher;
use crate::queue::Event as Delivery;
use crate::spec::{Input, ValidatedRule};
use async_trait::async_trait;
use bytes::Bytes;
use millstream_pattern::Event;
use millstream_record::Columns;
use millstream_runtime::Runtime;
use millstream_task::{Failure, Operator, OperatorError, Outcome, Output, Report};
use millstream_types::{ErrorKind, Offset};
use std::sync::Arc;
use std::time::Duration;

/// Time after which matching lets other work use its compute thread.
const TIME_SLICE: Duration = Duration::from_millis(5);
/// Maximum size of the transform results of one batch.
const RESULTS_BYTES_MAX: usize = 64 << 20;

/// Worker for one partition.
pub struct RuleOperator {
    pub runtime: Runtime,
    pub rule: Arc<ValidatedRule>,
    /// Delivery to an HTTP endpoint. Without it, matches go to the output topic.
    pub dispatch: Option<Dispatcher>,
}

/// A matching record.
struct Match {
    /// Event or transform result to send.
    body: Bytes,
    /// Events with the same subject are delivered in order.
    subject: Option<Bytes>,
}

#[async_trait]
impl Operator for RuleOperator {
    fn report_to(&mut self, report: Report) {
        if let Some(dispatch) = &self.dispatch {
            dispatch.report_to(report);
        }
    }

    fn begin_batch(&mut self, records: &Columns) -> usize {
        let Some(transform) = &self.rule.transform else {
            return records.len();
        };
        let largest = records
            .values
            .iter()
            .flatten()
            .map(<[u8]>::len)
            .max()
            .unwrap_or(0);
        RESULTS_BYTES_MAX / transform.result_bytes_max(largest).max(1)
    }

    async fn process(&mut self, input: &Columns) -> Result<Outcome, OperatorError> {
        if let Some(dispatch) = &self.dispatch {
            dispatch.wait_for_capacity().await?;
        }
        let mut matches = Output::default();
        let mut failures = Vec::new();
        let mut deliveries = Vec::new();
        for ((at, found), place) in self
            .find_all(input)
            .await?
            .into_iter()
            .enumerate()
            .zip(0u32..)
        {
            let found = match found {
                Ok(Some(found)) => found,
                Ok(None) => continue,
                Err(message) => {
                    failures.push(Failure {
                        input: place,
                        message,
                    });
                    continue;
                }
            };
            let Some(dispatch) = &self.dispatch else {
                let key = input.keys.get(at);
                let headers = input.headers.get(at);
                matches
                    .records
                    .push(input.timestamps[at], key, Some(&found.body), headers);
                matches.inputs.push(place);
                continue;
            };
            let mut record = Columns::default();
            record.push_from(input, at);
            let Match { body, subject } = found;
            let received = dispatch.now();
            deliveries.push(Delivery {
                offset: input.offsets[at],
                subject,
                body,
                record,
                received,
            });
        }
        let Some(dispatch) = &self.dispatch else {
            return Ok(Outcome {
                outputs: vec![matches],
                failures,
            });
        };
        if !deliveries.is_empty() {
            dispatch.push(&deliveries).await?;
        }
        Ok(Outcome {
            outputs: Vec::new(),
            failures,
        })
    }

    fn has_advanced(&mut self) -> bool {
        // Deliveries go on while a batch waits for room.
        true
    }

    fn committable_offset(&self, processed: Offset) -> Offset {
        let first = self.dispatch.as_ref().and_then(Dispatcher::first);
        first.map_or(processed, |first| processed.min(Offset(first)))
    }

    fn deferred(&self, committed: Offset) -> u64 {
        let dispatch = self.dispatch.as_ref();
        dispatch.map_or(0, |dispatch| dispatch.stored_below(committed.0) as u64)
    }

    fn abandoned(&self) -> (Columns, Vec<Failure>) {
        self.dispatch
            .as_ref()
            .map(Dispatcher::abandoned)
            .unwrap_or_default()
    }

    fn clear_abandoned(&mut self, count: usize) {
        if let Some(dispatch) = &self.dispatch {
            dispatch.forget(count);
        }
    }

    async fn close(&mut self) -> Result<(), OperatorError> {
        if let Some(dispatch) = &self.dispatch {
            dispatch.stop().await;
        }
        Ok(())
    }
}

impl RuleOperator {
    /// Matches each record on a compute thread, because a costly pattern must not hold up the I/O
    /// threads.
    async fn find_all(
        &self,
        input: &Columns,
    ) -> Result<Vec<Result<Option<Match>, String>>, OperatorError> {
        let rule = self.rule.clone();
        let clock = self.runtime.clock.clone();
        let keys = input.keys.clone();
        let values = input.values.clone();
        let len = input.len();
        let found = self.runtime.compute.run(async move {
            let mut found = Vec::with_capacity(len);
            let mut since = clock.elapsed();
            for at in 0..len {
                found.push(
                    values
                        .get(at)
                        .map_or(Ok(None), |value| find(&rule, value, keys.get(at))),
                );
                if clock.elapsed().saturating_sub(since) >= TIME_SLICE {
                    tokio::task::yield_now().await;
                    since = clock.elapsed();
                }
            }
            found
        });
        found.await.map_err(|lost| {
            let is_stopping = self.runtime.tasks.shutdown().is_requested();
            let kind = if is_stopping {
                ErrorKind::Unavailable
            } else {
                ErrorKind::Internal
            };
            OperatorError::new(kind, lost.to_string())
        })
    }
}

/// Matches the value of a record. The error says why the value cannot be read.
fn find(rule: &ValidatedRule, value: &[u8], key: Option<&[u8]>) -> Result<Option<Match>, String> {
    let event = Event::parse(value).map_err(|error| error.to_string())?;
    if !rule
        .pattern
        .matches(&event)
        .map_err(|error| error.to_string())?
    {
        return Ok(None);
    }
    let body = rule.body(value)?;
    let subject = match &rule.spec.input {
        Input::Bus(_) => subject(&event),
        Input::Topic(_) => key.map(Bytes::copy_from_slice),
    };
    Ok(Some(Match { body, subject }))
}

/// Returns the source and subject of an event, or `None` if it has no subject. Such events need no
/// order.
fn subject(event: &Event) -> Option<Bytes> {
    let subject = event.text("subject")?;
    Some(format!("{}\n{subject}", event.text("source").unwrap_or_default()).into())
}
