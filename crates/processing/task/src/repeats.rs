//! Keeps the rows of snapshots from counting as new events.
//!
//! A *repeat* is a row that its topic has had before, and an *initial row* is one that existed before
//! its table was captured. A database source marks both with a header. The [`RepeatFilter`] of a
//! deployment removes those that it must not see, and carries the marks from inputs to outputs.

use crate::input::tombstones::TombstoneWatch;
use crate::notes::Notes;
use crate::object::{Footprint, RepeatFlow, Repeats};
use crate::output::handle::TaskHandle;
use crate::pipeline::Pipeline;
use crate::{Deployment, DeploymentKind, Error, Kind, Output, Report};
use millstream_record::Columns;
use millstream_types::{Offset, TopicPartition};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{Mutex as AsyncMutex, watch};

/// Header of a snapshot's row whose last change the topic already has.
pub const REPEAT_HEADER: &str = "millstream.repeat";
/// Header of a row that the first snapshot of its table has added.
pub const INITIAL_HEADER: &str = "millstream.initial";
/// Header of a snapshot's row with a change that its topic, or its reader, lacked.
pub const MISSED_HEADER: &str = "millstream.missed";

/// Follows the name of an output in the note with the time at which it last missed a repeat.
pub(crate) const STALE_NOTE: &str = "/stale/warnings";

/// The stored deployments, and the pipeline of those that were last seen.
type PipelineCache = (watch::Receiver<Vec<Deployment>>, Option<Arc<Pipeline>>);

/// The footprints of all stored deployments, which are parsed only when a task needs them.
pub(crate) struct Footprints {
    pub kinds: Arc<Mutex<BTreeMap<DeploymentKind, Arc<dyn Kind>>>>,
    pub cache: Mutex<PipelineCache>,
    /// For each partition, the offsets from its last gap to the end of the search for gaps.
    pub gapless: Mutex<BTreeMap<TopicPartition, Arc<AsyncMutex<Range<Offset>>>>>,
}

/// The handling of marked records in one deployment.
pub(crate) struct RepeatFilter {
    pub own: Footprint,
    pub all: Arc<Footprints>,
    pub notes: Notes,
}

/// Facts about the reader of some records.
pub(crate) struct Reading<'a> {
    pub outputs: &'a [String],
    pub watch: TombstoneWatch,
    /// End of the last compacted range that the reader has met.
    pub gaps_end: Offset,
    /// Offset from which it skips initial rows, if it does.
    pub skips_initial_from: Option<Offset>,
}

impl TaskHandle {
    /// Removes the records of an input that the deployment skips. Tables must not be filtered.
    pub async fn skip_repeats(
        &self,
        records: &mut Columns,
        reading: Reading<'_>,
    ) -> Result<(), Error> {
        let own = &self.job.repeats.own;
        let has_repeats = has_any(records, REPEAT_HEADER);
        let initial_from = reading
            .skips_initial_from
            .filter(|_| own.repeats != Repeats::Apply);
        let has_initial = initial_from.is_some() && has_any(records, INITIAL_HEADER);
        if own.repeats == Repeats::Unfiltered || !(has_repeats || has_initial) {
            return Ok(());
        }
        let compacted_to = self.compacted_to(records, &reading).await?;
        let passed_to = self.passed_to();
        let keeps = own.repeats == Repeats::Apply
            || passed_to.iter().any(|it| reading.outputs.contains(it));
        let last = (0..records.len()).rfind(|at| mark_of(records, *at) == Some(REPEAT_HEADER));
        if let Some(at) =
            last.filter(|at| own.repeats == Repeats::Pass && records.offsets[*at] >= compacted_to.0)
        {
            for topic in reading.outputs {
                self.note_repeat(topic, records.timestamps[at], passed_to.contains(topic))
                    .await?;
            }
        }
        let all = std::mem::take(records);
        for (at, offset) in all.offsets.iter().copied().map(Offset).enumerate() {
            match mark_of(&all, at) {
                Some(REPEAT_HEADER) if offset < compacted_to => {
                    // Without a mark, a sink would leave the row out if its table has an equal key.
                    let is_new = offset < reading.watch.compacted_at_start;
                    push(records, &all, at, is_new.then_some(MISSED_HEADER));
                }
                Some(REPEAT_HEADER) if !keeps => {}
                Some(INITIAL_HEADER) if initial_from.is_some_and(|from| offset >= from) => {}
                _ => records.push_from(&all, at),
            }
        }
        let skipped = (all.len() - records.len()) as u64;
        self.progress
            .update(|task| task.counts.repeats_skipped += skipped);
        Ok(())
    }

