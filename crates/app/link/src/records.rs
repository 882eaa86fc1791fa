//! Moves the records: one task fetches from each broker of the source, and one appends to each
//! partition that has records waiting.
//!
//! A batch is not decompressed. It is copied once if it has a producer to remove.

use crate::link::Link;
use crate::state::{Work, Write};
use millstream_client::{Cursor, POLL_BYTES_MAX, Poller};
use millstream_record::gapless;
use millstream_task::Error;
use millstream_types::{ErrorKind, Offset};
use std::sync::Arc;
use std::time::Duration;

const POLL_WAIT: Duration = Duration::from_millis(500);
/// Wait of a poll that leaves out a partition, and least duration of one without records.
const SHORT_WAIT: Duration = Duration::from_millis(10);
/// Longest sleep of a fetcher whose partitions all wait.
const IDLE_WAIT: Duration = Duration::from_millis(100);
/// Least duration of a small poll for each of its partitions. Without it, a trickle of records
/// would keep both sides busy with the lists of thousands of idle partitions.
const TIME_PER_PARTITION: Duration = Duration::from_micros(20);

impl Link {
    /// Copies the partitions that a broker leads, until it leads none.
    pub async fn fetch_from(self: Arc<Self>, broker: i32) {
        let mut poller = Poller::new(self.source.clone(), broker);
        loop {
            let has_work = self.signals.work.notified();
            let work = self.state.lock().work(broker, self.elapsed());
            let Some(Work {
                writes,
                surveys,
                fetches,
                is_partial,
            }) = work
            else {
                return;
            };
            for write in writes {
                self.spawn("link: append", |link| link.append_all(write));
            }
            if !surveys.is_empty() {
                self.survey(broker, &surveys).await;
            }
            if !fetches.is_empty() {
                let is_short = is_partial || !surveys.is_empty();
                let wait = if is_short { SHORT_WAIT } else { POLL_WAIT };
                self.fetch(&mut poller, &fetches, wait).await;
            } else if surveys.is_empty() {
                tokio::select! {
                    biased;
                    () = has_work => {}
                    () = self.sleep(IDLE_WAIT) => {}
                }
            }
        }
    }

    async fn survey(&self, broker: i32, wanted: &[(Cursor, i32)]) {
        let outcomes = self.source.survey(broker, wanted).await;
        if outcomes.iter().any(Result::is_err) {
            self.signals.routes.notify_one();
        }
        let mut state = self.state.lock();
        for ((cursor, _), outcome) in wanted.iter().zip(outcomes) {
            state.surveyed(cursor, outcome, self.elapsed());
        }
        if state.revision > state.stored_revision {
            self.signals.position.notify_one();
        }
    }

    async fn fetch(&self, poller: &mut Poller, cursors: &[Cursor], wait: Duration) {
        let began = self.time();
        let outcomes = poller.poll(cursors, wait).await;
        let (bytes, has_error) = self.state.lock().fetched(cursors, outcomes, began);
        if has_error {
            self.signals.routes.notify_one();
        }
        let count = u32::try_from(cursors.len()).unwrap_or(u32::MAX);
        let least = match bytes {
            0 => SHORT_WAIT.max(TIME_PER_PARTITION * count),
            _ if bytes < POLL_BYTES_MAX / 8 => TIME_PER_PARTITION * count,
            _ => Duration::ZERO,
        };
        let rest = (began.elapsed + least).saturating_sub(self.elapsed());
        // A timer takes at least a millisecond.
        if rest >= Duration::from_millis(1) {
            self.sleep(rest).await;
        }
    }

    /// Appends to a partition until no records wait.
    async fn append_all(self: Arc<Self>, mut write: Write) {
        loop {
            let outcome = self.append(&mut write).await;
            let next = self.state.lock().written(&write, outcome, self.elapsed());
            self.signals.work.notify_waiters();
            match next {
                Some(chunks) => write.chunks = chunks,
                None => return,
            }
        }
    }

    async fn append(&self, write: &mut Write) -> Result<Offset, Error> {
        let mut batches = Vec::new();
        for chunk in std::mem::take(&mut write.chunks) {
            let from = chunk.offsets.start;
            let copies = gapless(chunk.batches, from, chunk.offsets.end).map_err(|error| {
                let message = format!(
                    "the source has sent a bad batch after offset {from} ({error}); check the disk of its broker"
                );
                Error::new(ErrorKind::Corrupt, message)
            })?;
            batches.extend(copies);
        }
        // No reader may meet a record before its schema.
        if let Some(mirror) = &self.mirror {
            mirror
                .prepare(&write.topic, &batches, &self.router.runtime)
                .await?;
        }
        self.router
            .append_at(&self.name, write.partition, batches)
            .await
    }
}
