//! The backlog and the problems of an object, as its kind reports them.

use crate::{DeploymentKey, DeploymentStatus, Error, State, TaskStatus};
use async_trait::async_trait;
use millstream_types::{Offset, TopicPartition};

/// Duration from which a wait for a paused or failed writer is a problem.
const HELD_SECONDS_MAX: u64 = 60;

/// Port to the measurements of the cluster.
#[async_trait]
pub trait Probe: Send + Sync {
    /// Returns the status of a deployment.
    ///
    /// # Errors
    /// Its node has not answered.
    fn status(&self, key: &DeploymentKey) -> Result<&DeploymentStatus, Error>;

    /// Returns a partition by the name of its topic and its index.
    fn partition(&self, topic: &str, index: i32) -> Option<TopicPartition>;

    /// Measures the delivery state of a work queue.
    async fn queue(&self, name: &str) -> Result<Health, Error>;
}

/// The present state of an object.
#[derive(Debug, Clone, Default)]
pub struct Health {
    /// State of its tasks, if it has any.
    pub state: Option<State>,
    /// Records in topics that wait for it.
    pub backlog: Option<u64>,
    /// First waiting offset of each partition with a backlog.
    pub unread: Vec<(TopicPartition, Offset)>,
    /// Set if it is reading records whose timestamps can be older than their append.
    pub is_reading: bool,
    /// Its problems.
    pub findings: Vec<Finding>,
}

impl Health {
    pub(super) fn of_tasks(
        status: &DeploymentStatus,
        mut findings: Vec<Finding>,
        probe: &dyn Probe,
    ) -> Self {
        findings.extend(Finding::rows_differ(status));
        let unread = |task: &TaskStatus| {
            task.lag.as_ref().filter(|lag| lag.amount > 0)?;
            let (topic, index) = task.partition().rsplit_once('-')?;
            let partition = probe.partition(topic, index.parse().ok()?)?;
            Some((partition, task.committed?))
        };
        // The lag of a source has a unit of its external system.
        let is_source = status.inputs.is_empty() && !status.tasks.is_empty();
        let lag = status.lag.as_ref().filter(|_| !is_source);
        Self {
            state: Some(status.state),
            backlog: lag.map(|lag| lag.amount),
            unread: status.tasks.iter().filter_map(unread).collect(),
            is_reading: status.state != State::Failed,
            findings,
        }
    }
}

/// A problem of an object. It is a state, and so is reported for as long as it lasts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// Kind of the problem.
    pub kind: FindingKind,
    /// Rest of a sentence that begins with the object, such as " has failed".
    pub text: String,
}

/// Kind of a [`Finding`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FindingKind {
    /// Its tasks do not advance.
    Blocked,
    /// Its copy of a table or topic is incomplete.
    CopyDiffers,
    /// A check has found rows that differ from their origin.
    RowsDiffer,
    /// Its database keeps too much of its log.
    LogRetained,
    /// Its Iceberg table can't be written, or is incomplete.
    LakeTable,
    /// Its query fails on some current rows.
    FailedRows,
    /// Its query keeps leaving out rows for their event time.
    LateRows,
    /// Final rows of its `ASOF JOIN` can lack a version that came late.
    MissedVersions,
    /// Retention has removed messages before a worker finished them.
    Expired,
}

impl FindingKind {
    /// Creates a finding of this kind.
    #[must_use]
    pub const fn with(self, text: String) -> Finding {
        Finding { kind: self, text }
    }
}

impl Finding {
    pub(super) fn rows_differ(status: &DeploymentStatus) -> Option<Self> {
        let text = status.rows_differ.as_ref()?;
        Some(FindingKind::RowsDiffer.with(format!(": {text}")))
    }

    /// Describes tasks that do not advance. A deployment that was paused on purpose has no error,
    /// and any other pause shows its reason as one.
    #[must_use]
    pub fn blocked(status: &DeploymentStatus) -> Option<Self> {
        let error = status.error.as_ref().map(|error| error.message.as_str());
        if let Some(held) = status.held.as_ref().filter(|_| error.is_none()) {
            let is_lasting = held.is_stopped && held.seconds >= HELD_SECONDS_MAX;
            return is_lasting.then(|| FindingKind::Blocked.with(format!(" {held}")));
        }
        let state = match status.state {
            State::Failed => "has failed",
            State::Retrying => "is retrying",
            State::Paused => error.and(Some("is stopped"))?,
            _ => error.and(Some("is blocked"))?,
        };
        let cause = error.unwrap_or("see its log");
        Some(FindingKind::Blocked.with(format!(" {state}: {cause}")))
    }
}
