//! Counts the records between two offsets, as a read_committed consumer would. The tally answers
//! most of it; batch headers are scanned once for the rest, in small steps.

use super::{Log, Shared, State};
use crate::error::Error;
use crate::segment::Segment;
use crate::tally::{RecordCount, Span, Tally, overlap, width};
use millstream_types::Offset;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Approximate size of the batches that one step scans.
const STEP_BYTES: u64 = 1 << 20;
/// Size of a scan that is made even after the deadline, so that one large log does not turn the
/// counts of all others into estimates.
const SMALL_SCAN_BYTES: u64 = 64 << 10;

/// Local segment with the generation of the tally at the time of its lookup.
struct Source {
    segment: Arc<Segment>,
    generation: u64,
}

impl Source {
    /// Returns the number of offsets that take about `bytes`.
    fn offsets_in(&self, bytes: u64) -> i64 {
        let extent = self.segment.extent();
        let all = u128::from(width(&(self.segment.base..extent.next)));
        let offsets = all * u128::from(bytes) / u128::from(extent.size.max(1));
        i64::try_from(offsets).unwrap_or(i64::MAX).max(1)
    }
}

impl Log {
    /// Counts the records in `offsets` that still exist, without markers and aborted records.
    /// `offsets` must end at or below the last stable offset.
    ///
    /// The result is an estimate if records that were never counted are remote or damaged, or if
    /// their scan would last beyond `deadline` of the monotonic clock. The next call continues it.
    pub async fn count_records(&self, offsets: Range<Offset>, deadline: Duration) -> RecordCount {
        let offsets = {
            let mut state = self.0.state.lock();
            let log = state.log_start..state.log_end();
            state.tally.shrink(&log);
            overlap(&offsets, &log)
        };
        if offsets.is_empty() {
            return RecordCount::default();
        }
        let known = self.0.state.lock().tally.sum(&offsets);
        if !known.is_estimate {
            return known;
        }
        let outcomes = [
            self.split_at(offsets.end, deadline).await,
            self.split_at(offsets.start, deadline).await,
            self.settle(&offsets).await,
            self.fill_gaps(offsets.clone(), deadline).await,
        ];
        for error in outcomes.into_iter().filter_map(Result::err) {
            // Readers and the scrubber report damage.
            tracing::debug!(%error, "records could not be counted, so their number is estimated");
        }
        self.0.state.lock().tally.sum(&offsets)
    }

    /// Splits the span around `at`, by a scan of its shorter side.
    async fn split_at(&self, at: Offset, deadline: Duration) -> Result<(), Error> {
        loop {
            let source = self.0.source(at);
            let span = self.0.state.lock().tally.straddling(at).cloned();
            let (Some(source), Some(span)) = (source, span) else {
                return Ok(());
            };
            let Range { start, end } = span.offsets;
            let shorter = (at - start).min(end - at);
            let step = shorter.min(source.offsets_in(STEP_BYTES));
            let (cut, records) = if span.is_full() {
                (at, width(&(start..at)))
            } else if !self.may_scan(&source, shorter, deadline) {
                return Ok(());
            } else if shorter == at - start {
                let head = start..start + step;
                (head.end, self.scan(&source, &head, span.is_settled).await?)
            } else {
                let tail = end + -step..end;
                let records = self.scan(&source, &tail, span.is_settled).await?;
                (tail.start, span.records.saturating_sub(records))
            };
            let head = Span {
                offsets: start..cut,
                records,
                ..span
            };
            if self.0.learn(source.generation, |tally| tally.split(head)) != Some(true) {
                return Ok(());
            }
        }
    }

    /// Checks the local spans with transactional records against the aborted transactions.
    pub(super) async fn settle(&self, offsets: &Range<Offset>) -> Result<(), Error> {
        let _swapping = self.0.swapping.read().await;
        let (unsettled, generation) = {
            let state = self.0.state.lock();
            let local = offsets.start.max(state.local_start())..offsets.end;
            (state.tally.unsettled(&local), state.tally.generation())
        };
        if let Some(unsettled) = unsettled {
            let aborted = self.aborted(unsettled.start, unsettled.end).await?;
            self.0
                .learn(generation, |tally| tally.settle(&unsettled, &aborted));
        }
        Ok(())
    }

