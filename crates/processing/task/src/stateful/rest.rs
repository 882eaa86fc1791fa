//! The waits of a stateful task that has no work.
//!
//! After its last records the task *rests* until its next flush. If that flush changes nothing, the
//! task *sleeps*: only an event or a deadline then wakes it, and is followed by another flush.

use super::cursors::Cursor;
use super::event_time::Event;
use super::halt;
use super::horizon::{OpenHorizon, WriterWait};
use super::mode::Mode;
use super::task::StatefulTask;
use crate::TopicView;
use crate::context::Halt;
use crate::test_clock::Member;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use millstream_runtime::{Deadline, idle};
use millstream_types::TimestampMs;
use std::time::Duration;

/// State of a task before a flush, which shows whether that flush has changed anything.
#[derive(Clone, Copy)]
pub(super) struct BeforeFlush {
    commits: u64,
    cursors: usize,
    at: TimestampMs,
}

impl<M: Mode> StatefulTask<'_, M> {
    pub(super) fn before_flush(&self) -> BeforeFlush {
        BeforeFlush {
            commits: self.transaction.commits(),
            cursors: self.inputs.cursors.len(),
            at: self.job.context.runtime.clock.now(),
        }
    }

    /// Sleeps after a flush without input, unless the next flush can differ from it.
    pub(super) async fn sleep_if_unchanged(
        &mut self,
        before: BeforeFlush,
        member: Option<&Member>,
    ) -> Result<(), Halt> {
        let cursors = &self.inputs.cursors;
        // No event announces that a source has ended the cut for which a cursor waits.
        let has_work = self.transaction.commits() != before.commits
            || cursors.len() != before.cursors
            || cursors.iter().any(Cursor::is_behind)
            || self.inputs.free_cursors().count() < cursors.len()
            || self.time.state.needs_flush()
            || self.mode.needs_flush();
        if has_work {
            return Ok(());
        }
        let limit = self.sleep_limit(before.at).await;
        if limit.is_some_and(|it| it.is_zero()) {
            return Ok(());
        }
        let started = self.job.context.runtime.clock.elapsed();
        tokio::select! {
            biased;
            waited = self.wait_for_work(limit, member) => waited?,
            () = self.store.changed() => {}
            () = self.metadata_changed() => self.note_topics(),
        }
        self.report_rest(started, limit);
        Ok(())
    }

    /// Waits for work, but at most until the flush that is due after `limit`.
    pub(super) async fn rest(
        &mut self,
        mut limit: Duration,
        member: Option<&Member>,
    ) -> Result<(), Halt> {
        // Any other deadline that has passed waits for that flush, so it cannot cause a busy loop.
        if let Some(left) = self.time_to_deadline().await
            && (!left.is_zero() || self.time.state.has_postponed_round())
        {
            limit = limit.min(left);
        }
        let started = self.job.context.runtime.clock.elapsed();
        self.wait_for_work(Some(limit), member).await?;
        self.report_rest(started, Some(limit));
        Ok(())
    }

    /// Waits at most `limit` for input, a timer or the stop of the task.
    pub(super) async fn wait(&self, limit: Option<Duration>) -> Result<(), Halt> {
        let context = &self.job.context;
        let clock = context.runtime.clock.as_ref();
        let mut deadline = Deadline {
            elapsed: limit.map(|it| clock.elapsed().saturating_add(it)),
            wall: None,
        };
        // With a backlog, the records decide when a timer is due.
        if !self.inputs.has_backlog()
            && !self.time.state.has_open_round()
            && !self.time.state.has_postponed_round()
            && let Some(due) = self.store.next_timer().await
        {
            let earliest = clock.now().0.saturating_add(M::TIMER_PAUSE_MS.max(1));
            deadline.wall = Some(due.max(TimestampMs(earliest)));
        }
        let waits = FuturesUnordered::new();
        for cursor in self.inputs.free_cursors() {
            waits.push(async move {
                if cursor.is_behind() {
                    // The last read returned nothing below the end of the partition, so this avoids
                    // a busy loop.
                    clock.sleep(self.job.commit_interval).await;
                }
                let readable = cursor
                    .handle
                    .input
                    .readable(context, cursor.position.offset)
                    .await;
                readable.map_err(|error| halt(cursor.handle.input.explain(error)))
            });
        }
        tokio::select! {
            biased;
            () = self.runner.shutdown.requested() => Ok(()),
            readable = idle(clock, deadline, first(waits)) => readable.unwrap_or(Ok(())),
        }
    }

    /// Like [`Self::wait`], and also ends when a horizon or a test needs the task.
    async fn wait_for_work(
        &self,
        limit: Option<Duration>,
        member: Option<&Member>,
    ) -> Result<(), Halt> {
        tokio::select! {
            biased;
            waited = self.wait(limit) => waited,
            () = WriterWait::changed(self.time.writers.as_ref()) => Ok(()),
            () = OpenHorizon::changed(self.inputs.table_horizon.as_ref()) => Ok(()),
            () = Member::until_round(member) => Ok(()),
        }
    }

    /// Returns the time until the first deadline after a flush, apart from timers.
    async fn sleep_limit(&mut self, flushed_at: TimestampMs) -> Option<Duration> {
        let of_time = self.time_to_deadline().await;
        let cursors = self.inputs.cursors.iter();
        let of_watches = cursors.filter_map(|it| it.tombstones.read_interval()).min();
        let of_store = self.store.next_flush().await;
        let of_writers = self.writer_waits().map(WriterWait::slow_at);
        let deadline = Deadline {
            elapsed: None,
            wall: of_writers
                .filter(|at| *at > flushed_at)
                .chain(of_store)
                .min(),
        };
        let of_wall = deadline.remaining(self.job.context.runtime.clock.as_ref());
        [of_time, of_watches, of_wall].into_iter().flatten().min()
    }

    /// Returns after a change of an input topic, of a leader, or of the deployments upstream.
    async fn metadata_changed(&self) {
        let topics = self.job.context.topics.as_ref();
        let changes = FuturesUnordered::new();
        for (input, known) in self.plan.inputs.iter().zip(&self.inputs.last_seen) {
            changes.push(topics.changed(&input.topic, known.as_ref()));
        }
        for cursor in &self.inputs.cursors {
            changes.push(topics.elected(cursor.handle.input.partition, cursor.position.epoch));
        }
        // Timers on the node's clock need the graph only in their next round.
        if let Some(lookup) = &self.time.lookup
            && self.plan.has_event_time()
        {
            changes.push(Box::pin(self.job.repeats.all.changed(&lookup.pipeline)));
        }
        first(changes).await;
    }

    fn note_topics(&mut self) {
        let topics = &self.job.context.topics;
        let inputs = self.plan.inputs.iter();
        let seen: Vec<Option<TopicView>> = inputs.map(|it| topics.topic(&it.topic)).collect();
        if seen != self.inputs.last_seen {
            self.inputs.last_seen = seen;
            for cursor in &mut self.inputs.cursors {
                cursor.tombstones.forget_compaction();
            }
        }
    }

    fn report_rest(&mut self, started: Duration, limit: Option<Duration>) {
        if self.inputs.has_backlog() {
            return;
        }
        // A new record would have ended the wait, unless the process was suspended. So only a read
        // may take the time to the deadline, at which a state can expire.
        let limit = limit.map_or(Duration::MAX, |it| {
            it.saturating_sub(Duration::from_millis(1))
        });
        let waited = self.job.context.runtime.clock.elapsed() - started;
        self.tell_time(Event::Rested(waited.min(limit)));
    }
}

/// Returns the first result, and never without futures.
async fn first<F: Future>(mut all: FuturesUnordered<F>) -> F::Output {
    match all.next().await {
        Some(output) => output,
        None => std::future::pending().await,
    }
}
