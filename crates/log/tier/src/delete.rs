//! Deletes the objects that no manifest needs any more.
//!
//! The *floor* is the lowest log start of the committed manifest and of the backup's copies. The
//! name of an object begins with an offset at or after its end, so all names up to the floor can
//! go. That needs no stored state, and an object whose deletion was refused is listed again.
//! An *orphan* is an object above the floor that nothing names, as after a crash before a commit.
//!
//! The leader always lists first, and then confirms that it leads. A later leader can lower the
//! floor and upload below it, but none of its objects is in that list.

use crate::config::{DELETIONS_PER_TURN, PINNED_BACKOFF};
use crate::error::Error;
use crate::layout::{self, Name};
use crate::manifest::Manifest;
use crate::source::SegmentSource;
use crate::tier::Tier;
use crate::turn::{MaintenanceOutcome, Turn};
use crate::walk::ALL;
use millstream_types::Offset;
use object_store::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Times of a leader's next deletions and comparisons.
#[derive(Default)]
pub(crate) struct Schedule {
    /// Log start at the last complete deletion.
    deleted_for: Offset,
    /// Time of the next attempt, while copies hold objects back.
    pinned_until: Option<Duration>,
    /// Consecutive attempts at which they did.
    pinned_attempts: u32,
    next_sweep: Duration,
    pub next_comparison: Option<Duration>,
    /// Result of the last comparison.
    pub verified: Option<crate::Verified>,
}

impl Tier {
    /// Deletes the orphans of a partition that are older than `age`, and old manifests. Returns
    /// their number.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn sweep(&self, source: &dyn SegmentSource, age: Duration) -> Result<usize, Error> {
        let turn = self.turn(source);
        let _writer = turn.partition.writer.lock().await;
        turn.sweep(age).await
    }
}

