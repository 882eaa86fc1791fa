//! Manifest of a topic, written when the topic changes, so that the topic can be created again from
//! the bucket alone.

use crate::config::COMMIT_ATTEMPTS;
use crate::error::Error;
use crate::layout;
use crate::manifest::{FORMAT, TopicDescription, TopicManifest};
use crate::tier::{Shared, Tier};
use millstream_store::Created;
use object_store::path::Path;

/// Number of top-level folders in which [`Tier::check_format`] looks for a topic.
const FORMAT_FOLDERS_MAX: usize = 64;

impl Tier {
    /// Reads the manifest of the first topic in the store. It shows the format of a bucket that has
    /// no backup, and so no checkpoint.
    ///
    /// # Errors
    /// The manifest has another format or is damaged, or the store fails.
    pub async fn check_format(&self) -> Result<(), Error> {
        let store = &self.0.store;
        let prefix = store.store.prefix();
        for folder in store.folders(prefix).await?.iter().take(FORMAT_FOLDERS_MAX) {
            let name = folder.filename().unwrap_or_default();
            let topics = store.folders(folder).await?;
            for id in Vec::from_iter(topics.iter().filter_map(layout::topic_id_of)) {
                let manifests = layout::topic_manifests(prefix, name, id);
                if self.0.topic_manifest(&manifests).await?.is_some() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

impl Shared {
    /// Writes the topic's manifest if it changed.
    pub(crate) async fn describe(&self, topic: &TopicDescription) -> Result<(), Error> {
        if self.topics.lock().get(&topic.id) == Some(topic) {
            return Ok(());
        }
        let folder = layout::topic_manifests(self.store.store.prefix(), &topic.name, topic.id);
        for _ in 0..COMMIT_ATTEMPTS {
            let last = self.topic_manifest(&folder).await?;
            let is_new = last.as_ref().is_none_or(|last| last.topic != *topic);
            let number = last.map_or(0, |last| last.number) + 1;
            if is_new {
                let manifest = TopicManifest {
                    format: FORMAT,
                    number,
                    written: self.runtime.clock.now(),
                    topic: topic.clone(),
                };
                let object = layout::numbered(&folder, number);
                if self.store.create(&object, manifest.encode()).await? == Created::Exists {
                    continue;
                }
                if let Some(old) = number
                    .checked_sub(self.config.manifests_kept)
                    .filter(|old| *old > 0)
                {
                    // A store that refuses deletions must not hold up uploads.
                    let _ = self.store.delete(&layout::numbered(&folder, old)).await;
                }
            }
            self.topics.lock().insert(topic.id, topic.clone());
            return Ok(());
        }
        Err(Error::Contended {
            partition: topic.name.clone(),
        })
    }

    /// Topic manifest with the highest number in `folder`.
    pub(crate) async fn topic_manifest(
        &self,
        folder: &Path,
    ) -> Result<Option<TopicManifest>, Error> {
        let Some(number) = self.highest(folder).await? else {
            return Ok(None);
        };
        let object = layout::numbered(folder, number);
        TopicManifest::decode(object.as_ref(), &self.store.get(&object).await?).map(Some)
    }
}
