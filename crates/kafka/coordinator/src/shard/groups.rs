//! Shard of groups and their offsets, including offsets that are committed in transactions.

use super::{JobRunner, QueuedWrite, Refusal, Shard, ShardEffects, Unavailable};
use crate::append::build;
use crate::error::Error;
use crate::led_partitions::LedPartitions;
use crate::port::{CoordinatorLog, LogError};
use crate::share_groups::run_persister_request;
use crate::slot::Slot;
use async_trait::async_trait;
use futures::FutureExt;
use futures::future::BoxFuture;
use millstream_group::share::StateShard;
use millstream_group::{
    Change, Cluster, ClusterWatch, Config, Effects, PersisterRequest, Producer, RegexMatches,
    Reply, Resolve, Shard as Groups, Write, WriteError, resolve,
};
use millstream_partition::marker_batch;
use millstream_record::{BatchBuilder, Codec, StoredRecord};
use millstream_runtime::Clock;
use millstream_telemetry::Counter;
use millstream_txn::{Error as TxnError, Guard, Marker, NO_SEQUENCE, Outcome, Version};
use millstream_types::internal_topics::OFFSETS_TOPIC;
use millstream_types::{ErrorKind, LeaderEpoch, Now, ProducerId, Ticket, TimestampMs};
use std::fmt::Display;
use std::sync::Arc;

/// Write for a transactional producer.
#[derive(Debug, Clone, Copy)]
pub(crate) enum TransactionalWrite {
    /// Offsets, with the guard from [`CoordinatorLog::verify`].
    Offsets(Producer, Option<Guard>),
    /// Marker that ends the transaction.
    Marker(Marker, Version),
}

impl QueuedWrite for Write {
    fn ticket(&self) -> Ticket {
        self.ticket
    }

    fn records(&self) -> &[StoredRecord] {
        &self.records
    }

    fn is_transactional(&self) -> bool {
        self.transaction.is_some()
    }
}

#[async_trait]
impl Shard for Groups {
    const TOPIC: &'static str = OFFSETS_TOPIC;
    const ENTRY_NAME: &'static str = "groups";

    type Config = GroupContext;
    type Change = Change;
    type Effects = Effects;
    type Write = Write;
    type Reply = Reply;
    type WriteError = WriteError;
    type TransactionalWrite = TransactionalWrite;
    type Job = Job;

    fn open(config: &GroupContext, _: LeaderEpoch) -> Self {
        Self::new(config.config.clone(), config.cluster.clone())
    }

    fn decode(key: &[u8], value: Option<&[u8]>, at: TimestampMs) -> Result<Change, impl Display> {
        Change::decode(key, value, at)
    }

    fn replay(&mut self, change: Change) {
        Self::replay(self, change);
    }

    fn replay_in_transaction(&mut self, producer: ProducerId, change: Change) {
        Self::replay_in_transaction(self, producer, change);
    }

    fn replay_end(&mut self, producer: ProducerId, commits: bool) {
        Self::replay_end(self, producer, commits);
    }

    fn count(&self) -> usize {
        self.group_count()
    }

    fn loaded(&mut self, now: Now) -> Effects {
        Self::loaded(self, now)
    }

    fn unload(&mut self, now: Now) -> Effects {
        Self::unload(self, now)
    }

    fn postpone_expiry(&mut self, now: Now) {
        Self::postpone_expiry(self, now);
    }

    fn tick(&mut self, now: Now) -> Effects {
        Self::tick(self, now)
    }

    fn next_deadline(&self) -> u64 {
        Self::next_deadline(self)
    }

    fn written(&mut self, ticket: Ticket, outcome: Result<(), WriteError>, now: Now) -> Effects {
        Self::written(self, ticket, outcome, now)
    }

    fn transactional_written(
        &mut self,
        transactional: TransactionalWrite,
        ticket: Ticket,
        outcome: Result<(), WriteError>,
        now: Now,
    ) -> Effects {
        match transactional {
            TransactionalWrite::Offsets(..) => Self::written(self, ticket, outcome, now),
            TransactionalWrite::Marker(marker, _) => {
                let commits = marker.outcome == Outcome::Commit;
                self.ended(ticket, (marker.producer, commits), outcome, now)
            }
        }
    }

