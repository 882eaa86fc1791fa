//! Manifests for the partitions of a restore. In such a manifest, `vacant_to` is the end of the
//! restored log.

use crate::checkpoint::Checkpoint;
use crate::config::COMMIT_ATTEMPTS;
use crate::entry::Entry;
use crate::error::Error;
use crate::layout::Kind;
use crate::manifest::Manifest;
use crate::ownership::taking_over;
use crate::state::Partition;
use crate::tier::{Shared, Tier};
use crate::transactions::OpenTransaction;
use millstream_record::{Batch, split};
use millstream_runtime::Backoff;
use millstream_types::{LeaderEpoch, Offset, TopicPartition};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Time for which a restore repeats a request that the store fails.
const OUTAGE_MAX: Duration = Duration::from_secs(60);
/// The same before the store has answered at all, because its address may be wrong.
const FIRST_OUTAGE_MAX: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

impl Tier {
    /// Waits a short time for the store to answer, before a restore.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn await_store(&self) -> Result<(), Error> {
        let listed = self
            .0
            .retry_for(FIRST_OUTAGE_MAX, || self.checkpoint_numbers());
        listed.await.map(drop)
    }

    /// Repeats a step of a restore during an outage of the store.
    ///
    /// # Errors
    /// The error of the last attempt.
    pub async fn patiently<T, F: Future<Output = Result<T, Error>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<T, Error> {
        self.0.retry_for(OUTAGE_MAX, attempt).await
    }

    /// Describes a partition at a checkpoint, or without one at the end of its remote storage.
    ///
    /// # Errors
    /// Errors of the store; [`crate::StoreError::Missing`], [`Error::Corrupt`] and [`Error::Incomplete`].
    pub async fn restorable(
        &self,
        topic: &str,
        id: TopicPartition,
        checkpoint: Option<&Checkpoint>,
    ) -> Result<Manifest, Error> {
        let partition = Partition::new(topic, id);
        let remote = self.0.fetch_highest(&partition).await?;
        let Some(checkpoint) = checkpoint else {
            return self.0.at_remote_end(&partition, remote).await;
        };
        let saved = checkpoint
            .partitions
            .iter()
            .find(|one| one.cut.partition == id);
        let mut manifest = Manifest::empty(topic, id);
        if let Some(saved) = saved {
            let object = self.0.object_path(&partition, &saved.manifest.name);
            manifest = Manifest {
                leader_epoch: saved.cut.leader_epoch,
                open: saved.cut.open.clone(),
                ..self.0.copy(&object).await?
            };
        }
        manifest.leader_epoch = manifest.leader_epoch.max(remote.leader_epoch);
        manifest.written = checkpoint.time;
        if saved.is_some_and(|saved| saved.cut.has_remote_storage && saved.manifest.is_flat()) {
            Box::pin(self.0.complete_copy(&partition, &mut manifest, remote)).await?;
        }
        Ok(manifest)
    }

    /// Checks that the store has all objects of a manifest, without reading them.
    ///
    /// # Errors
    /// Errors of the store; [`crate::StoreError::Missing`] and [`Error::Corrupt`] for the first bad object.
    pub async fn check_objects(&self, manifest: &Manifest) -> Result<(), Error> {
        let partition = Partition::new(&manifest.topic, manifest.id());
        let mut absent = self.0.absent(&partition, manifest).await?.into_iter();
        absent.next().map_or(Ok(()), |(_, error)| Err(error))
    }

    /// Makes `manifest` the current one of its partition, which fences the leaders of the old
    /// cluster.
    ///
    /// # Errors
    /// Errors of the store; [`Error::Fenced`].
    pub async fn replace_manifest(
        &self,
        manifest: &Manifest,
        epoch: LeaderEpoch,
    ) -> Result<(), Error> {
        let partition = Partition::new(&manifest.topic, manifest.id());
        let mut next = manifest.clone();
        // The old cluster's later uploads become orphans.
        next.swept_to = Offset::ZERO;
        let replace = async {
            for _ in 0..COMMIT_ATTEMPTS {
                let current = self.0.manifest(&partition).await?;
                // A repeated restore must not undo the uploads of this cluster.
                if current.leader_epoch == epoch {
                    return Ok(());
                }
                while self.0.fold(&partition, &mut next).await? {}
                next.number = current.number;
                next.leader_epoch = current.leader_epoch;
                match self.0.commit(&partition, epoch, next.clone()).await {
                    Err(Error::Contended { .. }) => {}
                    committed => return committed.map(drop),
                }
            }
            Err(Error::Contended {
                partition: partition.name.clone(),
            })
        };
        taking_over(replace).await
    }

    /// Lets this node read a restored partition. A rehearsal keeps the manifest on the local disk.
    ///
    /// # Errors
    /// Errors of the disk.
    pub async fn adopt(&self, manifest: &Manifest) -> Result<(), Error> {
        if self.0.is_rehearsal() {
            let disk = &self.0.runtime.disk;
            let path = self.0.local_manifest_path(manifest.id());
            let failed = |source| Error::Disk {
                action: "write",
                path: path.clone(),
                source,
            };
            disk.create_dir_durable(&self.0.config.rehearsal_dir)
                .await
                .map_err(failed)?;
            disk.write_atomic(&path, manifest.encode())
                .await
                .map_err(failed)?;
        }
        self.forget(manifest.id());
        self.register(&manifest.topic, manifest.id());
        Ok(())
    }

    /// Downloads and verifies one segment of a copy.
    ///
    /// # Errors
    /// Errors of the store; [`crate::StoreError::Missing`] and [`Error::Corrupt`].
    pub async fn download(
        &self,
        manifest: &Manifest,
        segment: &Entry,
    ) -> Result<Vec<Batch>, Error> {
        let partition = Partition::new(&manifest.topic, manifest.id());
        let decode = |object: &str, content| {
            split(content).map_err(|error| Error::corrupt(object, error.to_string()))
        };
        let read = self.0.read_object(&partition, segment, Kind::Log, decode);
        read.await.map_err(|error| match error {
            // Its advice is for topics with remote storage.
            Error::Unreadable { cause, .. } => *cause,
            error => error,
        })
    }

    /// Refuses all writes to the store from now on.
    pub fn begin_rehearsal(&self) {
        self.0.store.is_read_only.store(true, Ordering::Release);
    }
}

