//! The port to tiered storage.

use async_trait::async_trait;
use millstream_task::Error;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Tiered storage of one partition.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct TierRow {
    /// Topic name.
    pub topic: String,
    /// Partition number.
    pub partition: i32,
    /// First offset in local or remote storage.
    pub log_start: i64,
    /// First offset on the local disk.
    pub local_start: i64,
    /// High watermark.
    pub high_watermark: i64,
    /// Size on the local disk in bytes.
    pub bytes_hot: u64,
    /// Size in the object store in bytes.
    pub bytes_cold: u64,
    /// Number of segments in the object store.
    pub segments_cold: usize,
    /// Last error. All numbers are 0 if it says that the partition's leader is missing.
    pub error: Option<String>,
}

/// Tiered storage.
#[async_trait]
pub trait Tiering: Send + Sync + 'static {
    /// Status of every partition whose topic has remote storage.
    async fn status(&self) -> Vec<TierRow>;
    /// Rolls the active segments of a topic and copies all closed ones to the object store. Returns
    /// the numbers of segments and bytes copied, and of bytes deleted locally.
    async fn offload(&self, topic: &str, drop_local: bool) -> Result<(usize, u64, u64), Error>;
    /// Gives up the records of a topic that are neither local nor in the object store. Returns the
    /// number of their offsets.
    async fn accept_loss(&self, topic: &str) -> Result<i64, Error>;
    /// Recreates a topic from the object store and returns its number of partitions.
    async fn recover(&self, topic: &str) -> Result<i32, Error>;
}
