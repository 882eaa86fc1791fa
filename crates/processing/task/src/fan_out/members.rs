//! The cursors of one feed: their positions and their queues. It decides without I/O.
//!
//! A member is *attached* while its next offset is the head of the feed. A batch then costs nothing
//! for it, unless it selects a record. A member with a full queue, or with another offset, is
//! *detached*, and attaches when it meets the head.

use super::store::{self, Change, Stored};
use crate::input::Input;
use crate::input::tombstones::{self, TombstoneWatch};
use crate::{DeploymentKey, Error};
use millstream_record::Columns;
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TimestampMs};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Size of the batches in a queue at which its member detaches. Members share these batches.
const QUEUE_BYTES_MAX: usize = 8 << 20;
/// Memory of a batch, apart from its keys, values and headers.
const BATCH_OVERHEAD_BYTES: usize = 1 << 10;
/// Size of the records after which a cursor takes no more at once.
const TAKE_BYTES: usize = 1 << 20;

/// Number of a lane among those of its input topic. Later lanes have larger numbers.
pub(super) type LaneId = u64;
/// Index of a selected record in its batch, with the reason if the filter could not read it.
pub(super) type Pick = (usize, Option<Arc<str>>);

/// A batch after the selection.
pub(super) struct Scan {
    pub offsets: Range<Offset>,
    pub records: Arc<Columns>,
    pub picks: BTreeMap<LaneId, Vec<Pick>>,
    /// Lanes from this number on are newer than the selector.
    pub unknown_from: LaneId,
    pub gaps: Option<Gaps>,
}

/// Offsets of a batch whose records compaction has removed.
pub(super) struct Gaps {
    pub input: Arc<Input>,
    pub end: Offset,
    pub now: TimestampMs,
    /// `delete.retention.ms`.
    pub retention: Duration,
}

/// The records of one batch that a member has selected; at least one.
pub(super) struct Selection {
    pub records: Arc<Columns>,
    pub picks: Vec<Pick>,
}

impl Selection {
    /// Estimates the size of the selected records.
    pub fn share(&self) -> usize {
        self.bytes() * self.picks.len() / self.records.len()
    }

    fn bytes(&self) -> usize {
        self.records.payload_bytes() + BATCH_OVERHEAD_BYTES
    }
}

#[derive(Default)]
pub(super) struct Member {
    /// Key of the cursor in the store.
    key: String,
    wake: Arc<Notify>,
    end: Offset,
    /// Last leader epoch of a member that has passed records which the partition has lost.
    lost_in: Option<LeaderEpoch>,
    queue: VecDeque<Selection>,
    queue_bytes: usize,
    /// First offset that the cursor has taken and not finished.
    unfinished: Option<Offset>,
    error: Option<Error>,
    mark: Option<Stored>,
    /// The watch of a member that reads a compacted topic, with its deployment.
    tombstones: Option<(TombstoneWatch, DeploymentKey)>,
    /// Set if the next checkpoint must store the watch.
    has_outdated_watch: bool,
    /// Records passed and selected since the last report.
    passed: u64,
    selected: u64,
    /// Value of [`Members::passed`] up to which an attached member has counted.
    counted_to: u64,
}

impl Member {
    fn has_room(&self) -> bool {
        self.queue_bytes < QUEUE_BYTES_MAX && self.error.is_none()
    }

    fn push(&mut self, records: &Arc<Columns>, mut picks: Vec<Pick>, from: Offset) {
        picks.retain(|(at, _)| (from..self.end).contains(&Offset(records.offsets[*at])));
        if picks.is_empty() {
            return;
        }
        self.selected += picks.len() as u64;
        let records = records.clone();
        let selection = Selection { records, picks };
        self.queue_bytes += selection.bytes();
        self.queue.push_back(selection);
        self.wake.notify_one();
    }

    fn mark_at(&self, offset: Offset, epoch: LeaderEpoch, session: Option<u64>) -> Stored {
        Stored {
            offset,
            epoch: self.lost_in.unwrap_or(epoch),
            session,
            tombstones: self.tombstones.as_ref().map(|(watch, _)| *watch),
        }
    }

    fn position(&self, next: Offset) -> Offset {
        let first = self.queue.front();
        let queued = first.map(|first| Offset(first.records.offsets[first.picks[0].0]));
        self.unfinished.or(queued).unwrap_or(next).min(self.end)
    }
}

pub(super) struct Members {
    /// Next offset of the attached members.
    pub head: Offset,
    /// Leader epoch in which the log has reached the next offsets of the members.
    pub epoch: LeaderEpoch,
    /// Number of records that the head has passed.
    passed: u64,
    all: BTreeMap<LaneId, Member>,
    /// Next offset of each detached member.
    detached: BTreeMap<LaneId, Offset>,
    /// Member for which the last read behind the head was made.
    last_served: LaneId,
    /// Set after a panic of the feed, which can have left the positions and queues half changed.
    abandoned: Option<Error>,
}

