//! A partition as one work queue sees it, with the rules of SQS.
//!
//! A queue has no members and no timer: a message is visible again when its lock has ended, and its
//! receipts stay valid. Only messages that are delivered and not deleted take memory.
//!
//! Changes take effect at once. The caller stores them before it reports them, and loads the
//! partition again if a write fails.

use super::batch::{Delivery, StateBatch, StoredLock};
use super::stored::{ShareState, UNKNOWN};
use millstream_types::{Now, TimestampMs};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

/// Start of the group ids under which queues store their state.
pub const QUEUE_GROUP_PREFIX: &str = "millstream-queue-";

/// A message that is delivered and not deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Message {
    /// Number of deliveries.
    pub count: i16,
    pub lock: StoredLock,
    /// End of the lock in elapsed milliseconds.
    visible_at: u64,
}

/// Reason why a receipt changes nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The message is not in the queue any more.
    Gone,
    /// There was no such delivery.
    NotIssued,
}

/// Changes to store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueWrite {
    /// First offset that is not completed, or [`UNKNOWN`] if unchanged.
    pub start: i64,
    pub batches: Vec<StateBatch>,
}

impl QueueWrite {
    /// Forgets the offsets from `end` on in a state that begins at `start`. After a log has lost
    /// records, new messages get their offsets.
    #[must_use]
    pub fn truncation(start: i64, end: i64) -> Self {
        Self {
            start: if start > end { end } else { UNKNOWN },
            batches: vec![StateBatch {
                first: end,
                last: i64::MAX - 1,
                delivery: Delivery::Available,
                count: 0,
            }],
        }
    }
}

/// Messages of one partition in one queue.
#[derive(Debug, Clone, Default)]
pub struct QueuePartition {
    /// First offset that was not read. Lower ones are completed unless they are in `messages`.
    end: i64,
    messages: BTreeMap<i64, Message>,
    /// End of the lock and offset of each message.
    by_time: BTreeSet<(u64, i64)>,
    /// Offsets of the changes that are not stored, oldest first.
    changes: VecDeque<Range<i64>>,
    stored_version: usize,
}

impl QueuePartition {
    /// Maximum number of messages that are delivered and not deleted, as in SQS. Their snapshot is
    /// one record of up to 8 MB; `max.message.bytes` does not limit a coordinator.
    pub const IN_FLIGHT_MAX: usize = 120_000;

    /// Restores a stored partition. Its offsets are read again from the first one without a state.
    #[must_use]
    pub fn loaded(state: &ShareState, now: Now) -> Self {
        let mut partition = Self {
            end: state.start,
            ..Self::default()
        };
        for batch in &state.batches {
            if batch.first != partition.end {
                break;
            }
            match batch.delivery {
                Delivery::Available | Delivery::Acquired => break,
                Delivery::Acknowledged | Delivery::Archived => {}
                Delivery::Locked(lock) => {
                    let rest_ms = u64::try_from(lock.until.0.saturating_sub(now.wall.0));
                    let rest_ms = rest_ms.unwrap_or(0).min(lock.duration_ms.into());
                    let message = Message {
                        count: batch.count,
                        lock,
                        visible_at: now.elapsed_ms.saturating_add(rest_ms),
                    };
                    for offset in batch.first..=batch.last {
                        partition.insert(offset, message);
                    }
                }
            }
            partition.end = batch.last.saturating_add(1);
        }
        partition
    }

    /// First offset that was not read.
    #[must_use]
    pub const fn end(&self) -> i64 {
        self.end
    }

