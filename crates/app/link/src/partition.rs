//! The copy of one partition, as decisions without I/O.
//!
//! ```text
//! FindEnd --end of our log--> Survey --the source has all that we have--> Fetch
//!    ^                          ^----- error of the source, other leader ---+
//!    +-------------------------------- error of an append ------------------+
//! ```
//!
//! Fetches run ahead of the appends, so that a long poll need not leave out a partition.

use crate::stop::Cause;
use millstream_kafka_client::{Leader, Polled, Survey};
use millstream_record::Batch;
use millstream_runtime::Backoff;
use millstream_task::{Error, TombstoneWatch};
use millstream_types::{ErrorKind, Offset, TimestampMs};
use std::ops::Range;
use std::time::Duration;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(3));
/// Limits of the fetched records that wait for an append. Each chunk can keep a whole response in
/// memory.
const QUEUE_BYTES_MAX: usize = 4 << 20;
const QUEUE_CHUNKS_MAX: usize = 8;
/// Time for which a restarted source may report less than it has, or return no records.
const PATIENCE: Duration = Duration::from_secs(60);
/// Age of the last fetch from which the link no longer knows the state of the source.
const STALE_AFTER: Duration = Duration::from_secs(5);

/// The monotonic and the wall-clock time.
#[derive(Debug, Clone, Copy)]
pub struct Time {
    pub elapsed: Duration,
    pub wall: TimestampMs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    FindEnd,
    Survey,
    Fetch,
}

/// Fetched batches, and the offsets that they and the holes around them cover.
pub struct Chunk {
    pub batches: Vec<Batch>,
    pub offsets: Range<Offset>,
}

/// The last error since the partition has made progress.
pub struct Trouble {
    pub since: Duration,
    pub error: Error,
}

/// Offsets of the source, from the last fetch.
#[derive(Debug, Clone, Copy)]
pub struct Extent {
    pub log_start: Offset,
    pub high_watermark: Offset,
    /// Time at which the fetch began.
    pub at: Duration,
}

pub struct PartitionCopy {
    pub leader: Leader,
    /// Epoch of a leader whose log has all fetched records; -1 if there is none.
    pub epoch: i32,
    /// Revision of the position that has `epoch`.
    pub revision: u64,
    /// Set once the first copy is complete.
    pub is_loaded: bool,
    pub watch: Option<TombstoneWatch>,
    pub step: Step,
    /// Replicated end of our log.
    pub end: Option<Offset>,
    /// Start of our log, as far as this run has set it.
    pub log_start: Offset,
    pub source: Option<Extent>,
    pub trouble: Option<Trouble>,
    /// Time of the last fetch with records. The longest wait has priority.
    pub served_at: Duration,
    /// Set from a survey until the next fetch.
    is_just_surveyed: bool,
    /// End of the fetched offsets.
    next: Offset,
    /// Log start of the source, if it is above `next`.
    skip_to: Offset,
    /// End of the first copy.
    goal: Option<Offset>,
    queue: Vec<Chunk>,
    queued_bytes: usize,
    /// Size of the append in progress, and the end that it leads to if it has records.
    writing: Option<(usize, Option<Offset>)>,
    /// Time since which the source returns less than it should.
    short_since: Option<Duration>,
    retry_at: Duration,
    backoff: Backoff,
}

impl PartitionCopy {
    pub const fn new() -> Self {
        Self {
            leader: Leader::NONE,
            epoch: -1,
            revision: 0,
            is_loaded: false,
            watch: None,
            step: Step::FindEnd,
            end: None,
            log_start: Offset::ZERO,
            source: None,
            trouble: None,
            served_at: Duration::ZERO,
            is_just_surveyed: false,
            next: Offset::ZERO,
            skip_to: Offset::ZERO,
            goal: None,
            queue: Vec::new(),
            queued_bytes: 0,
            writing: None,
            short_since: None,
            retry_at: Duration::ZERO,
            backoff: BACKOFF,
        }
    }

    pub fn fetch_offset(&self) -> Offset {
        self.next.max(self.skip_to)
    }

    /// Returns the epoch whose end in the source must not be below ours.
    pub const fn epoch_to_compare(&self) -> i32 {
        if self.epoch < 0 {
            self.leader.epoch
        } else {
            self.epoch
        }
    }

    pub fn is_due(&self, now: Duration) -> bool {
        now >= self.retry_at
    }

    pub fn has_room(&self) -> bool {
        self.queued_bytes < QUEUE_BYTES_MAX && self.queue.len() < QUEUE_CHUNKS_MAX
    }

