//! Tables that an open transaction has dropped, or has dropped and created again. Its statements
//! see them in the place of the topics and schemas of the cluster, which stay until it commits.

use millstream_schema::{Guid, Registered, SchemaLookup, SchemaType, key_subject, value_subject};
use millstream_task::{TopicView, Topics};
use millstream_types::TopicId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The dropped names, each with the table that has taken its place.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct PendingTables(pub BTreeMap<String, Option<NewTable>>);

/// A table whose topic the commit creates. Until then, the transaction has all its rows.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NewTable {
    pub topic: TopicView,
    /// Its JSON Schema; `None` if it has only whole values.
    pub schema: Option<String>,
}

/// The registry as a transaction sees it.
struct PendingSchemas {
    tables: PendingTables,
    registry: Arc<dyn SchemaLookup>,
}

/// Returns the name of the *staging topic* of a new table. It keeps the committed rows until they
/// are copied into the table, so a query of the table waits while it exists.
#[must_use]
pub fn staging_topic(table: TopicId) -> String {
    format!("__millstream_staged_{}", table.0.simple())
}

impl PendingTables {
    #[must_use]
    pub fn topic(&self, name: &str, topics: &dyn Topics) -> Option<TopicView> {
        match self.0.get(name) {
            Some(pending) => pending.as_ref().map(|table| table.topic.clone()),
            None => topics.topic(name),
        }
    }

    pub fn new_tables(&self) -> impl Iterator<Item = &NewTable> {
        self.0.values().flatten()
    }

    #[must_use]
    pub fn is_new(&self, topic: TopicId) -> bool {
        self.new_tables().any(|table| table.topic.id == topic)
    }

    #[must_use]
    pub fn schemas(&self, registry: Arc<dyn SchemaLookup>) -> Arc<dyn SchemaLookup> {
        if self.0.is_empty() {
            return registry;
        }
        let tables = self.clone();
        Arc::new(PendingSchemas { tables, registry })
    }
}

impl PendingSchemas {
    fn hides(&self, subject: &str) -> bool {
        let mut names = self.tables.0.keys();
        names.any(|name| subject == value_subject(name) || subject == key_subject(name))
    }

    /// Returns the schemas of the new tables, with ids that a registry does not reach.
    fn drafts(&self) -> impl Iterator<Item = Registered> {
        let numbered = self.tables.new_tables().zip((0..i32::MAX).rev());
        numbered.filter_map(|(table, id)| {
            Some(Registered {
                id,
                version: 1,
                subject: value_subject(&table.topic.name),
                schema_type: SchemaType::Json,
                text: table.schema.clone()?,
                references: Vec::new(),
            })
        })
    }
}

impl SchemaLookup for PendingSchemas {
    fn latest(&self, subject: &str) -> Option<Registered> {
        if self.hides(subject) {
            return self.drafts().find(|draft| draft.subject == subject);
        }
        self.registry.latest(subject)
    }

    fn by_id(&self, id: i32) -> Option<Registered> {
        let draft = self.drafts().find(|draft| draft.id == id);
        draft.or_else(|| self.registry.by_id(id))
    }

    fn id_of_guid(&self, guid: Guid) -> Option<i32> {
        self.registry.id_of_guid(guid)
    }

    fn by_version(&self, subject: &str, version: i32) -> Option<Registered> {
        if self.hides(subject) {
            return self.latest(subject).filter(|one| one.version == version);
        }
        self.registry.by_version(subject, version)
    }

    fn version_ids(&self, subject: &str) -> Vec<(i32, i32)> {
        if self.hides(subject) {
            return Vec::from_iter(self.latest(subject).map(|one| (one.version, one.id)));
        }
        self.registry.version_ids(subject)
    }

    fn topic_options(&self, topic: &str) -> Option<BTreeMap<String, String>> {
        match self.tables.0.get(topic) {
            Some(Some(table)) => Some(table.topic.configs.clone()),
            Some(None) => Some(BTreeMap::new()),
            None => self.registry.topic_options(topic),
        }
    }
}
