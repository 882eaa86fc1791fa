//! Connects the [`Sorter`] to the task of a function: admits the records of the cursors, and passes
//! the ready ones on, between the changes of the tables.

use super::changelog::Checkpoint;
use super::cursors::Cursor;
use super::event_time::Event;
use super::halt;
use super::merge::{Choice, Wait};
use super::sorter::{Done, Sorter};
use super::task::{StatefulTask, TICK};
use super::timers::TimerMode;
use super::{Frontier, Horizon, MergedBatch};
use crate::Error;
use crate::context::Halt;
use millstream_record::Columns;
use millstream_runtime::MemorySize;
use millstream_types::{ErrorKind, Offset, TimestampMs, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Memory for the records that wait. Further ones are read twice.
const BYTES_MAX: usize = 64 << 20;
/// A timestamp this far after the node's clock is wrong, and no frontier would reach it.
const FUTURE_MS: i64 = 3_600_000;

pub(super) struct Sorting {
    pub sorter: Sorter,
    /// Time at which the last records were admitted.
    admitted_at: TimestampMs,
}

/// The part of a checkpoint for a partition whose records are processed out of the log's order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sorted {
    topic: TopicId,
    partition: i32,
    pub done: Vec<Done>,
    /// The mark that would give up the next record.
    pub next: Option<Done>,
}

impl Sorted {
    pub fn is_of(&self, partition: TopicPartition) -> bool {
        (self.topic, self.partition) == (partition.topic, partition.partition.0)
    }
}

impl Sorting {
    pub fn new(size: MemorySize) -> Self {
        Self {
            sorter: Sorter::new(size.scale(BYTES_MAX)),
            admitted_at: TimestampMs(0),
        }
    }

    /// Restores the marks of a new cursor with this index.
    pub fn open(&mut self, at: usize, cursor: &Cursor, checkpoint: Option<&Checkpoint>) {
        let mut all = checkpoint.into_iter().flat_map(|it| &it.sorted);
        if let Some(sorted) = all.find(|it| it.is_of(cursor.handle.input.partition))
            && !cursor.is_table
        {
            self.sorter.restore(at, sorted.done.clone());
        }
    }

    /// Ends a round. It adds the frontier of the held records to the horizon, so that no timer
    /// fires before them.
    pub fn pass(&mut self, horizon: &mut Horizon) {
        let clock = horizon.clock.0;
        // Like the function's watermark, the time continues while all origins are idle.
        let idle_ms = if horizon.active.is_empty() {
            clock.saturating_sub(self.admitted_at.0).max(0)
        } else {
            0
        };
        let is_future = |time: i64| time > clock.saturating_add(FUTURE_MS);
        let only_future = self
            .sorter
            .oldest()
            .is_some_and(|it| is_future(it.timestamp));
        self.sorter.pass(|newest| {
            if only_future {
                return newest;
            }
            horizon.limit(newest.min(clock).saturating_add(idle_ms))
        });
        horizon
            .frontiers
            .extend(self.sorter.oldest().map(|oldest| Frontier {
                oldest_ms: oldest.timestamp,
                newest_ms: i64::MAX,
            }));
    }

    /// Returns the frontier of the held records, for the readers downstream.
    pub fn frontier(&self) -> Option<Frontier> {
        Some(Frontier {
            oldest_ms: self.sorter.oldest()?.timestamp,
            newest_ms: self.sorter.newest()?,
        })
    }

    /// Moves the offsets of a new checkpoint back to the first unprocessed records, and adds the
    /// marks for the processed ones after them.
    pub fn amend(&mut self, checkpoint: &mut Checkpoint, cursors: &[Cursor]) {
        if !self.sorter.is_in_use() {
            return;
        }
        let unprocessed = self.sorter.unprocessed();
        let mut slots = vec![0; checkpoint.inputs.len()];
        for (at, cursor) in cursors.iter().enumerate() {
            let input = cursor.id.input;
            let (topic, offsets) = &mut checkpoint.inputs[input];
            let offset = &mut offsets[slots[input]];
            slots[input] += 1;
            *offset = unprocessed.get(&at).copied().unwrap_or(*offset);
            let sorted = Sorted {
                topic: *topic,
                partition: cursor.id.partition,
                done: self.sorter.marks(at, *offset),
                next: self.sorter.next_mark(at),
            };
            if sorted.next.is_some() || !sorted.done.is_empty() {
                checkpoint.sorted.push(sorted);
            }
        }
    }
}

