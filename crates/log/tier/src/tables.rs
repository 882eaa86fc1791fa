//! The Iceberg tables of deleted topics. Such a table can be the only copy of years of rows, so it
//! stays for a delay after the mark of its topic. The topic's own manifests stay with it.

use crate::{Error, Tier, TopicDescription, layout};
use millstream_types::{TimestampMs, TopicId};

/// The table of a deleted topic.
#[derive(Debug, Clone)]
pub struct KeptTable {
    pub name: String,
    pub id: TopicId,
    /// End of the delay.
    pub until: TimestampMs,
}

impl Tier {
    /// Writes the manifest of a topic if it has changed, so that a restore finds its table.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn describe(&self, topic: &TopicDescription) -> Result<(), Error> {
        self.0.describe(topic).await
    }

    /// Returns the tables that [`Self::keeps_table`] has found.
    #[must_use]
    pub fn kept_tables(&self) -> Vec<KeptTable> {
        self.0.kept_tables.lock().values().cloned().collect()
    }

    /// Returns the present and former topics of this name that have a table.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn tables_named(&self, name: &str) -> Result<Vec<TopicId>, Error> {
        let tables = layout::tables(self.0.store.store.prefix(), name);
        let mut found = Vec::new();
        for folder in self.0.store.folders(&tables).await? {
            if !self.0.store.list(&folder).await?.is_empty() {
                found.extend(layout::topic_id_of(&folder));
            }
        }
        Ok(found)
    }

    /// Returns whether a deleted topic has a table whose delay has not ended.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn keeps_table(&self, name: &str, id: TopicId) -> Result<bool, Error> {
        if !self.has_table(name, id).await? {
            self.0.kept_tables.lock().remove(&id);
            return Ok(false);
        }
        // A restore removes the mark.
        let Some(marked) = self.deleted_topics().await?.remove(&id) else {
            return Ok(true);
        };
        let delay = i64::try_from(self.0.config.table_delay.as_millis()).unwrap_or(i64::MAX);
        let until = TimestampMs(marked.0.saturating_add(delay));
        let name = name.to_owned();
        self.0
            .kept_tables
            .lock()
            .insert(id, KeptTable { name, id, until });
        Ok(self
            .0
            .runtime
            .clock
            .trusted_now()
            .is_none_or(|now| now < until))
    }

    /// Deletes the table and the manifests of a deleted topic now. Returns the number of objects.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn purge_table(&self, name: &str, id: TopicId) -> Result<usize, Error> {
        let prefix = self.0.store.store.prefix();
        let folders = [
            layout::topic_manifests(prefix, name, id),
            layout::table(prefix, name, id),
        ];
        let count = self.delete_folders(&folders).await?;
        self.0.kept_tables.lock().remove(&id);
        Ok(count)
    }

    pub(crate) async fn has_table(&self, name: &str, id: TopicId) -> Result<bool, Error> {
        let folder = layout::table(self.0.store.store.prefix(), name, id);
        Ok(!self.0.store.list(&folder).await?.is_empty())
    }
}