    /// Returns whether only messages that were delivered before can be delivered.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.messages.len() >= Self::IN_FLIGHT_MAX
    }

    /// Number of messages that are delivered and not deleted.
    #[must_use]
    pub fn delivered(&self) -> usize {
        self.messages.len()
    }

    /// Offsets of the messages whose locks have ended, in the order of these ends.
    pub fn visible(&self, now: Now) -> impl Iterator<Item = i64> + use<'_> {
        let ended = self.by_time.range(..=(now.elapsed_ms, i64::MAX));
        ended.map(|(_, offset)| *offset)
    }

    /// Like [`Self::visible`] for a range, in the order of the offsets.
    pub fn visible_in(&self, offsets: Range<i64>, now: Now) -> impl Iterator<Item = i64> + use<'_> {
        self.messages
            .range(offsets.start..offsets.end.max(offsets.start))
            .filter(move |(_, message)| message.visible_at <= now.elapsed_ms)
            .map(|(offset, _)| *offset)
    }

    /// Returns the message at `offset` if its lock has ended.
    #[must_use]
    pub fn visible_message(&self, offset: i64, now: Now) -> Option<Message> {
        let message = self.messages.get(&offset).copied();
        message.filter(|message| message.visible_at <= now.elapsed_ms)
    }

    /// Earliest end of a lock, in elapsed milliseconds.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        self.by_time.first().map(|(time, _)| *time)
    }

    /// Locks the message at `offset` if it is visible or new. A new one must be the first message
    /// from [`Self::end`] on.
    pub fn deliver(&mut self, offset: i64, duration_ms: u32, now: Now) -> Option<Message> {
        let (count, first_received_at) = if offset < self.end {
            let before = self.visible_message(offset, now)?;
            (
                before.count.saturating_add(1),
                before.lock.first_received_at,
            )
        } else if self.is_full() {
            return None;
        } else {
            self.skip_to(offset);
            self.end = offset + 1;
            (1, now.wall)
        };
        Some(self.lock(offset, (count, first_received_at), duration_ms, now))
    }

    /// Completes the offsets from [`Self::end`] to `end`, which have no messages.
    pub fn skip_to(&mut self, end: i64) {
        if end > self.end {
            self.changes.push_back(self.end..end);
            self.end = end;
        }
    }

    /// Deletes a message with the receipt of any of its deliveries.
    ///
    /// # Errors
    /// `NotIssued`.
    pub fn delete(&mut self, offset: i64, count: i16) -> Result<(), Refusal> {
        if self.check_receipt(offset, count)?.is_some() {
            self.remove(offset);
        }
        Ok(())
    }

    /// Sets the lock of a message. The receipt of an earlier delivery can only extend it.
    ///
    /// # Errors
    /// `Gone`, `NotIssued`.
    pub fn hide(
        &mut self,
        (offset, count): (i64, i16),
        duration_ms: u32,
        now: Now,
    ) -> Result<(), Refusal> {
        let message = self.check_receipt(offset, count)?.ok_or(Refusal::Gone)?;
        let until = now.elapsed_ms.saturating_add(duration_ms.into());
        if count == message.count || until > message.visible_at {
            let delivery = (message.count, message.lock.first_received_at);
            self.lock(offset, delivery, duration_ms, now);
        }
        Ok(())
    }

    /// Completes a delivered message.
    pub fn remove(&mut self, offset: i64) {
        if let Some(message) = self.messages.remove(&offset) {
            self.by_time.remove(&(message.visible_at, offset));
            self.changes.push_back(offset..offset + 1);
        }
    }

    /// Completes all offsets below `end`, for a purge or after retention. Returns the number of
    /// delivered messages and unread offsets among them.
    pub fn remove_before(&mut self, end: i64) -> u64 {
        let start = self.start();
        if end <= start {
            return 0;
        }
        let unread = u64::try_from(end - self.end).unwrap_or(0);
        let kept = self.messages.split_off(&end);
        let removed = std::mem::replace(&mut self.messages, kept);
        for (offset, message) in &removed {
            self.by_time.remove(&(message.visible_at, *offset));
        }
        self.end = self.end.max(end);
        self.changes.push_back(start..end);
        removed.len() as u64 + unread
    }

    /// Number of changes since the load.
    #[must_use]
    pub fn version(&self) -> usize {
        self.stored_version + self.changes.len()
    }

    /// Returns the write that stores all changes, or `None` if those up to `version` are stored.
    #[must_use]
    pub fn unstored(&self, version: usize) -> Option<QueueWrite> {
        if version <= self.stored_version {
            return None;
        }
        let start = self.start();
        let mut ranges: Vec<&Range<i64>> = self.changes.iter().collect();
        ranges.sort_unstable_by_key(|range| range.start);
        let mut batches = Vec::new();
        let mut next = start;
        for range in ranges.into_iter().filter(|range| !range.is_empty()) {
            next = next.max(range.start);
            for (&offset, message) in self.messages.range(next..range.end.max(next)) {
                batches.extend(completed(next..offset));
                batches.push(StateBatch {
                    first: offset,
                    last: offset,
                    delivery: Delivery::Locked(message.lock),
                    count: message.count,
                });
                next = offset + 1;
            }
            batches.extend(completed(next..range.end));
            next = next.max(range.end);
        }
        Some(QueueWrite { start, batches })
    }

    /// Handles the success of a write that was taken at `version`.
    pub fn stored(&mut self, version: usize) {
        let count = version.saturating_sub(self.stored_version);
        self.changes.drain(..count.min(self.changes.len()));
        self.stored_version = self.stored_version.max(version);
    }

    /// Returns the first offset that is not completed.
    #[must_use]
    pub fn start(&self) -> i64 {
        self.messages.keys().next().copied().unwrap_or(self.end)
    }

    /// Returns the message of a receipt, or `None` if it is completed.
    fn check_receipt(&mut self, offset: i64, count: i16) -> Result<Option<Message>, Refusal> {
        let message = self.messages.get(&offset).copied();
        let count_max = message.map_or(i16::MAX, |message| message.count);
        if (0..self.end).contains(&offset) && (1..=count_max).contains(&count) {
            return Ok(message);
        }
        // A newer leader may have issued the receipt. The write of this empty change then fails.
        self.changes.push_back(self.end..self.end);
        Err(Refusal::NotIssued)
    }

    fn lock(
        &mut self,
        offset: i64,
        (count, first_received_at): (i16, TimestampMs),
        duration_ms: u32,
        now: Now,
    ) -> Message {
        let message = Message {
            count,
            lock: StoredLock {
                first_received_at,
                until: TimestampMs(now.wall.0.saturating_add(duration_ms.into())),
                duration_ms,
            },
            visible_at: now.elapsed_ms.saturating_add(duration_ms.into()),
        };
        self.insert(offset, message);
        self.changes.push_back(offset..offset + 1);
        message
    }

    fn insert(&mut self, offset: i64, message: Message) {
        if let Some(before) = self.messages.insert(offset, message) {
            self.by_time.remove(&(before.visible_at, offset));
        }
        self.by_time.insert((message.visible_at, offset));
    }
}

/// All completed offsets get the same state, so that they merge when they are stored.
fn completed(offsets: Range<i64>) -> Option<StateBatch> {
    (!offsets.is_empty()).then(|| StateBatch {
        first: offsets.start,
        last: offsets.end - 1,
        delivery: Delivery::Archived,
        count: 0,
    })
}
