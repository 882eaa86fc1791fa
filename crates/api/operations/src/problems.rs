//! The problems of the cluster: one list for `cluster status`, the console, the API,
//! `system.problems` and the metrics.

use async_trait::async_trait;
use millstream_task::State;
use millstream_task::object::ObjectId;
use millstream_types::TimestampMs;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use utoipa::ToSchema;

/// Longest usual sync of a disk that is not slow. A hard disk needs some tens of milliseconds.
const SYNC_TIME_MAX: Duration = Duration::from_millis(100);
/// Syncs that a transaction waits for in a row: its records, its decision and its markers.
const TRANSACTION_SYNCS: u32 = 3;

/// A state that needs an operator if it lasts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct Problem {
    /// Follows from the kind.
    pub severity: Severity,
    /// With the subject, it identifies the problem while it lasts.
    pub kind: ProblemKind,
    /// The affected thing, such as `cluster`, `node 2` or `connector shop`.
    pub subject: String,
    /// Description of the problem.
    pub message: String,
    /// Next step for the operator.
    pub remedy: String,
}

impl Problem {
    #[must_use]
    pub fn new(kind: ProblemKind, subject: String, message: String) -> Self {
        let (_, severity, remedy) = kind.properties();
        Self {
            severity,
            kind,
            subject,
            message,
            remedy: remedy.to_owned(),
        }
    }
}

/// Formats a deadline for a message.
#[must_use]
pub fn utc_minute(time: TimestampMs) -> String {
    let time = chrono::DateTime::from_timestamp_millis(time.0);
    time.map_or("the far future".to_owned(), |time| {
        time.format("%F %R UTC").to_string()
    })
}

/// Describes what a disk costs its clients if a sync takes `time`. Returns `None` unless it is slow.
#[must_use]
pub fn slow_sync_cost(time: Duration) -> Option<String> {
    (time > SYNC_TIME_MAX).then(|| {
        format!(
            "a sync takes {} ms (expected at most {} ms), so each write with acks=all waits that long and a transaction {} ms; a client that waits for each write makes at most {:.1} writes a second",
            time.as_millis(),
            SYNC_TIME_MAX.as_millis(),
            (time * TRANSACTION_SYNCS).as_millis(),
            1.0 / time.as_secs_f64()
        )
    })
}

/// Urgency of a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Clients can't read or write some records, or a disk has failed.
    Critical,
    /// Clients are served, but there is less protection, or background work waits.
    Warning,
}

impl Severity {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
        }
    }
}

macro_rules! kinds {
    ($($kind:ident $name:literal $severity:ident $remedy:literal,)*) => {
        /// Kind of a problem.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
        #[serde(rename_all = "snake_case")]
        pub enum ProblemKind {
            $($kind,)*
        }

        impl ProblemKind {
            const fn properties(self) -> (&'static str, Severity, &'static str) {
                match self {
                    $(Self::$kind => ($name, Severity::$severity, $remedy),)*
                }
            }
        }
    };
}

