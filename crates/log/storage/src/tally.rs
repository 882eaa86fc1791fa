//! Known numbers of records in ranges of offsets. Offsets alone do not give that number, because
//! transaction markers, aborted records and compacted records have offsets too.
//!
//! Appends add to the tally. Counting splits spans and fills gaps from the batch headers: see
//! [`crate::Log::count_records`]. A log without transactions and compaction is a single span.

use crate::txn_index::AbortedTxn;
use millstream_types::Offset;
use std::ops::Range;

/// Number of new spans after which small neighbours are merged.
const NEW_SPANS_MAX: usize = 256;
/// Number of spans that a merge aims at, if the segments are fewer.
const MERGED_SPANS: i64 = 64;
/// Maximum number of spans in a checkpoint. The oldest ones are left out.
const STORED_SPANS_MAX: usize = 4096;

/// Number of records that a read_committed consumer gets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RecordCount {
    pub records: u64,
    /// Set if a part of the offsets could not be counted.
    pub is_estimate: bool,
}

/// Range of offsets with its number of records, without markers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    pub offsets: Range<Offset>,
    pub records: u64,
    /// Set if `records` has no aborted records. Otherwise it includes them, if there are any.
    pub is_settled: bool,
    /// Base offset of the segment. Only a plain span can cover several, and then has `NONE`.
    pub segment: Offset,
}

impl Span {
    /// Returns whether every offset is a record, so that a part can be counted without a scan.
    pub fn is_full(&self) -> bool {
        self.records == width(&self.offsets)
    }

    pub fn is_plain(&self) -> bool {
        self.is_settled && self.is_full()
    }

    /// Returns the part within `offsets`, if the span lies within them or is full.
    fn part(&self, offsets: Range<Offset>) -> Option<Self> {
        let common = overlap(&self.offsets, &offsets);
        if common == self.offsets {
            return Some(self.clone());
        }
        (self.is_full() && !common.is_empty()).then(|| Self {
            records: width(&common),
            offsets: common,
            ..*self
        })
    }

    /// Extends the span by the next one, if both are plain or `is_wanted` is set.
    fn absorb(&mut self, next: &Self, is_wanted: bool) -> bool {
        let shares_segment = self.segment == next.segment && self.segment != Offset::NONE;
        let fits = (self.is_plain() && next.is_plain()) || (shares_segment && is_wanted);
        if !fits || self.offsets.end != next.offsets.start {
            return false;
        }
        self.offsets.end = next.offsets.end;
        self.records += next.records;
        if !shares_segment {
            self.segment = Offset::NONE;
        }
        true
    }
}

/// Disjoint spans in order. The offsets between them are not counted yet.
#[derive(Debug, Default)]
pub struct Tally {
    spans: Vec<Span>,
    /// Number of spans after the last merge.
    merged_len: usize,
    generation: u64,
}

impl Tally {
    pub fn new(spans: Vec<Span>) -> Self {
        Self {
            spans,
            ..Self::default()
        }
    }

    /// Changes whenever records change. The result of a scan that overlaps a change is void.
    pub const fn generation(&self) -> u64 {
        self.generation
    }

    /// Adds the batches of an append.
    pub fn append(&mut self, span: Span) {
        let is_absorbed = self.spans.last_mut().is_some_and(|last| {
            let is_wanted = !last.is_settled && (!span.is_settled || span.is_full());
            last.absorb(&span, is_wanted)
        });
        if !is_absorbed {
            self.fill(span);
        }
    }

    /// Adds a span, unless some of its offsets are counted already.
    pub fn fill(&mut self, span: Span) {
        let at = self.first_after(span.offsets.start);
        let next = self.spans.get(at);
        if next.is_none_or(|next| next.offsets.start >= span.offsets.end) {
            self.spans.insert(at, span);
        }
    }

    /// Forgets the numbers of offsets whose records have changed.
    pub fn forget(&mut self, offsets: &Range<Offset>) {
        self.generation += 1;
        let outside = |span: &Span| {
            [
                span.part(Offset::ZERO..offsets.start),
                span.part(offsets.end..Offset(i64::MAX)),
            ]
        };
        self.spans = self.spans.iter().flat_map(outside).flatten().collect();
    }

    /// Returns the span that must be split at `at` before one of its sides can be counted.
    pub fn straddling(&self, at: Offset) -> Option<&Span> {
        let span = self.spans.get(self.first_after(at))?;
        (span.offsets.start < at && !span.is_plain()).then_some(span)
    }

    /// Splits off the start of a span. Returns false if no span starts like `head` any more.
    pub fn split(&mut self, head: Span) -> bool {
        let at = self.first_after(head.offsets.start);
        let fits = |span: &&mut Span| {
            span.offsets.start == head.offsets.start
                && span.offsets.end > head.offsets.end
                && span.is_settled == head.is_settled
                && span.records >= head.records
        };
        let Some(span) = self.spans.get_mut(at).filter(fits) else {
            return false;
        };
        span.offsets.start = head.offsets.end;
        span.records -= head.records;
        self.spans.insert(at, head);
        true
    }

    /// Returns the range that covers all unsettled spans within `offsets`.
    pub fn unsettled(&self, offsets: &Range<Offset>) -> Option<Range<Offset>> {
        let mut open = self
            .touching(offsets)
            .filter(|span| !span.is_settled && is_within(span, offsets));
        let first = open.next()?;
        Some(first.offsets.start..open.last().unwrap_or(first).offsets.end)
    }