    /// Scans the local offsets that no span covers.
    async fn fill_gaps(&self, mut rest: Range<Offset>, deadline: Duration) -> Result<(), Error> {
        rest.start = rest.start.max(self.local_start());
        loop {
            let gap = self.0.state.lock().tally.first_gap(&rest);
            let Some((source, gap)) = gap.and_then(|gap| Some((self.0.source(gap.start)?, gap)))
            else {
                return Ok(());
            };
            if !self.may_scan(&source, gap.end - gap.start, deadline) {
                return Ok(());
            }
            let step = (gap.end - gap.start).min(source.offsets_in(STEP_BYTES));
            let end = self.0.state.lock().segment_end(gap.start);
            let offsets = gap.start..end.min(gap.start + step);
            if offsets.is_empty() {
                return Ok(());
            }
            rest.start = offsets.end;
            let span = Span {
                records: self.scan(&source, &offsets, true).await?,
                offsets,
                is_settled: true,
                segment: source.segment.base,
            };
            self.0.learn(source.generation, |tally| tally.fill(span));
        }
    }

    fn may_scan(&self, source: &Source, offsets: i64, deadline: Duration) -> bool {
        offsets <= source.offsets_in(SMALL_SCAN_BYTES) || self.0.runtime.clock.elapsed() < deadline
    }

    /// Counts the records in `offsets` of one segment. Aborted ones count unless `is_settled`.
    async fn scan(
        &self,
        source: &Source,
        offsets: &Range<Offset>,
        is_settled: bool,
    ) -> Result<u64, Error> {
        // Reads from the page cache may never suspend.
        tokio::task::yield_now().await;
        let aborted = if is_settled {
            let _swapping = self.0.swapping.read().await;
            // The aborts of a dropped segment have left the disk with it.
            if self.0.source(source.segment.base).is_none() {
                return Err(Error::NotLocal {
                    offset: offsets.start,
                    local_start: self.local_start(),
                });
            }
            self.aborted(offsets.start, offsets.end).await?
        } else {
            Vec::new()
        };
        source.segment.count(offsets, &aborted).await
    }
}

impl Shared {
    fn source(&self, offset: Offset) -> Option<Source> {
        let state = self.state.lock();
        let (_, segment) = state.segments.range(..=offset).next_back()?;
        Some(Source {
            segment: segment.clone(),
            generation: state.tally.generation(),
        })
    }

    /// Applies the result of a scan, unless records have changed since `generation`.
    fn learn<T>(&self, generation: u64, apply: impl FnOnce(&mut Tally) -> T) -> Option<T> {
        let mut state = self.state.lock();
        (state.tally.generation() == generation).then(|| apply(&mut state.tally))
    }
}

impl State {
    /// Takes over the spans of the checkpoint, except where the files have changed since.
    pub(super) fn load_tally(&mut self) {
        let mut spans = self.stored.counts.clone();
        for span in spans.iter_mut().filter(|span| !span.is_plain()) {
            let local = self.segments.range(..=span.offsets.start).next_back();
            span.segment = local.map_or(span.offsets.start, |(base, _)| *base);
        }
        let mut tally = Tally::new(spans);
        for ((base, segment), next) in self.segments.iter().zip(self.segments.keys().skip(1)) {
            if self.stored.sizes.get(base) != Some(&segment.size()) {
                tally.forget(&(*base..*next));
            }
        }
        self.missing.iter().for_each(|range| tally.forget(range));
        tally.forget(&(self.log_end()..Offset(i64::MAX)));
        self.tally = tally;
    }

    /// Returns the base offset of the first segment after `offset`, or the log end offset.
    fn segment_end(&self, offset: Offset) -> Offset {
        let next = self.segments.range(offset + 1..).next();
        next.map_or_else(|| self.log_end(), |(base, _)| *base)
    }
}
