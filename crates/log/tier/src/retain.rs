//! Periodic maintenance of one partition: upload, retention in the store, local retention,
//! unreferenced objects.

use crate::backup::is_copy;
use crate::error::Error;
use crate::layout;
use crate::manifest::{Manifest, Segment};
use crate::offload::Offloaded;
use crate::plan;
use crate::source::SegmentSource;
use crate::state::Partition;
use crate::tier::{Shared, Tier};
use millstream_storage::{Cleanup, Removal};
use millstream_types::{LeaderEpoch, Offset, TimestampMs, TopicId, TopicPartition};
use object_store::path::Path;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::OnceCell;
use uuid::Uuid;

/// Result of one maintenance round.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MaintenanceOutcome {
    pub offloaded: Offloaded,
    /// Number of dropped local segments.
    pub dropped_local: usize,
    /// Number of segments deleted from the store.
    pub deleted_remote: usize,
}

impl Tier {
    /// Reads the manifest of a partition that this node has begun to lead, so that readers need not
    /// wait for the next maintenance round. Does nothing later in the same leader epoch.
    ///
    /// # Errors
    /// See [`Tier::load`].
    pub async fn lead(
        &self,
        topic: &str,
        id: TopicPartition,
        epoch: LeaderEpoch,
    ) -> Result<(), Error> {
        let partition = self.0.register(topic, id);
        if partition.is_loaded_in(epoch) {
            return Ok(());
        }
        let _writer = partition.writer.lock().await;
        self.0.lead(&partition, epoch).await
    }

    /// Runs one maintenance round: uploads segments, applies `retention.*` and `local.retention.*`,
    /// and occasionally deletes unreferenced objects. After a failure it does nothing until the
    /// retry delay is over. Call it every few seconds for each led partition whose topic has
    /// `remote.storage.enable`.
    ///
    /// # Errors
    /// See [`Tier::offload`].
    pub async fn maintain(&self, source: &dyn SegmentSource) -> Result<MaintenanceOutcome, Error> {
        let partition = self.0.register(&source.topic().name, source.partition());
        if !partition.is_due(self.0.runtime.clock.elapsed()) {
            return Ok(MaintenanceOutcome::default());
        }
        let _writer = partition.writer.lock().await;
        let summary = async {
            let offloaded = self.upload_all(&partition, source).await?;
            self.0.round(&partition, source, offloaded).await
        };
        let outcome = summary.await;
        self.0.record_outcome(&partition, &outcome);
        outcome
    }

    /// Drops every local segment that is in the store, regardless of local retention. Returns the
    /// number of freed bytes.
    ///
    /// # Errors
    /// Errors of the disk and the store; [`crate::StoreError::Missing`] if a copy is not in the store any more.
    pub async fn drop_local(&self, source: &dyn SegmentSource) -> Result<u64, Error> {
        let partition = self.0.register(&source.topic().name, source.partition());
        let _writer = partition.writer.lock().await;
        self.0.lead(&partition, source.leader_epoch()).await?;
        let Some(end) = self.0.manifest(&partition).await?.end() else {
            return Ok(0);
        };
        let before = source.local_bytes();
        let gone: u64 = source
            .closed_segments()
            .await?
            .iter()
            .filter(|segment| segment.next <= end)
            .map(|segment| segment.size)
            .sum();
        if gone == 0 || !source.still_leads().await {
            return Ok(0);
        }
        self.check_continues_store(&partition, source).await?;
        self.0.drop_verified(&partition, source, end).await?;
        Ok(before.saturating_sub(source.local_bytes()))
    }