    /// Settles the spans within `offsets`, whose transactions have all ended. A span that overlaps
    /// one of the `aborted` ones becomes a gap.
    pub fn settle(&mut self, offsets: &Range<Offset>, aborted: &[AbortedTxn]) {
        self.spans.retain_mut(|span| {
            if span.is_settled || !is_within(span, offsets) {
                return true;
            }
            span.is_settled = true;
            !aborted.iter().any(|txn| {
                txn.first_offset < span.offsets.end && txn.last_offset > span.offsets.start
            })
        });
    }

    /// Returns the first part of `offsets` that no span covers.
    pub fn first_gap(&self, offsets: &Range<Offset>) -> Option<Range<Offset>> {
        let mut from = offsets.start;
        for span in self.touching(offsets) {
            if span.offsets.start > from {
                return Some(from..span.offsets.start);
            }
            from = span.offsets.end;
        }
        (from < offsets.end).then_some(from..offsets.end)
    }

    /// Adds up the records. A part of a span counts by its share of the offsets, and every offset
    /// of a gap counts as a record.
    pub fn sum(&self, offsets: &Range<Offset>) -> RecordCount {
        let mut count = RecordCount::default();
        let mut uncounted = width(offsets);
        for span in self.touching(offsets) {
            let common = width(&overlap(&span.offsets, offsets));
            let share = u128::from(span.records) * u128::from(common)
                / u128::from(width(&span.offsets).max(1));
            count.records += u64::try_from(share).unwrap_or(span.records);
            count.is_estimate |= !(span.is_plain() || span.is_settled && is_within(span, offsets));
            uncounted -= common;
        }
        count.records += uncounted;
        count.is_estimate |= uncounted > 0;
        count
    }

    /// Bounds the memory: drops the spans below the log start offset, and merges small ones.
    pub fn shrink(&mut self, log: &Range<Offset>) {
        self.spans.drain(..self.first_after(log.start));
        self.merged_len = self.merged_len.min(self.spans.len());
        if self.spans.len() > self.merged_len + NEW_SPANS_MAX {
            merge(&mut self.spans, (log.end - log.start) / MERGED_SPANS);
            self.merged_len = self.spans.len();
        }
    }

    /// Returns the spans for a checkpoint: those from the log start offset to the recovery point,
    /// merged within each segment.
    pub fn stored(&self, synced: &Range<Offset>) -> Vec<Span> {
        let mut spans: Vec<Span> = self
            .touching(synced)
            .filter_map(|span| span.part(Offset::ZERO..synced.end))
            .collect();
        merge(&mut spans, i64::MAX);
        spans.drain(..spans.len().saturating_sub(STORED_SPANS_MAX));
        for span in &mut spans {
            span.segment = Offset::NONE;
        }
        spans
    }

    /// Returns the index of the first span that ends after `offset`.
    fn first_after(&self, offset: Offset) -> usize {
        self.spans
            .partition_point(|span| span.offsets.end <= offset)
    }

    fn touching(&self, offsets: &Range<Offset>) -> impl Iterator<Item = &Span> {
        let end = offsets.end;
        self.spans[self.first_after(offsets.start)..]
            .iter()
            .take_while(move |span| span.offsets.start < end)
    }
}

/// Returns the number of offsets in a range.
pub fn width(offsets: &Range<Offset>) -> u64 {
    u64::try_from(offsets.end - offsets.start).unwrap_or(0)
}

pub fn overlap(one: &Range<Offset>, other: &Range<Offset>) -> Range<Offset> {
    one.start.max(other.start)..one.end.min(other.end)
}

fn is_within(span: &Span, offsets: &Range<Offset>) -> bool {
    offsets.start <= span.offsets.start && span.offsets.end <= offsets.end
}

/// Merges neighbours into spans of at most `width_max` offsets.
fn merge(spans: &mut Vec<Span>, width_max: i64) {
    spans.dedup_by(|next, last| {
        let is_small = next.offsets.end - last.offsets.start <= width_max;
        let is_wanted = is_small && last.is_settled == next.is_settled;
        last.absorb(next, is_wanted)
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(start: i64, end: i64, records: u64, segment: i64) -> Span {
        Span {
            offsets: Offset(start)..Offset(end),
            records,
            is_settled: true,
            segment: Offset(segment),
        }
    }

    #[test]
    fn plain_appends_are_one_span() {
        let mut tally = Tally::default();
        (0..1000).for_each(|at| tally.append(span(at * 5, at * 5 + 5, 5, at / 10 * 50)));
        assert_eq!(tally.spans, [span(0, 5000, 5000, -1)]);
    }

    #[test]
    fn memory_is_bounded_and_the_sum_stays_exact() {
        let mut tally = Tally::default();
        for at in 0..20_000 {
            tally.append(span(at * 3, at * 3 + 3, 2, at / 5000 * 15_000));
            tally.shrink(&(Offset(0)..Offset(at * 3 + 3)));
            assert!(tally.spans.len() < 2 * NEW_SPANS_MAX);
        }
        let all = Offset(0)..Offset(60_000);
        let count = tally.sum(&all);
        assert_eq!((count.records, count.is_estimate), (40_000, false));
        assert_eq!(tally.stored(&all).len(), 4, "one span for each segment");
    }
}
