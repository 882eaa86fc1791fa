//! Requests to the coordinator. Every future is cancel safe: the reply to a join or sync is
//! discarded if the client is gone.

use crate::error::{Error, JoinRefused};
use crate::port::CoordinatorLog;
use crate::reserved;
use crate::service::Inner;
use millstream_group::{
    ByTopic, CommitRequest, ConsumerHeartbeatRequest, FetchRequest, FetchedOffset,
    HeartbeatRequest, HeartbeatResponse, JoinRequest, JoinResponse, LeaveRequest, LeaveResult,
    OffsetCommit, PartitionResult, Reply, SyncRequest, SyncResponse,
};
use millstream_types::{PartitionIndex, ProducerEpoch, ProducerId};
use std::sync::Arc;
use tokio::sync::oneshot;

/// Handle to the coordinator, for the broker's request handlers and for tasks. Cheap to clone.
#[derive(Clone)]
pub struct Handle {
    pub(crate) inner: Arc<Inner>,
}

impl Handle {
    pub(crate) fn new(inner: Arc<Inner>) -> Self {
        Self { inner }
    }

    /// Starts to lead partition `index` of the offsets topic. Its groups are available after `log`
    /// is loaded.
    pub fn elected(&self, index: PartitionIndex, log: Arc<dyn CoordinatorLog>) {
        self.inner.groups.elected(index, log);
    }

    /// Stops leading partition `index` of the offsets topic. Waiting requests get NOT_COORDINATOR.
    pub fn resigned(&self, index: PartitionIndex) {
        self.inner.groups.resigned(index);
    }

    /// Returns whether this node has taken over partition `index` of the offsets topic. This
    /// happens shortly after the metadata name it as the leader.
    #[must_use]
    pub fn coordinates(&self, index: PartitionIndex) -> bool {
        self.inner.groups.leads(index)
    }

