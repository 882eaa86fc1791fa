//! Positions of a stateful task in its input partitions, and the batches that it takes from them.

use super::merge::{Choice, Front};
use super::{Decoded, InputPartition, MergedBatch};
use crate::Error;
use crate::commit::pending::InputPosition;
use crate::input::Batch;
use crate::input::tombstones::{EarlyRead, TombstoneGuard};
use crate::output::handle::TaskHandle;
use millstream_record::Columns;
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TimestampMs};
use std::time::Duration;

/// Reader of one partition, with the records that are read but not processed.
pub(super) struct Cursor {
    pub id: InputPartition,
    pub is_table: bool,
    pub handle: TaskHandle,
    /// The state contains all records before this position.
    pub position: InputPosition,
    /// Event time that the operator reported after the last batch.
    pub event_time: Option<i64>,
    pub tombstones: TombstoneGuard,
    /// Set once a read has found a transaction.
    pub has_transactions: bool,
    /// Size of the records that were taken.
    pub taken_bytes: usize,
    /// The read at `position`, which the next fill moves into the empty `buffer`.
    pub early: Option<EarlyRead>,
    /// All records of `early` or of `buffer`, as the operator has decoded them.
    pub decoded: Option<Decoded>,
    buffer: Option<Batch>,
    /// Number of records of `buffer` that were taken.
    taken: usize,
    /// Size limit of the next batch, after one has filled the operator. It doubles with each batch.
    records_max: usize,
    /// End of the partition at the last read.
    pub end: Offset,
    /// Time of the last read with records, on the process clock.
    active_at: Duration,
    /// Time of the last read.
    read_at: Duration,
    /// Time of idleness of the last read, until the task has reported that read.
    pub new_read_at: Option<Duration>,
    /// Set by a read, until the task has noted the origins of its records.
    pub has_new_records: bool,
    /// Highest timestamp of the last read with records.
    highest: i64,
}

impl Cursor {
    pub fn new(id: InputPartition, is_table: bool, handle: TaskHandle, offset: Offset) -> Self {
        let position = InputPosition {
            offset,
            epoch: LeaderEpoch::NONE,
        };
        let active_at = handle.job.context.runtime.clock.elapsed();
        Self {
            id,
            is_table,
            handle,
            position,
            event_time: None,
            tombstones: TombstoneGuard::new(is_table),
            has_transactions: false,
            taken_bytes: 0,
            early: None,
            decoded: None,
            buffer: None,
            taken: 0,
            records_max: usize::MAX,
            end: offset,
            active_at,
            read_at: active_at,
            new_read_at: None,
            has_new_records: false,
            highest: i64::MIN,
        }
    }

    /// Reads the next records if the buffer is empty.
    pub async fn fill(&mut self) -> Result<(), Error> {
        if self.buffer.is_some() {
            return Ok(());
        }
        let from = self.position.offset;
        // If this call fails or is cancelled, the next one can read other records.
        let decoded = self.decoded.take();
        let early = self.early.take();
        let read = self
            .tombstones
            .read_or_accept(&self.handle, from..from, early);
        let batch = match read.await {
            Err(error) if error.kind == ErrorKind::Invalid => {
                self.require_processed_records().await?;
                return Err(error);
            }
            batch => batch?,
        };
        if batch.read_epoch() > self.position.epoch {
            self.require_processed_records().await?;
            self.position.epoch = batch.read_epoch();
        }
        let context = &self.handle.job.context;
        self.end = batch.bounds.high_watermark;
        self.has_transactions |= batch.has_transactions;
        self.handle
            .progress
            .update(|task| task.observe_end(self.end));
        self.read_at = context.runtime.clock.elapsed();
        self.new_read_at = Some(context.idle_time());
        if let Some(highest) = batch.records.timestamps.iter().max() {
            self.highest = *highest;
            self.has_new_records = true;
            self.active_at = self.read_at;
        }
        (self.buffer, self.taken) = ((batch.next > self.position.offset).then_some(batch), 0);
        self.decoded = decoded;
        Ok(())
    }

