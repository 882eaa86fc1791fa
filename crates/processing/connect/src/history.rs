//! Decides where a sink continues if it stores its offsets in its target.
//!
//! A partition that has lost records, for example in a restore from a backup, gives their offsets
//! to new records. A sink that trusted its stored offset would skip those. So it stores the offset
//! together with the leader epoch, the last restore and the last record, and goes back if they do
//! not match the log.

use millstream_record::{Columns, Limits, split};
use millstream_task::{Error, Fork, Topics};
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TimestampMs, TopicPartition};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The restores of a sink's input partition. Each begins a branch of its offsets.
#[derive(Clone)]
pub struct History {
    topics: Arc<dyn Topics>,
    partition: TopicPartition,
    forks: Vec<Fork>,
}

/// The offsets between two restores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Branch {
    /// Time of the restore that began it, or 0 before the first one.
    pub id: i64,
    /// First offset of the next branch, or the largest offset.
    pub end: Offset,
}

/// The log to which a stored offset belongs. The field names are stored: never rename.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Origin {
    /// Time and offset of the last restore.
    fork: Option<(TimestampMs, Offset)>,
    /// Offset and timestamp of the last record that the sink has seen.
    last: Option<(i64, i64)>,
    /// A leader epoch in which the log reached the stored offset.
    epoch: Option<i32>,
}

impl History {
    /// Reads the restores that the partition has had.
    #[must_use]
    pub fn new(topics: Arc<dyn Topics>, partition: TopicPartition) -> Self {
        Self {
            forks: topics.forks(partition),
            topics,
            partition,
        }
    }

    /// Returns the branch in which the record at `offset` was written.
    #[must_use]
    pub fn branch_at(&self, offset: Offset) -> Branch {
        let begun = self.forks.iter().rposition(|fork| fork.offset <= offset);
        let later = self.forks[begun.map_or(0, |at| at + 1)..].iter();
        let end = later.map(|fork| fork.offset).min();
        Branch {
            id: begun.map_or(0, |at| self.forks[at].time.0),
            end: end.unwrap_or(Offset(i64::MAX)),
        }
    }

    /// Returns the current leader epoch.
    ///
    /// # Errors
    /// Errors of the log.
    pub async fn leader_epoch(&self) -> Result<LeaderEpoch, Error> {
        Ok(self.topics.bounds(self.partition).await?.leader_epoch)
    }

    /// Returns the text to store with an offset that the log reached in `epoch`, for
    /// [`Self::resume_at`]. `last` is the offset and timestamp of the last record before it.
    #[must_use]
    pub fn origin(&self, last: Option<(i64, i64)>, epoch: LeaderEpoch) -> String {
        let origin = Origin {
            fork: self.forks.last().map(|fork| (fork.time, fork.offset)),
            last,
            epoch: Some(epoch.0),
        };
        serde_json::json!(origin).to_string()
    }

    /// Returns the time and offset of the last restore in a text of [`Self::origin`].
    #[must_use]
    pub fn fork_in(origin: &str) -> Option<(TimestampMs, Offset)> {
        serde_json::from_str::<Origin>(origin).ok()?.fork
    }

    /// Returns the offset at which a sink continues: `stored`, or an earlier one if the partition
    /// has lost records that the target has. `committed` is the offset of the sink's group.
    ///
    /// # Errors
    /// Errors of the log.
    pub async fn resume_at(
        &self,
        stored: Offset,
        origin: &str,
        committed: Offset,
    ) -> Result<Offset, Error> {
        let origin: Origin = serde_json::from_str(origin).unwrap_or_default();
        let epoch = origin.epoch.map_or(LeaderEpoch::NONE, LeaderEpoch);
        let epoch_end = self.topics.epoch_end(self.partition, epoch).await?;
        let kept = epoch_end.map_or(stored, |end| end.min(stored));
        if let Some(end) = shared_end(&self.forks, origin.fork) {
            return Ok(kept.min(end));
        }
        // Copies of data folders go back without a fork, but together with the group's offset.
        let is_lost = stored > committed && self.has_lost(stored, origin.last).await?;
        Ok(if is_lost { committed.min(kept) } else { kept })
    }

    async fn has_lost(&self, stored: Offset, last: Option<(i64, i64)>) -> Result<bool, Error> {
        let from = last.map_or(stored, |(offset, _)| Offset(offset));
        let read = async {
            self.topics.read(self.partition, stored, 1).await?;
            self.topics.read(self.partition, from, 1).await
        };
        match read.await {
            Ok(fetched) => Ok(last.is_some_and(|last| contradicts(&fetched.batches, last))),
            Err(error) if error.damaged.is_some() => Ok(false),
            Err(error) if error.kind == ErrorKind::Invalid => Ok(true),
            Err(error) => Err(error),
        }
    }
}

