//! Decides when the time of a task moves, so that no record is late because it was still on its way.
//!
//! An [`Origin`] is a partition at which records entered the cluster. A *writer* is a deployment
//! between an origin and the task. A *horizon* is an offset in each input partition, below which
//! are all records that had entered the cluster at some time. Beside its work, the task repeats a
//! *round*, whose states are those of [`Phase`]:
//!
//! 1. It notes the clock, the highest event time of each origin, and the origins that are quiet.
//! 2. It waits until the writers have passed on all that they could read at that time.
//! 3. It reads the ends of its inputs, which are the horizon, and processes the records up to there.
//! 4. The noted times now count, and an origin that has stayed quiet is idle. Later times must not
//!    count, because older records of their origins can still be upstream.
//!
//! Partitions without writers are in order, so their horizon only covers the quiet ones. A task whose
//! timers follow the node's clock needs a round only when one of them is due.
//!
//! A run of `reprocess` stops origins at a bound. One with records beyond it is never idle, because
//! these would be late afterwards. The run waits until the others are idle, so that the old and the
//! new computation close the same windows.
//!
//! [`EventTime`] has no I/O and no clock. [`super::timekeeper`] gives it the events, and runs the
//! effects.

mod activity;
mod deadline;
mod partitions;
mod progress;
mod round;
#[cfg(test)]
mod tests;

pub(super) use activity::{Graph, OriginSet};

use super::{Horizon, InputPartition, InputTime, StatefulInput};
use crate::{Origin, Origins};
use activity::Activity;
use millstream_record::Columns;
use millstream_types::{Offset, TimestampMs};
use partitions::Partitions;
use round::{Phase, Round};
use std::collections::BTreeMap;
use std::time::Duration;

/// The position of each cursor, by its index.
pub(super) type Positions<'a> = &'a dyn Fn(usize) -> Offset;

/// The time of one attempt of a task.
pub(super) struct EventTime {
    settings: Settings,
    partitions: Partitions,
    activity: Activity,
    phase: Phase,
    /// The last round that has reached its horizon.
    passed: Option<Round>,
    /// Set if a round must start even though the inputs have not changed.
    is_requested: bool,
    /// Set until the operator has closed and committed all windows up to its time.
    needs_flush: bool,
    /// All records of streams that were readable before this time are processed.
    read_at: TimestampMs,
}

/// The parts of a plan that concern time.
#[derive(Clone)]
pub(super) struct Settings {
    pub inputs: Vec<StatefulInput>,
    pub idle_timeout: Duration,
    pub follows_clock: bool,
    pub has_timers: bool,
    /// Set if a round may follow the last one without a pause.
    pub has_test_clock: bool,
}

/// One reading of the node's clocks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Now {
    pub wall: TimestampMs,
    /// The process clock, which never goes back.
    pub elapsed: Duration,
    /// The time by which partitions become idle. It is the process clock, except in a user's test.
    pub idle: Duration,
}

