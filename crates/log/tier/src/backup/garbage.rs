//! Compares the objects of a partition with the copies that refer to them.

use crate::error::Error;
use crate::layout::{self, Name};
use crate::manifest::Object;
use crate::state::Partition;
use crate::tier::{Shared, Tier};
use crate::walk::ALL;
use millstream_types::TopicPartition;
use object_store::path::Path;
use std::collections::BTreeSet;

/// Objects of a partition's copies that nothing refers to.
pub struct Garbage(Vec<Path>);

impl Tier {
    /// Finds the objects in the backup's folder that the copies in `kept`, oldest first, do not
    /// need. The partition's leader deletes those of tiered storage.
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
        let path = |name: &str| shared.object_path(&partition, name);
        let sizes = shared.sizes(&path(layout::BACKUP)).await?;
        let mut unnamed = Name::all(sizes.keys().filter(|object| !layout::is_copy(object)));
        // The remote storage of a restored topic has taken over the segments of its copy.
        let remote = shared.reload(&partition).await?;
        shared
            .walk(&partition, &remote, ALL)
            .remove_from(&mut unnamed)
            .await?;
        let copies = Vec::from_iter(kept.iter().map(|copy| path(&copy.name)));
        if let Some((newest, older)) = copies.split_last() {
            let copy = shared.copy(newest).await?;
            // A new copy would not replace the segments of remote storage.
            for segment in &copy.entries {
                if segment.is_backup && Some(segment.end) > remote.end() {
                    shared.check_listed(&partition, segment, &sizes)?;
                }
            }
            shared
                .walk(&partition, &copy, ALL)
                .remove_from(&mut unnamed)
                .await?;
            shared
                .remove_pinned(&partition, older, &mut unnamed)
                .await?;
        }
        let is_garbage = |object: &Path| {
            if layout::is_copy(object) {
                !copies.contains(object)
            } else {
                Name::of(object).is_none_or(|name| unnamed.contains(&name))
            }
        };
        Ok(Garbage(sizes.into_keys().filter(is_garbage).collect()))
    }

    /// Deletes the objects.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn delete_garbage(&self, garbage: Garbage) -> Result<(), Error> {
        Ok(self.0.store.delete_all(&garbage.0).await?)
    }
}

impl Shared {
    /// Removes the names that the copies among `objects` need from `names`.
    pub(crate) async fn remove_pinned(
        &self,
        partition: &Partition,
        objects: &[Path],
        names: &mut BTreeSet<Name>,
    ) -> Result<(), Error> {
        for object in objects {
            if layout::is_copy(object)
                && !names.is_empty()
                && let Some(copy) = self.copy_if_intact(object).await?
            {
                self.walk(partition, &copy, ALL).remove_from(names).await?;
            }
        }
        Ok(())
    }
}
