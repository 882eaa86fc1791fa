//! The parts of a stateful task that differ between its four modes.
//!
//! Each attempt turns the plan's [`super::StatefulMode`] into one of [`super::view`],
//! [`super::stream`], [`super::function`] and [`super::delay`], which owns the data of that mode.
//! The last two share [`super::timers`].

use super::QueryStatus;
use super::changelog::{Changes, Checkpoint};
use super::cursors::Cursor;
use super::merge::{Choice, Join};
use super::task::{Flushed, StatefulTask};
use crate::context::Halt;
use crate::pipeline::Pipeline;
use crate::{CommittedOffset, DeploymentKey, Origins, Outcome, StartAt};
use millstream_record::Columns;
use millstream_types::Offset;
use std::time::Duration;

/// Maximum size of a read of a view or stream.
pub(super) const READ_BYTES_MAX: usize = 1 << 20;

/// Settings for the reads of a task.
pub(super) struct Reading {
    /// Start in a stream without stored or committed offsets. With `None` the task ignores the
    /// committed ones, and reads all records.
    pub start_at: Option<StartAt>,
    /// Maximum number of log bytes in one read.
    pub bytes_max: usize,
    pub join: Join,
}

/// The steps that a task leaves to its mode, in the order of their first calls.
pub(super) trait Mode: Sized {
    /// Shortest wait for a timer, so that those of several milliseconds share one append.
    const TIMER_PAUSE_MS: i64 = 0;
    /// Set if the task prepares its next batch during a backlog; see [`super::ahead`].
    const WORKS_AHEAD: bool = false;

    fn reading(&self) -> Reading;

    /// Returns the index that an input of the plan has in a checkpoint.
    fn stored_index(
        _task: &StatefulTask<'_, Self>,
        last: &Checkpoint,
        input: usize,
    ) -> Option<usize> {
        (input < last.inputs.len()).then_some(input)
    }

    /// Runs when the cursors are open, and the transaction is still empty.
    async fn start(_task: &mut StatefulTask<'_, Self>) -> Result<(), Halt> {
        Ok(())
    }

    /// Returns the steps that can disturb the order of the event times, and notes their effect on
    /// the records in `origins`.
    fn steps_upstream(
        task: &StatefulTask<'_, Self>,
        pipeline: &Pipeline,
        _origins: &mut Origins,
    ) -> Vec<DeploymentKey> {
        task.find_steps(pipeline, |_| true)
    }

    /// Processes buffered records until a partition needs a read. Returns whether there were any.
    async fn process_buffers(task: &mut StatefulTask<'_, Self>) -> Result<bool, Halt> {
        task.process_in_order().await
    }

    /// Processes the chosen records. Returns whether the buffers must be filled before the next.
    async fn process(task: &mut StatefulTask<'_, Self>, choice: Choice) -> Result<bool, Halt>;

    /// Counts the records without a result among the first `count` of a batch.
    fn count_dropped(_from: &Cursor, _records: &Columns, _outcome: &Outcome, _count: usize) {}

    /// Fires due timers. Returns whether the task must go on without a wait.
    async fn fire_timers(_task: &mut StatefulTask<'_, Self>) -> Result<bool, Halt> {
        Ok(false)
    }

    /// Processes the records that must be part of the commit that is due.
    async fn complete(_task: &mut StatefulTask<'_, Self>) -> Result<(), Halt> {
        Ok(())
    }

    /// Adds a part of the flushed records to the transaction.
    async fn publish(
        task: &StatefulTask<'_, Self>,
        records: &Columns,
        _changes: &mut Changes,
    ) -> Result<(), Halt> {
        task.write(records).await
    }

    /// Commits a flush, and then shows its status.
    async fn commit(
        task: &mut StatefulTask<'_, Self>,
        flushed: Flushed,
        query: Option<QueryStatus>,
    ) -> Result<(), Halt> {
        task.commit_flushed(flushed).await?;
        task.report_commit(query);
        Ok(())
    }

    /// Returns whether the mode has work for the next flush, even without input.
    fn needs_flush(&self) -> bool {
        false
    }

    /// Sets the mode's fields in the next checkpoint.
    fn describe(task: &StatefulTask<'_, Self>, checkpoint: &mut Checkpoint);

    /// Orders the cursors of a partition that is read twice. The status and the consumer group get
    /// the position of the first.
    fn precedence(cursor: &Cursor) -> (bool, Offset) {
        (cursor.is_table, cursor.position.offset)
    }

    /// Returns the offsets for the consumer group, from these first cursors with their indexes.
    fn group_offsets(
        _task: &StatefulTask<'_, Self>,
        cursors: &[(usize, &Cursor)],
    ) -> Vec<CommittedOffset> {
        let all = cursors.iter();
        Vec::from_iter(all.map(|(_, it)| it.position.of(it.handle.input.partition)))
    }

    /// Takes the group's offsets out of a transaction, if the mode writes them later. Without
    /// state, most modes continue at these offsets, so they must commit with the outputs.
    fn defer_offsets(&mut self, _changed: &mut Vec<CommittedOffset>, _now: Duration) {}
}
