//! Plans the steps that update a copy of a log, without I/O.

use millstream_types::Offset;
use std::collections::{BTreeMap, BTreeSet};

/// Segment of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceSegment {
    pub base: Offset,
    pub size: u64,
    /// Offset after the last record.
    pub next: Offset,
    /// Set if another segment follows, so this one no longer changes.
    pub is_closed: bool,
}

/// Copied part of a segment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Copied {
    pub size: u64,
    pub has_indexes: bool,
}

/// Step that updates the copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Remove a segment that the log no longer has.
    Drop(Offset),
    /// Copy a segment's records from the end of the copy on.
    Records(Offset),
    /// Copy the indexes of a closed segment.
    Indexes(Offset),
}

/// Returns the steps that make the copy equal to the log. `log` must be in offset order.
pub fn plan(log: &[SourceSegment], copied: &BTreeMap<Offset, Copied>) -> Vec<Step> {
    let there: BTreeSet<Offset> = log.iter().map(|segment| segment.base).collect();
    let mut steps: Vec<Step> = copied
        .keys()
        .filter(|base| !there.contains(base))
        .copied()
        .map(Step::Drop)
        .collect();
    for segment in log {
        let known = copied.get(&segment.base);
        if known.is_none_or(|known| known.size < segment.size) {
            steps.push(Step::Records(segment.base));
        }
        if segment.is_closed && !known.is_some_and(|known| known.has_indexes) {
            steps.push(Step::Indexes(segment.base));
        }
    }
    steps
}

/// Returns the number of bytes that are missing in the copy.
pub fn missing(log: &[SourceSegment], copied: &BTreeMap<Offset, Copied>) -> u64 {
    let of = |segment: &SourceSegment| copied.get(&segment.base).map_or(0, |known| known.size);
    log.iter()
        .map(|segment| segment.size.saturating_sub(of(segment)))
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn wanted(base: i64, size: u64, is_closed: bool) -> SourceSegment {
        SourceSegment {
            base: Offset(base),
            size,
            next: Offset(base + 5),
            is_closed,
        }
    }

    #[test]
    fn the_plan_covers_only_grown_closed_and_deleted_segments() {
        let log = [
            wanted(10, 100, true),
            wanted(20, 0, true),
            wanted(30, 50, false),
        ];
        let mut copied = BTreeMap::new();
        let [first, empty, active] = [Offset(10), Offset(20), Offset(30)];
        let all = [
            Step::Records(first),
            Step::Indexes(first),
            Step::Records(empty),
            Step::Indexes(empty),
            Step::Records(active),
        ];
        assert_eq!(
            (plan(&log, &copied), missing(&log, &copied)),
            (all.to_vec(), 150)
        );
        for (base, size, has_indexes) in [
            (0, 70, true),
            (10, 100, true),
            (20, 0, false),
            (30, 20, false),
        ] {
            copied.insert(Offset(base), Copied { size, has_indexes });
        }
        let rest = [
            Step::Drop(Offset(0)),
            Step::Indexes(empty),
            Step::Records(active),
        ];
        assert_eq!(
            (plan(&log, &copied), missing(&log, &copied)),
            (rest.to_vec(), 30)
        );
    }
}
