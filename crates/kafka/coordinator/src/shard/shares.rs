//! Shard with the state of share partitions. Its log is pruned: after new snapshots of all states,
//! older records are deleted.

use super::{JobRunner, Shard, ShardEffects, Unavailable};
use crate::error::Error;
use crate::port::{CoordinatorLog, LogError};
use crate::slot::Slot;
use async_trait::async_trait;
use futures::FutureExt;
use futures::future::BoxFuture;
use millstream_group::share::{StateChange, StateConfig, StateEffects, StateReply, StateShard};
use millstream_group::{Write, WriteError};
use millstream_runtime::Clock;
use millstream_types::internal_topics::SHARE_STATE_TOPIC;
use millstream_types::{LeaderEpoch, Now, ProducerId, Ticket, TimestampMs};
use std::convert::Infallible;
use std::fmt::Display;
use std::sync::Arc;

/// Requests pruning of the log.
pub(crate) struct Prune;

#[async_trait]
impl Shard for StateShard {
    const TOPIC: &'static str = SHARE_STATE_TOPIC;
    const ENTRY_NAME: &'static str = "share partitions";

    type Config = StateConfig;
    type Change = StateChange;
    type Effects = StateEffects;
    type Write = Write;
    type Reply = StateReply;
    type WriteError = WriteError;
    type TransactionalWrite = Infallible;
    type Job = Prune;

    fn open(config: &StateConfig, _: LeaderEpoch) -> Self {
        Self::new(*config)
    }

    fn decode(
        key: &[u8],
        value: Option<&[u8]>,
        at: TimestampMs,
    ) -> Result<StateChange, impl Display> {
        StateChange::decode(key, value, at)
    }

    fn replay(&mut self, change: StateChange) {
        Self::replay(self, change);
    }

    /// This topic has no transactional writes, so the record is applied like any other.
    fn replay_in_transaction(&mut self, _: ProducerId, change: StateChange) {
        Self::replay(self, change);
    }

    fn replay_end(&mut self, _: ProducerId, _: bool) {}

    fn count(&self) -> usize {
        Self::count(self)
    }

    fn loaded(&mut self, now: Now) -> StateEffects {
        Self::loaded(self, now)
    }

    fn unload(&mut self, _: Now) -> StateEffects {
        Self::unload(self)
    }

    fn tick(&mut self, now: Now) -> StateEffects {
        Self::tick(self, now)
    }

    fn next_deadline(&self) -> u64 {
        Self::next_deadline(self)
    }

    fn written(&mut self, ticket: Ticket, outcome: Result<(), WriteError>, _: Now) -> StateEffects {
        Self::written(self, ticket, outcome)
    }

    fn transactional_written(
        &mut self,
        transactional: Infallible,
        _: Ticket,
        _: Result<(), WriteError>,
        _: Now,
    ) -> StateEffects {
        match transactional {}
    }

    fn split_effects(effects: StateEffects) -> ShardEffects<Self> {
        let StateEffects {
            writes,
            replies,
            prunes,
        } = effects;
        ShardEffects {
            writes,
            replies,
            jobs: prunes.then_some(Prune).into_iter().collect(),
        }
    }

    fn unavailable(name: &str, why: Unavailable) -> Error {
        let key = name.to_owned();
        match why {
            Unavailable::NoTopic => Error::NoShareTopic { key },
            Unavailable::NotLed(partition) => Error::NotShareCoordinator { key, partition },
            Unavailable::Loading(partition) => Error::ShareLoadInProgress { key, partition },
        }
    }

    #[expect(unreachable_code, reason = "the type of `transactional` has no value")]
    async fn append_transactional(
        _: &dyn CoordinatorLog,
        _: &Write,
        transactional: Infallible,
        _: TimestampMs,
    ) -> Result<(), LogError> {
        match transactional {}
    }
}

pub(crate) struct Pruner;

impl JobRunner<StateShard> for Pruner {
    fn run(
        &self,
        _: Prune,
        slot: &Arc<Slot<StateShard>>,
        log: &Arc<dyn CoordinatorLog>,
        _: &Arc<dyn Clock>,
    ) -> BoxFuture<'static, ()> {
        prune(slot.clone(), log.clone()).boxed()
    }
}

/// Writes snapshots of all states and deletes the records before them. After a failure, the next
/// run deletes these records.
async fn prune(slot: Arc<Slot<StateShard>>, log: Arc<dyn CoordinatorLog>) {
    // Records after this offset are kept.
    let end = log.end();
    let receiver = slot.begin("", |shard, waiter, now| shard.snapshot_all(waiter, now));
    let Ok(receiver) = receiver else { return };
    if !matches!(receiver.await, Ok(StateReply::Stored(Ok(())))) {
        return;
    }
    if let Err(error) = log.delete_before(end).await {
        tracing::warn!(topic = SHARE_STATE_TOPIC, partition = %slot.index(), %error, "could not delete outdated states of share partitions");
    }
}
