//! The table of one topic in a REST catalog.

use crate::client::{Client, failure};
use crate::files::{Access, Files};
use async_trait::async_trait;
use bytes::Bytes;
use iceberg::spec::Schema;
use iceberg::{NamespaceIdent, TableIdent, TableRequirement, TableUpdate};
use iceberg_catalog_rest::{
    CommitTableRequest, CommitTableResponse, CreateTableRequest, LoadTableResult,
};
use millstream_lake::{Catalog, Error, Loaded, OwnColumns, require_supported};
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;

/// Table property with the name of the topic. Two topics would undo each other's columns.
const TOPIC_PROPERTY: &str = "millstream.topic";

pub(crate) struct RestTable {
    client: Arc<Client>,
    topic: String,
    /// The namespace as one segment of a path.
    namespace: String,
    name: String,
    /// The store with the credentials of the last load.
    files: Mutex<Option<Arc<Files>>>,
}

impl RestTable {
    pub fn new(client: Arc<Client>, topic: &str) -> Self {
        Self {
            topic: topic.to_owned(),
            namespace: client.settings.namespace.replace('.', "\u{1f}"),
            name: client.settings.table_of(topic),
            files: Mutex::default(),
            client,
        }
    }

    pub fn full_name(&self) -> String {
        format!("{}.{}", self.client.settings.namespace, self.name)
    }

    fn path(&self) -> [&str; 4] {
        ["namespaces", &self.namespace, "tables", &self.name]
    }

    fn levels(&self) -> Vec<&str> {
        self.client.settings.namespace.split('.').collect()
    }

    fn topic_property(&self) -> (String, String) {
        (TOPIC_PROPERTY.to_owned(), self.topic.clone())
    }

    /// Checks a table that the catalog has sent, and takes its credentials.
    async fn accept(&self, table: LoadTableResult) -> Result<Loaded, Error> {
        let name = self.full_name();
        require_supported(&name, &table.metadata)?;
        let topic = table.metadata.properties().get(TOPIC_PROPERTY);
        if let Some(other) = topic.filter(|other| **other != self.topic) {
            let message = format!(
                "table {name} has the rows of topic {other:?}, so it cannot take those of {:?}: set another `table`",
                self.topic
            );
            return Err(failure(ErrorKind::Invalid, message));
        }
        let access = Access::of(&self.client, self.client.config().await?, &table)?;
        let mut files = self.files.lock();
        if files.as_ref().is_none_or(|files| files.access != access) {
            *files = Some(Arc::new(Files::open(access)?));
        }
        Ok(Loaded {
            metadata: Arc::new(table.metadata),
            location: table.metadata_location.unwrap_or_default(),
        })
    }

    async fn create_namespace(&self) -> Result<(), Error> {
        let body = json!({"namespace": self.levels(), "properties": {}});
        match self.client.call::<Value>(&["namespaces"], Some(body)).await {
            Err(error) if error.kind() != ErrorKind::Conflict => Err(error),
            _ => Ok(()),
        }
    }

    /// Marks the refusals after which the writer loads the table again.
    fn or_conflict(&self, error: Error) -> Error {
        if error.kind() != ErrorKind::Conflict {
            return error;
        }
        Error::Conflict {
            table: self.full_name(),
        }
    }

    fn files(&self) -> Result<Arc<Files>, Error> {
        let message = || format!("table {} is not loaded", self.full_name());
        let files = self.files.lock().clone();
        files.ok_or_else(|| failure(ErrorKind::Internal, message()))
    }
}

#[async_trait]
impl Catalog for RestTable {
    async fn load(&self) -> Result<Option<Loaded>, Error> {
        match self.client.call(&self.path(), None).await {
            Ok(table) => self.accept(table).await.map(Some),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn create(&self, schema: Schema) -> Result<Loaded, Error> {
        let format = ("format-version".to_owned(), "2".to_owned());
        let own = OwnColumns::default().property(0, &schema);
        let request = json!(CreateTableRequest {
            name: self.name.clone(),
            location: None,
            schema,
            partition_spec: None,
            write_order: None,
            stage_create: Some(false),
            properties: HashMap::from([format, own, self.topic_property()]),
        });
        let path = ["namespaces", &self.namespace, "tables"];
        let mut created = self.client.call(&path, Some(request.clone())).await;
        if created
            .as_ref()
            .is_err_and(|error| error.kind() == ErrorKind::NotFound)
        {
            self.create_namespace().await?;
            created = self.client.call(&path, Some(request)).await;
        }
        self.accept(created.map_err(|error| self.or_conflict(error))?)
            .await
    }

    async fn commit(
        &self,
        base: &Loaded,
        requirements: Vec<TableRequirement>,
        mut updates: Vec<TableUpdate>,
    ) -> Result<Loaded, Error> {
        if let Some(TableUpdate::AddSchema { schema }) = updates.first() {
            let own =
                OwnColumns::of(&base.metadata).property(base.metadata.last_column_id(), schema);
            updates.push(TableUpdate::SetProperties {
                updates: HashMap::from([own]),
            });
        }
        if !base.metadata.properties().contains_key(TOPIC_PROPERTY) {
            updates.push(TableUpdate::SetProperties {
                updates: HashMap::from([self.topic_property()]),
            });
        }
        let namespace = NamespaceIdent::from_strs(self.levels()).ok();
        let request = json!(CommitTableRequest {
            identifier: namespace.map(|namespace| TableIdent::new(namespace, self.name.clone())),
            requirements,
            updates,
        });
        let path = self.path();
        let sent = self
            .client
            .call::<CommitTableResponse>(&path, Some(request));
        let response = sent.await.map_err(|error| self.or_conflict(error))?;
        Ok(Loaded {
            metadata: Arc::new(response.metadata),
            location: response.metadata_location,
        })
    }

    async fn get(&self, url: &str) -> Result<Bytes, Error> {
        self.files()?.get(url).await
    }

    async fn put(&self, url: &str, content: Bytes) -> Result<(), Error> {
        self.files()?.put(url, content).await
    }
}
