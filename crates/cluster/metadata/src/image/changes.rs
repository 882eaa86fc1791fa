//! Differences between the topics of two images. A watcher that applies them does not get slower
//! with the topics that stay the same.

use super::{Image, Topic};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A topic that was created, changed or deleted. Its versions have the same id.
#[derive(Debug, Clone, Copy)]
pub struct TopicChange<'a> {
    pub name: &'a Arc<str>,
    pub before: Option<&'a Arc<Topic>>,
    pub after: Option<&'a Arc<Topic>>,
}

impl Image {
    /// Returns the topics that differ from those in `before`, by name. A deleted topic precedes a
    /// new one with its name.
    #[must_use]
    pub fn changed_topics<'a>(&'a self, before: &'a Self) -> Vec<TopicChange<'a>> {
        let ids = self.topics.changed_keys(&before.topics).into_iter();
        let mut changes = Vec::from_iter(ids.filter_map(|id| {
            let before = before.topic(*id);
            let after = self.topic(*id);
            Some(TopicChange {
                name: &after.or(before)?.name,
                before,
                after,
            })
        }));
        changes.sort_by_key(|change| (change.name, change.after.is_some()));
        changes
    }
}

/// The topics with some property, in one image after another.
pub struct TopicFilter {
    is_wanted: fn(&Topic) -> bool,
    known: Arc<Image>,
    wanted: BTreeMap<Arc<str>, Arc<Topic>>,
}

impl TopicFilter {
    #[must_use]
    pub fn new(is_wanted: fn(&Topic) -> bool) -> Self {
        Self {
            is_wanted,
            known: Arc::default(),
            wanted: BTreeMap::new(),
        }
    }

    /// Returns the wanted topics of `image`, by name.
    pub fn apply(&mut self, image: &Arc<Image>) -> Vec<Arc<Topic>> {
        for change in image.changed_topics(&self.known) {
            match change.after.filter(|topic| (self.is_wanted)(topic)) {
                Some(topic) => self.wanted.insert(change.name.clone(), topic.clone()),
                None => self.wanted.remove(change.name),
            };
        }
        self.known = image.clone();
        self.wanted.values().cloned().collect()
    }
}
