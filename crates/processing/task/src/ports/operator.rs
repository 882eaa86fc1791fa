//! Operator port: processes the batches of a deployment. Wasm, SQL, connectors and the bus
//! implement it.

use crate::object::Footprint;
use crate::{
    Deployment, DeploymentKey, DeploymentKind, Error, FanOutPlan, Report, SourcePlan, Span,
    StatefulPlan,
};
use async_trait::async_trait;
use millstream_record::{Columns, Failure, Outcome};
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TopicPartition};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Handling of records that an operator could not process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ErrorPolicy {
    /// The task stops with the record's error and reads no further until a user intervenes.
    #[default]
    Fail,
    /// The record is counted and skipped.
    Skip,
    /// The record is written to the deployment's dead-letter topic, with headers for the cause.
    DeadLetter,
}

/// Processing guarantee of a deployment (`processing.guarantee`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Guarantee {
    /// Outputs, dead letters and progress are committed in one transaction. Readers of committed
    /// records see the results of each input exactly once.
    #[default]
    ExactlyOnce,
    /// Outputs are visible as soon as they are written, and some are repeated after a crash.
    AtLeastOnce,
}

/// Initial position of a task without a committed offset.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StartAt {
    /// Start of the log.
    #[default]
    Earliest,
    /// End of the log.
    Latest,
}

/// Error for a whole batch. After a retriable kind, the task retries the batch with backoff. After
/// `Guest`, it bisects the batch to find the record that causes the error, and applies the error
/// policy to that record. Any other kind stops the task.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct OperatorError {
    /// Kind of failure.
    pub kind: ErrorKind,
    /// Message for the user.
    pub message: String,
}

impl OperatorError {
    /// Creates an error from its kind and message.
    #[must_use]
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
        }
    }
}

impl From<Error> for OperatorError {
    fn from(error: Error) -> Self {
        Self::new(error.kind, error.message)
    }
}

impl From<OperatorError> for Error {
    fn from(error: OperatorError) -> Self {
        Self::new(error.kind, error.message)
    }
}

/// Operator of one task. It gets the batches of the task's partition in order, one at a time.
#[async_trait]
pub trait Operator: Send {
    /// Called once before the first batch. An operator with its own retries keeps `report` and
    /// reports each failed attempt to it.
    fn report_to(&mut self, report: Report) {
        drop(report);
    }

    /// Returns the offset that a sink has stored in its target, where the task then starts.
    /// `committed` is the task's own offset, for a target that has none yet.
    ///
    /// An operator that returns an offset gets calls of [`Self::commit`]. If that,
    /// [`Self::process`] or [`Self::tick`] fails with `Fenced`, the task calls this method again
    /// and continues there.
    async fn start_at(&mut self, committed: Offset) -> Result<Option<Offset>, OperatorError> {
        let _ = committed;
        Ok(None)
    }

    /// Commits the target's transaction, with the processed records and `next` as its offset. The
    /// dead letters of these records are written by now, so a crash cannot lose them. After a
    /// retriable error the outcome is unknown, and the task continues at [`Self::start_at`].
    /// The log reached `next` in the leader epoch `epoch`.
    async fn commit(&mut self, next: Offset, epoch: LeaderEpoch) -> Result<(), OperatorError> {
        let _ = (next, epoch);
        Ok(())
    }

    /// Announces the records of one read, and returns the maximum number of them for each call of
    /// [`Self::process`]. The task can commit and stop between these calls, so a sink repeats less
    /// after a restart.
    fn begin_batch(&mut self, records: &Columns) -> usize {
        records.len()
    }

    /// Processes one batch. It may get the same records again after an error, a restart or a move
    /// to another node. Under [`Guarantee::ExactlyOnce`] this happens only if their earlier results
    /// were aborted.
    async fn process(&mut self, input: &Columns) -> Result<Outcome, OperatorError>;

    /// Called when the results of [`Self::process`] are written and have left the memory.
    fn outputs_written(&mut self) {}

    /// Returns the offset up to which progress may be committed, if all records before `processed`
    /// were passed to this operator. A sink that buffers records returns the first buffered offset,
    /// so that it gets these records again after a restart. This method is not called under
    /// [`Guarantee::ExactlyOnce`], where all results of a batch are written with it.
    fn committable_offset(&self, processed: Offset) -> Offset {
        processed
    }

    /// Delivers the buffered records before the task stops at a failed one. Its committed offset is
    /// then that of the failed record, which a user may skip.
    async fn deliver_buffered(&mut self) -> Result<(), OperatorError> {
        Ok(())
    }

    /// Returns the number of records below `committed` that the operator has stored for another
    /// attempt. They count as lag, and the status keeps its error while there are any.
    fn deferred(&self, committed: Offset) -> u64 {
        let _ = committed;
        0
    }

