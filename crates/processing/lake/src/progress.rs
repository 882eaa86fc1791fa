//! The offsets that a table's writer has reached. They are stored only in a property of the table,
//! so that one commit changes both the rows and the offsets.

use crate::{Error, TableId};
use iceberg::spec::TableMetadata;
use millstream_types::{LeaderEpoch, Offset, PartitionIndex, TimestampMs};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

/// Spans of bad records per partition. Beyond it, the nearest ones are joined.
const SPANS_MAX: usize = 16;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Identifies the registered schemas that decoded the rows from [`Position::exact_from`] on.
    pub decoder: String,
    /// Further state of the writer.
    pub notes: String,
    /// Timestamps and decimals that were outside the range of their stored type.
    pub clamped_values: u64,
    pub partitions: BTreeMap<PartitionIndex, Position>,
    /// Time of the oldest deleted row that a data file still has, by the order of the file.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub deleted_since: BTreeMap<u64, TimestampMs>,
    /// Random id of the last commit. It shows whether a commit without a response has happened.
    pub commit: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub next: Offset,
    /// Leader epoch of the record before `next`.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Below this offset the rows can differ from those that the decoder gives for the log.
    pub exact_from: Offset,
    /// Below this offset only the files count, because the log can have the records of erased rows,
    /// or lack records after a compaction.
    #[serde(default)]
    pub erased_to: Offset,
    /// The table has lost no record from this offset on, other than by an erasure.
    #[serde(default)]
    pub whole_from: Offset,
    /// Records that do not match the schema.
    pub bad_rows: u64,
    pub bad: BadRows,
    /// Start of the rows with raw columns; `None` if the last commit had none.
    pub raw_from: Option<Offset>,
    /// Offsets that the log deleted before the table had them.
    pub missed: u64,
    /// Further state of the writer.
    pub origin: String,
}

/// Change of a [`Position`] by one commit.
#[derive(Debug, Clone, Default)]
pub struct Advance {
    pub next: Offset,
    pub leader_epoch: Option<LeaderEpoch>,
    /// Bad records since the last commit.
    pub bad: BadRows,
    /// Missed offsets since the last commit.
    pub missed: u64,
    /// Offset below which the table can differ from the log: the log start at which the writer began
    /// or went on, because a restore can bring records back, or the end of a compaction.
    pub skipped_to: Offset,
    /// Set if the new rows have raw columns.
    pub has_bytes: bool,
    pub origin: String,
}

impl Progress {
    /// Name of the table property. An outside table can have rows of several topics.
    pub(crate) fn key(table: &TableId) -> String {
        format!("millstream.progress.{}", table.topic_id)
    }

    /// Reads the progress. Snapshots of outside tables have it too, so that it follows a rollback
    /// by another program.
    pub(crate) fn of(metadata: &TableMetadata, table: &TableId) -> Result<Self, Error> {
        let key = Self::key(table);
        let ancestors = std::iter::successors(metadata.current_snapshot(), |snapshot| {
            metadata.snapshot_by_id(snapshot.parent_snapshot_id()?)
        });
        let text = ancestors
            .take(metadata.snapshots().len())
            .find_map(|snapshot| snapshot.summary().additional_properties.get(&key))
            .or_else(|| metadata.properties().get(&key));
        let Some(text) = text else {
            return Ok(Self::default());
        };
        serde_json::from_str(text).map_err(|error| Error::Unsupported {
            table: table.topic.clone(),
            problem: format!("its property {key} is malformed: {error}; restore the property"),
        })
    }

    pub(crate) fn set_decoder(&mut self, decoder: &str) {
        if self.decoder != decoder {
            decoder.clone_into(&mut self.decoder);
            for position in self.partitions.values_mut() {
                position.exact_from = position.next;
            }
        }
    }

    /// Applies the advances of a commit whose files have `clamped` values.
    pub(crate) fn advance(&mut self, advances: &BTreeMap<PartitionIndex, Advance>, clamped: u64) {
        self.clamped_values += clamped;
        for (partition, advance) in advances {
            let position = self.partitions.entry(*partition).or_default();
            if advance.missed > 0 || position.next == Offset::ZERO {
                position.whole_from = advance.skipped_to;
            }
            position.rewind(advance.next);
            if advance.next > position.next {
                position.raw_from = advance.has_bytes.then_some(position.raw_start());
            }
            position.next = advance.next;
            position.leader_epoch = advance.leader_epoch;
            position.missed += advance.missed;
            position.exact_from = position.exact_from.max(advance.skipped_to);
            position.origin.clone_from(&advance.origin);
            position.add_bad(&advance.bad);
            if clamped > 0 {
                position.exact_from = advance.next;
            }
        }
    }

    /// Applies the changes from `base` to `self` to `theirs`, or returns `None` if another writer
    /// has changed one of the same partitions.
    pub(crate) fn rebase(&self, base: &Self, mut theirs: Self) -> Option<Self> {
        for (partition, position) in &self.partitions {
            let before = base.partitions.get(partition);
            if before != Some(position) {
                let replaced = theirs.partitions.insert(*partition, position.clone());
                (replaced.as_ref() == before).then_some(())?;
            }
        }
        Some(Self {
            partitions: theirs.partitions,
            clamped_values: theirs.clamped_values + self.clamped_values - base.clamped_values,
            ..self.clone()
        })
    }
}

