//! The task of an alert: runs its query, writes its events, and posts its messages.

use super::Alert;
use super::address::{Address, Failure};
use super::keys::{Keys, Sighting};
use super::rows::Row;
use crate::buses::push_event;
use crate::cloud_event::{CloudEvent, format_time};
use crate::error::Error;
use async_trait::async_trait;
use futures::TryStreamExt;
use millstream_runtime::{Backoff, Deadline, idle};
use millstream_task::{
    Error as TaskError, OperatorError, SourceBatch, SourceHandle, SourceOutput, SourceReader,
};
use millstream_types::{ErrorKind, TimestampMs};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

const QUERY_TIME_MAX: Duration = Duration::from_secs(30);
pub const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// Maximum number of messages that wait for their delivery. The oldest one is dropped first.
const OUTBOX_MAX: usize = 20;
/// Maximum number of rows that a message names.
const LINES_MAX: usize = 10;

/// Stored state of an alert.
#[derive(Default, Serialize, Deserialize)]
pub struct Position {
    /// Planned time of the last run.
    ran_ms: Option<i64>,
    pub keys: Keys,
    outbox: VecDeque<String>,
    /// Number of messages that were dropped since the last delivery.
    dropped: u64,
}

pub struct Reader {
    alert: Arc<Alert>,
    handle: SourceHandle,
    position: Position,
    /// The position of the last batch. Nothing is sent before its commit.
    written: Option<Value>,
    is_heartbeat_due: bool,
    backoff: Backoff,
    /// Earliest time of the next delivery, by the monotonic clock.
    retry_at: Duration,
    delivery_error: Option<String>,
    query_error: Option<String>,
    heartbeat_error: Option<String>,
}

impl Reader {
    pub(super) fn new(
        alert: Arc<Alert>,
        written: Option<Value>,
        handle: SourceHandle,
    ) -> Result<Self, TaskError> {
        let position = written.as_ref().map(Position::deserialize).transpose();
        let position = position.map_err(|error| {
            let message = format!("its state can't be read ({error}): delete it and create it");
            TaskError::new(ErrorKind::Corrupt, message)
        })?;
        let mut position = position.unwrap_or_default();
        position.outbox.retain(|_| alert.to.is_some());
        Ok(Self {
            alert,
            handle,
            position,
            written,
            is_heartbeat_due: false,
            backoff: BACKOFF,
            retry_at: Duration::ZERO,
            delivery_error: None,
            query_error: None,
            heartbeat_error: None,
        })
    }

    /// Runs the query, and returns its events.
    async fn run(&mut self, at_ms: i64) -> Result<SourceOutput, Error> {
        let alert = self.alert.clone();
        let mut sighting = Sighting::default();
        let read = tokio::select! {
            biased;
            read = read(&alert, &self.position.keys, &mut sighting) => read,
            () = alert.ports.clock.sleep(QUERY_TIME_MAX) => {
                Err(format!("it takes longer than {} s", QUERY_TIME_MAX.as_secs()))
            }
        };
        sighting.error = read.err();
        self.query_error = (sighting.error.as_ref()).map(|why| format!("its query fails: {why}"));
        let position = &mut self.position;
        let changes = position.keys.advance(sighting, at_ms, alert.spec.delays());
        position.ran_ms = Some(at_ms);
        let mut output = SourceOutput::default();
        for (state, rows) in [("firing", changes.firing), ("resolved", changes.resolved)] {
            if rows.is_empty() {
                continue;
            }
            let text = message(&alert.key.name, state, &rows);
            let event = event(&alert.key.name, (state, at_ms), &text, &rows)?;
            push_event(&mut output.records, &event, TimestampMs(at_ms));
            position.outbox.extend(alert.to.as_ref().map(|_| text));
            if position.outbox.len() > OUTBOX_MAX {
                position.outbox.pop_front();
                position.dropped += 1;
            }
        }
        self.is_heartbeat_due = true;
        Ok(output)
    }

    /// Posts the oldest message, and returns whether it has left the outbox.
    async fn deliver(&mut self, to: &Address) -> Result<bool, OperatorError> {
        let mut text = self.position.outbox.front().cloned().unwrap_or_default();
        if self.position.dropped > 0 {
            let dropped = self.position.dropped;
            let topic = crate::Buses::topic(self.alert.spec.bus());
            text += &format!("\n(not sent: {dropped} earlier; {topic} has all events)");
        }
        let Some(failure) = self.post(to, &text).await? else {
            self.position.outbox.pop_front();
            self.position.dropped = 0;
            self.delivery_error = None;
            self.backoff.reset();
            return Ok(true);
        };
        let reason = failure.reason;
        self.delivery_error = Some(format!("its messages can't be delivered: {reason}"));
        if failure.is_content_refused && self.position.outbox.len() > 1 {
            self.position.outbox.pop_front();
            self.position.dropped += 1;
            return Ok(true);
        }
        self.retry_at = self.alert.ports.clock.elapsed() + self.backoff.next_delay();
        Ok(false)
    }

    /// Posts a text once the last batch is committed. Returns `None` if the receiver takes it.
    async fn post(&self, to: &Address, text: &str) -> Result<Option<Failure>, OperatorError> {
        let mut committed = self.handle.committed();
        let is_stopped = committed.wait_for(|at| *at == self.written).await.is_err();
        if is_stopped {
            let message = "the task has stopped this reader";
            return Err(OperatorError::new(ErrorKind::Unavailable, message));
        }
        Ok(to.post(&self.alert.ports, &self.alert.key.name, text).await)
    }

