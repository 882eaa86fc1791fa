//! Decides whether compaction can have removed a tombstone that a reader of changes still needed.
//!
//! Compaction first removes the older records of a key, and the tombstone at least
//! `delete.retention.ms` later. A reader that has seen a row and misses its tombstone would keep
//! the deleted row forever. So each reader stores a *tombstone watch*, which tracks for how long
//! compaction can have worked on its unread records.

use super::{Batch, Input};
use crate::output::handle::TaskHandle;
use crate::repeats::Reading;
use crate::{Compaction, DeploymentKey, DeploymentKind, Error};
use millstream_types::{ErrorKind, Offset, TimestampMs};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::time::Duration;

/// Lower limit for the interval at which an idle task stores its [`TombstoneWatch`].
const STORE_INTERVAL_MIN: Duration = Duration::from_secs(10);
/// Lower limit for the interval at which an idle task reads a compacted topic.
const READ_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// A watch may lag by one part in this many of `delete.retention.ms`.
const RETENTION_PARTS: u32 = 8;
/// Interval at which a reader asks whether its topic is compacted.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// A read that was made before its turn. No watch or filter has seen it.
pub(crate) struct EarlyRead {
    pub started: TimestampMs,
    pub batch: Batch,
}

/// The reads of one partition under a [`TombstoneWatch`], which the owner stores.
#[derive(Default)]
pub(crate) struct TombstoneGuard {
    /// Set from the first read on, or from the store.
    pub watch: Option<TombstoneWatch>,
    /// Set if a read ends between transactions.
    pub reads_whole: bool,
    /// Set if the partition is read by key, and so with its repeats.
    is_table: bool,
    /// See [`Reading::gaps_end`].
    gaps_end: Offset,
    compaction: Option<Compaction>,
    /// Time of the last question for `compaction`.
    checked_at: Option<Duration>,
}

impl TombstoneGuard {
    pub fn new(is_table: bool) -> Self {
        Self {
            is_table,
            ..Self::default()
        }
    }

    /// Returns a recent state of the partition's compaction.
    pub async fn compaction(&mut self, handle: &TaskHandle) -> Result<Option<Compaction>, Error> {
        let TaskHandle { input, job, .. } = handle;
        let now = job.context.runtime.clock.elapsed();
        if self.checked_at.is_none_or(|at| now >= at + CHECK_INTERVAL) {
            let compaction = job.context.topics.compaction(input.partition).await;
            let compaction = compaction.map_err(|error| input.explain(error))?;
            if compaction.is_some() && self.compaction.is_none() {
                handle.lasting_report().show_warnings().await?;
            }
            self.compaction = compaction;
            self.checked_at = Some(now);
        }
        Ok(self.compaction)
    }

    /// Makes the next read ask for the compaction, because the options of the topic have changed.
    pub const fn forget_compaction(&mut self) {
        self.checked_at = None;
    }

    /// Returns the time after which a reader without records must read again, if there is one.
    pub fn read_interval(&self) -> Option<Duration> {
        let compaction = self.compaction?;
        Some(TombstoneWatch::interval(compaction.tombstone_retention))
    }

    /// Reads at the end of `unsettled`, which are the offsets that a restart would read again.
    /// Fails if compaction can have removed a tombstone among the records.
    pub async fn read(
        &mut self,
        handle: &TaskHandle,
        unsettled: Range<Offset>,
    ) -> Result<Batch, Error> {
        self.read_or_accept(handle, unsettled, None).await
    }

    /// Like [`Self::read`], but takes the records from `early`, if that has read them already.
    pub async fn read_or_accept(
        &mut self,
        handle: &TaskHandle,
        unsettled: Range<Offset>,
        early: Option<EarlyRead>,
    ) -> Result<Batch, Error> {
        let TaskHandle { input, job, .. } = handle;
        let clock = &job.context.runtime.clock;
        let compaction = self.compaction(handle).await?;
        let started = early.as_ref().map_or_else(|| clock.now(), |it| it.started);
        let mut batch = match early {
            Some(early) => early.batch,
            None if self.reads_whole => input.read_whole(&job.context, unsettled.end).await?,
            None => input.read(&job.context, unsettled.end).await?,
        };
        let cleaned_to = compaction.map_or(Offset::ZERO, |compaction| compaction.cleaned_to);
        let mut watch = self
            .watch
            .unwrap_or(TombstoneWatch::new(started, cleaned_to));
        watch.observe(started, unsettled.start, batch.bounds.high_watermark);
        self.watch = Some(watch);
        self.gaps_end = self.gaps_end.max(batch.gaps_end.unwrap_or_default());
        if !self.is_table {
            let reading = Reading {
                outputs: &job.outputs,
                watch,
                gaps_end: self.gaps_end,
                skips_initial_from: None,
            };
            handle.skip_repeats(&mut batch.records, reading).await?;
        }
        let Some(gaps_end) = batch.gaps_end else {
            return Ok(batch);
        };
        self.checked_at = None;
        let compaction = self.compaction(handle).await?;
        match compaction.map(|compaction| compaction.tombstone_retention) {
            Some(retention) if watch.may_have_missed(clock.now(), gaps_end, retention) => {
                Err(missed(&job.key, input, unsettled.end, retention))
            }
            _ => Ok(batch),
        }
    }