    fn split_effects(effects: Effects) -> ShardEffects<Self> {
        let Effects {
            writes,
            replies,
            rebalances_completed,
            resolve,
            shares,
            evicted,
        } = effects;
        for group in evicted {
            tracing::warn!(%group, "deleting the group that was empty longest, with its offsets; raise offsets.retention.max.empty.groups to keep more");
        }
        let mut jobs: Vec<Job> = resolve.into_iter().map(Job::Resolve).collect();
        jobs.extend(shares.into_iter().map(Job::Shares));
        if rebalances_completed > 0 {
            jobs.push(Job::Count(rebalances_completed));
        }
        ShardEffects {
            writes,
            replies,
            jobs,
        }
    }

    fn unavailable(name: &str, why: Unavailable) -> Error {
        let group = name.to_owned();
        match why {
            Unavailable::NoTopic => Error::NoOffsetsTopic { group },
            Unavailable::NotLed(partition) => Error::NotCoordinator { group, partition },
            Unavailable::Loading(partition) => Error::LoadInProgress { group, partition },
        }
    }

    async fn append_transactional(
        log: &dyn CoordinatorLog,
        write: &Write,
        transactional: TransactionalWrite,
        now: TimestampMs,
    ) -> Result<(), LogError> {
        match transactional {
            TransactionalWrite::Marker(marker, version) => {
                log.append_transactional(marker_batch(&marker, now), None, version)
                    .await
            }
            TransactionalWrite::Offsets(producer, guard) => {
                let mut builder = BatchBuilder::new(Codec::None)
                    .producer(producer.id, producer.epoch, NO_SEQUENCE)
                    .transactional();
                for record in &write.records {
                    builder.push(now, Some(&record.key), record.value.as_deref(), []);
                }
                log.append_transactional(build(builder)?, guard, Version::EpochBump)
                    .await
            }
        }
    }

    fn refused(error: LogError) -> Result<WriteError, LogError> {
        match error {
            LogError::Producer(TxnError::CoordinatorFenced { .. }) => {
                Ok(WriteError::CoordinatorFenced)
            }
            LogError::Producer(refused) => Ok(match refused.kind() {
                ErrorKind::Fenced => WriteError::ProducerFenced,
                _ => WriteError::NotInTransaction,
            }),
            other => Refusal::of(other).map(Into::into),
        }
    }
}

impl From<Refusal> for WriteError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::TooLarge => Self::TooLarge,
            Refusal::NotAvailable => Self::NotAvailable,
        }
    }
}

/// Settings of groups, and the cluster metadata that they use.
#[derive(Clone)]
pub(crate) struct GroupContext {
    pub(crate) config: Config,
    pub(crate) cluster: Arc<dyn ClusterWatch>,
}

/// Work that groups request besides writes and replies.
pub(crate) enum Job {
    /// Adds this number of completed rebalances to the metric.
    Count(u64),
    /// Matches subscribed patterns with topic names.
    Resolve(Resolve),
    /// Changes the state of share partitions.
    Shares(PersisterRequest),
}

/// Number of topic names that are matched before the task yields.
const NAMES_PER_YIELD: usize = 1_000;

pub(crate) struct GroupJobRunner {
    pub(crate) rebalances: Counter,
    pub(crate) cluster: Arc<dyn ClusterWatch>,
    pub(crate) shares: Arc<LedPartitions<StateShard>>,
}

impl JobRunner<Groups> for GroupJobRunner {
    fn run(
        &self,
        job: Job,
        slot: &Arc<Slot<Groups>>,
        _: &Arc<dyn CoordinatorLog>,
        clock: &Arc<dyn Clock>,
    ) -> BoxFuture<'static, ()> {
        match job {
            Job::Count(count) => {
                self.rebalances.add(count);
                futures::future::ready(()).boxed()
            }
            Job::Shares(request) => {
                run_persister_request(request, self.shares.clone(), slot.clone(), clock.clone())
                    .boxed()
            }
            Job::Resolve(resolve) => {
                match_patterns(resolve, self.cluster.latest(), slot.clone()).boxed()
            }
        }
    }
}

async fn match_patterns(request: Resolve, cluster: Arc<dyn Cluster>, slot: Arc<Slot<Groups>>) {
    let mut matched = RegexMatches {
        version: cluster.version(),
        topics: resolve(&request.patterns, &[]),
    };
    for some in cluster.names().chunks(NAMES_PER_YIELD) {
        for (pattern, topics) in resolve(&request.patterns, some) {
            matched.topics.entry(pattern).or_default().extend(
                topics
                    .into_iter()
                    .filter(|name| request.visible.contains(name)),
            );
        }
        tokio::task::yield_now().await;
    }
    slot.decide(|shard, now| shard.resolved(&request.group, matched, now));
    slot.wake.notify_one();
}
