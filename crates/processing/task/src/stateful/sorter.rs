//! Restores the order of time for a function behind steps that mix partitions. It does no I/O.
//!
//! A record makes the timers of its key due, so it must not overtake an earlier record that is
//! still upstream. The sorter therefore holds the records that the cursors have read:
//!
//! 1. At the start of a round, it notes the newest timestamp that it holds.
//! 2. At the round's horizon, it has every record that had entered the cluster at the start. Those
//!    up to the noted timestamp are now *ready*, unless a step upstream still delays earlier ones.
//! 3. The task passes the ready records to the function, oldest first.
//!
//! The records stay in the log. A checkpoint has the first unprocessed offset of each partition,
//! and [`Done`] marks for the processed records after it. Above its memory limit, the sorter drops
//! the newest records, and the task reads them again when they are next.

#[cfg(test)]
mod tests;

use millstream_record::Columns;
use millstream_types::Offset;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

/// Memory of a record in addition to its content.
const OVERHEAD_BYTES: usize = 48;

/// Marks the records of a partition below the first offset as processed, up to that with the
/// timestamp and the second offset in the order of time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Done(Offset, i64, Offset);

/// The place of a record in the order of time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub timestamp: i64,
    /// Index of the record's cursor.
    pub cursor: usize,
    pub offset: Offset,
}

/// The first offset of each cursor that the sorter still owes to the function. A record that only
/// waits for a frontier does not count. A cursor without an entry has no such record.
pub(super) type Owed = BTreeMap<usize, Offset>;

pub(super) struct Sorter {
    bytes_max: usize,
    bytes: usize,
    /// The unprocessed records of each read, by the oldest of them.
    parts: BTreeMap<Place, Part>,
    /// Records that the function has got, but not taken yet.
    offered: VecDeque<Place>,
    /// Marks of each cursor. Their timestamps descend, so there are few.
    done: BTreeMap<usize, Vec<Done>>,
    /// Offset after the admitted records of each cursor.
    read_to: BTreeMap<usize, Offset>,
    noted: Note,
    /// The note of the last horizon, until its ready records are processed. Its `newest` is the
    /// last timestamp that is ready.
    passed: Option<Note>,
    /// Records below these offsets only wait for a frontier.
    settled: BTreeMap<usize, Offset>,
    /// The records that were owed at the start of the last round that has ended.
    uncounted: Owed,
}

#[derive(Default)]
struct Note {
    newest: Option<i64>,
    read_to: BTreeMap<usize, Offset>,
    owed: Owed,
}

struct Part {
    offsets: Range<Offset>,
    newest: i64,
    /// The oldest records, in the order of time.
    records: Columns,
    taken: usize,
    /// The oldest of the records that were dropped.
    dropped: Option<Place>,
}

impl Done {
    fn covers(self, timestamp: i64, offset: Offset) -> bool {
        offset < self.0 && (timestamp, offset) <= (self.1, self.2)
    }
}

