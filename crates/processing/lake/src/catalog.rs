//! The port to the catalog of a table.

use crate::Error;
use async_trait::async_trait;
use bytes::Bytes;
use iceberg::spec::{Schema, TableMetadata};
use iceberg::{TableRequirement, TableUpdate};
use std::sync::Arc;

/// One version of a table's metadata.
#[derive(Debug, Clone)]
pub struct Loaded {
    pub metadata: Arc<TableMetadata>,
    /// URL of the metadata file.
    pub location: String,
}

/// Port to one Iceberg table: its metadata in a catalog, and its files. The table's folder in the
/// cluster's store implements it, and so does the REST catalog of the `iceberg` sink.
#[async_trait]
pub trait Catalog: Send + Sync {
    /// Returns the current metadata, or `None` if the table does not exist.
    async fn load(&self) -> Result<Option<Loaded>, Error>;

    /// Creates the table in format 2, without partitions. The catalog may assign other field ids.
    /// Returns [`Error::Conflict`] if the table exists.
    async fn create(&self, schema: Schema) -> Result<Loaded, Error>;

    /// Applies the updates, or returns [`Error::Conflict`] if another writer was first. After any
    /// error the commit may still have happened.
    async fn commit(
        &self,
        base: &Loaded,
        requirements: Vec<TableRequirement>,
        updates: Vec<TableUpdate>,
    ) -> Result<Loaded, Error>;

    /// Reads a whole file of the table, such as a manifest.
    async fn get(&self, url: &str) -> Result<Bytes, Error>;

    /// Writes a file, which becomes part of the table only when a commit names it.
    async fn put(&self, url: &str, content: Bytes) -> Result<(), Error>;
}
