//! Deletes the objects of deleted topics, and of topics whose remote storage was turned off.

use crate::error::Error;
use crate::layout::{self, Name};
use crate::manifest::Manifest;
use crate::tier::Tier;
use millstream_types::{LeaderEpoch, TopicId, TopicPartition};
use object_store::path::Path;

impl Tier {
    /// Deletes all objects of a deleted topic but those of a [`crate::KeptTable`]. Its own manifests
    /// go first, so that an interrupted deletion leaves nothing that looks like a topic. Returns the
    /// number of objects. Call it again after an error.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn delete_topic(&self, name: &str, id: TopicId) -> Result<usize, Error> {
        self.forget_topic(id);
        let prefix = self.0.store.store.prefix();
        let purged = if self.keeps_table(name, id).await? {
            0
        } else {
            self.purge_table(name, id).await?
        };
        let topic = layout::topic_prefix(prefix, name, id);
        let mut folders = self.0.store.folders(&topic).await?;
        folders.retain(|folder| *folder != layout::topic_manifests(prefix, name, id));
        Ok(purged + self.delete_folders(&folders).await?)
    }

    /// Like [`Tier::delete_topic`], but keeps all objects if a checkpoint may have the topic.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn delete_unless_saved(&self, name: &str, id: TopicId) -> Result<usize, Error> {
        self.forget_topic(id);
        let folder = layout::topic_prefix(self.0.store.store.prefix(), name, id);
        for partition in self.0.store.folders(&folder).await? {
            let listed = self.0.store.list(&partition.join(layout::BACKUP)).await?;
            if listed
                .iter()
                .any(|object| layout::is_copy(&object.location))
            {
                return self.keeps_table(name, id).await.map(|_| 0);
            }
        }
        self.delete_topic(name, id).await
    }

    /// Like [`Tier::delete_topic`], for the leader of one partition. The topic's own manifests go
    /// with its first partition. With `keeps_copies`, the copies for checkpoints stay, and so do
    /// the segments that they name. Returns whether such segments remain; call it again later then.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn delete_partition(
        &self,
        name: &str,
        id: TopicPartition,
        keeps_copies: bool,
    ) -> Result<bool, Error> {
        let partition = self.0.register(name, id);
        let _pins = partition.pins.lock().await;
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
        if !keeps_copies {
            folders.push(layout::partition_prefix(prefix, name, id));
            return self.delete_folders(&folders).await.map(|_| false);
        }
        let mut objects = self.0.list(&partition, layout::SEGMENTS).await?;
        self.delete_folders(&folders).await?;
        let mut unnamed = Name::all(&objects);
        let backup = self.0.list(&partition, layout::BACKUP).await?;
        self.0
            .remove_pinned(&partition, &backup, &mut unnamed)
            .await?;
        let listed = objects.len();
        objects.retain(|object| Name::of(object).is_none_or(|name| unnamed.contains(&name)));
        self.0.store.delete_all(&objects).await?;
        Ok(objects.len() < listed)
    }

    fn forget_topic(&self, id: TopicId) {
        self.0.topics.lock().remove(&id);
        let mut partitions = self.0.partitions.lock();
        partitions.retain(|partition, _| partition.topic != id);
    }

    pub(crate) async fn delete_folders(&self, folders: &[Path]) -> Result<usize, Error> {
        let mut deleted = 0;
        for folder in folders {
            let objects = Vec::from_iter(self.0.sizes(folder).await?.into_keys());
            self.0.store.delete_all(&objects).await?;
            deleted += objects.len();
        }
        Ok(deleted)
    }
}
