//! The input partitions of a task: how far each is read and processed, and since when it is quiet.

use super::{Positions, Read};
use crate::{InputPartition, InputTime, StatefulInput};
use millstream_types::Offset;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

pub(super) struct Partitions {
    /// By the index of the cursor.
    pub all: Vec<Partition>,
    idle_timeout: Duration,
}

pub(super) struct Partition {
    pub id: InputPartition,
    pub time: InputTime,
    is_table: bool,
    /// Position of the cursor at the last event with positions.
    pub position: Offset,
    /// End of the partition at the last read.
    pub end: Offset,
    /// End of the partition at the first read.
    pub backlog_end: Option<Offset>,
    /// The last read with records and the last read, in the time of idleness.
    pub quiet: Range<Duration>,
    /// Idle flag that was last passed to the operator; `None` until the partition is declared.
    is_idle: Option<bool>,
}

impl Partitions {
    pub const fn new(idle_timeout: Duration) -> Self {
        Self {
            all: Vec::new(),
            idle_timeout,
        }
    }

    pub fn open(&mut self, id: InputPartition, input: &StatefulInput, at: Offset, now: Duration) {
        self.all.push(Partition {
            id,
            time: input.time,
            is_table: input.is_table,
            position: at,
            end: at,
            backlog_end: None,
            quiet: now..now,
            is_idle: None,
        });
    }

    pub fn read(&mut self, read: Read) {
        let partition = &mut self.all[read.cursor];
        partition.end = read.end;
        partition.backlog_end.get_or_insert(read.end);
        partition.quiet.end = read.at;
        if read.has_records {
            partition.quiet.start = read.at;
        }
    }

    pub fn move_to(&mut self, positions: Positions<'_>) {
        for (at, partition) in self.all.iter_mut().enumerate() {
            partition.position = positions(at);
        }
    }

    pub fn have_reached(&self, ends: &BTreeMap<usize, Offset>) -> bool {
        ends.iter().all(|(at, end)| self.all[*at].position >= *end)
    }

    /// Returns whether all records that existed at the first reads are processed. Final results
    /// also wait for the watermark, which a quiet partition holds back until it is idle.
    pub fn have_passed_backlog(&self, positions: Positions<'_>, emits_final: bool) -> bool {
        self.all.iter().enumerate().all(|(at, one)| {
            let holds_watermark = emits_final && !one.is_table && one.is_idle != Some(true);
            let offset = positions(at);
            one.backlog_end
                .is_some_and(|end| offset > end || (offset == end && !holds_watermark))
        })
    }

    /// Returns the partitions that are new, or have become idle or active.
    pub fn update_idleness(&mut self) -> Vec<(InputPartition, bool)> {
        let timeout = self.idle_timeout;
        let streams = || self.all.iter().filter(|one| !one.is_table);
        // The first record after an idle period restarts all timeouts. Records that are written
        // together become readable one partition after another.
        let wakes_all = streams().all(|one| one.is_idle == Some(true))
            && streams().any(|one| !one.is_idle_for(timeout));
        let mut changed = Vec::new();
        for one in &mut self.all {
            if wakes_all {
                one.quiet.start = one.quiet.end;
            }
            let is_idle = one.is_idle_for(timeout);
            if one.is_idle.replace(is_idle) != Some(is_idle) {
                changed.push((one.id, is_idle));
            }
        }
        changed
    }

    /// Returns the first time of idleness at which a read without records changes an idle flag.
    pub fn next_change(&self) -> Option<Duration> {
        let changes = self.all.iter().filter_map(|one| match one.is_idle {
            None => Some(Duration::ZERO),
            Some(false) if !one.is_behind() => one.quiet.start.checked_add(self.idle_timeout),
            Some(_) => None,
        });
        changes.min()
    }
}

impl Partition {
    pub fn is_behind(&self) -> bool {
        self.position < self.end
    }

    /// Returns whether the partition is read to its end and has had no records for `timeout`.
    fn is_idle_for(&self, timeout: Duration) -> bool {
        !self.is_behind() && self.quiet.end.saturating_sub(self.quiet.start) >= timeout
    }
}
