//! Checks that the store has the records that a log lacks or is about to drop. A store can be
//! empty, older or newer than the log: `tier.url` has changed, a bucket or a data folder was
//! restored, or each node has a folder of its own.

use crate::error::Error;
use crate::manifest::Manifest;
use crate::source::SegmentSource;
use crate::state::Partition;
use crate::tier::{Shared, Tier};
use crate::turn::Turn;
use bytes::Bytes;
use millstream_record::Batch;
use millstream_types::{ErrorKind, Offset, TopicPartition};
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
        let partition = self.0.registered(partition)?;
        let manifest = self
            .0
            .manifest_for(&partition, &(offsets.start..needed))
            .await;
        let manifest = manifest.inspect_err(|error| self.0.read_failed(&partition, error))?;
        match manifest.lacks(&offsets) {
            Some(lost) if lost.start < needed => Err(self.0.lost(&partition, &lost)),
            _ => Ok(()),
        }
    }
}

impl Turn<'_> {
    /// Returns the leader's manifest, and refuses a local log that does not continue it. The caller
    /// holds the writer lock.
    pub async fn checked_manifest(&self) -> Result<Arc<Manifest>, Error> {
        let partition = &self.partition;
        self.shared.lead(partition, self.epoch).await?;
        let remote = self.remote_only();
        let mut manifest = self.shared.manifest_for(partition, &remote).await?;
        if manifest.entries.is_empty() && manifest.log_start > remote.end {
            // This log is older than the store. Its records must not count as deleted.
            let mut next = Manifest::clone(&manifest);
            self.shared
                .truncate(partition, &mut next, remote.end)
                .await?;
            manifest = self.commit(next).await?;
        }
        if let Some(lost) = manifest.lacks(&remote) {
            return Err(self.shared.lost(partition, &lost));
        }
        let checked = match manifest.end() {
            Some(end) => Box::pin(self.check_same_record(&manifest, end + -1)).await,
            None => Ok(()),
        };
        partition
            .matches_local_log
            .store(checked.is_ok(), Ordering::Release);
        checked.map(|()| manifest)
    }

    /// Returns the manifest in memory if it has passed [`Self::checked_manifest`] in this epoch.
    pub fn verified_manifest(&self) -> Option<Arc<Manifest>> {
        let remote = self.remote_only();
        let is_loaded = self.partition.is_loaded_in(self.epoch);
        let manifest = self.partition.manifest()?;
        let matches = self.partition.matches_local_log.load(Ordering::Acquire);
        (is_loaded && matches && manifest.lacks(&remote).is_none()).then_some(manifest)
    }

    /// Refuses a local log that lacks the record at `offset`, or has another one than the store.
    pub async fn check_same_record(
        &self,
        manifest: &Arc<Manifest>,
        offset: Offset,
    ) -> Result<(), Error> {
        let mut problem = divergence(self.source, manifest, offset);
        // A node that was restored from a backup uses its leader epochs again, for other records.
        if problem.is_none()
            && self.verified_manifest().is_none()
            && self.differs(manifest, offset).await?
        {
            problem = Some(format!("its record {offset} differs from the one here"));
        }
        problem.map_or(Ok(()), |problem| {
            Err(Error::Diverged {
                partition: self.partition.name.clone(),
                remote_end: manifest.end().unwrap_or(offset),
                problem,
            })
        })
    }

    /// Returns whether the log and the store both have a batch with `offset`, and the two differ.
    pub async fn differs(&self, manifest: &Arc<Manifest>, offset: Offset) -> Result<bool, Error> {
        let Some(ours) = local_batch(self.source, offset).await else {
            return Ok(false);
        };
        let reader = self.tier.reader(&self.partition, manifest);
        let theirs = match reader.read(offset, 1).await {
            Err(error) if error.kind() == ErrorKind::Corrupt => return Ok(false),
            read => read?.join().unwrap_or_default(),
        };
        let batches = reader.split(theirs.clone())?;
        Ok(theirs != ours && batches.iter().any(|batch| batch.base_offset() <= offset))
    }

    /// Offsets of the log that are not on the local disk.
    pub fn remote_only(&self) -> Range<Offset> {
        // Both offsets only grow. In this order a concurrent deletion cannot look like a gap.
        let local_start = self.source.log().local_start();
        self.source.log().log_start()..local_start
    }
}

impl Shared {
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

/// Describes how the end or the leader epochs of the local log contradict the manifest.
fn divergence(source: &dyn SegmentSource, manifest: &Manifest, last: Offset) -> Option<String> {
    if source.log_end() <= last {
        return Some(format!("the log here ends at {}", source.log_end()));
    }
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
