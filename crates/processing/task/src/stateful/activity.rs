//! The origins that hold the event time of a task, and the time of the last record of each.
//!
//! The graph of the deployments gives the *expected* origins. Any other origin *joins* with its
//! first record, as when a client writes to the output of a stream, and leaves when it is idle.
//! None joins before the first horizon: records that are older than the reader have no header, and
//! the partitions that they seem to come from would hold the time for a whole idle timeout.

use super::changelog::Checkpoint;
use super::cursors::Cursor;
use super::task::{StatefulTask, TICK};
use super::{InputPartition, InputTime};
use crate::origins::upstream_index;
use crate::pipeline::Pipeline;
use crate::{Error, Origins};
use millstream_types::{ErrorKind, Offset};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Time from the failure of a node or link until the controller has fenced a node, with a reserve.
const DETECTION: Duration = Duration::from_secs(20);
/// Time for which a producer can wait for a lost node. librdkafka gives up after 60 s.
const FAILOVER: Duration = Duration::from_secs(75);

pub(super) type OriginSet = BTreeSet<InputPartition>;

#[derive(Default)]
pub(super) struct Activity {
    /// The value that the operator has.
    pub origins: Origins,
    expected: OriginSet,
    /// Last record of each expected or joined origin, in the time of idleness.
    active_at: BTreeMap<InputPartition, Duration>,
    /// A record of each origin from after the backlog, as the index of its cursor and its offset.
    after_backlog: BTreeMap<InputPartition, (usize, Offset)>,
    accepts_joins: bool,
    /// Set if all origins were quiet at the start of the last round, and still are.
    pub is_asleep: bool,
    lookup: Option<Lookup>,
    fenced_nodes: usize,
    /// The last time at which that number rose.
    fenced_at: Option<Duration>,
}

/// Circumstances of the last search for the origins.
struct Lookup {
    pipeline: Arc<Pipeline>,
    cursors: usize,
    at: Duration,
}

impl Activity {
    /// Continues with the joined origins of a checkpoint.
    pub fn restore(checkpoint: Option<&Checkpoint>, now: Duration) -> Self {
        let joined = checkpoint.and_then(|it| it.joined_origins.as_ref());
        Self {
            accepts_joins: joined.is_some(),
            active_at: joined.into_iter().flatten().map(|it| (*it, now)).collect(),
            ..Self::default()
        }
    }

    /// Returns the joined origins, or `None` before the first horizon.
    pub fn joined(&self) -> Option<Vec<InputPartition>> {
        self.accepts_joins.then(|| self.except(&self.expected))
    }

    pub fn except(&self, others: &OriginSet) -> Vec<InputPartition> {
        let all = self.active_at.keys().copied();
        all.filter(|origin| !others.contains(origin)).collect()
    }

    /// Returns the origins without a record for `timeout`. A horizon tells whether they are idle.
    pub fn quiet(&self, now: Duration, timeout: Duration) -> OriginSet {
        let all = self.active_at.iter();
        let quiet = all.filter(|(_, at)| now.saturating_sub(**at) >= timeout);
        quiet.map(|(origin, _)| *origin).collect()
    }

    /// Returns the quiet origins whose producers may wait for a lost node, while others go on.
    pub fn stalled(&self, now: Duration, timeout: Duration) -> OriginSet {
        let Some(fenced_at) = self.fenced_at.filter(|at| now < *at + FAILOVER) else {
            return OriginSet::new();
        };
        let mut quiet = self.quiet(now, timeout);
        let has_active = quiet.len() < self.active_at.len();
        let since = fenced_at.saturating_sub(timeout).saturating_sub(DETECTION);
        quiet.retain(|origin| has_active && self.active_at[origin] >= since);
        quiet
    }

    /// Notes the number of fenced nodes, and returns whether it has risen.
    pub fn observe_nodes(&mut self, fenced: usize, now: Duration) -> bool {
        let has_risen = std::mem::replace(&mut self.fenced_nodes, fenced) < fenced;
        if has_risen {
            self.fenced_at = Some(now);
        }
        has_risen
    }