    /// Deletes objects of a partition that no manifest references and that are older than `age`. A
    /// crash between upload and manifest leaves such objects. Returns their number.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn sweep(&self, source: &dyn SegmentSource, age: Duration) -> Result<usize, Error> {
        let partition = self.0.register(&source.topic().name, source.partition());
        let _writer = partition.writer.lock().await;
        self.0.sweep(&partition, source, age).await
    }

    /// Deletes all objects of a deleted topic but those of a [`crate::KeptTable`]. Its own manifests
    /// go first, so that an interrupted deletion leaves nothing that looks like a topic. Returns the
    /// number of objects. Call it again after an error.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn delete_topic(&self, name: &str, id: TopicId) -> Result<usize, Error> {
        self.forget_topic(id);
        let prefix = self.0.store.store.prefix();
        let purged = match self.keeps_table(name, id).await? {
            true => 0,
            false => self.purge_table(name, id).await?,
        };
        let topic = layout::topic_prefix(prefix, name, id);
        let mut folders = self.0.store.folders(&topic).await?;
        folders.retain(|folder| *folder != layout::topic_manifests(prefix, name, id));
        Ok(purged + self.delete_folders(&folders, &BTreeSet::new()).await?)
    }

    /// Like [`Tier::delete_topic`], but keeps all objects if a checkpoint may have the topic.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn delete_unless_saved(&self, name: &str, id: TopicId) -> Result<usize, Error> {
        self.forget_topic(id);
        let folder = layout::topic_prefix(self.0.store.store.prefix(), name, id);
        let listed = self.0.store.list(&folder).await?;
        if listed.iter().any(|object| is_copy(&object.location)) {
            return self.keeps_table(name, id).await.map(|_| 0);
        }
        self.delete_topic(name, id).await
    }

    /// Like [`Tier::delete_topic`], for the leader of one partition. The topic's own manifests go
    /// with its first partition. With `keeps_copies`, the copies for checkpoints stay, and so do
    /// the segments that they name.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn delete_partition(
        &self,
        name: &str,
        id: TopicPartition,
        keeps_copies: bool,
    ) -> Result<usize, Error> {
        let partition = self.0.register(name, id);
        let _pins = partition.pins.lock().await;
        let pinned = match keeps_copies {
            true => self.0.pinned(&partition).await?,
            false => BTreeSet::new(),
        };
        // A copy that waits for the lock must not take over the deleted segments.
        partition.begin_epoch(LeaderEpoch::NONE, Manifest::empty(name, id));
        self.0.topics.lock().remove(&id.topic);
        self.forget(id);
        let prefix = self.0.store.store.prefix();
        let mut folders = Vec::new();
        if id.partition.0 == 0 && !self.has_table(name, id.topic).await? {
            folders.push(layout::topic_manifests(prefix, name, id.topic));
        }
        folders.push(layout::manifests(prefix, name, id));
        folders.push(match keeps_copies {
            true => layout::segments(prefix, name, id),
            false => layout::partition_prefix(prefix, name, id),
        });
        self.delete_folders(&folders, &pinned).await
    }

    fn forget_topic(&self, id: TopicId) {
        self.0.topics.lock().remove(&id);
        let mut partitions = self.0.partitions.lock();
        partitions.retain(|partition, _| partition.topic != id);
    }

    pub(crate) async fn delete_folders(
        &self,
        folders: &[Path],
        except: &BTreeSet<Path>,
    ) -> Result<usize, Error> {
        let mut deleted = 0;
        for folder in folders {
            for object in self.0.store.list(folder).await? {
                if except.contains(&object.location) {
                    continue;
                }
                self.0.store.abort_noted(&object.location).await?;
                self.0.store.delete(&object.location).await?;
                deleted += 1;
            }
        }
        Ok(deleted)
    }
}

/// Answer of [`SegmentSource::still_leads`] in one round. It costs a call to a majority, so only a
/// deletion asks for it.
#[derive(Default)]
struct Leadership(OnceCell<bool>);

impl Leadership {
    async fn confirm(&self, source: &dyn SegmentSource) -> bool {
        *self.0.get_or_init(|| source.still_leads()).await
    }
}

impl Shared {
    async fn round(
        &self,
        partition: &Partition,
        source: &dyn SegmentSource,
        offloaded: Offloaded,
    ) -> Result<MaintenanceOutcome, Error> {
        let mut summary = MaintenanceOutcome {
            offloaded,
            ..MaintenanceOutcome::default()
        };
        let leadership = Leadership::default();
        summary.deleted_remote = self.retain_remote(partition, source, &leadership).await?;
        summary.dropped_local = self.retain_local(partition, source, &leadership).await?;
        if partition.take_sweep(self.runtime.clock.elapsed(), self.config.sweep_interval) {
            self.sweep(partition, source, self.config.garbage_age)
                .await?;
        }
        Ok(summary)
    }

    async fn retain_local(
        &self,
        partition: &Partition,
        source: &dyn SegmentSource,
        leadership: &Leadership,
    ) -> Result<usize, Error> {
        let Some(cold_end) = self.manifest(partition).await?.end() else {
            return Ok(0);
        };
        let closed = source.closed_segments().await?;
        let now = self.retention_time();
        match plan::local_end(
            &closed,
            cold_end,
            source.local_bytes(),
            (&source.config(), now),
        ) {
            Some(end) if leadership.confirm(source).await => {
                self.drop_verified(partition, source, end).await
            }
            _ => Ok(0),
        }
    }