impl<T: TimerMode> StatefulTask<'_, T> {
    /// Returns whether the function needs its records in order, and steps upstream can mix them.
    pub(super) async fn must_sort(&self) -> bool {
        self.time.state.origins().is_mixed && self.store.merges_partitions().await
    }

    /// Admits the buffered records, and processes the ready ones until a table needs a read.
    /// Returns whether there were any of either.
    pub(super) async fn process_sorted(&mut self) -> Result<bool, Halt> {
        let mut has_moved = self.admit_buffers().await?;
        if !self.must_sort().await {
            self.time.sorting.sorter.release_all();
        }
        let clock = self.job.context.runtime.clock.clone();
        let deadline = clock.elapsed() + TICK;
        while let Some(choice) = self.next_sorted() {
            has_moved = true;
            let needs_fill = if self.inputs.cursors[choice.at].is_table {
                self.process_plain(choice).await?;
                self.inputs.needs_fill(choice.at)
            } else {
                self.process_ready(choice).await?;
                false
            };
            if needs_fill || clock.elapsed() >= deadline || self.store.condition().await.is_full {
                break;
            }
        }
        if self.time.sorting.sorter.settle() {
            self.is_dirty = true;
            self.tell_time(Event::Requested);
        }
        Ok(has_moved)
    }

    /// Returns whether a horizon has left work for [`Self::process_sorted`].
    pub(super) fn has_ready_records(&self) -> bool {
        let sorter = &self.time.sorting.sorter;
        sorter.can_settle() || sorter.is_ready() && self.next_sorted().is_some()
    }

    async fn admit_buffers(&mut self) -> Result<bool, Halt> {
        let mut has_moved = false;
        for at in 0..self.inputs.cursors.len() {
            let cursor = &mut self.inputs.cursors[at];
            if cursor.is_table || self.inputs.merge.head(at, cursor.front()).is_none() {
                continue;
            }
            let all = Choice {
                at,
                time_max: i64::MAX,
                stop: Offset(i64::MAX),
            };
            if !cursor.has_stream_records() {
                self.process_plain(all).await?;
                // Otherwise a wait for this task would not get past the marker of a transaction.
                let end = self.inputs.cursors[at].position.offset;
                self.time.sorting.sorter.admit(at, &Columns::default(), end);
            } else if let Some(batch) = cursor.take(all, None) {
                let sorting = &mut self.time.sorting;
                sorting.sorter.admit(at, &batch.records, batch.next);
                sorting.admitted_at = self.job.context.runtime.clock.now();
                cursor.position.offset = batch.next;
                self.is_dirty = true;
            }
            has_moved = true;
        }
        Ok(has_moved)
    }

    /// Lets the merge choose between the tables and the oldest held record.
    fn next_sorted(&self) -> Option<Choice> {
        let sorter = &self.time.sorting.sorter;
        let oldest = sorter.oldest();
        let fronts = self.inputs.cursors.iter().enumerate().map(|(at, cursor)| {
            let mut front = cursor.front();
            if !cursor.is_table {
                front.head = oldest.filter(|it| it.cursor == at).map(|it| it.timestamp);
            }
            front
        });
        let choice = self.inputs.merge.next(fronts)?;
        let Some(oldest) = oldest.filter(|_| !sorter.is_ready()) else {
            return Some(choice);
        };
        // An earlier record can still come, and must not see later rows. But the horizon needs the
        // tables for which the streams wait.
        let position = self.inputs.cursors[oldest.cursor].position.offset;
        let is_awaited = self.inputs.merge.wait(oldest.cursor, position) == Some(Wait::Tables);
        let is_free = is_awaited || !self.inputs.merge.join().is_by_time();
        (self.inputs.cursors[choice.at].is_table && is_free).then_some(choice)
    }

    /// Processes one batch of ready records.
    async fn process_ready(&mut self, choice: Choice) -> Result<(), Halt> {
        if let Some((at, offsets)) = self.time.sorting.sorter.take_dropped() {
            return self.read_again(at, offsets).await.map_err(halt);
        }
        let records_max = self
            .store
            .condition()
            .await
            .records_max
            .unwrap_or(usize::MAX);
        let bytes_max = self.inputs.cursors[choice.at].handle.input.bytes_max;
        let mut batch = MergedBatch::empty(TimestampMs(i64::MIN));
        let mut parts = Vec::new();
        let sorter = &mut self.time.sorting.sorter;
        while let Some(place) = sorter.offer(choice.time_max, &mut batch.records) {
            let known = parts.iter().position(|(at, _)| *at == place.cursor);
            batch.origins.push(known.unwrap_or(parts.len()) as u32);
            if known.is_none() {
                let cursor = &self.inputs.cursors[place.cursor];
                parts.push((place.cursor, cursor.position.offset));
                batch.partitions.push(cursor.id);
            }
            if batch.records.len() >= records_max || batch.records.payload_bytes() >= bytes_max {
                break;
            }
        }
        self.process_all(batch, &parts).await
    }

    async fn read_again(&mut self, at: usize, mut offsets: Range<Offset>) -> Result<(), Error> {
        let Cursor {
            tombstones, handle, ..
        } = &mut self.inputs.cursors[at];
        while !offsets.is_empty() {
            let batch = tombstones
                .read(handle, offsets.start..offsets.start)
                .await?;
            if batch.damage.is_some() || batch.next <= offsets.start {
                // The next attempt reads these records as it reads all others.
                let name = handle.input.name();
                let message = format!("{name} could not be read again at offset {}", offsets.start);
                return Err(Error::new(ErrorKind::Unavailable, message));
            }
            offsets.start = batch.next.min(offsets.end);
            let sorter = &mut self.time.sorting.sorter;
            sorter.admit(at, &batch.records, offsets.start);
        }
        Ok(())
    }
}
