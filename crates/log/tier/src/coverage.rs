//! Checks that the store has the records that a log lacks or is about to drop. A store can be
//! empty, older or newer than the log: `tier.url` has changed, a bucket or a data folder was
//! restored, or each node has a folder of its own.

use crate::StoreError;
use crate::backup::segments_before;
use crate::error::Error;
use crate::layout::Kind;
use crate::manifest::{Manifest, Object};
use crate::source::SegmentSource;
use crate::state::Partition;
use crate::tier::{Shared, Tier};
use bytes::Bytes;
use millstream_record::Batch;
use millstream_types::{Offset, TopicPartition};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Tier {
    /// Checks that the store accounts for all offsets from `offsets.start` to `needed`. The rest of
    /// `offsets` only completes the error message.
    ///
    /// # Errors
    /// [`Error::Lost`]; errors of the store.
    pub async fn check_coverage(
        &self,
        partition: TopicPartition,
        offsets: Range<Offset>,
        needed: Offset,
    ) -> Result<(), Error> {
        let partition = self
            .0
            .partition(partition)
            .ok_or(Error::Unregistered { partition })?;
        let manifest = self
            .0
            .manifest_for(&partition, &(offsets.start..needed))
            .await?;
        match manifest.lacks(&offsets) {
            Some(lost) if lost.start < needed => Err(self.0.lost(&partition, &lost)),
            _ => Ok(()),
        }
    }

    /// Records in the manifest that the offsets that are neither local nor in the store have no
    /// records. Readers skip them from then on, and uploads continue. It also gives up the
    /// records in the store that the local log contradicts. Returns the offsets of both.
    ///
    /// # Errors
    /// Errors of the store; [`Error::Fenced`].
    pub async fn accept_loss(
        &self,
        source: &dyn SegmentSource,
    ) -> Result<Vec<Range<Offset>>, Error> {
        let partition = self.0.register(&source.topic().name, source.partition());
        let _writer = partition.writer.lock().await;
        let remote = remote_only(source);
        let mut accepted = Vec::new();
        let mut manifest = self.take_over(&partition, source).await?;
        while let Some(lost) = manifest.lacks(&remote) {
            manifest = self
                .0
                .commit(&partition, source.leader_epoch(), |now| {
                    with_accepted_loss(now, &remote)
                })
                .await?;
            accepted.push(lost);
        }
        match self.check_continues_store(&partition, source).await {
            Err(Error::Diverged { remote_end, .. }) if source.still_leads().await => {
                accepted.push(self.first_difference(source, remote_end).await?..remote_end);
                // All local records are uploaded again, so none that differs can stay.
                let cut = |now: &Manifest| Some(ended_at(now, remote.end));
                self.0
                    .commit(&partition, source.leader_epoch(), cut)
                    .await?;
            }
            checked => drop(checked?),
        }
        Ok(accepted)
    }

    /// Reads the manifest, and lowers its leader epoch if this node leads in an earlier one: the
    /// cluster was then recovered from metadata that is older than the store.
    async fn take_over(
        &self,
        partition: &Partition,
        source: &dyn SegmentSource,
    ) -> Result<Arc<Manifest>, Error> {
        let leader_epoch = source.leader_epoch();
        let found = self.0.reload(partition).await?;
        if found.leader_epoch <= leader_epoch || !source.still_leads().await {
            return Ok(found);
        }
        partition.set_manifest(Manifest {
            leader_epoch,
            ..Manifest::clone(&found)
        });
        let same = |now: &Manifest| Some(now.clone());
        self.0.commit(partition, leader_epoch, same).await
    }

    /// Bisects for the first offset at which the store has a record that the local log lacks.
    async fn first_difference(
        &self,
        source: &dyn SegmentSource,
        remote_end: Offset,
    ) -> Result<Offset, Error> {
        let mut unknown = source.log().local_start()..source.log_end().min(remote_end);
        while !unknown.is_empty() {
            let middle = unknown.start + (unknown.end - unknown.start) / 2;
            if self.differs(source, middle).await? {
                unknown.end = middle;
            } else {
                unknown.start = middle + 1;
            }
        }
        Ok(unknown.end)
    }

    /// Drops the local segments of a follower below `leader_start`, the first local offset of its
    /// leader, if this node finds them in the store. Returns their number. After a failure it does
    /// nothing until the retry delay is over.
    ///
    /// # Errors
    /// [`Error::NotShared`]; errors of the store and the disk.
    pub async fn follow(
        &self,
        source: &dyn SegmentSource,
        leader_start: Offset,
    ) -> Result<usize, Error> {
        let partition = self.0.register(&source.topic().name, source.partition());
        let bases = source.log().segment_bases(Offset::ZERO);
        let local_start = source.log().local_start();
        let end = bases
            .into_iter()
            .filter(|base| *base > local_start && *base <= leader_start)
            .max();
        let Some(end) = end.filter(|_| partition.is_due(self.0.runtime.clock.elapsed())) else {
            return Ok(0);
        };
        let _writer = partition.writer.lock().await;
        let dropped = async {
            let manifest = self.0.reload(&partition).await?;
            if let Some(lacking) = manifest.lacks(&(local_start..end)) {
                let store = self.store_name().to_owned();
                return Err(Error::NotShared {
                    partition: partition.name.clone(),
                    offset: lacking.start,
                    store,
                });
            }
            self.0.drop_verified(&partition, source, end).await
        };
        let outcome = dropped.await;
        self.0.record_outcome(&partition, &outcome);
        outcome
    }

    /// Refuses a local log that does not continue the segments in the store. Returns the manifest
    /// that it has checked. The caller holds the writer lock.
    pub(crate) async fn check_continues_store(
        &self,
        partition: &Partition,
        source: &dyn SegmentSource,
    ) -> Result<Arc<Manifest>, Error> {
        let remote = remote_only(source);
        let manifest = self.0.manifest_for(partition, &remote).await?;
        if let Some(lost) = manifest.lacks(&remote) {
            return Err(self.0.lost(partition, &lost));
        }
        if let Some(remote_end) = manifest.end() {
            let mut problem = divergence(source, &manifest, remote_end);
            // A node that was restored from a backup uses its leader epochs again, for other
            // records.
            if problem.is_none()
                && !partition.matches_local_log.load(Ordering::Acquire)
                && self.differs(source, remote_end + -1).await?
            {
                problem = Some("its last record differs from the one here".to_owned());
            }
            if let Some(problem) = problem {
                return Err(Error::Diverged {
                    partition: partition.name.clone(),
                    remote_end,
                    problem,
                });
            }
        }
        partition.matches_local_log.store(true, Ordering::Release);
        Ok(manifest)
    }

    /// Returns whether the log and the store both have a batch with `offset`, and the two differ.
    async fn differs(&self, source: &dyn SegmentSource, offset: Offset) -> Result<bool, Error> {
        let Some(ours) = local_batch(source, offset).await else {
            return Ok(false);
        };
        match self.read(source.partition(), offset, 1).await {
            Ok(theirs) => Ok(theirs.is_some_and(|theirs| theirs != ours)),
            Err(Error::Store(StoreError::Missing { .. }) | Error::Corrupt { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

impl Shared {
    /// Drops the local segments below `end` after a check that their objects exist. Returns their
    /// number.
    pub(crate) async fn drop_verified(
        &self,
        partition: &Partition,
        source: &dyn SegmentSource,
        end: Offset,
    ) -> Result<usize, Error> {
        let manifest = self.manifest(partition).await?;
        let copies = &manifest.segments[manifest.ordinal_of(source.log().local_start())..];
        let objects: Vec<&Object> = copies
            .iter()
            .take_while(|one| one.base < end)
            .filter_map(|one| one.object(Kind::Log))
            .collect();
        for object in objects {
            let path = self.object_path(partition, &object.name);
            let found = self.store.size(&path).await?;
            if found != object.bytes {
                return Err(Error::corrupt(
                    path,
                    format!("it has {found} bytes; expected {}", object.bytes),
                ));
            }
        }
        source.delete_local_before(end).await
    }

    /// Returns the manifest. Reads it again if it lacks any of `offsets`, because another node may
    /// have added them.
    async fn manifest_for(
        &self,
        partition: &Partition,
        offsets: &Range<Offset>,
    ) -> Result<Arc<Manifest>, Error> {
        let known = self.manifest(partition).await?;
        if known.lacks(offsets).is_some() {
            self.reload(partition).await
        } else {
            Ok(known)
        }
    }

    fn lost(&self, partition: &Partition, offsets: &Range<Offset>) -> Error {
        Error::Lost {
            topic: partition.topic.clone(),
            partition: partition.id.partition,
            first: offsets.start,
            last: offsets.end + -1,
            store: self.store.store.name().to_owned(),
        }
    }
}

/// Offsets of the log that are not on the local disk.
fn remote_only(source: &dyn SegmentSource) -> Range<Offset> {
    // Both offsets only grow. In this order a concurrent deletion cannot look like a gap.
    let local_start = source.log().local_start();
    source.log().log_start()..local_start
}

/// Manifest that accounts for the first part of `offsets` that `manifest` lacks. Returns `None` if
/// it lacks nothing.
fn with_accepted_loss(manifest: &Manifest, offsets: &Range<Offset>) -> Option<Manifest> {
    let lost = manifest.lacks(offsets)?;
    let mut next = manifest.clone();
    if manifest.end().is_some_and(|end| end <= lost.start) {
        next.vacant_to = lost.end;
    } else {
        next.log_start = lost.end;
    }
    Some(next)
}

/// Manifest without the records from `end` on.
fn ended_at(manifest: &Manifest, end: Offset) -> Manifest {
    let mut next = manifest.clone();
    next.segments = segments_before(manifest, end);
    next.log_start = next.log_start.min(end);
    next.vacant_to = end;
    next.epochs.retain(|(_, first)| *first < end);
    next.open.retain(|open| open.first < end);
    next
}

/// Describes how the end or the leader epochs of the local log contradict the manifest.
fn divergence(
    source: &dyn SegmentSource,
    manifest: &Manifest,
    remote_end: Offset,
) -> Option<String> {
    if source.log_end() < remote_end {
        return Some(format!("the log here ends at {}", source.log_end()));
    }
    let last = remote_end + -1;
    let (theirs, ours) = manifest.epoch_at(last).zip(source.epochs().at(last))?;
    (theirs != ours)
        .then(|| format!("its offset {last} is of epoch {theirs} there and of epoch {ours} here"))
}

/// Returns the local batch with `offset`, unless it is not local, is damaged, or was emptied by a
/// repair.
async fn local_batch(source: &dyn SegmentSource, offset: Offset) -> Option<Bytes> {
    let slice = source
        .log()
        .read(offset, source.log_end(), 1, true)
        .await
        .ok()?;
    let bytes = slice
        .records
        .filter(|_| slice.first_offset <= offset)?
        .read()
        .await
        .ok()?;
    let has_records = millstream_record::split(bytes.clone())
        .ok()?
        .first()
        .map(Batch::record_count)?
        > 0;
    has_records.then_some(bytes)
}
