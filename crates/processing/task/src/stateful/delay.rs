//! The mode of a delay: the operator holds each record back, and its timer returns it.

use super::MergedResult;
use super::merge::Join;
use super::mode::Reading;
use super::task::StatefulTask;
use super::timers::TimerMode;
use crate::input::Input;
use crate::output::handle::TaskHandle;
use crate::{StartAt, partition_of};
use millstream_record::Columns;
use millstream_types::TimestampMs;

pub(super) struct Delay {
    pub batch_bytes_max: usize,
    /// Entry of the timers in the status, once the task has started.
    pub timers: Option<TaskHandle>,
}

impl TimerMode for Delay {
    const PAUSE_MS: i64 = 20;

    fn reading(&self) -> Reading {
        Reading {
            start_at: Some(StartAt::Earliest),
            bytes_max: self.batch_bytes_max,
            join: Join::Versioned,
        }
    }

    fn open_timers(task: &mut StatefulTask<'_, Self>) {
        task.mode.timers = Some(task.handle(Input::timers()));
    }

    fn timers(&self) -> Option<&TaskHandle> {
        self.timers.as_ref()
    }

    /// Held records keep the handle of their input.
    fn timer_writer<'a>(task: &'a StatefulTask<'_, Self>) -> Option<&'a TaskHandle> {
        let input = task.inputs.cursors.first();
        input.map(|it| &it.handle).or_else(|| task.mode.timers())
    }

    async fn caught_up_at(task: &StatefulTask<'_, Self>) -> TimestampMs {
        task.time.state.passed_clock()
    }

    fn hidden_from(task: &StatefulTask<'_, Self>) -> i64 {
        let positions = |at: usize| task.inputs.cursors[at].position.offset;
        task.time.state.hidden_from(&positions, true)
    }

    /// A record counts when it is read, and not again when it is due.
    fn count(handles: &[&TaskHandle], _: &[u32], result: &MergedResult) {
        let TaskHandle { job, progress, .. } = handles[0];
        let taken = result.taken as u64;
        job.instruments.records_in.add(taken);
        progress.update(|task| task.counts.records_in += taken);
    }

    /// Otherwise all records without a key would keep the only partition of the input.
    fn partition(_: &TaskHandle, inputs: &Columns, at: usize) -> i32 {
        partition_of(&inputs.offsets[at].to_le_bytes(), i32::MAX)
    }
}