impl Members {
    pub const fn new(head: Offset, epoch: LeaderEpoch) -> Self {
        Self {
            head,
            epoch,
            passed: 0,
            all: BTreeMap::new(),
            detached: BTreeMap::new(),
            last_served: 0,
            abandoned: None,
        }
    }

    /// Adds a member, and returns the notification of its records and errors.
    pub fn join(&mut self, id: LaneId, key: String, offsets: Range<Offset>) -> Arc<Notify> {
        let member = Member {
            key,
            end: offsets.end,
            counted_to: self.passed,
            ..Member::default()
        };
        let wake = member.wake.clone();
        if self.is_abandoned() {
            wake.notify_one();
        }
        self.all.insert(id, member);
        if offsets.start != self.head {
            self.detached.insert(id, offsets.start);
        }
        wake
    }

    /// Fails all members, also later ones. They get no more records and store no last mark, as
    /// after a crash.
    pub fn abandon(&mut self, error: Error) {
        self.abandoned = Some(error);
        self.all.values().for_each(|one| one.wake.notify_one());
    }

    pub const fn is_abandoned(&self) -> bool {
        self.abandoned.is_some()
    }

    /// Guards a member against tombstones that compaction removes before it has read them.
    pub fn watch(&mut self, id: LaneId, watch: TombstoneWatch, deployment: DeploymentKey) {
        if let Some(member) = self.all.get_mut(&id) {
            member.tombstones = Some((watch, deployment));
        }
    }

    /// Notes that the partition ended at `end` at the time `now`.
    pub fn observe(&mut self, now: TimestampMs, end: Offset, retention: Duration) {
        for (id, member) in &mut self.all {
            let position = member.position(*self.detached.get(id).unwrap_or(&self.head));
            let stored = member.mark.and_then(|mark| mark.tombstones);
            if let Some((watch, _)) = &mut member.tombstones {
                watch.observe(now, position, end);
                member.has_outdated_watch =
                    stored.is_none_or(|stored| watch.has_outdated(&stored, retention));
            }
        }
    }

    /// Ends a member at its next offset.
    pub fn close(&mut self, id: LaneId) {
        if let Some(member) = self.all.get_mut(&id) {
            member.end = member
                .end
                .min(*self.detached.get(&id).unwrap_or(&self.head));
        }
    }

    /// Removes a member, and returns its last mark.
    pub fn leave(&mut self, id: LaneId) -> Option<Change> {
        let position = self.position(id)?;
        self.detached.remove(&id);
        let member = self.all.remove(&id)?;
        if self.is_abandoned() {
            return None;
        }
        Some(store::stored_mark(
            &member.key,
            member.mark_at(position, self.epoch, None),
        ))
    }

    /// Returns the offset before which a member has no open work.
    pub fn position(&self, id: LaneId) -> Option<Offset> {
        let next = self.detached.get(&id).unwrap_or(&self.head);
        Some(self.all.get(&id)?.position(*next))
    }

    /// Returns a leader epoch in which the log had the records that a member has passed.
    pub fn epoch_of(&self, id: LaneId) -> LeaderEpoch {
        let member = self.all.get(&id);
        member.map_or(LeaderEpoch::NONE, |one| one.lost_in.unwrap_or(self.epoch))
    }

    /// Moves from the start of `epochs`, which has ended at `end`, to their end. Members that are
    /// beyond that offset get an error that makes them join again.
    pub fn change_epoch(&mut self, epochs: Range<LeaderEpoch>, end: Option<Offset>, input: &Input) {
        if self.epoch != epochs.start {
            return;
        }
        self.epoch = epochs.end;
        let Some(end) = end else { return };
        let mut failed = Vec::new();
        for (id, member) in &mut self.all {
            let next = member.end.min(*self.detached.get(id).unwrap_or(&self.head));
            if next > end {
                let lost = Error::new(ErrorKind::Unavailable, input.describe_loss(end..next));
                member.lost_in.get_or_insert(epochs.start);
                member.error = Some(lost);
                member.wake.notify_one();
                failed.push(*id);
            }
        }
        for id in failed {
            self.detach(id);
        }
    }

    /// Returns the numbers of passed and of selected records since the last call.
    pub fn take_counts(&mut self, id: LaneId) -> (u64, u64) {
        self.count(id);
        self.all.get_mut(&id).map_or((0, 0), |member| {
            let passed = std::mem::take(&mut member.passed);
            (passed, std::mem::take(&mut member.selected))
        })
    }