    /// Returns whether the operator may hold records below its committable offset that are neither
    /// delivered nor cleared with [`Self::clear_abandoned`]. Only the lanes of a
    /// [`crate::FanOutPlan`] call it.
    fn holds_retries(&self) -> bool {
        false
    }

    /// Returns whether part of a batch was completed since the last call. After an error, this
    /// resets the backoff for the rest of the batch.
    fn has_advanced(&mut self) -> bool {
        false
    }

    /// Returns whether the task reads its input again after a retriable error, so that the next
    /// attempt begins with the same record and has those that have arrived meanwhile.
    fn retries_with_later_records(&self) -> bool {
        false
    }

    /// Returns the records of earlier batches that the operator has given up on, with the errors.
    /// The `input` of a failure is an index into these records. Only the lanes of a
    /// [`crate::FanOutPlan`] call it, and write the dead letters. The records remain unsettled
    /// until [`Self::clear_abandoned`].
    fn abandoned(&self) -> (Columns, Vec<Failure>) {
        (Columns::default(), Vec::new())
    }

    /// Removes the first `count` given-up records, which the task has handled.
    fn clear_abandoned(&mut self, count: usize) {
        let _ = count;
    }

    /// Does the work that depends on time, such as writing records that were buffered for too long.
    /// Returns the time on the process clock at which more of it is due, if any is.
    ///
    /// The task also calls it after records, after [`Self::changed`] and after a change of its
    /// topic, but at most once in a commit interval. A task without any of these sleeps.
    async fn tick(&mut self) -> Result<Option<Duration>, OperatorError> {
        Ok(None)
    }

    /// Returns when the operator needs its task although no record has come: for [`Self::tick`], or
    /// because the records that it holds have changed. It must be cancel safe, and must not lose a
    /// change between two calls.
    async fn changed(&mut self) {
        std::future::pending().await
    }

    /// Called once at a graceful stop (pause, restart, shutdown), before the last commit.
    async fn close(&mut self) -> Result<(), OperatorError> {
        Ok(())
    }
}

/// Execution plan of a deployment, the result of validating and compiling its spec.
#[derive(Serialize, Deserialize)]
pub struct Plan {
    /// Input topics, or patterns if [`Kind::reads_patterns`]. Each partition of each topic gets one
    /// task.
    pub inputs: Vec<String>,
    /// Output topics, indexed by [`Output::topic`](crate::Output::topic). Missing ones are created
    /// with the partition count of the inputs.
    pub outputs: Vec<String>,
    /// Handling of records that the operator could not process.
    pub policy: ErrorPolicy,
    /// Dead-letter topic, if the policy needs one.
    pub dead_letter_topic: Option<String>,
    /// Processing guarantee. Without output topics it has no effect, and progress is committed
    /// without a transaction.
    pub guarantee: Guarantee,
    /// Commit interval, or `None` for the host's default.
    pub commit_interval: Option<Duration>,
    /// Initial position of a task without a committed offset.
    pub start_at: StartAt,
    /// Maximum number of log bytes to read for one batch.
    pub batch_bytes_max: usize,
    /// Creates the operator of one task.
    #[serde(skip, default = "no_operator")]
    pub operator: Factory,
}

type Factory = Box<dyn Fn(TopicPartition) -> Result<Box<dyn Operator>, Error> + Send + Sync>;

/// The receiver of a plan from another process must set its operator.
fn no_operator() -> Factory {
    Box::new(|_| Err(Error::new(ErrorKind::Internal, "the plan has no operator")))
}

impl Plan {
    /// Returns whether outputs and progress are committed in transactions.
    pub(crate) fn is_transactional(&self) -> bool {
        let writes = !self.outputs.is_empty() || self.dead_letter_topic.is_some();
        self.guarantee == Guarantee::ExactlyOnce && writes
    }
}

/// Consequences of a new generation or a deletion, in words for the user.
#[derive(Debug, Default)]
pub struct Impact {
    /// Consequences that lose nothing.
    pub effects: Vec<String>,
    /// Records, state and progress that are deleted.
    pub losses: Vec<String>,
    /// Set if the new generation can only run after the deployment was deleted.
    pub needs_deletion: bool,
    /// Effects that can reach other objects.
    pub typed: Vec<crate::object::Effect>,
}

