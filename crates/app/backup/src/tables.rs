//! Iceberg tables that have outlived their topics. A restore adopts such a table: the topic returns
//! with its id, and with an empty log that starts where the table ends.

use crate::Backup;
use async_trait::async_trait;
use millstream_metadata::restore::Fork;
use millstream_metadata::{Image, Record, SchemaRecord};
use millstream_router::tier_error;
use millstream_task::Error;
use millstream_tier::{Manifest, TopicDescription};
use millstream_types::{ErrorKind, LAKE_ENABLE, LeaderEpoch, Offset, TopicId};
use std::sync::Arc;

/// Port to the tables in the object store.
#[async_trait]
pub trait Tables: Send + Sync {
    /// Returns the state of a table's last commit, or `None` if the topic has no table.
    async fn end(&self, name: &str, id: TopicId) -> Result<Option<TableEnd>, Error>;
}

/// The place at which the log of a table must continue.
pub struct TableEnd {
    pub location: String,
    pub is_upsert: bool,
    pub has_schema: bool,
    pub rows: u64,
    /// Next offset of each partition.
    pub offsets: Vec<Offset>,
    /// Highest epoch of all partitions.
    pub leader_epoch: LeaderEpoch,
    /// Last restore that the table has seen. In a topic without it, the table would go back there.
    pub fork: Option<Fork>,
}

impl TableEnd {
    /// Lets the partitions without segments start at the table's end. Returns warnings.
    pub(crate) fn adopt(
        &self,
        name: &str,
        manifests: &mut [Manifest],
    ) -> Result<Vec<String>, Error> {
        let has_log = manifests.iter().any(|one| !one.entries.is_empty());
        if self.is_upsert && !has_log {
            let message = format!(
                "topic {name:?} was compacted, and an empty log would clear its table; copy the rows from {} with another engine, and restore the rest `--without {name}`",
                self.location
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        let mut is_adopted = false;
        let mut is_ahead = false;
        for (manifest, end) in manifests.iter_mut().zip(&self.offsets) {
            manifest.leader_epoch = manifest.leader_epoch.max(self.leader_epoch);
            if manifest.entries.is_empty() && !self.is_upsert {
                manifest.vacant_to = manifest.vacant_to.max(*end);
                manifest.log_start = manifest.vacant_to;
                manifest.open.clear();
                is_adopted = true;
            }
            is_ahead |= manifest.vacant_to < *end;
        }
        let adopted = is_adopted.then(|| format!(
            "{name} continues after its table, whose rows ({}) are in \"{name}$history\"; consumers do not get them, and records after the table's last commit are lost",
            self.rows
        ));
        let ahead = is_ahead.then(|| format!(
            "{name} continues after its cold segments, so the later rows of its table move to a snapshot, which `millstream lake status {name}` names"
        ));
        Ok(adopted.into_iter().chain(ahead).collect())
    }
}

impl Backup {
    /// Lets restores adopt tables.
    pub fn use_tables(&self, tables: Arc<dyn Tables>) {
        self.tables.get_or_init(|| tables);
    }

    pub(crate) async fn table_end(
        &self,
        topic: &TopicDescription,
    ) -> Result<Option<TableEnd>, Error> {
        let name = &topic.name;
        if !self.has_table(topic).await? {
            return Ok(None);
        }
        let tables = self.tables.get().ok_or_else(|| {
            let message = format!(
                "topic {name:?} has an Iceberg table; restore it with a build that has SQL"
            );
            Error::new(ErrorKind::Invalid, message)
        })?;
        tables.end(name, topic.id).await
    }

    /// Returns a warning if a topic returns without its table, as after a purge.
    pub(crate) async fn missing_table(
        &self,
        topic: &TopicDescription,
    ) -> Result<Option<String>, Error> {
        let is_enabled = topic
            .configs
            .get(LAKE_ENABLE)
            .is_some_and(|on| on == "true");
        let is_missing = is_enabled && !self.has_table(topic).await?;
        Ok(is_missing.then(|| format!("the bucket has no table of {}, so a new one gets the records of the log, also erased ones", topic.name)))
    }

    async fn has_table(&self, topic: &TopicDescription) -> Result<bool, Error> {
        let found = self.tier.patiently(|| self.tier.tables_named(&topic.name));
        Ok(found.await.map_err(tier_error)?.contains(&topic.id))
    }

    /// Finds a table whose topic is absent or being restored. `wanted` is `NAME` or `NAME/ID`.
    pub(crate) async fn orphan(&self, wanted: &str) -> Result<Option<TopicDescription>, Error> {
        let tier = &self.tier;
        let name = wanted.split_once('/').map_or(wanted, |(name, _)| name);
        let mut ids = tier
            .patiently(|| tier.tables_named(name))
            .await
            .map_err(tier_error)?;
        let image = self.quorum.image();
        ids.retain(|id| wanted == name || wanted == format!("{name}/{id}"));
        match image.topic_named(name).filter(|topic| topic.is_restoring) {
            Some(topic) => ids.retain(|id| *id == topic.id),
            None => ids.retain(|id| image.topic(*id).is_none()),
        }
        if ids.len() > 1 {
            let names = Vec::from_iter(ids.iter().map(|id| format!("{name}/{id}"))).join(", ");
            let message = format!(
                "several deleted topics {name:?} have a table; name one of {names}. `millstream cluster status` has their dates"
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        let Some(id) = ids.pop() else { return Ok(None) };
        let stored = tier.patiently(|| tier.description(name, id)).await;
        Ok(Some(stored.map_err(tier_error)?.unwrap_or_else(|| {
            TopicDescription {
                name: name.to_owned(),
                id,
                partitions: 1,
                configs: [(LAKE_ENABLE.to_owned(), "true".to_owned())].into(),
            }
        })))
    }

    pub(crate) async fn purge(&self, wanted: &str) -> Result<(), Error> {
        let found = self.orphan(wanted).await?;
        let current = self.quorum.catch_up().await;
        current.map_err(|reason| Error::new(ErrorKind::Unavailable, reason))?;
        let Some(topic) = found.filter(|one| self.quorum.image().topic(one.id).is_none()) else {
            let message = format!(
                "no deleted topic {wanted:?} has a table; `millstream cluster status` lists those that have one"
            );
            return Err(Error::new(ErrorKind::NotFound, message));
        };
        let purged = self.tier.purge_table(&topic.name, topic.id).await;
        purged.map(drop).map_err(tier_error)
    }
}

/// Returns the record that registers the last schema of a subject again, if `DROP` has deleted it.
pub(crate) fn revived_schema(image: &Image, subject: String) -> Option<Record> {
    let deleted = image
        .subject(&subject)
        .filter(|one| one.latest().is_none())?;
    let (number, last) = deleted.versions.last_key_value()?;
    let schema = image.schema(last.id)?;
    Some(Record::Schema(SchemaRecord {
        version: number + 1,
        id: last.id,
        schema_type: schema.schema_type,
        text: schema.text.clone(),
        references: schema.references.clone(),
        subject,
    }))
}
