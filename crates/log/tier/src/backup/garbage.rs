//! Compares the objects of a partition with the manifests that refer to them.

use crate::StoreError;
use crate::error::Error;
use crate::layout;
use crate::manifest::{Manifest, Object};
use crate::state::Partition;
use crate::tier::{Shared, Tier};
use millstream_types::TopicPartition;
use object_store::ObjectMeta;
use object_store::path::Path;
use std::collections::{BTreeMap, BTreeSet};

/// Objects of a partition's copies that nothing refers to.
pub struct Garbage(Vec<Path>);

impl Tier {
    /// Finds the objects that the copies in `kept`, oldest first, do not need.
    ///
    /// # Errors
    /// Errors of the store; [`crate::StoreError::Missing`] and [`Error::Corrupt`] if the last copy is damaged.
    pub async fn garbage(
        &self,
        topic: &str,
        id: TopicPartition,
        kept: &[Object],
    ) -> Result<Garbage, Error> {
        let shared = &self.0;
        let partition = Partition::new(topic, id);
        let folder = layout::partition_prefix(shared.store.store.prefix(), topic, id);
        let listed = shared.store.list(&folder).await?;
        // The remote storage of a restored topic has taken over the segments of its copy.
        let remote = shared.reload(&partition).await?;
        let mut needed = shared.paths(&partition, &remote);
        for object in kept {
            needed.insert(shared.object_path(&partition, &object.name));
            if kept.last() == Some(object) {
                let mut copy = shared.copy(&partition, object).await?;
                needed.extend(shared.paths(&partition, &copy));
                // A new copy would not replace the segments of remote storage.
                copy.segments
                    .retain(|one| remote.segments.iter().all(|other| other.id != one.id));
                shared.check_objects(&partition, &copy, &listed)?;
            } else if let Some(copy) = shared.copy_if_intact(&partition, object).await? {
                needed.extend(shared.paths(&partition, &copy));
            }
        }
        let copies = shared.object_path(&partition, layout::BACKUP);
        let (mut garbage, others): (Vec<Path>, Vec<Path>) = listed
            .into_iter()
            .map(|object| object.location)
            .filter(|path| !needed.contains(path))
            .partition(|path| path.prefix_matches(&copies));
        // Retention has left the segments that the expired copies name. Others may be new uploads.
        if others.iter().any(|path| path.extension() != Some("json")) {
            let released = shared.named_by(&partition, &garbage).await?;
            garbage.extend(others.into_iter().filter(|path| released.contains(path)));
        }
        Ok(Garbage(garbage))
    }

    /// Deletes the objects.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn delete_garbage(&self, garbage: Garbage) -> Result<(), Error> {
        for object in &garbage.0 {
            self.0.store.delete(object).await?;
        }
        Ok(())
    }
}

impl Shared {
    /// Returns the objects that the copies of a partition name.
    pub(crate) async fn pinned(&self, partition: &Partition) -> Result<BTreeSet<Path>, Error> {
        let folder = self.object_path(partition, layout::BACKUP);
        let listed = self.store.list(&folder).await?;
        let objects: Vec<Path> = listed.into_iter().map(|one| one.location).collect();
        self.named_by(partition, &objects).await
    }

    /// Returns the objects that the copies among `objects` name.
    async fn named_by(
        &self,
        partition: &Partition,
        objects: &[Path],
    ) -> Result<BTreeSet<Path>, Error> {
        let mut named = BTreeSet::new();
        for object in objects {
            if !is_copy(object) {
                continue;
            }
            let content = self.store.get(object).await.map_err(Error::from);
            match content.and_then(|content| Manifest::decode(object.as_ref(), &content)) {
                Err(Error::Store(StoreError::Missing { .. }) | Error::Corrupt { .. }) => {}
                copy => named.extend(self.paths(partition, &copy?)),
            }
        }
        Ok(named)
    }

    /// Returns the objects of a manifest's segments.
    pub(crate) fn paths(&self, partition: &Partition, manifest: &Manifest) -> BTreeSet<Path> {
        let segments = manifest.segments.iter();
        let objects = segments.flat_map(|one| one.objects.values());
        let paths = objects.map(|object| self.object_path(partition, &object.name));
        paths.collect()
    }

    /// Checks that `listed` has all objects of the manifest, with their sizes.
    pub(crate) fn check_objects(
        &self,
        partition: &Partition,
        manifest: &Manifest,
        listed: &[ObjectMeta],
    ) -> Result<(), Error> {
        let sizes: BTreeMap<&Path, u64> =
            listed.iter().map(|one| (&one.location, one.size)).collect();
        for object in manifest
            .segments
            .iter()
            .flat_map(|one| one.objects.values())
        {
            let path = self.object_path(partition, &object.name);
            let found = *sizes.get(&path).ok_or_else(|| StoreError::Missing {
                object: path.to_string(),
                store: self.store.store.name().to_owned(),
            })?;
            if found != object.bytes {
                let problem = format!("it has {found} bytes; expected {}", object.bytes);
                return Err(Error::corrupt(&path, problem));
            }
        }
        Ok(())
    }
}

/// Returns whether an object is the manifest of a copy.
pub(crate) fn is_copy(object: &Path) -> bool {
    let folder = object.as_ref().rsplit('/').nth(1);
    folder == Some(layout::BACKUP) && object.extension() == Some("json")
}
