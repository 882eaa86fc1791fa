//! The position of a copy in its log, with the facts that show whether the copy is a prefix of it.

use crate::context::Context;
use crate::input::tombstones::TombstoneWatch;
use crate::{Bounds, Error, Topics};
use millstream_local_copy::Position;
use millstream_types::{LeaderEpoch, Offset, TimestampMs, TopicPartition};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Assumed `delete.retention.ms` of a partition that is not compacted.
const DEFAULT_RETENTION: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Place {
    pub partition: TopicPartition,
    /// The copy has the committed records from here to `next`.
    log_start: Offset,
    pub next: Offset,
    /// A leader epoch in which the log reached `next`.
    pub epoch: LeaderEpoch,
    /// Set if an operator has stored `next`: the offset after a record of its own, which can be the
    /// offset of that record's commit marker.
    pub follows_record: bool,
    /// Time of the last restore from a backup, which can repeat offsets and epochs.
    fork_ms: Option<i64>,
    pub watch: TombstoneWatch,
    /// The last watch that was written at once.
    written: Option<TombstoneWatch>,
    /// `delete.retention.ms` at the last look.
    pub retention: Duration,
}

impl Place {
    /// Returns the place of an empty copy.
    pub async fn start(context: &Context, partition: TopicPartition) -> Result<Self, Error> {
        let topics = context.topics.as_ref();
        let now = context.runtime.clock.now();
        let bounds = topics.bounds(partition).await?;
        let compaction = topics.compaction(partition).await?;
        let cleaned_to = compaction.map_or(Offset::ZERO, |one| one.cleaned_to);
        Ok(Self {
            partition,
            log_start: bounds.log_start,
            next: bounds.log_start,
            epoch: bounds.leader_epoch,
            follows_record: false,
            fork_ms: last_fork_ms(topics, partition),
            watch: TombstoneWatch::new(now, cleaned_to),
            written: None,
            retention: compaction.map_or(DEFAULT_RETENTION, |one| one.tombstone_retention),
        })
    }

    /// Returns the reason why the copy is no prefix of a log with these bounds. Without one, the
    /// place takes their epoch.
    pub async fn mismatch(
        &mut self,
        topics: &dyn Topics,
        bounds: Bounds,
    ) -> Result<Option<&'static str>, Error> {
        if self.fork_ms != last_fork_ms(topics, self.partition) {
            return Ok(Some("the log was restored from a backup"));
        }
        if bounds.log_start > self.log_start {
            return Ok(Some("the oldest records of the log were deleted"));
        }
        if bounds.leader_epoch > self.epoch {
            let end = topics.epoch_end(self.partition, self.epoch).await?;
            if end.is_some_and(|end| end < self.next) {
                return Ok(Some("the log has lost records that it has"));
            }
            self.epoch = bounds.leader_epoch;
        }
        Ok(None)
    }

    /// Returns whether the files of an idle copy would soon look too old to be used.
    pub fn is_urgent(&self) -> bool {
        self.watch.since() >= self.urgent_at()
    }

    /// Returns the time of the watch from which [`Self::is_urgent`] is true.
    pub fn urgent_at(&self) -> TimestampMs {
        let written = self.written.as_ref();
        written.map_or(TimestampMs(i64::MIN), |it| it.outdated_at(self.retention))
    }

    /// Returns the form that the copy stores.
    pub fn position(&mut self) -> Position {
        let is_urgent = self.is_urgent();
        if is_urgent {
            self.written = Some(self.watch);
        }
        Position {
            // A text that can't be parsed only builds the copy again.
            text: serde_json::to_string(self).unwrap_or_default(),
            is_urgent,
        }
    }
}

fn last_fork_ms(topics: &dyn Topics, partition: TopicPartition) -> Option<i64> {
    topics.forks(partition).last().map(|fork| fork.time.0)
}