impl Shared {
    pub(crate) fn is_rehearsal(&self) -> bool {
        self.store.is_read_only.load(Ordering::Acquire)
    }

    /// Returns the manifest that [`Tier::adopt`] has kept, in a rehearsal.
    pub(crate) async fn local_manifest(
        &self,
        id: TopicPartition,
    ) -> Result<Option<Manifest>, Error> {
        if !self.is_rehearsal() {
            return Ok(None);
        }
        let path = self.local_manifest_path(id);
        match self.runtime.disk.read(&path).await {
            Ok(content) => Manifest::decode(&path.to_string_lossy(), &content).map(Some),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(Error::Disk {
                action: "read",
                path,
                source,
            }),
        }
    }

    async fn retry_for<T, F: Future<Output = Result<T, Error>>>(
        &self,
        limit: Duration,
        attempt: impl Fn() -> F,
    ) -> Result<T, Error> {
        let clock = &self.runtime.clock;
        let mut backoff = RETRY_BACKOFF;
        let mut first_failure = None;
        loop {
            let error = match attempt().await {
                Err(error) if error.is_failed_request() => error,
                outcome => return outcome,
            };
            let now = clock.elapsed();
            if now.saturating_sub(*first_failure.get_or_insert(now)) >= limit {
                return Err(error);
            }
            clock.sleep(backoff.next_delay()).await;
        }
    }

    fn local_manifest_path(&self, id: TopicPartition) -> PathBuf {
        let name = format!("{}-{}.json", id.topic, id.partition);
        self.config.rehearsal_dir.join(name)
    }

    async fn at_remote_end(
        &self,
        partition: &Partition,
        mut remote: Manifest,
    ) -> Result<Manifest, Error> {
        let end = remote.end().unwrap_or(Offset::ZERO);
        // The producer snapshot also has the transactions that began before the first upload.
        if let Some((_, snapshot)) = self
            .last_snapshot(partition, &remote, end + -1..end)
            .await?
        {
            remote.open = OpenTransaction::in_snapshot(&partition.name, &snapshot)?;
        }
        remote.vacant_to = end.max(remote.log_start).max(remote.vacant_to);
        Ok(remote)
    }
}
