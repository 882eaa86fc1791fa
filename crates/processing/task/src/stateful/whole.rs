//! Makes a view commit only between the transactions of its inputs, so that its readers do not see
//! the results of a part of a transaction.

use super::cursors::fronts;
use super::halt;
use super::outputs::Results;
use super::task::{StatefulTask, TICK};
use super::view::View;
use crate::Error;
use crate::context::Halt;
use crate::source::cuts::{WHOLE_BYTES_MAX, WHOLE_TIME_MAX};
use millstream_types::{ErrorKind, Offset, TopicPartition};
use std::collections::BTreeMap;
use std::time::Duration;

impl StatefulTask<'_, View> {
    /// Returns whether the next commit publishes results that must not show a part of a
    /// transaction. A view that is still computed publishes none, or marks them as partial.
    pub(super) fn commits_whole(&self) -> bool {
        self.inputs
            .cursors
            .iter()
            .any(|cursor| cursor.has_transactions)
            && (self.mode.results == Results::Current || self.has_complete_results(false))
    }

    /// Processes the rest of the transactions of which the view may have seen a part.
    pub(super) async fn complete_transactions(&mut self) -> Result<(), Halt> {
        let target = tokio::select! {
            biased;
            target = self.target() => Some(target.map_err(halt)?),
            () = self.overdue_stop() => None,
        };
        let Some(target) = target else {
            return Err(self.abort_at_stop().await);
        };
        for (at, cursor) in self.inputs.cursors.iter_mut().enumerate() {
            let target = target.get(&cursor.handle.input.partition);
            let target = target.map(|end| cursor.handle.input.bounded(&self.job.context, *end));
            self.inputs.merge.set_target(at, target);
            cursor.taken_bytes = 0;
        }
        let clock = self.job.context.runtime.clock.clone();
        // A wait for a marker does not count, so only a backlog splits a transaction.
        let mut worked = Duration::ZERO;
        let mut stop_at = None;
        let mut is_blocked = false;
        while !self
            .inputs
            .merge
            .is_at_targets(fronts(&self.inputs.cursors))
        {
            let bytes: usize = self.inputs.cursors.iter().map(|one| one.taken_bytes).sum();
            let size = self.job.context.runtime.memory.size();
            if is_blocked || bytes > size.scale(WHOLE_BYTES_MAX) || worked > WHOLE_TIME_MAX {
                let board = &self.runner.board;
                board.update(|head| head.counts.split_commits += 1);
                break;
            }
            let began = clock.elapsed();
            let is_stopping = self.runner.shutdown.is_requested();
            if is_stopping && began >= *stop_at.get_or_insert(began + TICK) {
                return Err(self.abort_at_stop().await);
            }
            self.fill().await?;
            if self.process_in_order().await? {
                worked += clock.elapsed().saturating_sub(began);
            } else if self.inputs.free_cursors().next().is_none() {
                // The records wait for rows of a table beyond the target, as in a snapshot.
                is_blocked = true;
            } else if is_stopping {
                return Err(self.abort_at_stop().await);
            } else {
                self.wait(Some(TICK)).await?;
            }
        }
        (0..self.inputs.cursors.len()).for_each(|at| self.inputs.merge.set_target(at, None));
        Ok(())
    }

    /// Returns an offset of each partition that is at least the end that its cursors have seen.
    async fn target(&self) -> Result<BTreeMap<TopicPartition, Offset>, Error> {
        let mut ends: BTreeMap<TopicPartition, Offset> = BTreeMap::new();
        for cursor in &self.inputs.cursors {
            let end = ends.entry(cursor.handle.input.partition).or_default();
            *end = cursor.end.max(*end);
        }
        let cuts = &self.job.context.cuts;
        let partitions = ends.keys().copied().collect();
        if !cuts.covered(partitions).await.is_empty() {
            cuts.raise(&mut ends).await?;
        }
        Ok(ends)
    }

    async fn overdue_stop(&self) {
        self.runner.shutdown.requested().await;
        self.job.context.runtime.clock.sleep(TICK).await;
    }

    async fn abort_at_stop(&self) -> Halt {
        let message = "the view was stopped inside a transaction of its input";
        self.transaction
            .mark_failed(Error::new(ErrorKind::Unavailable, message));
        self.transaction.finish().await;
        Halt::Stopped
    }
}
