//! Requests to share groups (KIP-932) from members and administrators, and the resulting changes of
//! share partition state.

use crate::config::{PERSISTER_CONCURRENCY, PERSISTER_TIMEOUT};
use crate::error::Error;
use crate::handle::Handle;
use crate::led_partitions::LedPartitions;
use crate::remote::ShareRequest;
use crate::reserved;
use crate::slot::Slot;
use futures::{StreamExt, stream};
use millstream_group::share::{ShareKey, StateShard};
use millstream_group::{
    AlterShares, AlteredTopic, ConsumerDescription, DeletedTopic, Error as GroupError,
    HeartbeatResponse, Partitions, PersisterRequest, PersisterResponse, Reply, Shard as Groups,
    ShareHeartbeatRequest,
};
use millstream_runtime::Clock;
use std::sync::Arc;

impl Handle {
    /// ShareGroupHeartbeat. Returns after the resulting changes are stored and the state of new
    /// partitions is initialized.
    ///
    /// # Errors
    /// The same as in Kafka.
    pub async fn share_heartbeat(
        &self,
        request: ShareHeartbeatRequest,
    ) -> Result<HeartbeatResponse, Error> {
        reserved::check_group(&request.group)?;
        let group = request.group.clone();
        let slot = self.inner.groups.slot_of(&group)?;
        let receiver = slot.begin(&group, |shard, waiter, now| {
            shard.share_heartbeat(request, waiter, now)
        })?;
        match self.await_reply(&group, receiver).await? {
            Reply::Heartbeat(answer) => Ok(answer?),
            _ => Err(Error::WrongReply {
                expected: "a heartbeat",
            }),
        }
    }

    /// ShareGroupDescribe, for one group.
    ///
    /// # Errors
    /// `GroupIdNotFound`, also for a consumer group, or an error that the group is not served here.
    pub fn describe_share(&self, group: &str) -> Result<ConsumerDescription, Error> {
        Ok(self
            .inner
            .groups
            .slot_of(group)?
            .query(group, |shard, _| shard.describe_share(group))??)
    }

    /// Partitions of a share group with initialized state. Empty if the group does not exist.
    ///
    /// # Errors
    /// The group is not served here.
    pub fn shared_partitions(&self, group: &str) -> Result<Partitions, Error> {
        self.inner
            .groups
            .slot_of(group)?
            .query(group, |shard, _| shard.shared_partitions(group))
    }

    /// AlterShareGroupOffsets: sets the start offsets of partitions in a group without members.
    /// Returns after they are stored.
    ///
    /// # Errors
    /// The same as in Kafka. Each partition also has its own result.
    pub async fn alter_share_offsets(
        &self,
        request: AlterShares,
    ) -> Result<Vec<AlteredTopic>, Error> {
        reserved::check_group(&request.group)?;
        let group = request.group.clone();
        let slot = self.inner.groups.slot_of(&group)?;
        let receiver = slot.begin(&group, |shard, waiter, now| {
            shard.alter_shares(request, waiter, now)
        })?;
        match self.await_reply(&group, receiver).await? {
            Reply::SharesAltered(answer) => Ok(answer?),
            _ => Err(Error::WrongReply {
                expected: "a change of share offsets",
            }),
        }
    }

    /// DeleteShareGroupOffsets: deletes the offsets of a group without members, for some topics or
    /// for all. Returns after the deletion is stored.
    ///
    /// # Errors
    /// The same as in Kafka. Each topic also has its own result.
    pub async fn delete_share_offsets(
        &self,
        group: &str,
        topics: Option<Vec<String>>,
    ) -> Result<Vec<DeletedTopic>, Error> {
        let slot = self.inner.groups.slot_of(group)?;
        let receiver = slot.begin(group, |shard, waiter, now| {
            shard.delete_shares(group, topics, waiter, now)
        })?;
        match self.await_reply(group, receiver).await? {
            Reply::SharesDeleted(answer) => Ok(answer?),
            _ => Err(Error::WrongReply {
                expected: "a deletion of share offsets",
            }),
        }
    }

    /// Deletes the share partition state of a group that is about to be deleted. Does nothing for
    /// other kinds of groups.
    pub(crate) async fn delete_shares_of(&self, group: &str) -> Result<(), Error> {
        if !self
            .inner
            .groups
            .slot_of(group)?
            .query(group, |shard, _| shard.is_share(group))?
        {
            return Ok(());
        }
        let deleted = self.delete_share_offsets(group, None).await?;
        Ok(deleted.into_iter().try_for_each(|topic| topic.result)?)
    }
}

