//! Chooses the cursor whose records are processed next. It does no I/O.
//!
//! The merge sees the [`Front`] of each cursor, and takes the oldest record among those that need
//! not [`Wait`].
//!
//! The timestamps of a database source order the changes that are readable. They do not cover a
//! commit whose marker has not reached a table yet, nor a row that only has a later record, from a
//! snapshot or after compaction. So a table has *required* offsets from the source's cut. A table
//! that is new to a join also has an *initial end*, so that records that are older than its rows
//! find them.
//!
//! The task repeats these steps; see [`super::inputs`]:
//!
//! 1. It calls [`Merge::lift_limits`], and reads the streams.
//! 2. It finds the offsets that these records require, and reads the tables.
//! 3. It calls [`Merge::set_limits`]. If a table is short of its offsets, only such tables go on.
//! 4. It processes each [`Merge::next`], until [`Merge::needs_fill`].

#[cfg(test)]
mod tests;

use crate::source::cuts::TableOffsets;
use millstream_types::Offset;

/// The rows of a table that a record of a stream is joined with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Join {
    /// A view without a lateness takes any rows, because it corrects its results.
    Corrected,
    /// A view with a lateness takes the changes of tables first, so that a window does not close
    /// before its rows have found their partners.
    Final,
    /// A function with `--current-tables` sees all changes from before the read of the record.
    Current,
    /// A stream or function sees the changes up to the record's timestamp, and all rows of a new table.
    Ordered,
    /// A function that follows the versions of its tables sees only the changes up to the record's timestamp.
    Versioned,
}

/// Reason why a cursor must neither read nor hand out records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    /// The cursor is at its target, between two transactions of its input; see [`super::whole`].
    Commit,
    /// A table is short of the offsets that the records of the streams require.
    Tables,
}

/// State of a cursor, as far as the merge depends on it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Front {
    /// Offset after the processed records.
    pub offset: Offset,
    /// End of the partition at the last read.
    pub end: Offset,
    /// Timestamp of the next buffered record. A batch without records has the lowest possible one.
    pub head: Option<i64>,
    /// Event time that the operator reported after the last batch.
    pub event_time: Option<i64>,
}

/// The cursor that is next, and the bounds of its batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Choice {
    pub at: usize,
    /// Highest timestamp of the records after the first.
    pub time_max: i64,
    /// Offset at which the cursor must wait.
    pub stop: Offset,
}

/// Arguments for [`crate::source::cuts::Cuts::of_tables`].
#[derive(Debug, PartialEq, Eq)]
pub(super) struct CutRequest {
    /// Only the first request waits for a source whose first commit is still undecided.
    pub is_first: bool,
    pub has_new_tables: bool,
}

pub(super) struct Merge {
    join: Join,
    /// Bounds of each cursor, by its index.
    cursors: Vec<Bounds>,
    /// Set until the first record of a stream is joined with tables that the state did not have.
    has_new_tables: bool,
    /// Sum of the ends of the streams for which the tables have their required offsets.
    required_for: i64,
}

#[derive(Default)]
struct Bounds {
    is_table: bool,
    /// Offset of [`Wait::Commit`].
    target: Option<Offset>,
    /// Offset of [`Wait::Tables`].
    limit: Option<Offset>,
    required: TableOffsets,
    /// Offset up to which a new table is read before the first lookup.
    initial_end: Offset,
}

impl Join {
    /// Returns whether changes of tables and other records never overtake each other.
    pub const fn is_by_time(self) -> bool {
        matches!(self, Self::Ordered | Self::Versioned)
    }
}

impl Merge {
    pub const fn new(join: Join) -> Self {
        Self {
            join,
            cursors: Vec::new(),
            has_new_tables: false,
            required_for: 0,
        }
    }

    /// Adds the next cursor. `is_new` is set if no record was joined with its input yet.
    pub fn add(&mut self, is_table: bool, is_new: bool) {
        self.has_new_tables |= is_table && is_new;
        self.cursors.push(Bounds {
            is_table,
            ..Bounds::default()
        });
    }

    pub const fn join(&self) -> Join {
        self.join
    }

    pub const fn has_new_tables(&self) -> bool {
        self.has_new_tables
    }

    /// Returns why a cursor at this offset waits, if it does.
    pub fn wait(&self, at: usize, offset: Offset) -> Option<Wait> {
        self.cursors[at].wait(offset)
    }

    /// Returns the timestamp of a cursor's next record, unless the cursor waits.
    pub fn head(&self, at: usize, front: Front) -> Option<i64> {
        self.cursors[at].head(front)
    }

    /// Chooses the cursor that is furthest behind in event time, and then the oldest record. With
    /// equal timestamps a table is first. Unless the join is by time, tables are always first.
    pub fn next(&self, fronts: impl Iterator<Item = Front>) -> Option<Choice> {
        let is_by_time = self.join.is_by_time();
        let mut oldest_table = None;
        let mut oldest_stream = None;
        let ready = self.cursors.iter().zip(fronts).enumerate();
        let ranks = ready.filter_map(|(at, (bounds, front))| {
            let head = bounds.head(front)?;
            let is_stream = !bounds.is_table;
            let oldest = if is_stream {
                &mut oldest_stream
            } else {
                &mut oldest_table
            };
            *oldest = Some(head.min(oldest.unwrap_or(head)));
            let is_later = is_by_time || is_stream;
            Some((is_later, front.event_time, head, is_stream, at))
        });
        let (.., is_stream, at) = ranks.min()?;
        let time_max = match (is_by_time, is_stream) {
            (false, _) => None,
            (true, false) => oldest_stream,
            (true, true) => oldest_table.map(|head| head.saturating_sub(1)),
        };
        Some(Choice {
            at,
            time_max: time_max.unwrap_or(i64::MAX),
            stop: self.cursors[at].stop(),
        })
    }

