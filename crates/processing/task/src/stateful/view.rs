//! The mode of a view: its results are derived from all input, and replace earlier ones.

use super::changelog::{Changes, Checkpoint};
use super::cursors::Cursor;
use super::merge::{Choice, Join};
use super::mode::{Mode, READ_BYTES_MAX, Reading};
use super::outputs::{self, Results, check_results};
use super::run::Opening;
use super::store::Store;
use super::task::{Flushed, StatefulTask};
use super::{QueryStatus, halt, staging};
use crate::CommittedOffset;
use crate::context::Halt;
use millstream_record::Columns;
use millstream_types::{Offset, TopicId};
use std::time::Duration;

/// Interval at which a busy view copies its positions to its group.
const GROUP_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct View {
    has_lateness: bool,
    /// Topic of the results.
    output: Option<TopicId>,
    pub results: Results,
    /// Time at which the group needs the positions that were left out of the transactions.
    group_due: Option<Duration>,
}

impl View {
    /// Makes the outputs match the state.
    pub async fn open(
        opening: &Opening<'_>,
        store: &Store,
        has_lateness: bool,
    ) -> Result<Self, Halt> {
        let Opening { runner, plan, .. } = opening;
        let last = store.committed.as_ref();
        let results = Results::of(&runner.context, plan, last)
            .await
            .map_err(halt)?;
        // Queries must fail before they can see an empty topic.
        runner.board.update(|head| results.report(head));
        opening.check_inputs(store)?;
        let is_replacement = runner.deployment.generation > 1;
        let output = outputs::prepare_view(&runner.context, plan, last, is_replacement).await;
        Ok(Self {
            has_lateness,
            output: output.map_err(halt)?,
            results,
            group_due: None,
        })
    }
}

impl Mode for View {
    const WORKS_AHEAD: bool = true;

    fn reading(&self) -> Reading {
        Reading {
            start_at: None,
            bytes_max: READ_BYTES_MAX,
            join: if self.has_lateness {
                Join::Final
            } else {
                Join::Corrected
            },
        }
    }

    async fn start(task: &mut StatefulTask<'_, Self>) -> Result<(), Halt> {
        task.rename_columns().await
    }

    async fn process(task: &mut StatefulTask<'_, Self>, choice: Choice) -> Result<bool, Halt> {
        match task.process_batch(choice).await? {
            // The record may be inside a transaction of the input.
            Some(stop) if task.commits_whole() => return Err(stop),
            stop => task.end_call(stop).await?,
        }
        Ok(task.inputs.needs_fill(choice.at))
    }

    async fn complete(task: &mut StatefulTask<'_, Self>) -> Result<(), Halt> {
        if task.commits_whole() && (task.needs_commit() || task.mode.results != Results::Current) {
            task.complete_transactions().await?;
        }
        Ok(())
    }

    async fn publish(
        task: &StatefulTask<'_, Self>,
        records: &Columns,
        changes: &mut Changes,
    ) -> Result<(), Halt> {
        if task.mode.results == Results::Old {
            staging::stage(records, changes);
            return Ok(());
        }
        task.write_checked(records).await
    }

    async fn commit(
        task: &mut StatefulTask<'_, Self>,
        flushed: Flushed,
        query: Option<QueryStatus>,
    ) -> Result<(), Halt> {
        let is_closing = query.as_ref().is_some_and(|query| query.is_closing);
        if task.mode.results == Results::Partial && !is_closing && task.has_complete_results(false)
        {
            task.mode.results = Results::Current;
            task.is_dirty = true;
        }
        let is_idle = !task.commit_flushed(flushed).await?;
        let emits_final = query.as_ref().is_some_and(|query| query.emits_final);
        if task.mode.results == Results::Old
            && !is_closing
            && task.has_complete_results(emits_final)
        {
            task.write_difference().await?;
            task.mode.results = Results::Current;
            let now = task.job.context.runtime.clock.now();
            task.commit_changes(Changes::new(now)).await?;
        }
        task.report_commit(query);
        task.copy_to_group(is_idle).await;
        Ok(())
    }

    fn needs_flush(&self) -> bool {
        self.results != Results::Current || self.group_due.is_some()
    }

    fn describe(task: &StatefulTask<'_, Self>, checkpoint: &mut Checkpoint) {
        checkpoint.output = task.mode.output;
        checkpoint.is_staging = task.mode.results == Results::Old;
        checkpoint.is_partial = task.mode.results == Results::Partial;
        checkpoint.names_id = task.names_id();
        let last = task.store.committed.iter();
        let ends = &mut checkpoint.output_ends;
        ends.extend(last.flat_map(|last| &last.output_ends));
        for (partition, end) in task.transaction.take_ends() {
            if Some(partition.topic) == task.mode.output {
                let at = partition.partition.0.unsigned_abs() as usize;
                ends.resize(ends.len().max(at + 1), Offset::ZERO);
                ends[at] = end;
            }
        }
    }

    /// The slower cursor is first.
    fn precedence(cursor: &Cursor) -> (bool, Offset) {
        (false, cursor.position.offset)
    }

    fn defer_offsets(&mut self, changed: &mut Vec<CommittedOffset>, now: Duration) {
        changed.clear();
        self.group_due.get_or_insert(now + GROUP_INTERVAL);
    }
}

impl StatefulTask<'_, View> {
    /// Writes results, unless their topic has lost earlier ones.
    pub(super) async fn write_checked(&self, records: &Columns) -> Result<(), Halt> {
        if let Some(output) = self.plan.outputs.first()
            && !self.inputs.cursors.is_empty()
        {
            let checked = check_results(&self.job.context, output, self.mode.output);
            checked.await.map_err(halt)?;
        }
        self.write(records).await
    }

    /// Writes the positions that were left out of the transactions, if they are due.
    async fn copy_to_group(&mut self, is_idle: bool) {
        let context = &self.job.context;
        let is_last = is_idle || self.runner.shutdown.is_requested();
        let due = self.mode.group_due;
        if due.is_some_and(|due| is_last || due <= context.runtime.clock.elapsed()) {
            let group = self.job.key.group();
            // After an error, the next commit tries again.
            if context
                .topics
                .commit(&group, &self.group_offsets)
                .await
                .is_ok()
            {
                self.mode.group_due = None;
            }
        }
    }
}
