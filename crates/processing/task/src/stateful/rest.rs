//! The waits of a stateful task that has no work.

use super::halt;
use super::horizon::OpenHorizon;
use super::task::StatefulTask;
use crate::context::Halt;
use crate::test_clock::Member;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::time::Duration;

/// Shortest wait for a held record, so that those of several milliseconds share one append.
const RELEASE_INTERVAL_MS: i64 = 20;

impl StatefulTask<'_> {
    /// Like [`Self::wait`], and also ends when a horizon or a test needs the task.
    pub(super) async fn rest(
        &mut self,
        limit: Duration,
        member: Option<&Member>,
    ) -> Result<(), Halt> {
        let clock = &self.job.context.runtime.clock;
        let limit = limit.min(self.rounds.postponed.unwrap_or(limit));
        let started = clock.elapsed();
        tokio::select! {
            biased;
            waited = self.wait(limit) => waited?,
            () = OpenHorizon::changed(self.rounds.horizon()) => {}
            () = OpenHorizon::changed(self.table_horizon.as_ref()) => {}
            () = Member::until_round(member) => {}
        }
        if !self.has_backlog() {
            // A new record would have ended the wait.
            let waited = clock.elapsed().saturating_sub(started).min(limit);
            self.read_at.0 += i64::try_from(waited.as_millis()).unwrap_or(0);
        }
        Ok(())
    }

    /// Waits at most `limit` for input, a timer or the stop of the task.
    pub(super) async fn wait(&self, mut limit: Duration) -> Result<(), Halt> {
        let context = &self.job.context;
        // With a backlog, the records decide when a timer is due.
        if !self.has_backlog()
            && !self.rounds.is_pending()
            && let Some(due) = self.store.next_timer().await
        {
            let least_ms = if self.holds_records {
                RELEASE_INTERVAL_MS
            } else {
                1
            };
            let left_ms = due
                .0
                .saturating_sub(context.runtime.clock.now().0)
                .max(least_ms);
            limit = limit.min(Duration::from_millis(left_ms.unsigned_abs()));
        }
        let mut waits = FuturesUnordered::new();
        for cursor in self.free_cursors() {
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