    /// Returns whether the buffers must be filled before the next choice, after a batch of this
    /// cursor. `is_outdated` tells whether a stream has read records since the cursor's last read.
    pub fn needs_fill(&self, at: usize, front: Front, is_outdated: impl FnOnce() -> bool) -> bool {
        let bounds = &self.cursors[at];
        if bounds.awaited(front).is_some() {
            return true;
        }
        let may_lack_rows = || match self.join {
            Join::Corrected | Join::Final => false,
            Join::Current => is_outdated(),
            Join::Ordered | Join::Versioned => true,
        };
        bounds.head(front).is_none()
            && (front.offset < front.end || bounds.is_table && may_lack_rows())
    }

    /// Sets or removes the offset at which a cursor waits for the next commit.
    pub fn set_target(&mut self, at: usize, target: Option<Offset>) {
        self.cursors[at].target = target;
    }

    /// Returns whether each cursor that has a target has reached it.
    pub fn is_at_targets(&self, fronts: impl Iterator<Item = Front>) -> bool {
        let mut all = self.cursors.iter().zip(fronts);
        all.all(|(it, front)| it.target.is_none() || it.wait(front.offset) == Some(Wait::Commit))
    }

    pub fn lift_limits(&mut self) {
        self.cursors.iter_mut().for_each(|it| it.limit = None);
    }

    /// Returns a request if the tables need new offsets for the records that the streams have read.
    /// The caller must answer it with [`Self::require`] for each table.
    pub fn request_cuts(&mut self, fronts: impl Iterator<Item = Front>) -> Option<CutRequest> {
        if self.join == Join::Corrected || !self.cursors.iter().any(|it| it.is_table) {
            return None;
        }
        let streams = self.cursors.iter().zip(fronts).filter(|it| !it.0.is_table);
        let read_to: i64 = streams.map(|(_, front)| front.end.0).sum();
        if read_to == self.required_for && !self.cursors.iter().any(|it| it.required.is_open()) {
            return None;
        }
        Some(CutRequest {
            is_first: std::mem::replace(&mut self.required_for, read_to) == 0,
            has_new_tables: self.has_new_tables,
        })
    }

    pub fn require(&mut self, at: usize, offsets: TableOffsets) {
        self.cursors[at].required = offsets;
    }

    /// Returns whether a table at this offset has changes that the streams' records can depend on.
    pub fn is_short(&self, at: usize, offset: Offset) -> bool {
        offset < self.cursors[at].required.readable
    }

    /// Notes that the timestamps of a table do not show the order of its commits before `end`. The
    /// required changes among these records then come first.
    pub fn distrust_times(&mut self, at: usize, end: Offset) {
        let TableOffsets { applied, readable } = &mut self.cursors[at].required;
        *applied = end.min(*readable).max(*applied);
    }

    /// Returns whether buffered records of streams must wait for a horizon of the tables.
    pub const fn needs_horizon(&self) -> bool {
        self.has_new_tables && matches!(self.join, Join::Final | Join::Current | Join::Ordered)
    }

    /// Sets a cursor's end at that horizon. It is [`TableOffsets::OPEN`] while it is unknown.
    pub fn set_initial_end(&mut self, at: usize, end: Offset) {
        self.cursors[at].initial_end = end;
    }

    /// Stops all cursors except those of tables that have not reached their required offsets.
    pub fn set_limits(
        &mut self,
        fronts: impl Iterator<Item = Front> + Clone,
        has_stream_records: bool,
    ) {
        let mut all = self.cursors.iter().zip(fronts.clone());
        if all.all(|(bounds, front)| bounds.awaited(front).is_none()) {
            self.has_new_tables &= !has_stream_records;
            return;
        }
        for (bounds, front) in self.cursors.iter_mut().zip(fronts) {
            bounds.limit = Some(bounds.awaited(front).unwrap_or(Offset::ZERO));
        }
    }
}

impl Bounds {
    /// Returns each offset at which the cursor waits, with the reason. The first reason counts.
    fn stops(&self) -> impl Iterator<Item = (Offset, Wait)> {
        let all = [(self.target, Wait::Commit), (self.limit, Wait::Tables)].into_iter();
        all.filter_map(|(offset, wait)| Some((offset?, wait)))
    }

    fn stop(&self) -> Offset {
        let first = self.stops().map(|(offset, _)| offset).min();
        first.unwrap_or(Offset(i64::MAX))
    }

    fn wait(&self, offset: Offset) -> Option<Wait> {
        let reached = self.stops().find(|(stop, _)| offset >= *stop);
        reached.map(|(_, wait)| wait)
    }

    fn head(&self, front: Front) -> Option<i64> {
        front.head.filter(|_| self.wait(front.offset).is_none())
    }

    /// Returns the offset of this table that the records of streams wait for. Buffered changes
    /// need no wait, because their timestamps order them.
    fn awaited(&self, front: Front) -> Option<Offset> {
        let TableOffsets { applied, readable } = self.required;
        let applied = applied.max(self.initial_end);
        if front.offset < applied {
            return Some(applied);
        }
        let is_whole = self.wait(front.offset).is_some() && !self.required.is_open();
        (front.offset < readable && self.head(front).is_none() && !is_whole).then_some(readable)
    }
}
