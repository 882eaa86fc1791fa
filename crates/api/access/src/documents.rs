//! Named settings in the cluster's metadata that have no tasks, such as connections and webhooks.

use crate::{Access, Caller, Target};
use millstream_events::{Connection, Connections, Destination, Webhook, WorkQueue};
use millstream_metadata::deployments::{DOCUMENT_PREFIX, Delete, Put};
use millstream_metadata::{DeploymentKey, DeploymentRecord};
use millstream_task::{Author, Error};
use millstream_types::ErrorKind;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const DOCUMENTS_PER_KIND_MAX: usize = 10_000;
const DOCUMENT_BYTES_MAX: usize = 64 << 10;

/// The spec of one kind of documents.
pub trait DocumentKind: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// Name of the kind in the metadata, in commands and in messages.
    const NOUN: &'static str;
}

impl DocumentKind for Connection {
    const NOUN: &'static str = "connection";
}

impl DocumentKind for Destination {
    const NOUN: &'static str = "destination";
}

impl DocumentKind for Webhook {
    const NOUN: &'static str = "webhook";
}

impl DocumentKind for WorkQueue {
    const NOUN: &'static str = "queue";
}

/// A named spec. Stored: never rename its fields.
#[derive(Serialize, Deserialize)]
pub struct Document<T> {
    pub name: String,
    pub spec: T,
    pub description: Option<String>,
    /// Details that only EventBridge's API reads.
    pub labels: Value,
    pub created_ms: i64,
    pub modified_ms: i64,
    /// User who made the last change.
    pub author: Option<Author>,
    generation: u32,
}

impl<T> Document<T> {
    /// Creates a document that is not stored yet.
    pub fn new(name: &str, spec: T) -> Self {
        Self {
            name: name.to_owned(),
            spec,
            description: None,
            labels: Value::Null,
            created_ms: 0,
            modified_ms: 0,
            author: None,
            generation: 0,
        }
    }

    /// Returns the number of times that it was stored.
    pub const fn generation(&self) -> u32 {
        self.generation
    }
}

impl Access {
    /// Returns a document with its secrets.
    ///
    /// # Errors
    /// `NotFound`.
    pub fn document<T: DocumentKind>(&self, name: &str) -> Result<Document<T>, Error> {
        let image = self.image();
        let stored = image.deployment(&kind::<T>(), name);
        stored
            .and_then(|stored| Document::deserialize(&*stored.value).ok())
            .ok_or_else(|| {
                let noun = T::NOUN;
                let message =
                    format!("{noun} {name:?} does not exist; `millstream {noun} list` shows all");
                Error::new(ErrorKind::NotFound, message)
            })
    }

    /// Returns all documents of a kind with their secrets, sorted by name.
    pub fn documents<T: DocumentKind>(&self) -> Vec<Document<T>> {
        let names = self.document_names::<T>();
        names.iter().flat_map(|name| self.document(name)).collect()
    }

    /// Stores the progress of work whose start was audited.
    ///
    /// # Errors
    /// As [`Caller::store_document`].
    pub async fn store_progress<T: DocumentKind>(
        &self,
        document: &mut Document<T>,
    ) -> Result<(), Error> {
        self.ask(self.next_record(document)?).await
    }

    /// Removes a document whose deletion was audited.
    ///
    /// # Errors
    /// An error of the controller.
    pub async fn finish_deletion<T: DocumentKind>(
        &self,
        document: &Document<T>,
    ) -> Result<(), Error> {
        self.ask(deletion(document)).await.map(drop)
    }

    /// Returns the command that stores a new document, or a changed one that [`Self::document`] has
    /// returned.
    pub(crate) fn next_record<T: DocumentKind>(
        &self,
        document: &mut Document<T>,
    ) -> Result<Put, Error> {
        let noun = T::NOUN;
        let name = document.name.clone();
        document.modified_ms = self.now_ms();
        if document.generation == 0 {
            if self.document_names::<T>().len() >= DOCUMENTS_PER_KIND_MAX {
                let message = format!(
                    "{noun} {name:?} exceeds the limit of {DOCUMENTS_PER_KIND_MAX}: delete another one"
                );
                return Err(Error::new(ErrorKind::Invalid, message));
            }
            document.created_ms = document.modified_ms;
        }
        document.generation += 1;
        let value = json!(document);
        let len = value.to_string().len();
        if len > DOCUMENT_BYTES_MAX {
            let message = format!(
                "{noun} {name:?} has {len} bytes; at most {DOCUMENT_BYTES_MAX} are allowed"
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        let record = DeploymentRecord {
            kind: kind::<T>(),
            name,
            generation: document.generation,
            value: value.into(),
        };
        Ok(Put(record))
    }

    /// Returns the names of all documents of a kind, in order.
    pub fn document_names<T: DocumentKind>(&self) -> Vec<String> {
        let image = self.image();
        let first = DeploymentKey {
            kind: kind::<T>(),
            name: String::new(),
        };
        let keys = image.deployments().iter_from(&first).map(|(key, _)| key);
        keys.take_while(|key| key.kind == first.kind)
            .map(|key| key.name.clone())
            .collect()
    }
}

impl Caller {
    /// Stores a document with the caller as its author, and audits the change. It checks no right.
    ///
    /// # Errors
    /// `Conflict` if the document has changed since it was read, `Invalid` beyond a limit.
    pub async fn store_document<T: DocumentKind>(
        &self,
        document: &mut Document<T>,
    ) -> Result<(), Error> {
        document.author = self.author();
        self.amend_document(document).await
    }

    /// Like [`Self::store_document`], for a change that lends no rights and so keeps the author.
    ///
    /// # Errors
    /// As for [`Self::store_document`].
    pub async fn amend_document<T: DocumentKind>(
        &self,
        document: &mut Document<T>,
    ) -> Result<(), Error> {
        let put = self.access.next_record(document)?;
        let action = if document.generation == 1 {
            "create"
        } else {
            "alter"
        };
        self.command(action, Target::new(T::NOUN, &document.name), put)
            .await
    }

    /// Deletes a document, and audits the change. It checks no right.
    ///
    /// # Errors
    /// An error of the controller.
    pub async fn delete_document<T: DocumentKind>(
        &self,
        document: &Document<T>,
    ) -> Result<(), Error> {
        let delete = deletion(document);
        self.command("delete", Target::new(T::NOUN, &document.name), delete)
            .await
            .map(drop)
    }
}

impl Connections for Access {
    fn connection(&self, name: &str) -> Option<Connection> {
        Some(self.document::<Connection>(name).ok()?.spec)
    }

    fn destination(&self, name: &str) -> Option<Destination> {
        Some(self.document::<Destination>(name).ok()?.spec)
    }

    fn queue(&self, name: &str) -> Option<WorkQueue> {
        Some(self.document::<WorkQueue>(name).ok()?.spec)
    }
}

fn deletion<T: DocumentKind>(document: &Document<T>) -> Delete {
    Delete {
        kind: kind::<T>(),
        name: document.name.clone(),
    }
}

fn kind<T: DocumentKind>() -> String {
    format!("{DOCUMENT_PREFIX}{}", T::NOUN)
}
