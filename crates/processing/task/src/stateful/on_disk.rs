//! Hands a local copy of the changelog to an operator whose state does not fit in memory. The task
//! brings the copy up to date and closes it. From then on the operator writes the copy, and after
//! each commit the task gives it the position in the changelog to store there.

use super::changelog;
use super::store::Restore;
use crate::context::Context;
use crate::copies::place::Place;
use crate::{Copies, Error};
use millstream_local_copy::Position;
use millstream_types::{Offset, TimestampMs, TopicPartition};
use std::path::PathBuf;

/// The copy that an operator holds.
pub(super) struct OnDisk {
    pub folder: PathBuf,
    place: Place,
    /// Set once the changelog has lost records that the operator has.
    is_ahead: bool,
}

impl OnDisk {
    /// Makes the copy equal to the changelog, which ends at `end`.
    pub async fn restore(
        restore: &Restore<'_>,
        changelog: TopicPartition,
        end: Offset,
    ) -> Result<Self, Error> {
        let job = restore.job;
        let source = changelog::copy_source(&job.key, changelog);
        let mut copy = Copies::new(&job.context).open(source).await?;
        if copy.next_offset() > job.context.topics.log_end(changelog).await? {
            copy.rebuild("it is ahead of the log").await?;
        }
        let from = copy.next_offset();
        tracing::info!(
            name = job.key.name,
            from = from.0,
            to = end.0,
            "restoring state on disk"
        );
        restore.report(from, end);
        copy.catch_up_with(end, &|next| restore.report(next, end))
            .await?;
        let (folder, place) = copy.hand_over().await?;
        Ok(Self {
            folder,
            place,
            is_ahead: false,
        })
    }

    /// Returns whether the operator must be replaced, because its copy is deleted, damaged or wrong.
    pub fn is_lost(&self) -> bool {
        self.is_ahead || !millstream_local_copy::exists(&self.folder)
    }

    /// Prepares the position of the operator's next commit. The changelog ended at `end` at some time
    /// after `started`. Returns false if it has lost records before that.
    pub async fn follow(
        &mut self,
        context: &Context,
        end: Offset,
        started: TimestampMs,
    ) -> Result<bool, Error> {
        let topics = context.topics.as_ref();
        let mut place = self.place;
        let bounds = topics.bounds(place.partition).await?;
        self.is_ahead = place.mismatch(topics, bounds).await?.is_some()
            || place.epoch != self.place.epoch && topics.log_end(place.partition).await? < end;
        if !self.is_ahead {
            place.next = end;
            place.follows_record = true;
            place.watch.observe(started, end, end);
            self.place = place;
        }
        Ok(!self.is_ahead)
    }

    pub fn position(&mut self) -> Position {
        self.place.position()
    }

    /// Returns the time from which the copy must get a new position.
    pub fn outdated_at(&self) -> TimestampMs {
        self.place.urgent_at()
    }
}