impl Turn<'_> {
    /// Commits the log start, and deletes objects below it. The caller holds the writer lock.
    pub async fn delete_expired(
        &self,
        mut manifest: Arc<Manifest>,
        outcome: &mut MaintenanceOutcome,
    ) -> Result<(), Error> {
        let start = self.source.log_start();
        // The manifest follows even without segments: a restore continues at its log start.
        if start > manifest.log_start {
            if !self.still_leads().await {
                return Ok(());
            }
            let mut next = Manifest::clone(&manifest);
            self.shared
                .start_at(&self.partition, &mut next, start)
                .await?;
            outcome.deleted_remote = manifest.live.segments.saturating_sub(next.live.segments);
            manifest = self.commit(next).await?;
        }
        if manifest.leader_epoch > self.epoch {
            return Ok(());
        }
        let now = self.shared.runtime.clock.elapsed();
        let is_due = {
            let schedule = self.partition.schedule.lock();
            schedule.deleted_for != manifest.log_start
                || schedule.pinned_until.is_some_and(|until| until <= now)
        };
        if is_due {
            outcome.has_more |= self.delete_to_floor(&manifest).await?;
        }
        if self.partition.schedule.lock().next_sweep <= now {
            self.sweep(self.shared.config.garbage_age).await?;
        }
        Ok(())
    }

    /// Returns whether more objects wait.
    async fn delete_to_floor(&self, manifest: &Manifest) -> Result<bool, Error> {
        let log_start = manifest.log_start;
        let store = &self.shared.store;
        let backup = self.list_backup().await?;
        let (copies, mut expired): (Vec<_>, Vec<_>) = backup.into_iter().partition(layout::is_copy);
        let starts = copies.iter().filter_map(Name::of).map(|copy| copy.base);
        let floor = starts.fold(log_start, Offset::min);
        let folder = self.shared.object_path(&self.partition, layout::SEGMENTS);
        let bound = Name::after(floor);
        let listed = store
            .list_before(&folder, &bound, DELETIONS_PER_TURN)
            .await?;
        let is_partial = listed.len() == DELETIONS_PER_TURN;
        // A restored partition has segments in the backup's folder too.
        expired.extend(listed.into_iter().map(|object| object.location));
        expired.retain(|object| Name::of(object).is_some_and(|name| name.end <= floor));
        Box::pin(
            self.shared
                .spare_flat(&self.partition, manifest, &copies, &mut expired),
        )
        .await?;
        if !expired.is_empty() && !self.still_leads().await {
            return Ok(false);
        }
        let has_more = expired.len() > DELETIONS_PER_TURN || (is_partial && !expired.is_empty());
        expired.truncate(DELETIONS_PER_TURN);
        store.delete_all(&expired).await?;
        if !has_more {
            let now = self.shared.runtime.clock.elapsed();
            let mut schedule = self.partition.schedule.lock();
            let attempts = (floor < log_start).then_some(schedule.pinned_attempts);
            schedule.deleted_for = log_start;
            schedule.pinned_until = attempts.map(|attempts| now + PINNED_BACKOFF.delay(attempts));
            schedule.pinned_attempts = attempts.map_or(0, |attempts| attempts.saturating_add(1));
        }
        Ok(has_more)
    }

    /// Lists the backup's objects. A copy that is not in the list starts from the present manifest.
    async fn list_backup(&self) -> Result<Vec<Path>, Error> {
        let _pins = self.partition.pins.lock().await;
        self.shared.list(&self.partition, layout::BACKUP).await
    }

    async fn sweep(&self, age: Duration) -> Result<usize, Error> {
        let shared = self.shared;
        // Reload first: only the newest manifest names the objects of another leader.
        let manifest = shared.reload(&self.partition).await?;
        let (mut garbage, swept_to) = self.orphans(&manifest, age).await?;
        for object in shared
            .store
            .list(&shared.manifests(&self.partition))
            .await?
        {
            let is_old = layout::number_of(&object.location)
                .is_some_and(|number| number + shared.config.manifests_kept <= manifest.number);
            garbage.extend(is_old.then_some(object.location));
        }
        if manifest.leader_epoch > self.epoch || !self.still_leads().await {
            return Ok(0);
        }
        shared.store.delete_all(&garbage).await?;
        if swept_to > manifest.swept_to {
            let next = Manifest {
                swept_to,
                ..Manifest::clone(&manifest)
            };
            self.commit(next).await?;
        }
        let now = shared.runtime.clock.elapsed();
        self.partition.schedule.lock().next_sweep = now + shared.config.sweep_interval;
        Ok(garbage.len())
    }

    /// Returns the orphans, and the offset up to which no later search has to look.
    async fn orphans(
        &self,
        manifest: &Manifest,
        age: Duration,
    ) -> Result<(Vec<Path>, Offset), Error> {
        let shared = self.shared;
        let folder = shared.object_path(&self.partition, layout::SEGMENTS);
        let from = Name::after(manifest.swept_to.max(manifest.log_start));
        let listed = shared.store.list_after(&folder, &from).await?;
        let mut outside_tree = Name::all(listed.iter().map(|object| &object.location));
        let walk = shared.walk(&self.partition, manifest, ALL);
        walk.remove_from(&mut outside_tree).await?;
        let mut unnamed = outside_tree.clone();
        if !unnamed.is_empty() {
            let backup = self.list_backup().await?;
            shared
                .remove_pinned(&self.partition, &backup, &mut unnamed)
                .await?;
        }
        let age = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
        let before = shared.retention_time().0.saturating_sub(age);
        let mut orphans = Vec::new();
        let mut settled = Vec::new();
        let mut unsettled = manifest.end().map_or(Offset::ZERO, |end| end + 1);
        for object in listed {
            let Some(name) = Name::of(&object.location) else {
                continue;
            };
            let is_old = object.last_modified.timestamp_millis() <= before;
            // This node leads and holds the writer lock, so no upload is in progress.
            let is_abandoned = millstream_store::noted_by(&object.location).is_some();
            if is_abandoned || (is_old && unnamed.contains(&name)) {
                orphans.push(object.location);
            } else if is_old && !outside_tree.contains(&name) {
                settled.push(name.end);
            } else {
                unsettled = unsettled.min(name.end);
            }
        }
        let swept_to = settled.into_iter().filter(|end| *end < unsettled).max();
        Ok((orphans, swept_to.unwrap_or_default()))
    }
}