impl Sorter {
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            bytes: 0,
            parts: BTreeMap::new(),
            offered: VecDeque::new(),
            done: BTreeMap::new(),
            read_to: BTreeMap::new(),
            noted: Note::default(),
            passed: None,
            settled: BTreeMap::new(),
            uncounted: Owed::new(),
        }
    }

    /// Continues with the marks of a checkpoint.
    pub fn restore(&mut self, cursor: usize, done: Vec<Done>) {
        self.done.insert(cursor, done);
    }

    /// Returns whether the records must pass the sorter, even if no step mixes them any more.
    pub fn is_in_use(&self) -> bool {
        self.oldest().is_some() || self.passed.is_some() || !self.done.is_empty()
    }

    /// Adds the records of a cursor below `end`, except for those that are processed.
    pub fn admit(&mut self, cursor: usize, records: &Columns, end: Offset) {
        let read_to = self.read_to.entry(cursor).or_default();
        *read_to = end.max(*read_to);
        let done = self.done.get(&cursor).map_or(&[][..], Vec::as_slice);
        let is_open = |at: &usize| {
            let offset = Offset(records.offsets[*at]);
            offset < end
                && !done
                    .iter()
                    .any(|it| it.covers(records.timestamps[*at], offset))
        };
        let mut order = Vec::from_iter((0..records.len()).filter(is_open));
        let Some(start) = order.first().map(|at| Offset(records.offsets[*at])) else {
            return;
        };
        order.sort_by_key(|at| records.timestamps[*at]);
        let records = select(records, order);
        let part = Part {
            offsets: start..end,
            newest: records.timestamps[records.len() - 1],
            records,
            taken: 0,
            dropped: None,
        };
        self.bytes += part.bytes();
        self.parts.insert(part.place(cursor, 0), part);
        if self.bytes > self.bytes_max {
            self.drop_newest_half();
        }
    }

    pub fn oldest(&self) -> Option<Place> {
        let held = self.parts.keys().next();
        self.offered.front().or(held).copied()
    }

    pub fn newest(&self) -> Option<i64> {
        let held = self.parts.values().map(|part| part.newest);
        held.chain(self.offered.back().map(|it| it.timestamp)).max()
    }

    /// Starts a round.
    pub fn note(&mut self) {
        self.noted = Note {
            newest: self.newest(),
            read_to: self.read_to.clone(),
            owed: self.owed(),
        };
    }

    /// Ends a round. `limit` maps the noted timestamp to the last that no frontier holds back.
    pub fn pass(&mut self, limit: impl FnOnce(i64) -> i64) {
        let mut note = std::mem::take(&mut self.noted);
        self.uncounted = std::mem::take(&mut note.owed);
        note.newest = note.newest.map(|newest| limit(newest).min(newest));
        self.passed = note.newest.is_some().then_some(note);
    }

    /// Makes all records ready without a round, because no step mixes them any more.
    pub fn release_all(&mut self) {
        self.note();
        self.pass(|newest| newest);
        self.uncounted.clear();
    }

    /// Returns whether the oldest record is ready.
    pub fn is_ready(&self) -> bool {
        let last = self.passed.as_ref().and_then(|it| it.newest);
        self.oldest().is_some_and(|it| Some(it.timestamp) <= last)
    }

    /// Returns the cursor and the offsets that the task must read and admit again, if the oldest
    /// record was dropped. The sorter forgets them.
    pub fn take_dropped(&mut self) -> Option<(usize, Range<Offset>)> {
        let first = self.parts.first_entry()?;
        let cursor = first.key().cursor;
        (first.get().records.is_empty()).then(|| (cursor, first.remove().offsets))
    }

    /// Adds the oldest record to `records` if it is ready, in memory and not after `time_max`.
    pub fn offer(&mut self, time_max: i64, records: &mut Columns) -> Option<Place> {
        let last = self.passed.as_ref()?.newest?.min(time_max);
        let first = self.parts.first_entry()?;
        if first.key().timestamp > last || first.get().records.is_empty() {
            return None;
        }
        let (place, mut part) = first.remove_entry();
        records.push_from(&part.records, part.taken);
        self.offered.push_back(place);
        part.taken += 1;
        if part.taken == part.records.len() {
            self.bytes -= part.bytes();
            part.records = Columns::default();
            part.taken = 0;
        }
        self.keep(place.cursor, part);
        Some(place)
    }

    pub fn has_offers(&self) -> bool {
        !self.offered.is_empty()
    }

    /// Marks the first offered records as processed.
    pub fn confirm(&mut self, count: usize) {
        let last = BTreeMap::from_iter(self.offered.drain(..count).map(|it| (it.cursor, it)));
        for (cursor, place) in last {
            let new = self.mark(place);
            let done = self.done.entry(cursor).or_default();
            done.retain(|old| old.0 > new.0 || (old.1, old.2) > (new.1, new.2));
            done.push(new);
        }
    }

    pub fn can_settle(&self) -> bool {
        self.passed.is_some() && !self.is_ready()
    }

    /// Ends the work of the last horizon if no record is ready. Returns whether it has covered new
    /// records, whose times only the next round can count.
    pub fn settle(&mut self) -> bool {
        let can_settle = self.can_settle();
        let Some(note) = self.passed.take_if(|_| can_settle) else {
            return false;
        };
        let has_changed = self.settled != note.read_to;
        self.settled = note.read_to;
        has_changed
    }

    /// Returns the first unprocessed offset of each cursor that has one.
    pub fn unprocessed(&self) -> BTreeMap<usize, Offset> {
        let held = self
            .parts
            .iter()
            .map(|(it, part)| (it.cursor, part.start()));
        let mut firsts = BTreeMap::new();
        for (cursor, offset) in held.chain(self.offered.iter().map(|it| (it.cursor, it.offset))) {
            let first = firsts.entry(cursor).or_insert(offset);
            *first = offset.min(*first);
        }
        firsts
    }

    pub fn owed(&self) -> Owed {
        let mut owed = self.unprocessed();
        for (cursor, offset) in &mut owed {
            *offset = (*offset).max(self.settled.get(cursor).copied().unwrap_or_default());
        }
        owed
    }

    /// Returns the offset from which the last round has not counted the times of a cursor.
    pub fn uncounted(&self, cursor: usize) -> Option<Offset> {
        self.uncounted.get(&cursor).copied()
    }

    /// Returns the marks for a checkpoint in which a cursor is at `position`.
    pub fn marks(&mut self, cursor: usize, position: Offset) -> Vec<Done> {
        let mut done = self.done.remove(&cursor).unwrap_or_default();
        done.retain(|it| it.0 > position);
        if !done.is_empty() {
            self.done.insert(cursor, done.clone());
        }
        done
    }

    /// Returns the mark that would give up the next record of a cursor.
    pub fn next_mark(&self, cursor: usize) -> Option<Done> {
        let mut all = self.offered.iter().chain(self.parts.keys());
        all.find(|it| it.cursor == cursor).map(|it| self.mark(*it))
    }

    fn mark(&self, place: Place) -> Done {
        Done(self.read_to[&place.cursor], place.timestamp, place.offset)
    }

    fn keep(&mut self, cursor: usize, part: Part) {
        if part.taken < part.records.len() {
            self.parts.insert(part.place(cursor, part.taken), part);
        } else if let Some(dropped) = part.dropped {
            self.parts.insert(dropped, part);
        }
    }

    fn drop_newest_half(&mut self) {
        let all = self.parts.iter();
        let mut places = Vec::from_iter(all.flat_map(|(it, part)| part.places(it.cursor)));
        let middle = places.len() / 2;
        let last = *places.select_nth_unstable(middle).1;
        for (first, part) in &mut self.parts {
            let kept = part.places(first.cursor).take_while(|it| *it <= last);
            let end = part.taken + kept.count();
            if end < part.records.len() {
                part.dropped = Some(part.place(first.cursor, end));
            }
            self.bytes -= part.bytes();
            part.records = select(&part.records, part.taken..end);
            part.taken = 0;
            self.bytes += part.bytes();
        }
    }
}

impl Part {
    fn place(&self, cursor: usize, at: usize) -> Place {
        Place {
            timestamp: self.records.timestamps[at],
            cursor,
            offset: Offset(self.records.offsets[at]),
        }
    }

    fn places(&self, cursor: usize) -> impl Iterator<Item = Place> {
        (self.taken..self.records.len()).map(move |at| self.place(cursor, at))
    }

    /// Returns an offset up to which the records are processed.
    fn start(&self) -> Offset {
        if self.dropped.is_some() {
            return self.offsets.start;
        }
        let first = self.records.offsets[self.taken..].iter().min();
        first.map_or(self.offsets.start, |offset| Offset(*offset))
    }

    fn bytes(&self) -> usize {
        self.records.payload_bytes() + self.records.len() * OVERHEAD_BYTES
    }
}

fn select(records: &Columns, indexes: impl IntoIterator<Item = usize>) -> Columns {
    let mut selected = Columns::default();
    for at in indexes {
        selected.push_from(records, at);
    }
    selected
}