    /// Returns whether each origin is quiet, or has a processed record from after the backlog. Any
    /// other origin can hold windows open that an earlier computation had closed.
    pub fn has_caught_up(&self, quiet: &OriginSet, cursors: &[Cursor]) -> bool {
        let has_record = |origin: &InputPartition| {
            let record = self.after_backlog.get(origin);
            record.is_some_and(|(at, offset)| *offset < cursors[*at].position.offset)
        };
        self.origins.upstream.is_empty() || self.except(quiet).iter().all(has_record)
    }

    /// Ends a round that has found these origins idle.
    pub fn pass(&mut self, idle: &OriginSet) {
        for origin in idle.difference(&self.expected) {
            self.active_at.remove(origin);
        }
        if !std::mem::replace(&mut self.accepts_joins, true) {
            self.lookup = None;
        }
    }

    fn expect(&mut self, expected: OriginSet, now: Duration) {
        for origin in self.expected.difference(&expected) {
            self.active_at.remove(origin);
        }
        for origin in &expected {
            self.active_at.entry(*origin).or_insert(now);
        }
        self.expected = expected;
    }

    /// The first record after an idle period wakes all origins. Records that are written together
    /// arrive one partition after another, and the first partition would make the others late.
    fn observe(&mut self, origin: InputPartition, now: Duration) {
        if std::mem::take(&mut self.is_asleep) {
            self.active_at.values_mut().for_each(|at| *at = now);
        }
        if self.accepts_joins || self.expected.contains(&origin) {
            self.active_at.insert(origin, now);
        }
    }
}