    /// Updates the log start offset, then the manifest, and then deletes objects, so a reader can
    /// hit a missing object only briefly.
    async fn retain_remote(
        &self,
        partition: &Partition,
        source: &dyn SegmentSource,
        leadership: &Leadership,
    ) -> Result<usize, Error> {
        let manifest = self.manifest(partition).await?;
        let closed = source.closed_segments().await?;
        let local_only = plan::local_only(
            &closed,
            manifest.end().unwrap_or(Offset::ZERO),
            source.local_bytes(),
        );
        let start_at = |now| {
            let start = plan::remote_start(&manifest, local_only, (&source.config(), now));
            start.unwrap_or_default().max(source.log_start())
        };
        // No record is old at the time zero, so only the size counts.
        let forced = start_at(TimestampMs(0));
        let now = self.runtime.clock.trusted_now();
        let removal = Removal {
            cleanup: Cleanup::Retention,
            due: now.map_or(forced, start_at),
            now,
            forced,
        };
        let expired = Some(source.release(removal).await).filter(|at| *at > source.log_start());
        let is_due = expired.is_some() || plan::started_at(&manifest, source.log_start()).is_some();
        if manifest.segments.is_empty() || !is_due || !leadership.confirm(source).await {
            return Ok(0);
        }
        if let Some(start) = expired {
            source.start_at(start).await?;
        }
        let start = source.log_start();
        let next = self
            .commit(partition, source.leader_epoch(), |current| {
                plan::started_at(current, start)
            })
            .await?;
        let gone: Vec<&Segment> = manifest
            .segments
            .iter()
            .filter(|old| next.segments.iter().all(|kept| kept.id != old.id))
            .collect();
        if !gone.is_empty() {
            let _pins = partition.pins.lock().await;
            let mut needed = self.pinned(partition).await?;
            needed.extend(self.paths(partition, &next));
            let before = self.paths(partition, &manifest);
            for object in before.difference(&needed) {
                self.store.delete(object).await?;
            }
        }
        let ids: Vec<Uuid> = gone.iter().map(|segment| segment.id).collect();
        self.forget(&ids).await;
        Ok(gone.len())
    }

    /// Returns the present, or a time at which nothing is old if the clock is not trusted.
    fn retention_time(&self) -> TimestampMs {
        self.runtime.clock.trusted_now().unwrap_or(TimestampMs(0))
    }

    async fn forget(&self, segments: &[Uuid]) {
        if !segments.is_empty() {
            self.indexes.lock().remove_where(|id| segments.contains(id));
            self.cache.forget(segments).await;
        }
    }

    async fn sweep(
        &self,
        partition: &Partition,
        source: &dyn SegmentSource,
        age: Duration,
    ) -> Result<usize, Error> {
        // Reload first: only the newest manifest names the objects of another leader.
        let manifest = self.reload(partition).await?;
        if manifest.leader_epoch > source.leader_epoch() || !source.still_leads().await {
            return Ok(0);
        }
        let mut named = self.paths(partition, &manifest);
        let before = self
            .retention_time()
            .0
            .saturating_sub(i64::try_from(age.as_millis()).unwrap_or(i64::MAX));
        let segments = layout::segments(self.store.store.prefix(), &partition.topic, partition.id);
        let mut removed = 0;
        let listed = self.store.list(&segments).await?;
        if listed.iter().any(|one| !named.contains(&one.location)) {
            let _pins = partition.pins.lock().await;
            named.extend(self.pinned(partition).await?);
        }
        for object in listed {
            let is_garbage = object.last_modified.timestamp_millis() <= before
                && !named.contains(&object.location);
            // This node leads and holds the writer lock, so no upload is in progress.
            if self.store.abort_noted(&object.location).await? || is_garbage {
                self.store.delete(&object.location).await?;
                removed += 1;
            }
        }
        for object in self.store.list(&self.manifests(partition)).await? {
            let is_old = layout::number_of(&object.location)
                .is_some_and(|number| number + self.config.manifests_kept <= manifest.number);
            if is_old {
                self.store.delete(&object.location).await?;
                removed += 1;
            }
        }
        Ok(removed)
    }
}
