//! Consent of an operator to the loss of damaged records.
//!
//! `millstream log repair` sees one replica. On a node of a cluster it must not remove records,
//! because another replica may have them. It leaves a file instead, and the node gives up only the
//! records that no replica has.

use crate::error::Error;
use bytes::Bytes;
use millstream_runtime::Disk;
use std::io;
use std::path::Path;

/// An empty file whose presence has a meaning.
#[derive(Debug, Clone, Copy)]
pub struct MarkerFile(&'static str);

impl MarkerFile {
    /// Marks a data folder whose logs can have other replicas.
    pub const REPLICATED: Self = Self("millstream.replicated");
    /// Marks a partition's folder whose node may give up the records that no replica has.
    pub const LOSS_ACCEPTED: Self = Self("millstream.loss-accepted");

    /// # Errors
    /// I/O errors.
    pub async fn is_in(self, disk: &dyn Disk, folder: &Path) -> Result<bool, Error> {
        let path = folder.join(self.0);
        let exists = disk.exists(&path).await;
        exists.map_err(Error::io("look for", &path))
    }

    /// # Errors
    /// I/O errors.
    pub async fn write(self, disk: &dyn Disk, folder: &Path) -> Result<(), Error> {
        let path = folder.join(self.0);
        let written = disk.write_atomic(&path, Bytes::new()).await;
        written.map_err(Error::io("write", &path))
    }

    /// # Errors
    /// I/O errors.
    pub async fn remove(self, disk: &dyn Disk, folder: &Path) -> Result<(), Error> {
        let path = folder.join(self.0);
        match disk.remove_file(&path).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(Error::io("remove", &path)),
        }
    }
}
