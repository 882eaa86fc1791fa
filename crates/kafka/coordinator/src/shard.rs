//! State of one led partition of an internal topic, as seen by the slot and the driver. Decisions
//! return writes, replies and jobs.
//!
//! The modules below implement [`Shard`] for each kind of coordinator. They share the code for
//! waiting, queues, writes, loading and timers.

mod groups;
mod shares;
mod transactions;

pub(crate) use groups::{GroupContext, GroupJobRunner, TransactionalWrite};
pub(crate) use shares::Pruner;

use crate::error::Error;
use crate::port::{CoordinatorLog, LogError};
use crate::slot::Slot;
use async_trait::async_trait;
use futures::future::BoxFuture;
use millstream_record::StoredRecord;
use millstream_runtime::Clock;
use millstream_types::{LeaderEpoch, Now, PartitionIndex, ProducerId, Ticket, TimestampMs, Waiter};
use std::fmt::{Debug, Display};
use std::sync::Arc;

/// Reason why a request cannot be handled on this node now.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Unavailable {
    NoTopic,
    /// Another node leads the partition, or this node has not taken it over yet.
    NotLed(PartitionIndex),
    /// The log of the partition is still loading.
    Loading(PartitionIndex),
}

/// Reason why a write failed without changing the log.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Refusal {
    /// A record is larger than the topic allows.
    TooLarge,
    /// The log cannot be written now.
    NotAvailable,
}

impl Refusal {
    /// Converts the error of an append. Returns the error itself if the outcome is unknown or if it
    /// concerns the producer.
    fn of(error: LogError) -> Result<Self, LogError> {
        match error {
            LogError::TooLarge(_) => Ok(Self::TooLarge),
            LogError::Refused(_) => Ok(Self::NotAvailable),
            other @ (LogError::NotLeader
            | LogError::Unknown(_)
            | LogError::Corrupt(_)
            | LogError::Producer(_)) => Err(other),
        }
    }
}

/// Effects of a decision.
pub(crate) struct ShardEffects<S: Shard> {
    pub(crate) writes: Vec<S::Write>,
    pub(crate) replies: Vec<(Waiter, S::Reply)>,
    pub(crate) jobs: Vec<S::Job>,
}

/// A queued write.
pub(crate) trait QueuedWrite: Send + Sync + 'static {
    fn ticket(&self) -> Ticket;
    fn records(&self) -> &[StoredRecord];
    /// Returns whether this write needs its own append, because it belongs to a transactional
    /// producer ([`Shard::TransactionalWrite`]).
    fn is_transactional(&self) -> bool;
}

/// State machine of a partition: see the module documentation.
#[async_trait]
pub(crate) trait Shard: Sized + Send + 'static {
    /// Internal topic that stores the state.
    const TOPIC: &'static str;
    /// Name of the state for log messages, in the plural.
    const ENTRY_NAME: &'static str;

    type Config: Clone + Send + Sync + 'static;
    /// Decoded record.
    type Change: Send;
    type Effects;
    type Write: QueuedWrite;
    type Reply: Send + 'static;
    type WriteError: Copy + From<Refusal> + Send + Sync + 'static;
    /// Transactional producer of a write that needs its own append.
    type TransactionalWrite: Copy + Debug + Send + Sync + 'static;
    /// Work for a separate task, such as writing transaction markers.
    type Job: Send + 'static;

    fn open(config: &Self::Config, epoch: LeaderEpoch) -> Self;
    fn decode(
        key: &[u8],
        value: Option<&[u8]>,
        at: TimestampMs,
    ) -> Result<Self::Change, impl Display>;
    fn replay(&mut self, change: Self::Change);
    /// Replays a record of a transaction whose marker has not been read yet.
    fn replay_in_transaction(&mut self, producer: ProducerId, change: Self::Change);
    /// Replays the marker of a producer's transaction.
    fn replay_end(&mut self, producer: ProducerId, commits: bool);
    /// Number of entries, for the log message after loading.
    fn count(&self) -> usize;

    fn loaded(&mut self, now: Now) -> Self::Effects;
    fn unload(&mut self, now: Now) -> Self::Effects;
    fn tick(&mut self, now: Now) -> Self::Effects;
    /// Moves the next deletion by age to one interval after `now`.
    fn postpone_expiry(&mut self, _now: Now) {}
    fn next_deadline(&self) -> u64;
    fn written(
        &mut self,
        ticket: Ticket,
        outcome: Result<(), Self::WriteError>,
        now: Now,
    ) -> Self::Effects;
    /// Handles the outcome of a write that needed its own append.
    fn transactional_written(
        &mut self,
        transactional: Self::TransactionalWrite,
        ticket: Ticket,
        outcome: Result<(), Self::WriteError>,
        now: Now,
    ) -> Self::Effects;

    fn split_effects(effects: Self::Effects) -> ShardEffects<Self>;
    fn unavailable(name: &str, why: Unavailable) -> Error;

    /// Appends a write that needs its own append.
    async fn append_transactional(
        log: &dyn CoordinatorLog,
        write: &Self::Write,
        transactional: Self::TransactionalWrite,
        now: TimestampMs,
    ) -> Result<(), LogError>;
    /// Converts an error after which the log is unchanged. Returns the error itself if the outcome
    /// is unknown.
    fn refused(error: LogError) -> Result<Self::WriteError, LogError> {
        Refusal::of(error).map(Into::into)
    }
}

/// Runs the jobs of a shard while this node leads its partition.
pub(crate) trait JobRunner<S: Shard>: Send + Sync + 'static {
    fn run(
        &self,
        job: S::Job,
        slot: &Arc<Slot<S>>,
        log: &Arc<dyn CoordinatorLog>,
        clock: &Arc<dyn Clock>,
    ) -> BoxFuture<'static, ()>;
}