    /// Returns an output with the marks of its inputs, and without the repeats that its topic must
    /// not get; `None` if it can stay as it is.
    pub fn carry_marks(&self, input: &Columns, output: &Output, topic: &str) -> Option<Output> {
        if !has_any(input, REPEAT_HEADER) && !has_any(input, INITIAL_HEADER) {
            return None;
        }
        let is_passing = self.job.repeats.own.repeats == Repeats::Pass;
        let is_needed = self.passed_to().iter().any(|it| it == topic);
        let mut marked = output.without_records();
        for (at, from) in output.inputs.iter().enumerate() {
            let mark = mark_of(input, *from as usize);
            // Under another key, an old row could replace a newer one.
            let keeps_key = output.records.keys.get(at) == input.keys.get(*from as usize);
            if mark != Some(REPEAT_HEADER) || !is_passing || is_needed && keeps_key {
                push(&mut marked.records, &output.records, at, mark);
                marked.inputs.push(*from);
            }
        }
        if is_needed && marked.inputs.len() < output.inputs.len() {
            let message = format!(
                "topic {topic} did not get the rows that a snapshot has repeated, because they have other keys there, so its old rows lack any columns that the input has got since; if it has some, set repeats = \"process\" and take another snapshot"
            );
            self.progress
                .notice_once(message, self.job.context.runtime.clock.now());
        }
        Some(marked)
    }

    /// Returns a report whose warnings are stored.
    pub fn lasting_report(&self) -> Report {
        Report {
            notes: Some(self.job.repeats.notes.clone()),
            ..self.report()
        }
    }

    /// Returns the offset below which a repeat can be the only record of its row, and so counts as
    /// the original. Warns unless all of that compaction preceded the first read.
    async fn compacted_to(
        &self,
        records: &Columns,
        reading: &Reading<'_>,
    ) -> Result<Offset, Error> {
        let gaps_end = Box::pin(self.gaps_before(records))
            .await?
            .max(reading.gaps_end);
        let target = self.cleaner_target().await?.unwrap_or_default();
        // A link does not know where the compaction of its source ended, and the compaction of the
        // copy hides the gaps that would show it.
        let context = &self.job.context;
        let is_unknown = gaps_end > target
            || (target > Offset::ZERO
                && context.topics.is_copy(&self.input.topic)
                && !(context.cuts.sources().await).contains_key(&self.input.partition.topic));
        let is_doubtful = (0..records.len()).any(|at| {
            let offset = Offset(records.offsets[at]);
            (is_unknown || (reading.watch.compacted_at_start..target).contains(&offset))
                && mark_of(records, at) == Some(REPEAT_HEADER)
        });
        let needs_marks =
            self.job.repeats.own.repeats != Repeats::Apply || !reading.outputs.is_empty();
        if is_doubtful && needs_marks {
            let key = &self.job.key;
            let verb = key.kind.accept_verb();
            let message = format!(
                "{} was compacted before it was read, so rows that a snapshot has repeated can have been processed twice{}. `millstream {} {verb} {}` ends this warning",
                self.input.name(),
                if is_unknown { " or never" } else { "" },
                key.kind.as_str(),
                key.name
            );
            self.lasting_report().warn(message).await?;
        }
        Ok(target.max(gaps_end))
    }

    /// Returns the end of the last gap that a reader of repeats can have passed before a restart.
    /// The readers of a node share one search of the offsets above the cleaner's target.
    async fn gaps_before(&self, records: &Columns) -> Result<Offset, Error> {
        let Self { input, job, .. } = self;
        let target = self.cleaner_target().await?;
        let Some(target) = target.filter(|_| has_any(records, REPEAT_HEADER)) else {
            return Ok(Offset::ZERO);
        };
        let all = &job.repeats.all.gapless;
        let shared = all.lock().entry(input.partition).or_default().clone();
        let mut gapless = shared.lock().await;
        while gapless.end.max(target).0 < records.offsets[0] {
            let bounds = job.context.topics.bounds(input.partition).await?;
            let from = gapless.end.max(target).max(bounds.log_start);
            let batch = input.read(&job.context, from).await?;
            *gapless = batch.gaps_end.unwrap_or(gapless.start)..batch.next;
            if batch.next <= from {
                break;
            }
        }
        Ok(gapless.start)
    }