    /// Returns whether the watch of a compacted topic must be stored in place of `stored`.
    pub fn has_outdated(&self, stored: Option<TombstoneWatch>) -> bool {
        let both = self.watch.zip(self.compaction);
        both.is_some_and(|(watch, compaction)| {
            stored.is_none_or(|stored| watch.has_outdated(&stored, compaction.tombstone_retention))
        })
    }
}

/// Returns the error of a deployment that can have missed a tombstone after the offset `from`.
pub(crate) fn missed(
    key: &DeploymentKey,
    input: &Input,
    from: Offset,
    retention: Duration,
) -> Error {
    let kind = key.kind.as_str();
    let name = &key.name;
    let reset = format!("`millstream {kind} reset {name} --to earliest`");
    let remedy = match key.kind {
        DeploymentKind::Connector => format!(
            "`millstream connector snapshot {name}` empties the target and writes it again, or names the steps for that"
        ),
        DeploymentKind::Stream => format!(
            "{reset} reads the topic again, and replaces the rows of a view; delete the output topic of a stream first"
        ),
        _ => {
            format!("Delete what the {kind} has written, and run {reset}, which deletes its state")
        }
    };
    let message = format!(
        "records of {} after offset {from} were compacted while they stayed unread for over {} ms. Tombstones expire (delete.retention.ms), so deleted rows can have been missed. {remedy}. Or run `millstream {kind} accept-loss {name}`, which goes on with these rows and keeps the state",
        input.name(),
        retention.as_millis(),
    );
    Error::new(ErrorKind::Invalid, message)
}

/// Tracks for how long compaction can have worked on the unread records of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TombstoneWatch {
    /// The log was compacted up to here before the first read, so the reader saw no row that these
    /// tombstones delete.
    pub(crate) compacted_at_start: Offset,
    /// No other unread tombstone was compacted before this time.
    since_ms: i64,
    /// An earlier time with the end of the partition at that time, which the reader has not reached
    /// yet.
    target: Option<(i64, Offset)>,
}

impl TombstoneWatch {
    /// Creates the watch of a reader that has read nothing yet.
    pub const fn new(now: TimestampMs, compacted_at_start: Offset) -> Self {
        Self {
            compacted_at_start,
            since_ms: now.0,
            target: None,
        }
    }

    /// Returns the time before which no unread tombstone was compacted.
    #[must_use]
    pub const fn since(&self) -> TimestampMs {
        TimestampMs(self.since_ms)
    }

    /// Returns the fields in their order, which is a short form that `Deserialize` reads.
    pub(crate) const fn fields(&self) -> (Offset, i64, Option<(i64, Offset)>) {
        (self.compacted_at_start, self.since_ms, self.target)
    }

    /// Notes a read at `position` from a partition that ends at `end`.
    pub fn observe(&mut self, now: TimestampMs, position: Offset, end: Offset) {
        if position >= end {
            (self.since_ms, self.target) = (now.0, None);
            return;
        }
        if let Some((time, _)) = self.target.take_if(|(_, end)| position >= *end) {
            self.since_ms = time;
        }
        self.target = self.target.or(Some((now.0, end)));
    }

    /// Returns whether the records that are missing before `gaps_end` can include a needed
    /// tombstone.
    pub fn may_have_missed(&self, now: TimestampMs, gaps_end: Offset, retention: Duration) -> bool {
        gaps_end > self.compacted_at_start && between(self.since_ms, now.0) >= retention
    }

    /// Returns whether a restart from `stored` would overestimate the lag by much.
    pub fn has_outdated(&self, stored: &Self, retention: Duration) -> bool {
        self.since() >= stored.outdated_at(retention)
    }

    /// Returns the time from which a stored watch needs a successor.
    pub(crate) fn outdated_at(&self, retention: Duration) -> TimestampMs {
        let interval = Self::interval(retention).max(STORE_INTERVAL_MIN);
        let interval_ms = i64::try_from(interval.as_millis()).unwrap_or(i64::MAX);
        TimestampMs(self.since_ms.saturating_add(interval_ms))
    }

    /// Returns the longest time between two calls of [`Self::observe`] for a topic without new
    /// records. After a longer one, the next records would seem to have waited for too long.
    #[must_use]
    pub fn interval(retention: Duration) -> Duration {
        (retention / RETENTION_PARTS).max(READ_INTERVAL_MIN)
    }
}

fn between(from_ms: i64, to_ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(to_ms.saturating_sub(from_ms)).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const RETENTION: Duration = Duration::from_millis(100);

    #[test]
    fn gaps_from_before_the_first_read_are_harmless() {
        let watch = TombstoneWatch::new(TimestampMs(0), Offset(50));
        assert!(!watch.may_have_missed(TimestampMs(500), Offset(50), RETENTION));
        assert!(!watch.may_have_missed(TimestampMs(99), Offset(51), RETENTION));
        assert!(watch.may_have_missed(TimestampMs(100), Offset(51), RETENTION));
    }

    #[test]
    fn a_reader_with_a_small_constant_lag_misses_nothing() {
        let mut watch = TombstoneWatch::new(TimestampMs(0), Offset::ZERO);
        for now in 1..1000 {
            watch.observe(TimestampMs(now), Offset(now), Offset(now + 20));
            assert!(
                !watch.may_have_missed(TimestampMs(now), Offset(now + 1), RETENTION),
                "{now}"
            );
        }
        watch.observe(TimestampMs(1100), Offset(1000), Offset(1120));
        assert!(watch.may_have_missed(TimestampMs(1100), Offset(1001), RETENTION));
    }
}