impl StatefulTask<'_> {
    /// Follows the graph, and notes the origins of the records that were just read.
    pub(super) async fn follow_origins(&mut self) -> Result<(), Error> {
        if !self.plan.has_time() {
            return Ok(());
        }
        self.refresh_origins().await?;
        for (index, cursor) in self.cursors.iter_mut().enumerate() {
            let has_times = self.plan.inputs[cursor.id.input].time == InputTime::Event;
            if let Some(records) = cursor.new_records().filter(|_| has_times) {
                let mut last = None;
                for at in 0..records.len() {
                    let origin = self.activity.origins.of(cursor.id, records, at);
                    if last.replace(origin) != Some(origin) {
                        self.activity.observe(origin, cursor.quiet.start);
                        let is_first = !self.activity.after_backlog.contains_key(&origin);
                        self.rounds.observe(origin, is_first);
                        let offset = Offset(records.offsets[at]);
                        if is_first && Some(offset) >= cursor.backlog_end {
                            self.activity.after_backlog.insert(origin, (index, offset));
                        }
                    }
                }
            }
            cursor.has_new_records = false;
        }
        Ok(())
    }

    async fn refresh_origins(&mut self) -> Result<(), Error> {
        let new = Lookup {
            pipeline: self.job.repeats.all.pipeline(),
            cursors: self.cursors.len(),
            at: self.job.context.runtime.clock.elapsed(),
        };
        let last = self.activity.lookup.as_ref();
        let has_changed = last.is_some_and(|it| !Arc::ptr_eq(&it.pipeline, &new.pipeline));
        let is_recent = last.is_some_and(|it| it.cursors == new.cursors && new.at < it.at + TICK);
        if is_recent && !has_changed && !self.has_unknown_origin() {
            return Ok(());
        }
        self.require_watermarks(&new.pipeline)?;
        let (origins, expected) = self.find_origins(&new.pipeline);
        // The round finds a writer that was just paused.
        self.rounds.is_requested |= has_changed;
        // The first origins count from the same time as the cursors.
        let started = self.cursors.first().filter(|_| last.is_none());
        let since = started.map_or_else(|| self.job.context.idle_time(), |it| it.quiet.start);
        self.activity.expect(expected, since);
        if self.activity.lookup.replace(new).is_none() || origins != self.activity.origins {
            self.activity.origins = origins.clone();
            self.store.call(|it| it.set_origins(origins)).await?;
        }
        Ok(())
    }

    fn require_watermarks(&self, pipeline: &Pipeline) -> Result<(), Error> {
        for input in &self.plan.inputs {
            if input.time == InputTime::Writer && !pipeline.has_watermark(&input.topic) {
                let message = format!(
                    "its event time is the watermark of the query that writes {:?}, but no query with a lateness writes that topic any more; run the statement of {:?} again with OR REPLACE",
                    input.topic, self.job.key.name
                );
                return Err(Error::new(ErrorKind::Invalid, message));
            }
        }
        Ok(())
    }

    fn has_unknown_origin(&self) -> bool {
        let origins = &self.activity.origins;
        self.cursors.iter().any(|cursor| {
            self.plan.inputs[cursor.id.input].time == InputTime::Event
                && (cursor.new_records()).is_some_and(|new| origins.lacks_any(cursor.id, new))
        })
    }

    /// Returns the possible origins, and the expected ones.
    fn find_origins(&self, pipeline: &Pipeline) -> (Origins, OriginSet) {
        let topics = self.job.context.topics.as_ref();
        let writers = pipeline.writers(&self.job.key, &self.plan.timed_topics(), topics);
        let mut origins = Origins {
            has_writers: !writers.steps.is_empty(),
            ..Origins::default()
        };
        let mut expected = OriginSet::new();
        let inputs = self.plan.inputs.iter().enumerate();
        for (input, read) in inputs.filter(|(_, read)| read.time == InputTime::Event) {
            let mut entries = Vec::new();
            for name in pipeline.ancestors(&read.topic, topics) {
                let count = topics.topic(&name).map_or(0, |topic| topic.partitions);
                let all = (0..count).map(|index| InputPartition {
                    input,
                    partition: upstream_index(&name, index),
                });
                origins.upstream.extend(all.clone());
                if pipeline.is_entry(&name) {
                    entries.extend(all);
                }
            }
            if entries.is_empty() || pipeline.is_entry(&read.topic) {
                let own = self.cursors.iter().map(|cursor| cursor.id);
                entries.extend(own.filter(|id| id.input == input));
            } else if entries.len() == 1 && !self.activity.accepts_joins {
                origins.unmarked.insert(input, entries[0]);
            }
            expected.extend(entries);
        }
        if !origins.has_writers && !self.plan.reads(InputTime::Writer) {
            origins.direct.extend(&expected);
        }
        (origins, expected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_origin_that_stops_at_the_loss_of_a_node_is_stalled() {
        let seconds = Duration::from_secs;
        // Fenced nodes from second 100 on, the last record of each origin, now, and the stalled ones.
        let cases: [(usize, [u64; 3], u64, &[i32]); 6] = [
            (0, [98, 10, 160], 160, &[]),
            (1, [98, 10, 160], 160, &[0]),
            (1, [88, 101, 110], 110, &[0, 1]),
            (1, [158, 10, 160], 160, &[]),
            (1, [98, 10, 120], 160, &[]),
            (1, [98, 10, 175], 175, &[]),
        ];
        for (fenced, records, now, expected) in cases {
            let origin = |partition| InputPartition {
                input: 0,
                partition,
            };
            let mut activity = Activity {
                active_at: (0..).map(origin).zip(records.map(seconds)).collect(),
                ..Activity::default()
            };
            assert_eq!(activity.observe_nodes(fenced, seconds(100)), fenced > 0);
            assert!(!activity.observe_nodes(fenced, seconds(now)));
            let stalled = activity.stalled(seconds(now), seconds(5));
            assert_eq!(
                Vec::from_iter(stalled.iter().map(|it| it.partition)),
                expected,
                "{records:?} at {now}"
            );
        }
    }
}