kinds! {
    NoMajority "no_majority" Critical "start more nodes, or repair the network; if their disks are lost for good, see `millstream cluster recover-quorum --help`",
    WaitingForRestore "waiting_for_restore" Critical "see `millstream tier status`",
    PartitionsOffline "partitions_offline" Critical "start all nodes; if that does not help, `millstream cluster accept-loss` goes on with the longest log",
    TooFewInSync "too_few_in_sync" Critical "start the missing nodes, or repair their disks",
    FolderFailed "folder_failed" Critical "free space on the disk, or repair it",
    ReplicaFailed "replica_failed" Critical "start all nodes, so that other replicas can repair it, and check the disk",
    LinkBroken "link_broken" Warning "repair the network or the firewall between them; a node that is fenced for it returns by itself",
    NodeDown "node_down" Warning "start it, or remove it for good with `millstream cluster remove`",
    NodeNotReady "node_not_ready" Warning "read its log if this lasts",
    ReplicasOutOfSync "replicas_out_of_sync" Warning "if this lasts, check its disks and network; the table system.replicas has the lags",
    ClockWrong "clock_wrong" Warning "synchronize the clocks, for example with NTP",
    TimeInFuture "time_in_future" Warning "if the clock is behind, set it. Otherwise it was ahead: `accept-loss` lets a schedule, function or delay go on with its state, and `millstream stream reset` deletes the state of a view or stream and computes it again",
    DiskAlmostFull "disk_almost_full" Warning "free space, lower the retention of large topics, or add a node",
    DiskSlow "disk_slow" Warning "move other work off this disk, or use a faster one; `millstream doctor` measures a folder",
    MemoryShort "memory_short" Warning "raise node.memory.bytes, add a node, or lower the memory of the largest holders; it starts again by itself",
    FilesAlmostUsed "files_almost_used" Warning "raise the limit of open files (`ulimit -n`, LimitNOFILE=) and restart the node, or keep fewer segments with a higher segment.bytes or a lower retention",
    CertificateExpiry "certificate_expiry" Warning "replace the file, which the node reads without a restart; first give a certificate that is its own authority to the clients",
    UsersFile "users_file" Warning "correct the file, which the node reads without a restart; a node does not start with a missing or malformed one",
    RackRisk "rack_risk" Warning "spread the nodes over at least three racks, so that none has half of them (in Kubernetes, delete a pod that shares its machine), and give these topics three replicas; the cluster then moves votes and replicas by itself",
    BucketFailing "bucket_failing" Warning "see `millstream tier status`",
    BackupBehind "backup_behind" Warning "see `millstream tier status`; `millstream tier backup` tries now",
    DeploymentBlocked "deployment_blocked" Warning "remove the cause and resume it, or pause it if it is not needed",
    TopicDiffers "topic_differs" Warning "`millstream connector describe` shows all warnings, each with its remedy",
    RowsDiffer "rows_differ" Warning "`millstream verify NAME` names the keys, and `--repair` writes them again",
    LakeTable "lake_table" Warning "`millstream lake status` shows the error and all warnings, each with its remedy",
    LogRetained "log_retained" Warning "resume the connector or let it catch up, and end the oldest open transaction of the database; `millstream connector describe` has the details",
    DeadLetters "dead_letters" Warning "find the cause in the headers of a topic's records, or in the logs of a queue's workers; remove it, and run `millstream topic resend` (every reader of their origin then gets the records again), `rule redeliver` or `queue redrive`, or drop them with `topic empty --yes` or `queue purge --yes`",
    DeadLettersExpiring "dead_letters_expiring" Warning "send them again with `millstream topic resend` or `queue redrive`, or raise the retention with `topic alter` or `queue alter`",
    RecordsHeld "records_held" Warning "resume or repair it, or delete it if it is not needed; the topic option retention.hold.ms gives it more time",
    HoldEnded "hold_ended" Warning "resume it, and if it then stops for lost records, `accept-loss` goes on with its state; or delete it. This problem ends with the next check of retention, by default within five minutes",
    RecordsLost "records_lost" Warning "`accept-loss` lets it go on without them; then resume it before it loses more, or raise the topic's retention.bytes",
    PositionUnknown "position_unknown" Warning "repair offline partitions and deployments that do not start, or turn the hold off with the topic option retention.hold.ms=0",
    OldBacklog "old_backlog" Warning "check that it or its workers run, and give it more partitions or workers; delete it if it is not needed",
    FailedRows "failed_rows" Warning "correct or delete these rows, or replace the view by one whose query accepts them",
    LateRows "late_rows" Warning "the topic NAME-late has these rows with their reasons; repair their producer, or replace the statement by one with a longer lateness or idle_timeout",
    MissedVersions "missed_versions" Warning "the topic NAME-late has these versions; correct or compute again the rows of their keys from their time on, and write versions earlier, or replace the statement by one with a longer lateness",
    DeletesDropped "deletes_dropped" Warning "a tombstone has only its key: partition by `_key` or by all columns of the input's key, or send a delete as a record with a value",
    KeyNotKept "key_not_kept" Warning "follow the message; after `reprocess`, `millstream connector snapshot SINK` fills the target of a sink again",
    IndexUnavailable "index_unavailable" Warning "free space on the disk of this node, or drop the index",
    MessagesExpired "messages_expired" Warning "check that its workers run, or raise its retention with `millstream queue alter`",
}

impl ProblemKind {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        self.properties().0
    }

    /// Returns whether the message can quote the records that its subject reads.
    #[must_use]
    pub const fn quotes_records(self) -> bool {
        matches!(
            self,
            Self::DeploymentBlocked | Self::MemoryShort | Self::FailedRows
        )
    }
}

/// The measured state of an object.
#[derive(Debug, Clone, Default, Serialize)]
pub struct ObjectHealth {
    /// State of its tasks, if it has any.
    pub state: Option<State>,
    /// Records that wait for it.
    pub backlog: Option<u64>,
    /// Age of the oldest of them, by its timestamp.
    pub oldest_seconds: Option<u64>,
    pub problems: Vec<Problem>,
}

/// Port to the problems of the cluster.
#[async_trait]
pub trait Problems: Send + Sync + 'static {
    /// Asks all nodes. The most urgent problems come first.
    async fn list(&self) -> Vec<Problem>;

    /// Measures all objects. The result can be some seconds old, and lacks those that have not
    /// answered yet.
    async fn health(&self) -> Arc<BTreeMap<ObjectId, ObjectHealth>>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_sync_above_the_limit_has_a_cost() {
        assert_eq!(slow_sync_cost(Duration::ZERO), None);
        assert_eq!(slow_sync_cost(SYNC_TIME_MAX), None);
        assert_eq!(
            slow_sync_cost(Duration::from_millis(400)).unwrap(),
            "a sync takes 400 ms (expected at most 100 ms), so each write with acks=all waits that long and a transaction 1200 ms; a client that waits for each write makes at most 2.5 writes a second"
        );
    }
}