/// Returns the offset up to which a log with `forks` equals one whose last restore was `theirs`, or
/// `None` if no restore separates them.
fn shared_end(forks: &[Fork], theirs: Option<(TimestampMs, Offset)>) -> Option<Offset> {
    let later = forks
        .iter()
        .filter(|fork| theirs.is_none_or(|(time, _)| fork.time > time));
    // A restored cluster can be lost before its first checkpoint.
    let unknown = theirs.filter(|(time, _)| forks.iter().all(|fork| fork.time != *time));
    let ends = later.map(|fork| fork.offset);
    ends.chain(unknown.map(|(_, offset)| offset)).min()
}

/// Returns whether the first batch has something else at the offset of a record. Compaction and
/// retention may have removed the record.
fn contradicts(batches: &[bytes::Bytes], (offset, time): (i64, i64)) -> bool {
    let first = batches.first().and_then(|bytes| split(bytes.clone()).ok());
    let Some(batch) = first.as_ref().and_then(|batches| batches.first()) else {
        return false;
    };
    if batch.is_control() {
        return batch.base_offset().0 == offset;
    }
    let mut records = Columns::default();
    let decoded = records.append_batch(batch, Offset(offset), &Limits::default());
    decoded.is_ok() && records.offsets.first() == Some(&offset) && records.timestamps[0] != time
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_task_memory::MemoryTopics;
    use std::collections::BTreeMap;

    fn forks(list: &[(i64, i64)]) -> Vec<Fork> {
        let fork = |(time, offset): &(i64, i64)| Fork {
            time: TimestampMs(*time),
            offset: Offset(*offset),
        };
        list.iter().map(fork).collect()
    }

    #[test]
    fn logs_are_equal_up_to_the_first_restore_that_only_one_has() {
        for (ours, theirs, expected) in [
            (&[][..], None, None),
            (&[(1, 100)], Some((1, 100)), None),
            (&[(1, 100), (2, 170)], None, Some(100)),
            (&[(1, 100), (2, 170)], Some((1, 100)), Some(170)),
            (&[(2, 100)], Some((1, 80)), Some(80)),
            (&[(2, 60)], Some((1, 80)), Some(60)),
            (&[], Some((1, 80)), Some(80)),
        ] {
            let last = theirs.map(|(time, offset)| (TimestampMs(time), Offset(offset)));
            let end = shared_end(&forks(ours), last);
            assert_eq!(end, expected.map(Offset), "{ours:?}, {theirs:?}");
        }
    }

    /// Returns a partition whose records have the timestamps 0 to 9.
    async fn history() -> History {
        history_in(Arc::new(MemoryTopics::new())).await
    }

    async fn history_in(topics: Arc<MemoryTopics>) -> History {
        let topic = topics.create("t", 1, &BTreeMap::new()).await.unwrap();
        let partition = topic.topic_partitions().next().unwrap();
        let mut records = Columns::default();
        (0..10).for_each(|time| records.push(time, None, Some(b"v"), []));
        topics.append(partition, &records).await.unwrap();
        History::new(topics, partition)
    }

    #[tokio::test]
    async fn a_sink_goes_back_to_its_group_if_its_last_record_is_lost() {
        let history = history().await;
        for (stored, last_time, expected) in [(8, 7, 8), (10, 9, 10), (8, 77, 3), (11, 10, 3)] {
            let origin = format!(r#"{{"last":[{},{last_time}]}}"#, stored - 1);
            let start = history.resume_at(Offset(stored), &origin, Offset(3)).await;
            assert_eq!(start, Ok(Offset(expected)), "{origin}");
        }
    }

    #[tokio::test]
    async fn a_sink_goes_back_to_the_end_of_its_leader_epoch() {
        let topics = Arc::new(MemoryTopics::new());
        let history = history_in(topics.clone()).await;
        topics.elect("t", 0, Offset(10));
        topics.elect("t", 0, Offset(6));
        let mut records = Columns::default();
        // The timestamps do not show that these are other records.
        (6..20).for_each(|time| records.push(time, None, Some(b"new"), []));
        topics.append(history.partition, &records).await.unwrap();
        for (stored, epoch, expected) in [(5, 0, 5), (6, 1, 6), (9, 0, 6), (10, 1, 6), (15, 2, 15)]
        {
            let origin = history.origin(Some((stored - 1, stored - 1)), LeaderEpoch(epoch));
            for committed in [3, stored] {
                let start = history.resume_at(Offset(stored), &origin, Offset(committed));
                assert_eq!(start.await, Ok(Offset(expected)), "{origin}, {committed}");
            }
        }
    }

    #[tokio::test]
    async fn a_record_belongs_to_the_last_restore_before_it() {
        let history = History {
            forks: forks(&[(1, 5), (2, 5), (3, 8)]),
            ..history().await
        };
        let branches = [4, 5, 8].map(|offset| history.branch_at(Offset(offset)));
        let found = branches.map(|branch| (branch.id, branch.end.0));
        assert_eq!(found, [(0, 5), (2, 8), (3, i64::MAX)]);
    }
}