    /// Returns the next queued records of a member, and whether more are waiting.
    pub fn take(&mut self, id: LaneId) -> Result<(Vec<Selection>, bool), Error> {
        if let Some(error) = &self.abandoned {
            return Err(error.clone());
        }
        let position = self.position(id);
        let mut taken = Vec::new();
        let Some(member) = self.all.get_mut(&id) else {
            return Ok((taken, false));
        };
        let mut bytes = 0;
        while bytes < TAKE_BYTES
            && let Some(selection) = member.queue.pop_front()
        {
            member.unfinished = position;
            member.queue_bytes -= selection.bytes();
            bytes += selection.share();
            taken.push(selection);
        }
        match &member.error {
            Some(error) if taken.is_empty() => Err(error.clone()),
            _ => Ok((taken, !member.queue.is_empty())),
        }
    }

    /// Records the first taken offset that is still open.
    pub fn finish(&mut self, id: LaneId, unfinished: Option<Offset>) {
        if let Some(member) = self.all.get_mut(&id) {
            member.unfinished = unfinished;
        }
    }

    pub fn is_detached(&self, id: LaneId) -> bool {
        self.detached.contains_key(&id)
    }

    /// Returns the next offset to read behind the head. The detached members take turns.
    pub fn next_behind(&mut self) -> Option<Offset> {
        let later = self.detached.range(self.last_served + 1..);
        let (id, next) = later.chain(&self.detached).find(|(id, next)| {
            let member = &self.all[*id];
            **next < self.head.min(member.end) && member.has_room()
        })?;
        self.last_served = *id;
        Some(*next)
    }

    /// Queues the records of a batch at the head.
    pub fn advance(&mut self, mut scan: Scan) {
        self.fail_at_gaps(&scan);
        let unknown = self.all.range(scan.unknown_from..).map(|(id, _)| id);
        let is_full = |id: &&LaneId| self.all.get(*id).is_some_and(|member| !member.has_room());
        let full = scan.picks.keys().filter(is_full);
        for id in unknown.chain(full).copied().collect::<Vec<_>>() {
            self.detach(id);
        }
        for (id, picks) in &mut scan.picks {
            if let (Some(member), false) = (self.all.get_mut(id), self.detached.contains_key(id)) {
                member.push(&scan.records, std::mem::take(picks), scan.offsets.start);
            }
        }
        self.head = scan.offsets.end;
        self.passed += records_in(&scan.records, &scan.offsets);
        self.serve_detached(scan);
    }

    /// Queues the records of a batch for each detached member whose next offset is in it.
    pub fn serve_detached(&mut self, mut scan: Scan) {
        self.fail_at_gaps(&scan);
        self.detached.retain(|id, next| {
            let Some(member) = self.all.get_mut(id) else {
                return false;
            };
            if *id < scan.unknown_from && scan.offsets.contains(next) && member.has_room() {
                let picks = scan.picks.remove(id).unwrap_or_default();
                member.push(&scan.records, picks, *next);
                member.passed += records_in(&scan.records, &(*next..scan.offsets.end));
                *next = scan.offsets.end;
            }
            member.counted_to = self.passed;
            *next != self.head || member.error.is_some()
        });
    }

    /// Fails the members whose next offset cannot be read.
    pub fn fail(&mut self, at: Offset, error: &Error) {
        for id in self.all.keys().copied().collect::<Vec<_>>() {
            if *self.detached.get(&id).unwrap_or(&self.head) != at {
                continue;
            }
            self.detach(id);
            if let Some(member) = self.all.get_mut(&id).filter(|member| at < member.end) {
                member.error = Some(error.clone());
                member.wake.notify_one();
            }
        }
    }

    /// Returns whether a checkpoint at the head covers all members.
    pub fn have_reached_head(&self) -> bool {
        let mut all = self.all.iter();
        all.all(|(id, member)| self.position(*id) >= Some(self.head.min(member.end)))
    }

    /// Returns the marks that must be stored before a session's checkpoint moves to `checkpoint`.
    pub fn marks(&mut self, session: u64, checkpoint: Offset) -> Vec<Change> {
        let mut changes = Vec::new();
        for (id, member) in &mut self.all {
            let offset = member.position(*self.detached.get(id).unwrap_or(&self.head));
            let session = (offset >= checkpoint && member.lost_in.is_none()).then_some(session);
            let is_stored = member.mark.is_some_and(|mark| {
                mark.session == session && (session.is_some() || mark.offset == offset)
            });
            if std::mem::take(&mut member.has_outdated_watch) || !is_stored {
                let mark = member.mark_at(offset, self.epoch, session);
                member.mark = Some(mark);
                changes.push(store::stored_mark(&member.key, mark));
            }
        }
        changes
    }

