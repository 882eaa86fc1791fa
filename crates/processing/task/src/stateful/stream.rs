//! The mode of a stream with state: its results are only appended.

use super::changelog::Checkpoint;
use super::cursors::Cursor;
use super::merge::{Choice, Join};
use super::mode::{Mode, READ_BYTES_MAX, Reading};
use super::run::Opening;
use super::store::Store;
use super::task::StatefulTask;
use super::{halt, outputs};
use crate::context::Halt;
use crate::output::policy;
use crate::{Outcome, StartAt};
use millstream_record::Columns;
use millstream_types::TopicId;

pub(super) struct Stream {
    start_at: StartAt,
    /// Topic of the results.
    output: Option<TopicId>,
}

impl Stream {
    /// Creates the missing outputs.
    pub async fn open(
        opening: &Opening<'_>,
        store: &Store,
        start_at: StartAt,
    ) -> Result<Self, Halt> {
        opening.check_inputs(store)?;
        let streams = opening.plan.streams(&opening.topics);
        let output = outputs::prepare_stream(&opening.runner.context, opening.plan, &streams);
        let output = output.await.map_err(halt)?;
        Ok(Self { start_at, output })
    }
}

impl Mode for Stream {
    fn reading(&self) -> Reading {
        Reading {
            start_at: Some(self.start_at),
            bytes_max: READ_BYTES_MAX,
            join: Join::Ordered,
        }
    }

    async fn process(task: &mut StatefulTask<'_, Self>, choice: Choice) -> Result<bool, Halt> {
        let stop = task.process_batch(choice).await?;
        task.end_call(stop).await?;
        Ok(task.inputs.needs_fill(choice.at))
    }

    fn count_dropped(from: &Cursor, records: &Columns, outcome: &Outcome, count: usize) {
        if from.is_table {
            return;
        }
        let mut dropped = policy::dropped(records.len(), outcome);
        // A record with a value can get its results later, from the state.
        dropped.retain(|at| *at < count && records.values.get(*at).is_none());
        from.handle.count_dropped(records, &dropped);
    }

    fn describe(task: &StatefulTask<'_, Self>, checkpoint: &mut Checkpoint) {
        checkpoint.output = task.mode.output;
    }
}
