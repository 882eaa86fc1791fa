//! In-memory registry: a [`SchemaLookup`] for tests and for programs without a metadata log.

use crate::{Error, LatestIds, Reference, Registered, SchemaLookup, SchemaType, schema::Schema};
use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};
use std::task::{Poll, Waker};

/// Registry without compatibility checks. Ids start at 1.
#[derive(Default)]
pub struct MemorySchemas(RwLock<Registry>);

#[derive(Default)]
struct Registry {
    subjects: BTreeMap<String, Vec<Registered>>,
    ids: BTreeMap<String, i32>,
    /// Options of the topics that a test has described.
    options: BTreeMap<String, BTreeMap<String, String>>,
    /// Tasks that wait for the next change.
    waiting: Vec<Waker>,
}

impl MemorySchemas {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the answer of [`SchemaLookup::topic_options`] for one topic.
    pub fn set_options(&self, topic: &str, options: BTreeMap<String, String>) {
        let mut held = self.0.write().unwrap_or_else(PoisonError::into_inner);
        held.options.insert(topic.to_owned(), options);
    }

    /// Registers a schema as the next version of `subject`. The same schema always gets the same
    /// id, and the same version within a subject.
    ///
    /// # Errors
    /// Fails if the text is not a valid schema of its type or a reference cannot be resolved.
    pub fn register(
        &self,
        subject: &str,
        schema_type: SchemaType,
        text: &str,
        references: &[Reference],
    ) -> Result<Registered, Error> {
        let schema = Schema::parse(schema_type, text, references, self)?;
        let fingerprint = schema.fingerprint();
        let mut held = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let next = i32::try_from(held.ids.len())
            .unwrap_or(i32::MAX)
            .saturating_add(1);
        let id = *held.ids.entry(fingerprint).or_insert(next);
        let versions = held.subjects.entry(subject.to_owned()).or_default();
        if let Some(same) = versions.iter().find(|registered| registered.id == id) {
            return Ok(same.clone());
        }
        let version = versions.last().map_or(1, |last| last.version + 1);
        let registered = Registered {
            id,
            version,
            subject: subject.to_owned(),
            schema_type,
            text: schema.text().to_owned(),
            references: references.to_vec(),
        };
        versions.push(registered.clone());
        held.waiting.drain(..).for_each(Waker::wake);
        Ok(registered)
    }

    /// Returns the versions of a subject, oldest first.
    #[must_use]
    pub fn versions(&self, subject: &str) -> Vec<Registered> {
        self.find(|held| held.subjects.get(subject).cloned())
            .unwrap_or_default()
    }

    /// Deletes a version of a subject.
    pub fn delete_version(&self, subject: &str, version: i32) {
        let mut held = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(versions) = held.subjects.get_mut(subject) {
            versions.retain(|registered| registered.version != version);
        }
        held.waiting.drain(..).for_each(Waker::wake);
    }

    fn find<T>(&self, search: impl FnOnce(&Registry) -> Option<T>) -> Option<T> {
        search(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }
}

#[async_trait::async_trait]
impl SchemaLookup for MemorySchemas {
    fn topic_options(&self, topic: &str) -> Option<BTreeMap<String, String>> {
        let held = self.0.read().unwrap_or_else(PoisonError::into_inner);
        held.options.get(topic).cloned()
    }

    async fn changed(&self, topic: &str, known: LatestIds) {
        let changed = std::future::poll_fn(|context| {
            let mut held = self.0.write().unwrap_or_else(PoisonError::into_inner);
            if !held.waiting.iter().any(|it| it.will_wake(context.waker())) {
                held.waiting.push(context.waker().clone());
            }
            drop(held);
            if self.latest_ids(topic) == known {
                return Poll::Pending;
            }
            Poll::Ready(())
        });
        changed.await;
    }

    fn latest(&self, subject: &str) -> Option<Registered> {
        self.find(|held| held.subjects.get(subject)?.last().cloned())
    }

    fn version_ids(&self, subject: &str) -> Vec<(i32, i32)> {
        let versions = self.versions(subject).into_iter();
        versions.map(|one| (one.version, one.id)).collect()
    }

    fn by_id(&self, id: i32) -> Option<Registered> {
        self.find(|held| {
            held.subjects
                .values()
                .flatten()
                .find(|registered| registered.id == id)
                .cloned()
        })
    }

    fn by_version(&self, subject: &str, version: i32) -> Option<Registered> {
        self.find(|held| {
            held.subjects
                .get(subject)?
                .iter()
                .find(|registered| registered.version == version)
                .cloned()
        })
    }
}
