//! The port to the storage of the schema registry.

use async_trait::async_trait;
use millstream_metadata::schemas::{Import, Register, Registered, SetMode};
use millstream_metadata::{Error as MetadataError, Image};
use millstream_task::Error;
use std::sync::Arc;

/// An error of the schema registry. The variants map to different HTTP error codes.
#[derive(Debug)]
pub enum SchemasError {
    /// A violated rule for subjects or versions.
    Metadata(MetadataError),
    Other(Error),
}

/// Storage of the schema registry.
#[async_trait]
pub trait Schemas: Send + Sync + 'static {
    /// Current state of the registry.
    fn image(&self) -> Arc<Image>;
    async fn register(&self, request: Register) -> Result<Registered, SchemasError>;
    /// Stores a version with the id that it has in another registry.
    async fn import(&self, request: Import) -> Result<Registered, SchemasError>;
    async fn set_mode(&self, request: SetMode) -> Result<(), SchemasError>;
    /// Deletes a version, by default the latest, and returns its number.
    async fn delete_version(
        &self,
        subject: &str,
        version: Option<i32>,
        permanent: bool,
    ) -> Result<i32, SchemasError>;
    /// Deletes a subject and returns its versions.
    async fn delete_subject(
        &self,
        subject: &str,
        permanent: bool,
    ) -> Result<Vec<i32>, SchemasError>;
    /// Sets the compatibility level of a subject, or the global level.
    async fn set_compatibility(
        &self,
        subject: Option<&str>,
        level: &str,
    ) -> Result<(), SchemasError>;
    /// Restores the default compatibility level of a subject, or the global default, and returns
    /// the previous level.
    async fn delete_compatibility(
        &self,
        subject: Option<&str>,
    ) -> Result<Option<String>, SchemasError>;
}