/// An input of [`EventTime::step`]. One pass of the task's loop gives those from `Read` to `Tick`
/// in this order, and repeats those from `WritersPending` to `Processed` if a round has started.
#[derive(Clone, Copy)]
pub(super) enum Event<'a> {
    /// The task has a new cursor, with the next index.
    Opened(InputPartition, Offset),
    Read(Read),
    /// The task has looked up its origins. This precedes the records that may name new ones.
    GraphChanged(&'a Graph),
    /// The cursor with this index has just read these records.
    Records(usize, &'a Columns),
    /// All reads are reported.
    ReadsDone(Positions<'a>),
    /// All records of streams that were readable before this time are processed.
    CaughtUp(TimestampMs),
    /// A writer has not caught up. If it `is_stopped`, it will not continue without a user.
    WritersPending {
        is_stopped: bool,
    },
    /// Answers [`Effect::AwaitWriters`], with the committed watermarks by topic.
    WritersDone(&'a BTreeMap<String, i64>),
    /// Precedes `Ends`. It has the origins that a run of `reprocess` stops, each with true if it has
    /// records beyond its bound.
    Stopped(&'a BTreeMap<Origin, bool>),
    /// Answers [`Effect::ReadEnds`], by the index of the cursor.
    Ends(&'a BTreeMap<usize, Offset>),
    /// The number of fenced nodes. It must precede each `Processed` while a round is open.
    NodesFenced(usize),
    /// The cursors have moved. This ends a round that has reached its horizon.
    Processed(Positions<'a>),
    /// Starts a round if one is due.
    Tick {
        next_timer: Option<TimestampMs>,
    },
    /// A user's test needs a round.
    Requested,
    /// The task has committed. If the operator `is_closing`, it has more windows to close.
    Flushed {
        is_closing: bool,
    },
    /// The task has no work, and asks for [`Effect::WakeAt`].
    Rest {
        next_timer: Option<TimestampMs>,
    },
    /// The task has rested for this long without a new record in a stream.
    Rested(Duration),
}

/// A read of a partition, with or without records.
#[derive(Clone, Copy)]
pub(super) struct Read {
    pub cursor: usize,
    /// [`Now::idle`] when the read returned.
    pub at: Duration,
    pub end: Offset,
    pub has_records: bool,
}

/// Work for the task, which must do it in order and before it processes another record.
#[derive(Debug)]
pub(super) enum Effect {
    /// Sends [`super::TimeChange::Origins`].
    SetOrigins(Origins),
    /// Sends [`super::TimeChange::Idle`] for each partition.
    SetIdle(Vec<(InputPartition, bool)>),
    /// Sends [`super::TimeChange::Note`].
    NoteTimes,
    /// Starts a wait for the writers of the inputs with a time.
    AwaitWriters,
    /// Drops that wait.
    CancelWait,
    /// Reads the log ends of [`EventTime::horizon_cursors`]. A writer can have written to a new
    /// partition, so a task that `has_writers` opens those first.
    ReadEnds { has_writers: bool },
    /// Adds the frontiers, and sends [`super::TimeChange::Pass`].
    Pass(Horizon),
    /// Runs the task's loop at this [`Now::elapsed`]. Before it, only an event changes anything.
    WakeAt(Duration),
}

impl EventTime {
    /// `joined` is [`Self::joined_origins`] at the last checkpoint.
    pub fn new(settings: Settings, joined: Option<&[Origin]>, now: Now) -> Self {
        Self {
            partitions: Partitions::new(settings.idle_timeout),
            activity: Activity::restore(joined, now.idle),
            settings,
            phase: Phase::Idle { postponed: None },
            passed: None,
            is_requested: false,
            needs_flush: false,
            read_at: TimestampMs(i64::MIN),
        }
    }

    pub fn step(&mut self, event: Event<'_>, now: Now) -> Vec<Effect> {
        let mut effects = Vec::new();
        match event {
            Event::Opened(id, offset) => {
                let input = &self.settings.inputs[id.input];
                self.partitions.open(id, input, offset, now.idle);
            }
            Event::Read(read) => self.partitions.read(read),
            Event::GraphChanged(graph) => effects.extend(self.follow_graph(graph, now)),
            Event::Records(cursor, records) => self.observe_records(cursor, records),
            Event::ReadsDone(positions) => {
                self.partitions.move_to(positions);
                let changed = self.partitions.update_idleness();
                if !changed.is_empty() {
                    effects.push(Effect::SetIdle(changed));
                }
            }
            Event::CaughtUp(at) => self.read_at = at,
            Event::Processed(positions) => {
                self.partitions.move_to(positions);
                self.step_round(event, now, &mut effects);
            }
            Event::WritersPending { .. }
            | Event::WritersDone(_)
            | Event::Ends(_)
            | Event::Tick { .. } => self.step_round(event, now, &mut effects),
            Event::NodesFenced(count) => {
                if self.activity.observe_nodes(count, now.idle) {
                    self.step_round(event, now, &mut effects);
                }
            }
            Event::Stopped(stopped) => self.note_stopped(stopped),
            Event::Requested => self.is_requested = true,
            Event::Flushed { is_closing } => self.needs_flush = is_closing,
            Event::Rest { next_timer } => {
                effects.extend(self.deadline(next_timer, now).map(Effect::WakeAt));
            }
            Event::Rested(duration) => {
                self.read_at.0 += i64::try_from(duration.as_millis()).unwrap_or(0);
            }
        }
        effects
    }

    fn follow_graph(&mut self, graph: &Graph, now: Now) -> Option<Effect> {
        // The round finds a writer that was just paused.
        self.is_requested |= graph.has_new_steps;
        let is_first = !std::mem::replace(&mut self.activity.has_graph, true);
        let since = match self.partitions.all.first() {
            // The first origins count from the same time as the cursors.
            Some(first) if is_first => first.quiet.start,
            _ => now.idle,
        };
        self.activity.expect(graph.expected.clone(), since);
        if !is_first && graph.origins == self.activity.origins {
            return None;
        }
        self.activity.origins = graph.origins.clone();
        Some(Effect::SetOrigins(graph.origins.clone()))
    }

    fn observe_records(&mut self, cursor: usize, records: &Columns) {
        let partition = &self.partitions.all[cursor];
        if partition.time != InputTime::Event {
            return;
        }
        let mut last = None;
        for at in 0..records.len() {
            let origin = self.activity.origins.of(partition.id, records, at);
            if last.replace(origin) == Some(origin) {
                continue;
            }
            self.activity.observe(origin, partition.quiet.start);
            let is_first = !self.activity.after_backlog.contains_key(&origin);
            self.phase.observe(origin, is_first);
            let offset = Offset(records.offsets[at]);
            if is_first && Some(offset) >= partition.backlog_end {
                self.activity.after_backlog.insert(origin, (cursor, offset));
            }
        }
    }
}

impl Settings {
    fn has_event_time(&self) -> bool {
        self.inputs.iter().any(|input| input.time.is_event_time())
    }

    fn has_time(&self) -> bool {
        self.has_timers || self.has_event_time()
    }
}