impl Position {
    /// Returns the offset from which every record has a row with its bytes.
    #[must_use]
    pub fn raw_start(&self) -> Offset {
        self.raw_from.unwrap_or(self.next)
    }

    pub(crate) fn add_bad(&mut self, bad: &BadRows) {
        for span in &bad.0 {
            self.bad.push(*span);
        }
        self.bad_rows = self.bad.count();
    }

    /// Returns the position of a rebuild that reads the log from `next`. With `has_bytes` it counts
    /// the bad records that have rows again.
    pub(crate) fn restarted(&self, next: Offset, has_bytes: bool) -> Self {
        let raw_start = self.raw_start().min(next);
        let mut counted = self.clone();
        counted.rewind(if has_bytes { raw_start } else { next });
        Self {
            next,
            exact_from: next,
            erased_to: self.erased_to.min(next),
            whole_from: self.whole_from.min(next),
            raw_from: Some(raw_start),
            bad_rows: counted.bad_rows,
            bad: counted.bad,
            ..Self::default()
        }
    }

    /// Returns the least and the greatest possible number of bad records in `offsets`.
    #[must_use]
    pub fn bad_rows_in(&self, offsets: Range<Offset>) -> RangeInclusive<u64> {
        let mut least = 0;
        let mut most = 0;
        for span in &self.bad.0 {
            let inside = span.end.min(offsets.end.0) - span.start.max(offsets.start.0);
            let inside = u64::try_from(inside).unwrap_or(0);
            least += span.count.saturating_sub(span.width() - inside);
            most += span.count.min(inside);
        }
        least..=most
    }

    /// Forgets the records from `to` on.
    pub(crate) fn rewind(&mut self, to: Offset) {
        if to >= self.next {
            return;
        }
        self.next = to;
        self.whole_from = self.whole_from.min(to);
        self.raw_from = self.raw_from.min(Some(to));
        self.leader_epoch = None;
        self.exact_from = self.exact_from.min(to);
        self.erased_to = self.erased_to.min(to);
        self.bad.0.retain(|span| span.start < to.0);
        for span in &mut self.bad.0 {
            span.end = span.end.min(to.0);
            span.count = span.count.min(span.width());
        }
        self.bad_rows = self.bad.count();
    }
}

/// Offsets of records that do not match the schema, in bounded space.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BadRows(Vec<Span>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Span {
    start: i64,
    end: i64,
    count: u64,
}

impl Span {
    const fn width(&self) -> u64 {
        self.end.abs_diff(self.start)
    }
}

impl BadRows {
    /// Adds an offset that it does not have yet, in any order.
    pub fn add(&mut self, offset: Offset) {
        self.push(Span {
            start: offset.0,
            end: offset.0 + 1,
            count: 1,
        });
    }

    #[must_use]
    pub fn count(&self) -> u64 {
        self.0.iter().map(|span| span.count).sum()
    }

    fn push(&mut self, span: Span) {
        let spans = &mut self.0;
        spans.push(span);
        spans.sort_by_key(|span| span.start);
        if spans.len() <= SPANS_MAX {
            return;
        }
        let gap = |index: &usize| spans[*index].start - spans[*index - 1].end;
        if let Some(index) = (1..spans.len()).min_by_key(gap) {
            let joined = spans.remove(index);
            spans[index - 1].end = joined.end.max(spans[index - 1].end);
            spans[index - 1].count += joined.count;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advanced(base: &Progress, partition: i32, next: i64, bad: &[i64]) -> Progress {
        let mut advance = Advance {
            next: Offset(next),
            ..Advance::default()
        };
        for offset in bad {
            advance.bad.add(Offset(*offset));
        }
        let mut progress = base.clone();
        progress.advance(&[(PartitionIndex(partition), advance)].into(), 0);
        progress
    }

    #[test]
    fn bad_rows_are_counted_within_bounds() {
        let bad: Vec<i64> = (0..40).map(|index| index * index).collect();
        let progress = advanced(&Progress::default(), 0, 2000, &bad);
        let position = &progress.partitions[&PartitionIndex(0)];
        assert_eq!((position.bad_rows, position.bad.0.len()), (40, SPANS_MAX));
        assert_eq!(position.bad_rows_in(Offset(0)..Offset(2000)), 40..=40);
        assert_eq!(position.bad_rows_in(Offset(1400)..Offset(2000)), 2..=2);
        for start in 0..1600 {
            let count = bad.iter().filter(|offset| **offset >= start).count() as u64;
            let bounds = position.bad_rows_in(Offset(start)..Offset(2000));
            assert!(bounds.contains(&count), "{start}: {count} in {bounds:?}");
        }
    }

    #[test]
    fn only_writers_of_the_same_partition_conflict() {
        let base = advanced(&Progress::default(), 0, 5, &[]);
        let mine = advanced(&base, 0, 9, &[]);
        let other = advanced(&base, 1, 3, &[]);
        assert_eq!(mine.rebase(&base, other), Some(advanced(&mine, 1, 3, &[])));
        assert_eq!(mine.rebase(&base, advanced(&base, 0, 9, &[])), None);
    }
}
