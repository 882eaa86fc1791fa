//! The waits of a stateful task that has no work.

use super::event_time::Event;
use super::halt;
use super::horizon::{OpenHorizon, WriterWait};
use super::mode::Mode;
use super::task::StatefulTask;
use crate::context::Halt;
use crate::test_clock::Member;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::time::Duration;

impl<M: Mode> StatefulTask<'_, M> {
    /// Like [`Self::wait`], and also ends when a horizon or a test needs the task.
    pub(super) async fn rest(
        &mut self,
        mut limit: Duration,
        member: Option<&Member>,
    ) -> Result<(), Halt> {
        // The tick of the task covers all other deadlines.
        if self.time.state.has_postponed_round() {
            limit = limit.min(self.time_to_deadline().await.unwrap_or(limit));
        }
        let clock = &self.job.context.runtime.clock;
        let started = clock.elapsed();
        tokio::select! {
            biased;
            waited = self.wait(limit) => waited?,
            () = WriterWait::changed(self.time.writers.as_ref()) => {}
            () = OpenHorizon::changed(self.inputs.table_horizon.as_ref()) => {}
            () = Member::until_round(member) => {}
        }
        if !self.inputs.has_backlog() {
            // A new record would have ended the wait.
            let waited = clock.elapsed().saturating_sub(started).min(limit);
            self.tell_time(Event::Rested(waited));
        }
        Ok(())
    }

    /// Waits at most `limit` for input, a timer or the stop of the task.
    pub(super) async fn wait(&self, mut limit: Duration) -> Result<(), Halt> {
        let context = &self.job.context;
        // With a backlog, the records decide when a timer is due.
        if !self.inputs.has_backlog()
            && !self.time.state.has_open_round()
            && !self.time.state.has_postponed_round()
            && let Some(due) = self.store.next_timer().await
        {
            let left_ms = due
                .0
                .saturating_sub(context.runtime.clock.now().0)
                .max(M::TIMER_PAUSE_MS.max(1));
            limit = limit.min(Duration::from_millis(left_ms.unsigned_abs()));
        }
        let mut waits = FuturesUnordered::new();
        for cursor in self.inputs.free_cursors() {
            waits.push(async move {
                if cursor.is_behind() {
                    // The last read returned nothing below the end of the partition, so this avoids
                    // a busy loop.
                    context.runtime.clock.sleep(self.job.commit_interval).await;
                }
                let readable = context
                    .topics
                    .readable(cursor.handle.input.partition, cursor.position.offset)
                    .await;
                readable.map_err(|error| halt(cursor.handle.input.explain(error)))
            });
        }
        tokio::select! {
            biased;
            () = self.runner.shutdown.requested() => Ok(()),
            Some(readable) = waits.next() => readable,
            () = context.runtime.clock.sleep(limit) => Ok(()),
        }
    }
}