    fn show_errors(&self) {
        let all = [
            &self.delivery_error,
            &self.query_error,
            &self.heartbeat_error,
        ];
        let all: Vec<&str> = all.into_iter().filter_map(Option::as_deref).collect();
        let error = TaskError::new(ErrorKind::Unavailable, all.join("; "));
        self.handle.show_error((!all.is_empty()).then_some(&error));
    }

    fn batch(&mut self, outputs: Vec<SourceOutput>) -> SourceBatch {
        self.written = Some(json!(self.position));
        SourceBatch {
            outputs,
            position: self.written.clone(),
            ..SourceBatch::default()
        }
    }
}

#[async_trait]
impl SourceReader for Reader {
    async fn poll(&mut self) -> Result<SourceBatch, OperatorError> {
        let alert = self.alert.clone();
        let clock = &alert.ports.clock;
        loop {
            self.show_errors();
            let to = alert.to.as_ref();
            let to = to.filter(|_| !self.position.outbox.is_empty());
            let retry_in = self.retry_at.saturating_sub(clock.elapsed());
            if let Some(to) = to.filter(|_| retry_in.is_zero()) {
                if self.deliver(to).await? {
                    return Ok(self.batch(Vec::new()));
                }
                self.show_errors();
            } else if let Some(heartbeat) = alert.heartbeat.as_ref().filter(|_| to.is_none())
                && std::mem::take(&mut self.is_heartbeat_due)
            {
                let text = format!("alert {} runs", alert.key.name);
                let failure = self.post(heartbeat, &text).await?;
                self.heartbeat_error =
                    failure.map(|one| format!("its heartbeat fails: {}", one.reason));
                self.show_errors();
            }
            let now_ms = clock.now().0;
            let due_ms = next_run(self.position.ran_ms, alert.spec.every_ms(), now_ms);
            if due_ms <= now_ms {
                let output = self.run(due_ms).await.map_err(TaskError::from)?;
                let has_events = !output.records.is_empty();
                return Ok(self.batch(Vec::from_iter(has_events.then_some(output))));
            }
            let deadline = Deadline {
                elapsed: to.map(|_| self.retry_at),
                wall: Some(TimestampMs(due_ms)),
            };
            idle(clock.as_ref(), deadline, std::future::pending::<()>()).await;
        }
    }
}

/// Returns the planned time of the next run. Missed runs are not made up, and a clock that was set
/// back delays none.
fn next_run(last_ms: Option<i64>, every_ms: i64, now_ms: i64) -> i64 {
    let next = last_ms.map(|last_ms| last_ms + every_ms);
    next.filter(|next| (now_ms - every_ms + 1..=now_ms + every_ms).contains(next))
        .unwrap_or(now_ms)
}

/// Passes the rows of the query to `sighting`. An error says why rows may be missing.
async fn read(alert: &Alert, keys: &Keys, sighting: &mut Sighting) -> Result<(), String> {
    let rows = alert.ports.queries.run(&alert.key, &alert.spec);
    let mut rows = rows.await.map_err(|error| error.message)?;
    let mut unread = Vec::new();
    while let Some(chunk) = rows.lines.try_next().await.map_err(|error| error.message)? {
        unread.extend_from_slice(&chunk);
        let last = unread.iter().rposition(|byte| *byte == b'\n');
        let rest = unread.split_off(last.map_or(0, |last| last + 1));
        for line in unread.split_inclusive(|byte| *byte == b'\n') {
            keys.see(
                sighting,
                Row::parse(line).map_err(|error| error.to_string())?,
            );
        }
        unread = rest;
    }
    if rows.warnings.is_empty() {
        Ok(())
    } else {
        Err(rows.warnings.join("; "))
    }
}

fn message(alert: &str, state: &str, rows: &[Row]) -> String {
    let mut text = format!("alert {alert} is {state}:");
    for row in rows.iter().take(LINES_MAX) {
        text += &format!("\n- {}", row.text);
    }
    if rows.len() > LINES_MAX {
        // The alert's own keys come last, and must not be hidden.
        let hidden = rows.len() - LINES_MAX - 1;
        if hidden > 0 {
            text += &format!("\n- ({hidden} others)");
        }
        text += &format!("\n- {}", rows[rows.len() - 1].text);
    }
    text
}

fn event(
    alert: &str,
    (state, at_ms): (&str, i64),
    text: &str,
    rows: &[Row],
) -> Result<CloudEvent, Error> {
    let attributes = json!({
        "id": format!("{alert}-{at_ms}-{state}"),
        "source": format!("/alerts/{alert}"),
        "type": format!("alert.{state}"),
        "subject": alert,
        "time": format_time(at_ms / 1_000),
    });
    let keys: Vec<&str> = rows.iter().map(|row| row.key.as_str()).collect();
    let rows: Vec<&str> = rows.iter().map(|row| row.json.as_str()).collect();
    let data = format!(
        r#"{{"text":{},"keys":{},"rows":[{}]}}"#,
        json!(text),
        json!(keys),
        rows.join(",")
    );
    let data = RawValue::from_string(data).map_err(|error| Error::Json {
        problem: error.to_string(),
    })?;
    CloudEvent::with_json(attributes, data)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_keep_their_rhythm_unless_the_clock_jumps() {
        for (last, now, next) in [
            (None, 105, 105),
            (Some(100), 105, 130),
            (Some(100), 159, 130),
            (Some(100), 160, 160),
            (Some(100), 99, 99),
        ] {
            assert_eq!(next_run(last, 30, now), next, "{last:?} {now}");
        }
    }
}
