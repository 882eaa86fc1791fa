//! Parquet files in queries: those of a topic's Iceberg table, and those of `read_parquet`.
//!
//! ```text
//! worker                                                node
//! lake_table, url_table --> exec --> scan --> Files --> open --> Lake, bucket
//! ```
//!
//! The node opens a set of files after it has checked the caller's right. A worker then reads them
//! by their numbers, so it can name no other object. The part of a distributed query has no caller:
//! it names the files that its coordinator has opened.

pub(crate) mod footers;

use crate::Error;
use async_trait::async_trait;
use bytes::Bytes;
use millstream_lake::{Snapshot, TableId};
use millstream_types::TopicId;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Size limit of one read.
pub(crate) const READ_BYTES_MAX: u64 = 8 << 20;

/// Port to the files of one query.
#[async_trait]
pub(crate) trait Files: Send + Sync + 'static {
    /// Pins the current snapshot of a topic's table. Returns `None` if queries have none to read.
    async fn open_table(&self, topic: &str, id: TopicId) -> Result<Option<OpenTable>, Error>;

    /// Lists the objects that match a URL.
    async fn open_url(&self, url: &str) -> Result<OpenUrl, Error>;

    async fn read(&self, file: FileId, range: Range<u64>) -> Result<Bytes, Error>;
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum FileId {
    /// A file among those that a query has opened on this node.
    Opened { set: usize, index: usize },
    /// A file of a table that the coordinator of a distributed query has opened.
    Named {
        table: TableId,
        name: String,
        bytes: u64,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct OpenTable {
    pub(crate) set: usize,
    pub(crate) snapshot: Snapshot,
    /// Partitions whose logs can have lost records that the table has.
    pub(crate) diverged: Vec<i32>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct OpenUrl {
    pub(crate) connection: String,
    /// Sorted by name, and never empty.
    pub(crate) files: Vec<DataFile>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DataFile {
    pub(crate) id: FileId,
    /// Name in messages.
    pub(crate) name: String,
    /// Identifies the content among all files of that name.
    pub(crate) version: String,
    pub(crate) bytes: u64,
}

impl DataFile {
    /// Returns the error for content that cannot be decoded.
    pub(crate) fn damaged(&self, cause: impl std::fmt::Display) -> Error {
        Error::Service {
            kind: millstream_types::ErrorKind::Corrupt,
            message: format!(
                "{} is damaged or is not a Parquet file ({cause}); replace it, or leave it out of the query",
                self.name
            ),
        }
    }

    /// Reads a range of any size.
    pub(crate) async fn read(&self, files: &dyn Files, range: Range<u64>) -> Result<Bytes, Error> {
        if range.start > range.end || range.end > self.bytes {
            return Err(self.damaged("its footer points outside of it"));
        }
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        if range.end - range.start <= READ_BYTES_MAX {
            return files.read(self.id.clone(), range).await;
        }
        let mut whole = Vec::with_capacity((range.end - range.start) as usize);
        for start in range.clone().step_by(READ_BYTES_MAX as usize) {
            let end = range.end.min(start + READ_BYTES_MAX);
            whole.extend_from_slice(&files.read(self.id.clone(), start..end).await?);
        }
        Ok(whole.into())
    }
}

pub(crate) fn lake_error(error: millstream_lake::Error) -> Error {
    Error::Service {
        kind: error.kind(),
        message: error.to_string(),
    }
}