    /// Fails if the state contains records that the partition has lost.
    async fn require_processed_records(&self) -> Result<(), Error> {
        let TaskHandle { input, job, .. } = &self.handle;
        let Some(end) = input.lost_from(&job.context, self.position).await? else {
            return Ok(());
        };
        let message = format!(
            "{}. The state contains the lost records: `millstream {} reset {} --to earliest` deletes it and computes it again",
            input.describe_loss(end..self.position.offset),
            job.key.kind.as_str(),
            job.key.name
        );
        Err(Error::new(ErrorKind::Invalid, message))
    }

    pub fn new_records(&self) -> Option<&Columns> {
        let buffer = self.buffer.as_ref().filter(|_| self.has_new_records);
        buffer.map(|batch| &batch.records)
    }

    /// Returns the buffered records, if the next batch can have all of them.
    pub fn whole_buffer(&self) -> Option<&Columns> {
        let records = &self.buffer.as_ref()?.records;
        (self.taken == 0 && records.len() <= self.records_max).then_some(records)
    }

    pub fn has_append_times(&self) -> bool {
        self.buffer.as_ref().is_some_and(|it| it.has_append_times)
    }

    pub fn is_behind(&self) -> bool {
        self.position.offset < self.end
    }

    /// Returns whether the other side of the join, a stream for a table and a table for a stream, has
    /// read records since the last read of this cursor.
    pub fn is_older_than(&self, all: &[Self]) -> bool {
        let mut others = all.iter().filter(|other| other.is_table != self.is_table);
        others.any(|other| other.active_at > self.read_at)
    }

    pub fn has_stream_records(&self) -> bool {
        !self.is_table && !self.timestamps().is_empty()
    }

    /// Returns the timestamps of the buffered records.
    fn timestamps(&self) -> &[i64] {
        let buffer = self.buffer.as_ref();
        buffer.map_or(&[], |batch| &batch.records.timestamps[self.taken..])
    }

    pub fn front(&self) -> Front {
        let first = self.timestamps().first().copied();
        Front {
            offset: self.position.offset,
            end: self.end,
            head: self.buffer.as_ref().map(|_| first.unwrap_or(i64::MIN)),
            event_time: self.event_time,
        }
    }

    /// Takes the records that the merge has chosen. `records_max` does not apply to tables.
    pub fn take(&mut self, choice: Choice, records_max: Option<usize>) -> Option<Batch> {
        let records_max = records_max.filter(|_| !self.is_table).unwrap_or(usize::MAX);
        let records_max = records_max.min(self.records_max);
        self.records_max = self.records_max.saturating_mul(2);
        let batch = self.split_off(choice, records_max)?;
        self.taken_bytes += batch.records.payload_bytes();
        Some(batch)
    }

    /// Returns the decoded form of the last batch, or discards it if that batch was only a part.
    pub fn take_decoded(&mut self) -> Option<Decoded> {
        let decoded = self.decoded.take()?;
        self.buffer.is_none().then_some(decoded)
    }

    /// Takes the last batch back, except for its first `processed` records.
    pub fn put_back(&mut self, mut batch: Batch, processed: usize) {
        if let Some(buffer) = self.buffer.take() {
            let later = self.taken..buffer.records.len();
            later.for_each(|at| batch.records.push_from(&buffer.records, at));
            batch.next = buffer.next;
        }
        let again = processed..batch.records.len();
        let again = again.filter_map(|at| batch.records.values.get(at).map(<[u8]>::len));
        self.taken_bytes = self.taken_bytes.saturating_sub(again.sum());
        self.buffer = Some(batch);
        self.taken = processed;
        self.records_max = processed.max(1);
    }

    /// Removes buffered records, and returns the position after them.
    fn discard(&mut self, count: usize) -> Offset {
        self.taken += count;
        let buffer = self.buffer.as_ref();
        match buffer.and_then(|batch| batch.records.offsets.get(self.taken)) {
            Some(next) => Offset(*next),
            None => self
                .buffer
                .take()
                .map_or(self.position.offset, |all| all.next),
        }
    }