    /// Returns the name of an internal topic with a partition that this node is about to lead or
    /// still loads, or `None` if all are loaded.
    #[must_use]
    pub fn loading(&self) -> Option<&'static str> {
        let Inner {
            groups,
            transactions,
            shares,
            ..
        } = &*self.inner;
        groups
            .loading()
            .or_else(|| transactions.loading())
            .or_else(|| shares.loading())
    }

    /// Creates `topic`, one of the coordinator's internal topics, with its partitions and options
    /// if it does not exist.
    ///
    /// # Errors
    /// `Controller` if the topic could not be created.
    pub async fn ensure_topic(&self, topic: &str) -> Result<(), Error> {
        self.inner.controller.ensure_internal_topic(topic).await?;
        Ok(())
    }

    /// Partition of the offsets topic whose leader coordinates `group` (FindCoordinator). Creates
    /// the topic if it does not exist.
    ///
    /// # Errors
    /// `Controller` if the topic could not be created.
    pub async fn partition_of(&self, group: &str) -> Result<PartitionIndex, Error> {
        self.inner.groups.partition_of(group).await
    }

    /// Waits until this node has loaded the partition of `group`. Creates the offsets topic if it
    /// does not exist.
    ///
    /// # Errors
    /// The group is still not served here after ten seconds.
    pub async fn wait_until_loaded(&self, group: &str) -> Result<(), Error> {
        self.inner.groups.wait_until_loaded(group).await
    }

    /// JoinGroup. Returns at the end of the join phase. Sets the request's `random`.
    ///
    /// # Errors
    /// The error contains the member id for the response.
    pub async fn join(&self, mut request: JoinRequest) -> Result<JoinResponse, JoinRefused> {
        request.random = self.inner.runtime.random.next_u128();
        let refused = |error| JoinRefused {
            member: request.member.clone(),
            error,
        };
        reserved::check_group(&request.group).map_err(refused)?;
        let receiver = self.inner.groups.slot_of(&request.group).and_then(|slot| {
            slot.begin(&request.group, |shard, waiter, now| {
                shard.join(&request, waiter, now)
            })
        });
        match self
            .await_reply(&request.group, receiver.map_err(refused)?)
            .await
            .map_err(refused)?
        {
            Reply::Join(answer) => answer.map_err(|refused| JoinRefused {
                member: refused.member,
                error: refused.error.into(),
            }),
            _ => Err(refused(Error::WrongReply { expected: "a join" })),
        }
    }

    /// SyncGroup. Returns after the leader's assignment is stored.
    ///
    /// # Errors
    /// The same as in Kafka.
    pub async fn sync(&self, request: SyncRequest) -> Result<SyncResponse, Error> {
        let group = request.group.clone();
        let receiver = self
            .inner
            .groups
            .slot_of(&group)?
            .begin(&group, |shard, waiter, now| {
                shard.sync(request, waiter, now)
            })?;
        match self.await_reply(&group, receiver).await? {
            Reply::Sync(answer) => Ok(answer?),
            _ => Err(Error::WrongReply { expected: "a sync" }),
        }
    }

    /// Heartbeat.
    ///
    /// # Errors
    /// The same as in Kafka. After `RebalanceInProgress`, the member joins again.
    pub fn heartbeat(&self, request: &HeartbeatRequest) -> Result<(), Error> {
        Ok(self
            .inner
            .groups
            .slot_of(&request.group)?
            .query(&request.group, |shard, now| shard.heartbeat(request, now))??)
    }

    /// ConsumerGroupHeartbeat. Returns after the resulting changes are stored. Sets the request's
    /// `random`.
    ///
    /// # Errors
    /// The same as in Kafka.
    pub async fn consumer_heartbeat(
        &self,
        mut request: ConsumerHeartbeatRequest,
    ) -> Result<HeartbeatResponse, Error> {
        reserved::check_group(&request.group)?;
        request.random = self.inner.runtime.random.next_u128();
        let group = request.group.clone();
        let slot = self.inner.groups.slot_of(&group)?;
        let receiver = slot.begin(&group, |shard, waiter, now| {
            shard.consumer_heartbeat(request, waiter, now)
        })?;
        match self.await_reply(&group, receiver).await? {
            Reply::Heartbeat(answer) => Ok(answer?),
            _ => Err(Error::WrongReply {
                expected: "a heartbeat",
            }),
        }
    }

    /// LeaveGroup, for several members.
    ///
    /// # Errors
    /// The same as in Kafka. Each member also has its own result.
    pub async fn leave(&self, request: LeaveRequest) -> Result<Vec<LeaveResult>, Error> {
        let group = request.group.as_str();
        let receiver = self
            .inner
            .groups
            .slot_of(group)?
            .begin(group, |shard, waiter, now| {
                shard.leave(&request, waiter, now)
            })?;
        match self.await_reply(group, receiver).await? {
            Reply::Leave(answer) => Ok(answer?),
            _ => Err(Error::WrongReply {
                expected: "a leave",
            }),
        }
    }

    /// OffsetCommit. Returns after the offsets are stored. The caller must check that the topics
    /// exist.
    ///
    /// # Errors
    /// The same as in Kafka. Requests before version 9 get ILLEGAL_GENERATION instead of
    /// `GroupIdNotFound`.
    pub async fn commit(
        &self,
        request: CommitRequest,
    ) -> Result<Vec<ByTopic<PartitionResult>>, Error> {
        reserved::check_group(&request.group)?;
        self.commit_unchecked(request).await
    }

    async fn commit_unchecked(
        &self,
        request: CommitRequest,
    ) -> Result<Vec<ByTopic<PartitionResult>>, Error> {
        let group = request.group.clone();
        let receiver = self
            .inner
            .groups
            .slot_of(&group)?
            .begin(&group, |shard, waiter, now| {
                shard.commit(request, waiter, now)
            })?;
        let answers = self.offsets_reply(&group, receiver).await?;
        let committed = answers
            .iter()
            .flat_map(|topic| &topic.partitions)
            .filter(|one| one.result.is_ok())
            .count();
        self.inner
            .commits
            .add(u64::try_from(committed).unwrap_or(0));
        Ok(answers)
    }

    /// OffsetFetch, for one group. Partitions without a committed offset have the offset -1. An
    /// unknown group has no committed offsets.
    ///
    /// # Errors
    /// The group is not served here now.
    pub fn fetch(&self, request: &FetchRequest) -> Result<Vec<ByTopic<FetchedOffset>>, Error> {
        Ok(self
            .inner
            .groups
            .slot_of(&request.group)?
            .query(&request.group, |shard, _| shard.fetch(request))??)
    }

    /// InitProducerId without a transactional id. Every request gets a new id with epoch 0, as in
    /// Kafka.
    ///
    /// # Errors
    /// `Controller` if no producer ids could be allocated.
    pub async fn init_producer_id(&self) -> Result<(ProducerId, ProducerEpoch), Error> {
        Ok((self.inner.producer_ids.next().await?, ProducerEpoch::FIRST))
    }

    /// Commits offsets of a group without members, for tasks of this node. Creates the topic if
    /// necessary and waits for the group to load.
    ///
    /// # Errors
    /// As [`Self::commit`], including the error of any partition.
    pub async fn commit_as_admin(
        &self,
        group: &str,
        topics: Vec<ByTopic<OffsetCommit>>,
    ) -> Result<(), Error> {
        self.inner.groups.wait_until_loaded(group).await?;
        let answers = self
            .commit_unchecked(CommitRequest::without_member(group, topics))
            .await?;
        answers
            .into_iter()
            .flat_map(|topic| topic.partitions)
            .try_for_each(|partition| partition.result)?;
        Ok(())
    }

    /// Fetches the committed offsets of a group for tasks of this node, for `topics` or for all
    /// topics. Creates the offsets topic if necessary and waits for the group to load.
    ///
    /// # Errors
    /// As [`Self::fetch`].
    pub async fn fetch_as_admin(
        &self,
        group: &str,
        topics: Option<Vec<ByTopic<i32>>>,
    ) -> Result<Vec<ByTopic<FetchedOffset>>, Error> {
        self.inner.groups.wait_until_loaded(group).await?;
        self.fetch(&FetchRequest {
            group: group.to_owned(),
            member: None,
            topics,
            require_stable: false,
        })
    }

    pub(crate) async fn offsets_reply(
        &self,
        group: &str,
        receiver: oneshot::Receiver<Reply>,
    ) -> Result<Vec<ByTopic<PartitionResult>>, Error> {
        match self.await_reply(group, receiver).await? {
            Reply::Offsets(answer) => Ok(answer?),
            _ => Err(Error::WrongReply {
                expected: "an offset commit",
            }),
        }
    }

    pub(crate) async fn await_reply(
        &self,
        group: &str,
        receiver: oneshot::Receiver<Reply>,
    ) -> Result<Reply, Error> {
        // The slot was unloaded while the request was waiting.
        receiver.await.map_err(|_| {
            millstream_group::Error::NotCoordinator {
                group: group.to_owned(),
            }
            .into()
        })
    }
}