/// A kind of deployment, such as functions or connectors. It gives meaning to specs, which are
/// opaque JSON to the host.
///
/// The host calls [`Self::validate`] before it stores a spec, and [`Self::work`] on the owner
/// before it starts the tasks. The methods with defaults are hooks for the other lifecycle
/// operations.
#[async_trait]
pub trait Kind: Send + Sync + 'static {
    /// Returns the kind that this implements.
    fn kind(&self) -> DeploymentKind;

    /// Adds values to a spec that must stay as they were at the deploy, such as the ids of schemas.
    async fn complete(&self, spec: &mut serde_json::Value) -> Result<(), Error> {
        let _ = spec;
        Ok(())
    }

    /// Adds the version of meaning to a spec that replaces the spec `current`.
    fn set_meaning(
        &self,
        spec: &mut serde_json::Value,
        current: Option<&serde_json::Value>,
        newest: millstream_upgrade::Meaning,
    ) {
        let _ = (spec, current, newest);
    }

    /// Validates a spec before it is stored, as far as possible without running it.
    async fn validate(&self, deployment: &Deployment) -> Result<(), Error>;

    /// Like [`Self::validate`], for a spec that will not be stored. It must change nothing.
    async fn dry_run(&self, deployment: &Deployment) -> Result<(), Error> {
        self.validate(deployment).await
    }

    /// Describes the replacement of `current` by `next`, which need not be valid, or its deletion
    /// without one.
    async fn impact(
        &self,
        current: &Deployment,
        next: Option<&Deployment>,
    ) -> Result<Impact, Error> {
        let _ = (current, next);
        Ok(Impact::default())
    }

    /// Returns the offsets at which each lane of the generation `next` starts and ends, for the
    /// host to store with it. `next.spans` still has those of the previous generation.
    async fn spans(&self, next: &Deployment) -> Result<Vec<Span>, Error> {
        Ok(next.spans.clone())
    }

    /// Names a resource that only one deployment of this kind can have, such as "port 8090".
    fn claim(&self, deployment: &Deployment) -> Option<String> {
        let _ = deployment;
        None
    }

    /// Returns whether the deployment uses files or ports of the machine that it runs on.
    fn is_local(&self, deployment: &Deployment) -> bool {
        self.claim(deployment).is_some()
    }

    /// Returns the names of the settings in `spec` whose values are secret, in addition to those
    /// that [`millstream_secret`] recognizes by itself.
    fn secret_fields(&self, spec: &serde_json::Value) -> &'static [&'static str] {
        let _ = spec;
        &[]
    }

    /// Returns the topics and objects that a deployment touches. The host uses them to find the
    /// deployments that call a function, to filter the rows that a snapshot repeats, and to delete
    /// an input topic that exists only for the deployment.
    fn footprint(&self, deployment: &Deployment) -> Footprint {
        Footprint::unknown(&deployment.key.name)
    }

    /// Returns the inputs that a deployment may backfill from their Iceberg tables, and the offsets
    /// at which it starts in them. With `None`, the deployment reads only the log.
    fn starts(&self, _deployment: &Deployment) -> Option<crate::Starts> {
        None
    }

    /// Returns whether an input with `*` in its name is a pattern, which stands for all topics
    /// that match it now or later.
    fn reads_patterns(&self) -> bool {
        false
    }

    /// Prepares a stored deployment, for example by compiling it and looking up topics. It is never
    /// called while a client request waits.
    async fn plan(&self, deployment: &Deployment) -> Result<Plan, Error>;

    /// Like [`Self::plan`], for kinds that also have deployments without an input topic.
    async fn work(&self, deployment: &Deployment) -> Result<Work, Error> {
        Ok(Work::Operator(self.plan(deployment).await?))
    }

    /// Called once after the host has paused a deployment, because its author has lost a right.
    async fn announce_pause(&self, paused: &Deployment) {
        let _ = paused;
    }

    /// Called before a reset, or before a rollback to `earlier`. An error refuses it.
    async fn check_rewind(
        &self,
        current: &Deployment,
        earlier: Option<&Deployment>,
    ) -> Result<(), Error> {
        let _ = (current, earlier);
        Ok(())
    }

    /// Returns the partition count of the new outputs of a [`Plan`], if it is not that of its inputs.
    fn output_partitions(&self, _: &Deployment) -> Option<i32> {
        None
    }

    /// Checks that a generation fits the stored state, before its shards start or, if it has no
    /// state, before it deletes that state. An error stops the deployment and keeps the state.
    async fn check_state(&self, deployment: &Deployment) -> Result<(), Error> {
        let _ = deployment;
        Ok(())
    }

    /// Called before the outputs of a [`Plan`] are created, once its inputs exist. After a retriable
    /// error it is called again.
    async fn prepare_outputs(&self, deployment: &Deployment) -> Result<(), Error> {
        let _ = deployment;
        Ok(())
    }

    /// Decides about a stored state that does not fit the plan of a deployment.
    fn fate(
        &self,
        deployment: &Deployment,
        plan: &crate::StatefulPlan,
        stored: &crate::StoredState,
    ) -> crate::Fate {
        let _ = (deployment, plan, stored);
        crate::Fate::Stops
    }

    /// Describes why a state with the fate [`crate::Fate::Recomputed`] must be kept after all.
    async fn obstacle(
        &self,
        deployment: &Deployment,
        stored: &crate::StoredState,
    ) -> Result<Option<String>, Error> {
        let _ = (deployment, stored);
        Ok(None)
    }

    /// Returns whether the results of a deployment stay readable if it cannot be planned.
    fn keeps_results(&self, deployment: &Deployment) -> bool {
        let _ = deployment;
        false
    }

    /// Called before a deletion that is not forced. An error refuses it.
    async fn check_deletion(&self, deployment: &Deployment) -> Result<(), Error> {
        let _ = deployment;
        Ok(())
    }

    /// Removes what a stopped deployment keeps in an external system, such as a replication slot.
    /// Called when the deployment is reset or deleted, and again if that was interrupted.
    async fn release(&self, deployment: &Deployment) -> Result<(), Error> {
        let _ = deployment;
        Ok(())
    }

    /// Deletes all rows in the chosen targets of a stopped sink, and the offsets that it has stored
    /// there, unless `request` is a dry run. Returns the topics that must be written again.
    async fn empty_target(
        &self,
        deployment: &Deployment,
        request: Emptying<'_>,
    ) -> Result<Vec<String>, Error> {
        let _ = request;
        let message = format!("{:?} writes no tables", deployment.key.name);
        Err(Error::new(ErrorKind::Invalid, message))
    }

    /// Returns whether the deployment keeps copies, for which the host calls [`Self::verify`].
    fn has_copies(&self, _deployment: &Deployment) -> bool {
        false
    }

    /// Returns the time from the end of one check to the next, if it has a schedule.
    fn verify_every(&self, _deployment: &Deployment) -> Option<Duration> {
        None
    }

    /// Compares each copy with its origin, beside the tasks, which need not run. It must be cancel
    /// safe: each stop of the deployment drops it. After that or a retriable error, the check begins
    /// again. Errors and reasons must quote no rows and no keys.
    async fn verify(&self, deployment: &Deployment, check: &crate::Check) -> Result<(), Error> {
        let kind = deployment.key.kind.as_str();
        check.not_checked(format!("this {kind} cannot compare its rows"));
        Ok(())
    }

    /// Returns whether the deployment is a source that [`Self::measure`] can describe.
    fn is_measured(&self, deployment: &Deployment) -> bool {
        let _ = deployment;
        false
    }

    /// Returns the progress of a source that does not read, from the position of its first task and
    /// from the external system.
    async fn measure(
        &self,
        deployment: &Deployment,
        position: Option<&serde_json::Value>,
    ) -> Option<crate::SourceProgress> {
        let _ = (deployment, position);
        None
    }

    /// Returns a number that changes with the secrets that the deployment reads at its start, if
    /// they can change while the node runs.
    async fn secrets_version(&self, deployment: &Deployment) -> Option<u64> {
        let _ = deployment;
        None
    }

    /// Returns whether [`Self::forget`] can delete anything.
    async fn has_state(&self, _key: &DeploymentKey) -> bool {
        false
    }

    /// Deletes what the kind itself stores about the progress of a deployment, which is stopped.
    /// Called when the deployment is reset or deleted.
    async fn forget(&self, key: &DeploymentKey) -> Result<(), Error> {
        let _ = key;
        Ok(())
    }
}

/// Request to empty the targets of a sink.
#[derive(Clone, Copy)]
pub struct Emptying<'a> {
    /// Names of the targets; empty for all.
    pub tables: &'a [String],
    /// Set if the user accepts the loss of targets that must be dropped.
    pub may_drop: bool,
    /// Set if the call only looks for a reason to refuse, and changes nothing.
    pub is_dry_run: bool,
    /// Key columns that the topics will have, if a dry run precedes their change.
    pub key: &'a [String],
    /// All deployments, because others may write to the same targets.
    pub deployments: &'a [Deployment],
}

/// Work of a deployment's tasks.
pub enum Work {
    /// The tasks read from the log.
    Operator(Plan),
    /// The tasks read from an external system and write to the log.
    Source(SourcePlan),
    /// One task with state reads all partitions of its inputs.
    Stateful(StatefulPlan),
    /// The deployment has no task, because other deployments and requests call it.
    OnDemand,
    /// The tasks share the reading of their input with other deployments.
    FanOut(FanOutPlan),
    /// One task copies all partitions of a topic to a table.
    Lake(Box<dyn crate::LakeWriter>),
}