    /// Takes the next buffered record, and those that follow it within the bounds of `choice`.
    fn split_off(&mut self, choice: Choice, records_max: usize) -> Option<Batch> {
        let buffer = self.buffer.as_ref()?;
        let all = &buffer.records;
        let stop = (self.taken..all.len()).find(|at| {
            let is_later = all.timestamps[*at] > choice.time_max || at - self.taken >= records_max;
            all.offsets[*at] >= choice.stop.0 || (*at > self.taken && is_later)
        });
        if self.taken == 0 && stop.is_none() {
            return self.buffer.take();
        }
        let mut records = Columns::default();
        (self.taken..stop.unwrap_or(all.len())).for_each(|at| records.push_from(all, at));
        let next = stop.map_or(buffer.next, |at| Offset(all.offsets[at]));
        let part = Batch {
            records,
            next,
            damage: None,
            ..*buffer
        };
        match stop {
            Some(at) => self.taken = at,
            None => self.buffer = None,
        }
        Some(part)
    }
}

pub(super) fn fronts(cursors: &[Cursor]) -> impl Iterator<Item = Front> + Clone {
    cursors.iter().map(Cursor::front)
}

/// Limits of a [`MergedBatch`].
pub(super) struct BatchLimits {
    /// The choice of a cursor with records of a stream.
    pub oldest: Choice,
    /// Set if the batch also gets the records of the other cursors.
    pub has_all_partitions: bool,
    pub records_max: usize,
    pub caught_up_at: TimestampMs,
}

/// Takes the oldest records of streams. Returns them with the index of each partition's cursor, and
/// its position after them.
pub(super) fn take_merged(
    cursors: &mut [Cursor],
    limits: &BatchLimits,
) -> (MergedBatch, Vec<(usize, Offset)>) {
    let mut batch = MergedBatch::empty(limits.caught_up_at);
    let mut parts = Vec::new();
    let oldest = limits.oldest.at;
    let mut merged = (0..cursors.len()).filter(|at| cursors[*at].has_stream_records());
    if limits.has_all_partitions && merged.nth(1).is_some() {
        let order = merge_order(cursors, limits);
        let mut counts = vec![0; cursors.len()];
        let mut origins = vec![None; cursors.len()];
        for at in order {
            let cursor = &cursors[at];
            let origin = origins[at].get_or_insert_with(|| {
                parts.push((at, Offset::ZERO));
                parts.len() as u32 - 1
            });
            batch.origins.push(*origin);
            if let Some(buffer) = &cursor.buffer {
                let index = cursor.taken + counts[at];
                batch.records.push_from(&buffer.records, index);
            }
            counts[at] += 1;
        }
        for (at, position) in &mut parts {
            *position = cursors[*at].discard(counts[*at]);
        }
    } else if let Some(taken) = cursors[oldest].take(limits.oldest, Some(limits.records_max)) {
        batch.origins = vec![0; taken.records.len()];
        batch.records = taken.records;
        parts.push((oldest, taken.next));
    }
    let mut others: Vec<_> = cursors.iter().map(Some).collect();
    for (at, _) in &parts {
        batch.partitions.push(cursors[*at].id);
        others[*at] = None;
    }
    let behind = others
        .into_iter()
        .flatten()
        .filter(|cursor| !cursor.is_table && cursor.is_behind());
    let next = |cursor: &Cursor| *cursor.timestamps().first().unwrap_or(&cursor.highest);
    batch.backlog_from = behind.map(next).min().unwrap_or(i64::MAX);
    (batch, parts)
}

/// Returns the cursor of each of the next records. They end where a change of a table or an unread
/// record could be older. With equal timestamps the first cursor is first, so that the order does
/// not depend on the size of the reads.
fn merge_order(cursors: &[Cursor], limits: &BatchLimits) -> Vec<usize> {
    let streams = || cursors.iter().enumerate().filter(|(_, one)| !one.is_table);
    let unread = streams().filter_map(|(at, cursor)| {
        let has_unread = cursor.buffer.as_ref()?.next < cursor.end;
        has_unread.then_some((cursor.highest, at))
    });
    let Choice { at, time_max, .. } = limits.oldest;
    let first = (cursors[at].timestamps()[0], at);
    let last = unread.fold((time_max, usize::MAX), Ord::min).max(first);
    let mut order = Vec::new();
    for (at, cursor) in streams() {
        let times = cursor.timestamps().iter().scan(i64::MIN, |highest, time| {
            *highest = (*highest).max(*time);
            Some((*highest, at))
        });
        order.extend(
            times
                .take_while(|one| *one <= last)
                .take(limits.records_max),
        );
    }
    order.sort();
    order.truncate(limits.records_max);
    order.into_iter().map(|(_, at)| at).collect()
}