    pub fn held_bytes(&self) -> usize {
        self.queued_bytes + self.writing.map_or(0, |(bytes, _)| bytes)
    }

    /// Returns our end, if the source is known to have the same records.
    pub fn verified_end(&self) -> Option<Offset> {
        self.end
            .filter(|_| self.source.is_some() && self.trouble.is_none())
    }

    /// Counts up to the high watermark, so that a hanging transaction shows.
    pub fn lag(&self) -> Option<u64> {
        let behind = self.source?.high_watermark - self.verified_end()?;
        Some(u64::try_from(behind).unwrap_or(0))
    }

    pub fn is_stale(&self, now: Duration) -> bool {
        self.source
            .is_some_and(|source| now > source.at + STALE_AFTER)
    }

    /// A topic can be deleted and created again between two fetches, so that neither has an error.
    pub fn survey_if_stale(&mut self, now: Duration) {
        if self.step == Step::Fetch
            && self.has_room()
            && !self.is_just_surveyed
            && self.is_stale(now)
        {
            self.step = Step::Survey;
        }
    }

    pub fn set_leader(&mut self, leader: Leader) {
        if leader != self.leader && self.step != Step::FindEnd {
            self.step = Step::Survey;
            self.retry_at = Duration::ZERO;
        }
        self.leader = leader;
    }

    /// Begins an append. One without chunks only asks for the end of the log.
    pub fn begin_write(&mut self, now: Duration) -> Option<Vec<Chunk>> {
        let has_work = !self.queue.is_empty() || (self.step == Step::FindEnd && self.is_due(now));
        if self.writing.is_some() || !has_work {
            return None;
        }
        let target = self.queue.last().map(|chunk| chunk.offsets.end);
        self.writing = Some((std::mem::take(&mut self.queued_bytes), target));
        Some(std::mem::take(&mut self.queue))
    }

    /// Takes the end of the log after an append, and continues there.
    pub fn end_write(&mut self, outcome: Result<Offset, Error>, now: Duration) {
        let target = self.writing.take().and_then(|(_, target)| target);
        match outcome {
            Ok(end) if Some(end) == target => {
                self.end = Some(end);
                self.recover();
            }
            Ok(end) => {
                self.end = Some(end);
                self.next = end;
                self.restart_at(Step::Survey);
            }
            Err(error) => {
                self.restart_at(Step::FindEnd);
                self.fail(error, now);
            }
        }
    }

    /// Drops the records that wait for an append.
    pub fn restart_at(&mut self, step: Step) {
        self.queue.clear();
        self.queued_bytes = 0;
        self.skip_to = Offset::ZERO;
        self.step = step;
    }

    /// Notes an error. The source is surveyed again after a pause.
    pub fn fail(&mut self, error: Error, now: Duration) {
        if self.step == Step::Fetch {
            self.step = Step::Survey;
        }
        self.retry_at = now + self.backoff.next_delay();
        let since = self.trouble.as_ref().map_or(now, |trouble| trouble.since);
        self.trouble = Some(Trouble { since, error });
    }

    /// Decides whether the source still continues our log.
    pub fn surveyed(&mut self, survey: Survey, now: Duration) -> Result<(), Cause> {
        let epoch = self.leader.epoch;
        if (0..self.epoch).contains(&epoch) {
            let message = format!(
                "the leader epoch of the source went back from {} to {epoch}; if its topic was created again or restored, promote the copy with --force, or delete it",
                self.epoch
            );
            self.fail(Error::new(ErrorKind::Unavailable, message), now);
            return Ok(());
        }
        match survey.epoch_end {
            Some(end) if end < self.next => return Err(Cause::Truncated(end)),
            // The high watermark of a new leader can be lower than its log for a while.
            None if survey.high_watermark < self.next => {
                if self.is_short_for_long(now) {
                    return Err(Cause::Truncated(survey.high_watermark));
                }
                let message = format!("the source ends at offset {}", survey.high_watermark);
                self.fail(Error::new(ErrorKind::Unavailable, message), now);
                return Ok(());
            }
            _ => {}
        }
        // Retention often overtakes a first copy, which is then the same as a later one.
        if survey.log_start > self.next && self.is_loaded {
            return Err(Cause::Overtaken(survey.log_start));
        }
        self.skip_to = survey.log_start;
        self.short_since = None;
        self.epoch = self.epoch.max(epoch);
        self.is_just_surveyed = true;
        self.step = Step::Fetch;
        Ok(())
    }