    async fn cleaner_target(&self) -> Result<Option<Offset>, Error> {
        let Self { input, job, .. } = self;
        let found = job.context.topics.compaction(input.partition).await;
        Ok(found.map_err(|it| input.explain(it))?.map(|it| it.target))
    }

    /// Remembers that an output has missed repeats until it gets later ones, because a reader by
    /// key can be added afterwards.
    async fn note_repeat(&self, topic: &str, time: i64, is_passed: bool) -> Result<(), Error> {
        let notes = &self.job.repeats.notes;
        let name = format!("{topic}{STALE_NOTE}");
        if notes
            .load::<i64>(&name)
            .await?
            .map_or(!is_passed, |missed| missed < time)
        {
            let now = self.job.context.runtime.clock.now().0;
            notes
                .store(&name, (!is_passed).then_some(now.max(time)))
                .await?;
        }
        Ok(())
    }

    fn passed_to(&self) -> Vec<String> {
        let RepeatFilter { own, all, .. } = &*self.job.repeats;
        all.passed_to(own, self.job.context.topics.as_ref())
    }
}

impl Footprints {
    /// Returns the graph of the deployments that are stored now.
    pub fn pipeline(&self) -> Arc<Pipeline> {
        let mut cache = self.cache.lock();
        let (stored, pipeline) = &mut *cache;
        let stored = stored.borrow_and_update();
        if let Some(current) = pipeline.as_ref().filter(|_| !stored.has_changed()) {
            return current.clone();
        }
        let kinds = self.kinds.lock().clone();
        let parse = |one: &Deployment| Some(kinds.get(&one.key.kind)?.footprint(one));
        let updated = pipeline.take().unwrap_or_default().updated(&stored, parse);
        pipeline.insert(Arc::new(updated)).clone()
    }

    /// Returns when [`Self::pipeline`] is no longer `known`.
    pub async fn changed(&self, known: &Arc<Pipeline>) {
        let mut stored = self.cache.lock().0.clone();
        while Arc::ptr_eq(known, &self.pipeline()) {
            if stored.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Returns the outputs to which a step passes repeats.
    pub fn passed_to(&self, own: &Footprint, topics: &dyn crate::Topics) -> Vec<String> {
        let pipeline = self.pipeline();
        let flow = RepeatFlow {
            footprints: pipeline.footprints().collect(),
            is_compacted: &|name| topics.topic(name).is_some_and(|it| it.is_compacted()),
        };
        flow.passed_to(own)
    }
}

/// Returns whether a record is a repeat.
#[must_use]
pub fn is_repeat(records: &Columns, at: usize) -> bool {
    mark_of(records, at) == Some(REPEAT_HEADER)
}

pub(crate) fn has_any(records: &Columns, header: &str) -> bool {
    (records.headers.names().iter()).any(|name| name == Some(header.as_bytes()))
}

/// A dead letter keeps the headers of its record, but is a new event.
fn mark_of(records: &Columns, at: usize) -> Option<&'static str> {
    let has = |header: &str| records.headers.get(at).any(|it| it.0 == header);
    let mark = [REPEAT_HEADER, INITIAL_HEADER]
        .into_iter()
        .find(|it| has(it));
    mark.filter(|_| !has("millstream.deployment"))
}

/// Copies a record with its offset and with `mark` in place of its own.
fn push(records: &mut Columns, from: &Columns, at: usize, mark: Option<&'static str>) {
    let others =
        (from.headers.get(at)).filter(|it| it.0 != REPEAT_HEADER && it.0 != INITIAL_HEADER);
    let mark: Option<(&str, Option<&[u8]>)> = mark.map(|name| (name, Some(&b""[..])));
    crate::fan_out::push_with(records, (from, at), others.chain(mark));
}
