//! Compares the objects of a partition with the manifests that refer to them.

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
    /// Errors of the store; [`Error::Missing`] and [`Error::Corrupt`] if the last copy is damaged.
    pub async fn garbage(
        &self,
        topic: &str,
        id: TopicPartition,
        kept: &[Object],
    ) -> Result<Garbage, Error> {
        let shared = &self.0;
        let partition = Partition::new(topic, id);
        let folder = shared.object_path(&partition, layout::BACKUP);
        let listed = shared.store.list(&folder).await?;
        // The remote storage of a restored topic has taken over the segments of its copy.
        let mut needed = names(&*shared.reload(&partition).await?);
        for object in kept {
            needed.insert(object.name.clone());
            if kept.last() == Some(object) {
                let copy = shared.copy(&partition, object).await?;
                shared.check_objects(&partition, &copy, &listed)?;
                needed.extend(names(&copy));
            } else if let Some(copy) = shared.copy_if_intact(&partition, object).await? {
                needed.extend(names(&copy));
            }
        }
        let needed: BTreeSet<Path> = needed
            .iter()
            .map(|name| shared.object_path(&partition, name))
            .collect();
        let all = listed.into_iter().map(|object| object.location);
        Ok(Garbage(all.filter(|path| !needed.contains(path)).collect()))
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
            let found = *sizes.get(&path).ok_or_else(|| Error::Missing {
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

fn names(manifest: &Manifest) -> BTreeSet<String> {
    let objects = manifest
        .segments
        .iter()
        .flat_map(|one| one.objects.values());
    objects.map(|object| object.name.clone()).collect()
}