    /// Returns the offsets that the source has deleted in the middle of the first copy.
    pub fn skipped(&self) -> Option<Range<Offset>> {
        (self.skip_to > self.next && self.next > Offset::ZERO).then_some(self.next..self.skip_to)
    }

    /// Queues the answer to a fetch that began at `began`. A compacted topic has a `retention` of
    /// tombstones.
    pub fn fetched(
        &mut self,
        polled: Polled,
        retention: Option<Duration>,
        began: Time,
    ) -> Result<(), Cause> {
        let from = self.fetch_offset();
        let end = self.end.unwrap_or_default();
        // A log without records has no key whose tombstone it could miss.
        let mut watch = (self.watch.filter(|_| self.next > Offset::ZERO))
            .unwrap_or(TombstoneWatch::new(began.wall, Offset::ZERO));
        if let Some((gaps_end, retention)) = polled.gaps_end.zip(retention) {
            // Every first copy has gaps, and none could end within a few milliseconds.
            let limit = if self.is_loaded {
                retention
            } else {
                retention.max(PATIENCE)
            };
            if watch.may_have_missed(began.wall, gaps_end, limit) {
                return Err(Cause::Compacted(gaps_end));
            }
        }
        watch.observe(began.wall, end, polled.last_stable);
        self.watch = Some(watch);
        self.goal = self.goal.or(Some(polled.last_stable));
        self.source = Some(Extent {
            log_start: polled.log_start,
            high_watermark: polled.high_watermark,
            at: began.elapsed,
        });
        self.is_just_surveyed = false;
        self.enqueue(Vec::new(), from);
        if let Some(to) = polled.batches.last().map(Batch::next_offset) {
            self.served_at = began.elapsed;
            self.short_since = None;
            self.enqueue(polled.batches, to);
        } else if from >= polled.last_stable {
            self.short_since = None;
            if end == from {
                self.recover();
            }
        }
        Ok(())
    }

    /// Notes a response that had room, but none of the records up to `last_stable`.
    pub fn starved(&mut self, last_stable: Offset, now: Duration) {
        if self.is_short_for_long(now) {
            let message = format!(
                "the source returns no records, although it has offsets up to {last_stable}; check the log of its broker, or write a record there if compaction has removed the last ones"
            );
            self.fail(Error::new(ErrorKind::Corrupt, message), now);
        }
    }

    fn is_short_for_long(&mut self, now: Duration) -> bool {
        now >= *self.short_since.get_or_insert(now) + PATIENCE
    }

    fn enqueue(&mut self, batches: Vec<Batch>, to: Offset) {
        if to > self.next {
            self.queued_bytes += batches.iter().map(Batch::size).sum::<usize>();
            let offsets = self.next..to;
            self.queue.push(Chunk { batches, offsets });
            self.next = to;
        }
    }