/// Changes the share partition state as a group requests, and reports the result to the group.
pub(crate) async fn run_persister_request(
    request: PersisterRequest,
    shares: Arc<LedPartitions<StateShard>>,
    slot: Arc<Slot<Groups>>,
    clock: Arc<dyn Clock>,
) {
    let (group, response) = match request {
        PersisterRequest::Initialize {
            group,
            state_epoch,
            starts,
        } => {
            let all = starts
                .into_iter()
                .map(|one| (key(&group, one.topic, one.partition), one.start));
            let initialize = |(key, start): (ShareKey, i64)| {
                let shares = shares.clone();
                async move {
                    let change = ShareRequest::Initialize { state_epoch, start };
                    let stored = shares.change(&key, change).await;
                    (key, stored)
                }
            };
            let keyed_starts: Vec<(ShareKey, i64)> = all.collect();
            let keys = keyed_starts.iter().map(|(key, _)| key.clone()).collect();
            (
                group,
                collect_with_timeout(
                    keys,
                    stream::iter(keyed_starts)
                        .map(initialize)
                        .buffer_unordered(PERSISTER_CONCURRENCY),
                    &clock,
                )
                .await,
            )
        }
        PersisterRequest::Delete { group, partitions } => {
            let response = delete(&group, &partitions, &shares, &clock).await;
            (group, response)
        }
        PersisterRequest::Forget { group, partitions } => {
            delete(&group, &partitions, &shares, &clock).await;
            return;
        }
    };
    slot.decide(|shard, now| shard.persister_completed(&group, response, now));
    slot.wake.notify_one();
}

async fn delete(
    group: &Arc<str>,
    partitions: &Partitions,
    shares: &Arc<LedPartitions<StateShard>>,
    clock: &Arc<dyn Clock>,
) -> PersisterResponse {
    let all = partitions
        .iter()
        .flat_map(|(topic, of)| of.iter().map(|partition| key(group, *topic, *partition)));
    let keys: Vec<ShareKey> = all.collect();
    let delete = |key: ShareKey| {
        let shares = shares.clone();
        async move {
            let stored = shares.change(&key, ShareRequest::Delete).await;
            (key, stored)
        }
    };
    let outcomes = stream::iter(keys.clone())
        .map(delete)
        .buffer_unordered(PERSISTER_CONCURRENCY);
    collect_with_timeout(keys, outcomes, clock).await
}

fn key(group: &Arc<str>, topic: millstream_types::TopicId, partition: i32) -> ShareKey {
    ShareKey {
        group: group.clone(),
        topic,
        partition,
    }
}

/// Collects the outcomes until the time limit. Unfinished partitions count as failed. Errors of the
/// share coordinator are passed on.
async fn collect_with_timeout(
    keys: Vec<ShareKey>,
    outcomes: impl futures::Stream<Item = (ShareKey, Result<(), Error>)>,
    clock: &Arc<dyn Clock>,
) -> PersisterResponse {
    let mut response = PersisterResponse::default();
    let PersisterResponse { done, failed } = &mut response;
    let all = outcomes.for_each(|(key, outcome)| {
        match outcome {
            Ok(()) => {
                done.entry(key.topic).or_default().insert(key.partition);
            }
            Err(error) => {
                tracing::warn!(%key, %error, "could not change the state of a share partition");
                if let Error::Group(error) = error {
                    failed
                        .entry(key.topic)
                        .or_default()
                        .insert(key.partition, error);
                }
            }
        }
        futures::future::ready(())
    });
    tokio::select! {
        biased;
        () = all => {}
        () = clock.sleep(PERSISTER_TIMEOUT) => tracing::warn!("changing the state of share partitions timed out"),
    }
    for key in keys {
        if !response
            .done
            .get(&key.topic)
            .is_some_and(|done| done.contains(&key.partition))
        {
            let failed = response
                .failed
                .entry(key.topic)
                .or_default()
                .entry(key.partition);
            failed.or_insert_with(|| GroupError::CoordinatorNotAvailable {
                group: key.group.to_string(),
            });
        }
    }
    response
}
