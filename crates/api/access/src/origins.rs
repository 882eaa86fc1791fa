//! The origins of topics with dead letters or late rows: the topics whose records they have.
//!
//! They follow from the footprints. But the records stay when their writer is deleted or gets
//! another input, so a cluster with permissions also stores the origins until the topic is deleted.

use crate::{Access, Document, DocumentKind};
use millstream_metadata::deployments::DOCUMENT_PREFIX;
use millstream_metadata::features::LEVEL_OF_TABLES;
use millstream_metadata::{DeploymentKey, Image};
use millstream_task::Error;
use millstream_task::object::Graph;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Names and patterns of the origins, by topic.
pub(crate) type OriginsByTopic = BTreeMap<String, BTreeSet<String>>;

/// The origins that a topic has had. The document has the topic's name. Stored: never rename a field.
#[derive(Default, PartialEq, Serialize, Deserialize)]
struct StoredOrigins {
    topic_id: String,
    origins: BTreeSet<String>,
}

impl DocumentKind for StoredOrigins {
    const NOUN: &'static str = "origins";
}

/// Returns the present and the stored origins.
pub(crate) fn collect(graph: &Graph, image: &Image) -> OriginsByTopic {
    let mut all = OriginsByTopic::new();
    let first = DeploymentKey {
        kind: format!("{DOCUMENT_PREFIX}{}", StoredOrigins::NOUN),
        name: String::new(),
    };
    let records = image.deployments().iter_from(&first);
    for (key, record) in records.take_while(|(key, _)| key.kind == first.kind) {
        if let Ok(stored) = StoredOrigins::deserialize(&record.value["spec"])
            && topic_id(image, &key.name).as_ref() == Some(&stored.topic_id)
        {
            all.insert(key.name.clone(), stored.origins);
        }
    }
    for (topic, origin) in graph.objects().flat_map(|it| it.footprint.all_copies()) {
        all.entry(topic).or_default().insert(origin);
    }
    all
}

impl Access {
    /// Stores the origins at each change of the metadata.
    pub async fn keep_origins(self: Arc<Self>) {
        let mut images = self.config.quorum.watch();
        loop {
            if self.is_enforced() && self.image().feature_level() >= LEVEL_OF_TABLES {
                self.store_origins().await;
            }
            if images.changed().await.is_err() {
                return;
            }
        }
    }

    /// All nodes try this, so a write can conflict. The next change repeats one that has failed.
    async fn store_origins(&self) {
        let mut topics = BTreeSet::from_iter(self.document_names::<StoredOrigins>());
        topics.extend(self.config.objects.origins().keys().cloned());
        for topic in topics {
            let _ = self.store_origins_of(&topic).await;
        }
    }

    async fn store_origins_of(&self, topic: &str) -> Result<(), Error> {
        // The document is read first, so that its generation refuses origins that are out of date.
        let stored = self.document::<StoredOrigins>(topic);
        let mut document =
            stored.unwrap_or_else(|_| Document::new(topic, StoredOrigins::default()));
        let origins = self.config.objects.origins().get(topic).cloned();
        let found = topic_id(&self.image(), topic).zip(origins);
        match found.map(|(topic_id, origins)| StoredOrigins { topic_id, origins }) {
            None if document.generation() > 0 => self.finish_deletion(&document).await,
            Some(present) if present != document.spec => {
                document.spec = present;
                self.store_progress(&mut document).await
            }
            _ => Ok(()),
        }
    }
}

fn topic_id(image: &Image, topic: &str) -> Option<String> {
    image.topic_id(topic).map(|id| id.to_string())
}
