//! The port to tiered storage.

use async_trait::async_trait;
use futures::stream::BoxStream;
use millstream_task::{CheckReport, Error};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Tiered storage of one partition.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct TierRow {
    /// Topic name.
    pub topic: String,
    /// Partition number, or -1 for a deleted topic whose objects could not be deleted.
    pub partition: i32,
    /// First offset in local or remote storage.
    pub log_start: i64,
    /// First offset on the leader's disk.
    pub local_start: i64,
    /// High watermark.
    pub high_watermark: i64,
    /// Size on the disks of all replicas that answer, in bytes.
    pub bytes_hot: u64,
    /// Size of the closed segments that wait for their upload, in bytes.
    pub bytes_waiting: u64,
    /// Size in the object store in bytes.
    pub bytes_cold: u64,
    /// Number of segments in the object store.
    pub segments_cold: usize,
    /// Work that has failed and not succeeded since.
    pub failures: Vec<TierFailure>,
    /// The failures as one text. If it says that the leader does not answer, only `bytes_hot` is known.
    pub error: Option<String>,
}

/// A failure of tiered storage on one node.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TierFailure {
    /// `upload`, `read`, `delete`, or `follow` if a follower can't drop its local copies.
    pub kind: String,
    /// Node id.
    pub node: i32,
    /// The error, with its object.
    pub message: String,
}

/// State of the backup of the cluster.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct BackupStatus {
    /// Set if the cluster has decided to keep a backup.
    pub enabled: bool,
    /// Set if the cluster only reads the object store.
    pub rehearsal: bool,
    /// Set while the cluster takes no writes, because its bucket may have a backup to restore.
    pub waiting: bool,
    /// Reason why the cluster waits or does not write to its bucket, with the remedy.
    pub problem: Option<String>,
    /// Number of the newest checkpoint of this cluster.
    pub checkpoint: Option<u64>,
    /// A restore would lose the changes of this many seconds. Null without a known checkpoint.
    pub age_seconds: Option<i64>,
    /// Topics of which a restore would lose more than that.
    pub old: Vec<OldTopic>,
    /// Reason why checkpoints fail.
    pub error: Option<String>,
}

/// A topic of which the newest checkpoint could not save every partition.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct OldTopic {
    /// Topic name.
    pub topic: String,
    /// A restore would lose its changes of this many seconds. Null if it was never saved.
    pub age_seconds: Option<i64>,
    /// Error of a partition.
    pub reason: String,
}

/// Options of a restore.
#[derive(Debug, Clone, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreRequest {
    /// Only these topics, and the schemas. Empty restores everything. `NAME/ID` chooses among
    /// the tables of deleted topics with one name.
    #[serde(default)]
    pub topics: Vec<String>,
    /// Topics to leave out.
    #[serde(default)]
    pub without: Vec<String>,
    /// Number of the checkpoint. The default is the newest one that is not damaged.
    pub checkpoint: Option<u64>,
    /// Makes the cluster read the object store without ever writing to it.
    #[serde(default)]
    pub rehearsal: bool,
}

/// Content of a restore.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct RestorePlan {
    /// Number of the checkpoint, if the store has one.
    pub checkpoint: Option<u64>,
    /// Age of the checkpoint. Null if the store has only offloaded segments.
    pub age_seconds: Option<i64>,
    /// Set if groups, users and deployments are restored too.
    pub whole: bool,
    /// Topics that are still to be restored.
    pub topics: Vec<RestoredTopic>,
    /// Number of schema subjects.
    pub subjects: usize,
    /// Number of users with a password.
    pub users: usize,
    /// Kind and name of each deployment that was running, and waits to be resumed.
    pub paused: Vec<String>,
    /// Damage that does not prevent the restore, old topics, and deployments that stay paused.
    pub warnings: Vec<String>,
}

/// A topic of a restore.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct RestoredTopic {
    /// Topic name.
    pub topic: String,
    /// Number of partitions.
    pub partitions: i32,
    /// Size in the object store in bytes.
    pub bytes: u64,
    /// Bytes that each replica downloads before the topic is readable.
    pub download_bytes: u64,
}

/// Work of [`Tiering::verify`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ColdCheck {
    /// It only collects the last results.
    Last,
    Compare,
    /// It also uploads the absent segments that the leaders still have.
    Repair,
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
    /// Compares the cold segments of a topic with the object store. `None` if there is no result.
    async fn verify(&self, topic: &str, check: ColdCheck) -> Option<CheckReport>;
    /// Deletes the table of a deleted topic now. `topic` is `NAME` or `NAME/ID`.
    async fn purge_table(&self, topic: &str) -> Result<(), Error>;
    /// State of the backup of the cluster.
    async fn backup_status(&self) -> BackupStatus;
    /// Writes a checkpoint now, unless nothing has changed.
    async fn back_up(&self) -> Result<BackupStatus, Error>;
    /// Starts or ends the backup of the cluster.
    async fn set_backup(&self, is_on: bool) -> Result<BackupStatus, Error>;
    /// Ends the wait for a restore, and leaves the bucket to its owner.
    async fn declare_new_cluster(&self) -> Result<BackupStatus, Error>;
    /// Returns `Unavailable` while the cluster waits for a restore.
    fn check_not_waiting(&self) -> Result<(), Error>;
    /// Checks and describes a restore without changing anything.
    async fn plan_restore(&self, request: &RestoreRequest) -> Result<RestorePlan, Error>;
    /// Restores the metadata. The stream restores the topics, and yields the name or the error of
    /// each. Another call continues after an interruption.
    async fn restore(
        &self,
        request: &RestoreRequest,
    ) -> Result<BoxStream<'static, Result<String, Error>>, Error>;
}
