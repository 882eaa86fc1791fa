//! The position of a pass in one partition, and the order in which a pass takes records.

use super::notes::PartitionNotes;
use millstream_record::Columns;
use millstream_task::{Error, LakeRead, LakeTask, Topics};
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TopicPartition};
use std::ops::Range;

pub(super) struct Cursor {
    pub partition: TopicPartition,
    /// Offset at which the pass began.
    pub start: Offset,
    /// All records before this offset are taken.
    pub next: Offset,
    /// A leader epoch in which the log reached `next`.
    pub epoch: LeaderEpoch,
    /// Offset at which the pass ends.
    pub end: Offset,
    pub notes: PartitionNotes,
    /// Offsets that the log deleted before they were read.
    pub gaps: Vec<Range<Offset>>,
    /// End of the last offsets whose records compaction has removed.
    pub compacted_end: Option<Offset>,
    /// Error of the damaged batch at `next`. The pass commits the records before it.
    pub damage: Option<Error>,
    /// Set if the partition has nothing more to read in this pass.
    is_blocked: bool,
    buffer: Option<LakeRead>,
    /// Number of records of `buffer` that were taken.
    taken: usize,
}

impl Cursor {
    pub const fn new(
        partition: TopicPartition,
        offsets: Range<Offset>,
        epoch: LeaderEpoch,
        notes: PartitionNotes,
    ) -> Self {
        Self {
            partition,
            start: offsets.start,
            next: offsets.start,
            epoch,
            end: offsets.end,
            notes,
            gaps: Vec::new(),
            compacted_end: None,
            damage: None,
            is_blocked: false,
            buffer: None,
            taken: 0,
        }
    }

    pub fn has_more(&self) -> bool {
        self.next < self.end && !self.is_blocked
    }

    /// Reads the next records if the buffer is empty.
    pub async fn fill(
        &mut self,
        task: &LakeTask<'_>,
        topics: &dyn Topics,
        bytes_max: usize,
    ) -> Result<(), Error> {
        if self.buffer.is_some() || !self.has_more() {
            return Ok(());
        }
        let read = match task.read(self.partition, self.next, bytes_max).await {
            Err(error) if error.kind == ErrorKind::Corrupt => {
                self.damage = Some(error);
                self.is_blocked = true;
                return Ok(());
            }
            read => read?,
        };
        if read.epoch > self.epoch {
            let end = topics.epoch_end(self.partition, self.epoch).await?;
            if end.is_some_and(|end| end < self.next) {
                let index = self.partition.partition;
                let message = format!("partition {index} lost records while they were read");
                return Err(Error::new(ErrorKind::Unavailable, message));
            }
            self.epoch = read.epoch;
        }
        if read.from > self.next {
            self.gaps.push(self.next..read.from);
            self.next = read.from;
        }
        self.compacted_end = self.compacted_end.max(read.gaps_end);
        self.is_blocked = read.next <= self.next;
        self.taken = 0;
        self.buffer = self.has_more().then_some(read);
        Ok(())
    }

    /// Returns the timestamps of the buffered records.
    fn timestamps(&self) -> &[i64] {
        let buffer = self.buffer.as_ref();
        buffer.map_or(&[], |read| &read.records.timestamps[self.taken..])
    }

    /// Returns the time up to which the buffer has the records of the pass.
    fn horizon(&self) -> i64 {
        match &self.buffer {
            Some(read) if read.next < self.end => {
                self.timestamps().iter().copied().max().unwrap_or(i64::MIN)
            }
            _ => i64::MAX,
        }
    }

    /// Takes the buffered records before the first one that is later than `time_max`.
    pub fn take(&mut self, time_max: i64) -> Option<Columns> {
        let read = self.buffer.take()?;
        let all = &read.records;
        let is_beyond =
            |at: &usize| all.offsets[*at] >= self.end.0 || all.timestamps[*at] > time_max;
        let stop = (self.taken..all.len()).find(is_beyond);
        self.next = stop.map_or(read.next, |at| Offset(all.offsets[at]));
        let taken = self.taken..stop.unwrap_or(all.len());
        if let Some(at) = taken.clone().next_back() {
            self.notes.last = Some((all.offsets[at], all.timestamps[at]));
        }
        if taken.len() == all.len() {
            return Some(read.records);
        }
        let mut part = Columns::default();
        self.taken = taken.end;
        taken.for_each(|at| part.push_from(all, at));
        self.buffer = (stop.is_some() && self.has_more()).then_some(read);
        Some(part)
    }
}

/// Takes the oldest buffered records, so that a file covers a short time in all partitions. With
/// `is_exact`, no record overtakes an older one of another partition: a tombstone that is committed
/// before the row of its key would not delete it.
pub(super) fn take_oldest(cursors: &mut [Cursor], is_exact: bool) -> Vec<(i32, Columns)> {
    let horizon = cursors.iter().map(Cursor::horizon).min();
    let horizon = horizon.unwrap_or(i64::MAX);
    let time_max = if is_exact { horizon } else { i64::MAX };
    cursors
        .iter_mut()
        .filter(|cursor| {
            cursor
                .timestamps()
                .first()
                .is_none_or(|time| *time <= horizon)
        })
        .filter_map(|cursor| Some((cursor.partition.partition.0, cursor.take(time_max)?)))
        .filter(|(_, records)| !records.is_empty())
        .collect()
}