    /// Fails the members that can have missed a tombstone in a batch.
    fn fail_at_gaps(&mut self, scan: &Scan) {
        let Some(gaps) = &scan.gaps else { return };
        let mut failed = Vec::new();
        for (id, member) in &mut self.all {
            let next = *self.detached.get(id).unwrap_or(&self.head);
            if let Some((watch, key)) = &member.tombstones
                && (scan.offsets.start..gaps.end.min(member.end)).contains(&next)
                && watch.may_have_missed(gaps.now, gaps.end, gaps.retention)
            {
                member.error = Some(tombstones::missed(key, &gaps.input, next, gaps.retention));
                member.wake.notify_one();
                failed.push(*id);
            }
        }
        for id in failed {
            self.detach(id);
        }
    }

    fn detach(&mut self, id: LaneId) {
        self.count(id);
        self.detached.entry(id).or_insert(self.head);
    }

    fn count(&mut self, id: LaneId) {
        if let (Some(member), false) = (self.all.get_mut(&id), self.detached.contains_key(&id)) {
            member.passed += self.passed - member.counted_to;
            member.counted_to = self.passed;
        }
    }
}

fn records_in(records: &Columns, offsets: &Range<Offset>) -> u64 {
    let below = |end: Offset| records.offsets.partition_point(|offset| *offset < end.0);
    (below(offsets.end) - below(offsets.start)) as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fan_out::NO_END;

    /// Returns a batch of large records, all of which the lanes 1 and 2 select.
    fn scan(offsets: Range<i64>, unknown_from: LaneId) -> Scan {
        let mut records = Columns::default();
        for _ in offsets.clone() {
            records.push(0, None, Some(&vec![0; QUEUE_BYTES_MAX / 2]), []);
        }
        records.offsets = offsets.clone().collect();
        let all = || (0..records.len()).map(|at| (at, None)).collect();
        Scan {
            offsets: Offset(offsets.start)..Offset(offsets.end),
            picks: (1..unknown_from.min(3)).map(|id| (id, all())).collect(),
            records: Arc::new(records),
            unknown_from,
            gaps: None,
        }
    }

    fn members() -> Members {
        let mut members = Members::new(Offset(0), LeaderEpoch::FIRST);
        for id in 1..=3 {
            members.join(id, id.to_string(), Offset(0)..NO_END);
        }
        members
    }

    fn drain(members: &mut Members, id: LaneId) -> Vec<i64> {
        let mut offsets = Vec::new();
        for taken in members.take(id).unwrap().0 {
            offsets.extend(taken.picks.iter().map(|(at, _)| taken.records.offsets[*at]));
        }
        members.finish(id, None);
        offsets
    }

    #[test]
    fn a_slow_member_catches_up_alone() {
        let mut members = members();
        for start in [0, 2] {
            members.advance(scan(start..start + 2, 4));
            assert_eq!(drain(&mut members, 1), [start, start + 1]);
        }
        assert_eq!(members.next_behind(), None, "its queue is full");
        assert_eq!(drain(&mut members, 2), [0, 1]);
        assert_eq!(members.next_behind(), Some(Offset(2)));
        // This read gets ahead of the head.
        members.serve_detached(scan(2..5, 4));
        assert_eq!(drain(&mut members, 2), [2, 3, 4]);
        members.advance(scan(4..6, 4));
        assert_eq!(drain(&mut members, 2), [5]);
        assert_eq!(drain(&mut members, 1), [4, 5]);
        assert!(members.detached.is_empty());
        let counts = [1, 2, 3].map(|id| members.take_counts(id));
        assert_eq!(counts, [(6, 6), (6, 6), (6, 0)]);
    }

    #[test]
    fn a_member_that_the_selector_lacks_misses_nothing() {
        let mut members = members();
        members.advance(scan(0..1, 2));
        assert_eq!(members.next_behind(), Some(Offset(0)));
        members.serve_detached(scan(0..1, 4));
        assert_eq!([1, 2].map(|id| drain(&mut members, id)), [[0], [0]]);
    }

    #[test]
    fn only_a_member_with_open_work_leaves_the_checkpoint() {
        let mut members = members();
        assert_eq!(members.marks(7, Offset(0)).len(), 3);
        members.advance(scan(0..1, 4));
        drain(&mut members, 1);
        members.take(2).unwrap();
        assert_eq!(
            members.marks(7, Offset(1)),
            [store::mark("2", Offset(0), LeaderEpoch::FIRST, None)]
        );
        members.finish(2, None);
        assert_eq!(
            members.marks(7, Offset(1)),
            [store::mark("2", Offset(1), LeaderEpoch::FIRST, Some(7))]
        );
    }
}
