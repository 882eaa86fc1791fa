//! Manifests in the object store. The highest number is current, and a create-if-absent write
//! decides between concurrent writers.

use crate::StoreError;
use crate::error::Error;
use crate::layout;
use crate::manifest::Manifest;
use crate::state::Partition;
use crate::tier::Shared;
use millstream_store::Created;
use millstream_types::LeaderEpoch;
use object_store::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Shared {
    /// Current manifest of a partition, from memory if known.
    pub(crate) async fn manifest(&self, partition: &Partition) -> Result<Arc<Manifest>, Error> {
        if let Some(known) = partition.manifest() {
            return Ok(known);
        }
        let _loader = partition.loader.lock().await;
        match partition.manifest() {
            Some(known) => Ok(known),
            None => self.read_highest(partition).await,
        }
    }

    /// Reads the manifest with the highest number from the store.
    pub(crate) async fn reload(&self, partition: &Partition) -> Result<Arc<Manifest>, Error> {
        let _loader = partition.loader.lock().await;
        self.read_highest(partition).await
    }

    /// Reads the manifest once per leader epoch, because other leaders may have written it since.
    /// A commit on top of an old manifest could reuse a number that was deleted, and stay unseen.
    /// The caller holds the writer lock.
    pub(crate) async fn lead(
        &self,
        partition: &Partition,
        epoch: LeaderEpoch,
    ) -> Result<(), Error> {
        if !partition.is_loaded_in(epoch) {
            let _loader = partition.loader.lock().await;
            partition.begin_epoch(epoch, self.fetch_highest(partition).await?);
        }
        Ok(())
    }

    async fn read_highest(&self, partition: &Partition) -> Result<Arc<Manifest>, Error> {
        Ok(partition.set_manifest(self.fetch_highest(partition).await?))
    }

    pub(crate) async fn fetch_highest(&self, partition: &Partition) -> Result<Manifest, Error> {
        if let Some(local) = self.local_manifest(partition.id).await? {
            return Ok(local);
        }
        let folder = self.manifests(partition);
        let read = async {
            match self.highest(&folder).await? {
                None => Ok(Manifest::empty(&partition.topic, partition.id)),
                Some(number) => {
                    let object = layout::numbered(&folder, number);
                    let manifest =
                        Manifest::decode(object.as_ref(), &self.store.get(&object).await?)?;
                    if manifest.id() != partition.id || manifest.number != number {
                        return Err(Error::corrupt(
                            &object,
                            "it is the manifest of another partition or number",
                        ));
                    }
                    Ok(manifest)
                }
            }
        };
        // Another writer may delete a listed manifest after it has written many newer ones.
        let manifest = match read.await {
            Err(Error::Store(StoreError::Missing { .. })) => {
                let number = self.highest(&folder).await?.unwrap_or(0);
                let object = layout::numbered(&folder, number);
                Manifest::decode(object.as_ref(), &self.store.get(&object).await?)?
            }
            read => read?,
        };
        if partition
            .manifest()
            .is_some_and(|known| known.write_id != manifest.write_id)
        {
            partition.matches_local_log.store(false, Ordering::Release);
        }
        Ok(manifest)
    }

    /// Highest manifest number in `folder`.
    pub(crate) async fn highest(&self, folder: &Path) -> Result<Option<u64>, Error> {
        Ok(self
            .store
            .list(folder)
            .await?
            .iter()
            .filter_map(|object| layout::number_of(&object.location))
            .max())
    }

    /// Writes the successor of the manifest that `next` was cloned from. After a conflict it loads
    /// the other writer's manifest, and returns [`Error::Contended`] or [`Error::Fenced`].
    pub(crate) async fn commit(
        &self,
        partition: &Partition,
        epoch: LeaderEpoch,
        next: Manifest,
    ) -> Result<Arc<Manifest>, Error> {
        let mut theirs = next.leader_epoch;
        if theirs <= epoch {
            let next = Manifest {
                number: next.number + 1,
                write_id: self.unique_id(),
                leader_epoch: epoch,
                written: self.runtime.clock.now(),
                ..next
            };
            if let Some(written) = Box::pin(self.write(partition, next)).await? {
                return Ok(written);
            }
            theirs = self.reload(partition).await?.leader_epoch;
        }
        let partition = partition.name.clone();
        Err(if theirs > epoch {
            Error::Fenced {
                partition,
                ours: epoch,
                theirs,
            }
        } else {
            Error::Contended { partition }
        })
    }

    /// Writes one manifest. Returns `None` if its number is taken.
    async fn write(
        &self,
        partition: &Partition,
        next: Manifest,
    ) -> Result<Option<Arc<Manifest>>, Error> {
        let folder = self.manifests(partition);
        let object = layout::numbered(&folder, next.number);
        match self.store.create(&object, next.encode()).await {
            Ok(Created::Yes) => {}
            // The manifest exists but may not survive a power failure, so nothing may be deleted
            // because of it.
            Err(error @ StoreError::Sync { .. }) => return Err(error.into()),
            // After a lost response, only a read from the store shows whether the manifest was
            // written.
            outcome => {
                let found = self
                    .store
                    .get(&object)
                    .await
                    .map_err(Error::from)
                    .and_then(|bytes| Manifest::decode(object.as_ref(), &bytes));
                match (outcome, found) {
                    (_, Ok(found)) if found.write_id == next.write_id => {}
                    (Ok(_), _) | (Err(_), Ok(_)) => return Ok(None),
                    (Err(error), Err(_)) => return Err(error.into()),
                }
            }
        }
        let number = next.number;
        let written = partition.set_manifest(next);
        if let Some(old) = number
            .checked_sub(self.config.manifests_kept)
            .filter(|old| *old > 0)
        {
            let old = layout::numbered(&folder, old);
            if let Err(error) = self.store.delete(&old).await {
                tracing::debug!(object = %old, %error, "an old manifest was not removed; the next sweep removes it");
            }
        }
        Ok(Some(written))
    }

    pub(crate) fn manifests(&self, partition: &Partition) -> Path {
        layout::manifests(self.store.store.prefix(), &partition.topic, partition.id)
    }

    /// Lists a folder of a partition.
    pub(crate) async fn list(
        &self,
        partition: &Partition,
        folder: &str,
    ) -> Result<Vec<Path>, Error> {
        let listed = self
            .store
            .list(&self.object_path(partition, folder))
            .await?;
        Ok(listed.into_iter().map(|object| object.location).collect())
    }

    pub(crate) fn object_path(&self, partition: &Partition, name: &str) -> Path {
        layout::within(
            &layout::partition_prefix(self.store.store.prefix(), &partition.topic, partition.id),
            name,
        )
    }
}
