//! The mode of a function with state or tables.

use super::MergedResult;
use super::merge::Join;
use super::mode::Reading;
use super::task::StatefulTask;
use super::timers::TimerMode;
use crate::StartAt;
use crate::input::Input;
use crate::output::handle::TaskHandle;
use millstream_record::Columns;
use millstream_types::TimestampMs;

/// See [`super::StatefulMode::Function`].
pub(super) struct Function {
    pub has_timers: bool,
    pub current_tables: bool,
    pub loads_tables: bool,
    pub batch_bytes_max: usize,
    /// Handle for the results of timers, once the task has started.
    pub timers: Option<TaskHandle>,
}

impl TimerMode for Function {
    const PAUSE_MS: i64 = 0;

    fn reading(&self) -> Reading {
        Reading {
            // The run has committed the offsets of a start at the latest records.
            start_at: Some(StartAt::Earliest),
            bytes_max: self.batch_bytes_max,
            join: if self.current_tables {
                Join::Current
            } else if self.loads_tables {
                Join::Ordered
            } else {
                Join::Versioned
            },
        }
    }

    fn open_timers(task: &mut StatefulTask<'_, Self>) {
        task.mode.timers = task.mode.has_timers.then(|| task.handle(Input::timers()));
    }

    fn timers(&self) -> Option<&TaskHandle> {
        self.timers.as_ref()
    }

    async fn caught_up_at(task: &StatefulTask<'_, Self>) -> TimestampMs {
        let next_timer = task.store.next_timer().await;
        task.time.state.reached_clock(next_timer)
    }

    fn hidden_from(task: &StatefulTask<'_, Self>) -> i64 {
        let positions = |at: usize| task.inputs.cursors[at].position.offset;
        task.time.state.hidden_from(&positions, false)
    }

    /// Counts the records of each handle, and those that the function has dropped.
    fn count(handles: &[&TaskHandle], origins: &[u32], result: &MergedResult) {
        let job = &handles[0].job;
        let outcome = &result.outcome;
        let mut is_dropped = vec![!job.outputs.is_empty(); origins.len()];
        let written = outcome.outputs.iter().flat_map(|output| &output.inputs);
        for input in written.chain(outcome.failures.iter().map(|failure| &failure.input)) {
            is_dropped[*input as usize] = false;
        }
        let mut counts = vec![(0, 0); handles.len()];
        for (origin, is_dropped) in origins.iter().zip(is_dropped) {
            let (all, dropped) = &mut counts[*origin as usize];
            *all += 1;
            *dropped += u64::from(is_dropped);
        }
        job.instruments.records_in.add(origins.len() as u64);
        for (handle, (all, dropped)) in handles.iter().zip(counts) {
            let is_timers = handle.input.topic.is_empty();
            handle.progress.update(|task| {
                task.counts.records_in += all;
                task.counts.records_dropped += if is_timers { 0 } else { dropped };
            });
        }
    }

    fn partition(from: &TaskHandle, _: &Columns, _: usize) -> i32 {
        from.input.partition.partition.0
    }
}