    fn recover(&mut self) {
        self.is_loaded |= self.goal.is_some() && self.end >= self.goal;
        if self.step == Step::Fetch {
            self.trouble = None;
            self.backoff.reset();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_types::LeaderEpoch;

    const NOW: Duration = Duration::from_secs(1);

    fn at(seconds: u16) -> Time {
        Time {
            elapsed: Duration::from_secs(seconds.into()),
            wall: TimestampMs(i64::from(seconds) * 1000),
        }
    }

    fn survey(start: i64, end: i64, epoch_end: Option<i64>) -> Survey {
        Survey {
            log_start: Offset(start),
            high_watermark: Offset(end),
            epoch_end: epoch_end.map(Offset),
        }
    }

    fn polled(offsets: Range<i64>, end: i64) -> Polled {
        let range = Offset(offsets.start)..Offset(offsets.end);
        let batch = Batch::placeholder(&range, LeaderEpoch(0));
        Polled {
            batches: Vec::from_iter((!offsets.is_empty()).then_some(batch)),
            last_stable: Offset(end),
            high_watermark: Offset(end),
            ..Polled::default()
        }
    }

    /// Returns a copy of the leader epoch 3 whose log ends at `end`, before its survey.
    fn copy(end: i64, is_loaded: bool) -> PartitionCopy {
        let mut copy = PartitionCopy::new();
        copy.epoch = 3;
        copy.is_loaded = is_loaded;
        copy.set_leader(Leader {
            broker: 1,
            epoch: 4,
        });
        assert!(copy.begin_write(NOW).unwrap().is_empty());
        copy.end_write(Ok(Offset(end)), NOW);
        copy
    }

    fn written(copy: &mut PartitionCopy) -> Vec<(i64, i64)> {
        let chunks = copy.begin_write(NOW).unwrap();
        copy.end_write(Ok(chunks.last().unwrap().offsets.end), NOW);
        let bounds = |chunk: &Chunk| (chunk.offsets.start.0, chunk.offsets.end.0);
        chunks.iter().map(bounds).collect()
    }

    #[test]
    fn a_survey_finds_a_source_that_differs() {
        for (is_loaded, found, expected) in [
            (true, survey(0, 10, Some(10)), Ok(Some(10))),
            (true, survey(10, 20, Some(15)), Ok(Some(10))),
            (
                true,
                survey(0, 20, Some(9)),
                Err(Cause::Truncated(Offset(9))),
            ),
            (
                true,
                survey(11, 20, Some(20)),
                Err(Cause::Overtaken(Offset(11))),
            ),
            (false, survey(11, 20, Some(20)), Ok(Some(11))),
            // A restarted source reports less than it has.
            (true, survey(0, 5, Some(10)), Ok(Some(10))),
            (true, survey(0, 5, None), Ok(None)),
        ] {
            let mut copy = copy(10, is_loaded);
            let outcome = copy.surveyed(found, NOW);
            let offset = (copy.step == Step::Fetch).then_some(copy.fetch_offset().0);
            assert_eq!(outcome.map(|()| offset), expected, "{found:?}");
            assert_eq!(copy.epoch, if offset.is_some() { 4 } else { 3 });
        }
    }

    #[test]
    fn a_source_without_epochs_that_stays_short_is_truncated() {
        let mut copy = copy(10, true);
        assert_eq!(copy.surveyed(survey(0, 5, None), NOW), Ok(()));
        let outcome = copy.surveyed(survey(0, 5, None), NOW + PATIENCE);
        assert_eq!(outcome, Err(Cause::Truncated(Offset(5))));
    }

    #[test]
    fn an_older_leader_is_not_read() {
        let mut copy = copy(10, true);
        copy.set_leader(Leader {
            broker: 1,
            epoch: 0,
        });
        copy.surveyed(survey(0, 20, None), NOW).unwrap();
        assert!(copy.step == Step::Survey && copy.trouble.is_some());
    }

    #[test]
    fn an_empty_partition_is_filled_to_its_log_start() {
        let mut copy = copy(0, false);
        copy.surveyed(survey(7, 7, Some(7)), NOW).unwrap();
        copy.fetched(polled(7..7, 7), None, at(1)).unwrap();
        assert_eq!(written(&mut copy), [(0, 7)]);
        assert_eq!((copy.lag(), copy.is_loaded), (Some(0), true));
    }

    #[test]
    fn fetches_run_ahead_and_start_again_at_the_end_of_the_log() {
        let lost = Err(Error::new(ErrorKind::Timeout, "lost"));
        for (outcome, step, offset) in [
            (Ok(Offset(12)), Step::Fetch, 15),
            (Ok(Offset(8)), Step::Survey, 8),
            (lost, Step::FindEnd, 15),
        ] {
            let mut copy = copy(10, true);
            copy.surveyed(survey(0, 15, Some(15)), NOW).unwrap();
            copy.fetched(polled(10..12, 15), None, at(1)).unwrap();
            assert!(copy.begin_write(NOW).is_some());
            copy.fetched(polled(12..15, 15), None, at(1)).unwrap();
            assert!(copy.begin_write(NOW).is_none());
            copy.end_write(outcome, NOW);
            assert_eq!((copy.step, copy.fetch_offset().0), (step, offset));
            assert_eq!(copy.held_bytes() > 0, step == Step::Fetch);
        }
    }

    #[test]
    fn gaps_stop_a_compacted_topic_only_after_a_long_pause() {
        let retention = Some(Duration::from_secs(10));
        for (end, is_loaded, retention, seconds, stops) in [
            (10, true, retention, 9, false),
            (10, true, retention, 10, true),
            (10, true, None, 999, false),
            (10, false, retention, 59, false),
            (10, false, retention, 60, true),
            (0, true, retention, 999, false),
        ] {
            let mut copy = copy(end, is_loaded);
            copy.watch = Some(TombstoneWatch::new(TimestampMs(0), Offset::ZERO));
            copy.surveyed(survey(0, 20, Some(20)), NOW).unwrap();
            let mut gaps = polled(15..20, 20);
            gaps.gaps_end = Some(Offset(15));
            let outcome = copy.fetched(gaps, retention, at(seconds));
            assert_eq!(outcome.is_err(), stops, "{end} {is_loaded} {seconds}");
        }
    }
}
