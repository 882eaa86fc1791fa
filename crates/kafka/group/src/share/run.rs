//! Runs: adjacent offsets of a share partition in the same state. They cover the records in flight
//! without a gap.

use super::batch::Delivery;
use millstream_types::Ticket;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// Member that holds the records, and the expiry in elapsed milliseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Lock {
    pub(super) member: Arc<str>,
    pub(super) until: u64,
}

/// State of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Phase {
    Available,
    Acquired(Lock),
    /// The new state is being written. After a failure the member holds the records again.
    Settling {
        ticket: Ticket,
        to: Delivery,
        count: i16,
        lock: Lock,
        /// Set if the retry backoff follows.
        backs_off: bool,
    },
    /// The retry backoff, until this time in elapsed milliseconds. It is stored as available.
    Waiting(u64),
    Acknowledged,
    Archived,
    /// The log had no records at these offsets when their neighbours were read.
    Missing,
}

impl Phase {
    /// Phase of a stored delivery state.
    pub(super) const fn settled(to: Delivery) -> Self {
        match to {
            Delivery::Available | Delivery::Acquired | Delivery::Locked(_) => Self::Available,
            Delivery::Acknowledged => Self::Acknowledged,
            Delivery::Archived => Self::Archived,
        }
    }

    pub(super) const fn is_final(&self) -> bool {
        matches!(self, Self::Acknowledged | Self::Archived | Self::Missing)
    }
}

/// Adjacent offsets in the same state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Run {
    /// End of the run, exclusive.
    pub(super) end: i64,
    /// Delivery count.
    pub(super) count: i16,
    pub(super) phase: Phase,
}

/// Runs by their first offset.
#[derive(Debug, Clone, Default)]
pub(super) struct Runs {
    by_first: BTreeMap<i64, Run>,
    /// Set if completed neighbours merge whatever their outcome and delivery count.
    pub(super) merges_completed: bool,
}

impl Runs {
    pub(super) fn is_empty(&self) -> bool {
        self.by_first.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (i64, &Run)> {
        self.by_first.iter().map(|(first, run)| (*first, run))
    }

    /// Run that contains `offset`.
    pub(super) fn at(&self, offset: i64) -> Option<(i64, &Run)> {
        let (first, run) = self.by_first.range(..=offset).next_back()?;
        (offset < run.end).then_some((*first, run))
    }

    /// Runs from the one that contains `offset`.
    pub(super) fn from(&self, offset: i64) -> impl Iterator<Item = (i64, &Run)> {
        let first = self.at(offset).map_or(offset, |(first, _)| first);
        self.by_first
            .range(first..)
            .map(|(first, run)| (*first, run))
    }

    /// Runs that overlap `range`.
    pub(super) fn within(&self, range: &Range<i64>) -> impl Iterator<Item = (i64, &Run)> + use<'_> {
        let end = range.end;
        self.from(range.start)
            .take_while(move |(first, _)| *first < end)
    }

    /// Removes the first run if `is_done` returns true for it.
    pub(super) fn pop_first_if(&mut self, is_done: impl FnOnce(i64, &Run) -> bool) -> Option<Run> {
        let entry = self.by_first.first_entry()?;
        if is_done(*entry.key(), entry.get()) {
            Some(entry.remove())
        } else {
            None
        }
    }

    /// Appends a run.
    pub(super) fn push(&mut self, range: Range<i64>, count: i16, phase: Phase) {
        if range.start < range.end {
            self.by_first.insert(
                range.start,
                Run {
                    end: range.end,
                    count,
                    phase,
                },
            );
            self.join_at(range.start);
        }
    }

    /// Splits runs at the ends of `range` and returns those within it. The caller changes them and
    /// then calls [`Self::join`].
    pub(super) fn cut(
        &mut self,
        range: &Range<i64>,
    ) -> impl Iterator<Item = (i64, &mut Run)> + use<'_> {
        self.split_at(range.start);
        self.split_at(range.end);
        // BTreeMap::range panics if the start is above the end.
        let range = range.start..range.end.max(range.start);
        self.by_first
            .range_mut(range)
            .map(|(first, run)| (*first, run))
    }

    /// Merges equal neighbours in and next to `range`.
    pub(super) fn join(&mut self, range: &Range<i64>) {
        let inside = range.start..range.end.max(range.start).saturating_add(1);
        let firsts: Vec<i64> = self
            .by_first
            .range(inside)
            .map(|(first, _)| *first)
            .collect();
        firsts.into_iter().for_each(|first| self.join_at(first));
    }

    fn split_at(&mut self, offset: i64) {
        let Some((first, run)) = self.by_first.range_mut(..offset).next_back() else {
            return;
        };
        if *first < offset && offset < run.end {
            let rest = run.clone();
            run.end = offset;
            self.by_first.insert(offset, rest);
        }
    }

    /// Merges the run that starts at `first` with the previous one if they are equal.
    fn join_at(&mut self, first: i64) {
        let Some(run) = self.by_first.get(&first) else {
            return;
        };
        let end = run.end;
        let count = run.count;
        let phase = &run.phase;
        let is_forgotten = self.merges_completed && phase.is_final();
        let before = self.by_first.range(..first).next_back();
        let alike = before.filter(|(_, before)| {
            let is_equal = before.count == count && before.phase == *phase;
            before.end == first && (is_equal || (is_forgotten && before.phase.is_final()))
        });
        let Some(before) = alike.map(|(before, _)| *before) else {
            return;
        };
        if let Some(run) = self.by_first.get_mut(&before) {
            run.end = end;
            if is_forgotten {
                run.count = 0;
                run.phase = Phase::Archived;
            }
            self.by_first.remove(&first);
        }
    }
}
