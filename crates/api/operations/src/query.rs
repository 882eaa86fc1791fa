//! Results of SQL queries, and compiled conditions over records.

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use millstream_record::Columns;
use millstream_task::Error;
use serde::Deserialize;
use std::sync::Arc;
use utoipa::ToSchema;

/// Output format of query results.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Format {
    /// Aligned columns for people.
    Table,
    /// One JSON object per line.
    Json,
    /// Comma-separated values.
    Csv,
    /// Arrow IPC stream.
    Arrow,
}

/// Result of a query.
pub struct QueryResult {
    pub content_type: &'static str,
    /// Encoded rows.
    pub body: BoxStream<'static, Result<Bytes, Error>>,
    /// Records skipped so far; complete once `body` has ended.
    pub skipped: Box<dyn Fn() -> Vec<SkippedRecords> + Send>,
    /// Warnings of the statements.
    pub warnings: Vec<String>,
}

/// Result of a statement that creates a stream or a materialized view.
#[derive(Debug, serde::Serialize)]
pub struct CreatedStream {
    pub name: String,
    pub generation: u32,
    /// A hazard of the query that the caller should know.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// Number of records that a query skipped because they do not match the schema of their topic. The
/// table `"topic$quarantine"` contains them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SkippedRecords {
    pub topic: String,
    pub records: u64,
    /// Set if the query has kept the records, and skipped only their values of one field.
    pub field_warning: Option<String>,
    /// Warning that the query has not decoded, and so not counted, all records.
    pub caveat: Option<String>,
}

/// A compiled condition over the records of one topic.
#[async_trait]
pub trait Condition: Send + Sync + 'static {
    /// Returns the records of a partition that meet the condition.
    async fn matches(&self, partition: i32, records: Arc<Columns>) -> Result<Matches, Error>;
}

/// Records that meet a condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Matches {
    /// Indexes of the matching records, in order.
    pub rows: Vec<u32>,
    /// Number of records that do not fit the topic's schema; no condition is true for them.
    pub quarantined: usize,
}
