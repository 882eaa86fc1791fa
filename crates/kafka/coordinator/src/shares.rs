//! State of share partitions (KIP-932) in `__share_group_state`, for partition leaders and the
//! coordinators of share groups.

use crate::error::Error;
use crate::handle::Handle;
use crate::led_partitions::LedPartitions;
use crate::partitioner::java_string_hash;
use crate::port::CoordinatorLog;
use crate::remote::calls::{ChangeShare, ReadShare, ShareSummary};
use crate::remote::{ShareRequest, Stamp};
use millstream_group::Error as GroupError;
use millstream_group::share::{ShareKey, ShareState, StateReply, StateShard, Summary, WriteState};
use millstream_types::PartitionIndex;
use millstream_types::internal_topics::SHARE_STATE_TOPIC;
use std::sync::Arc;
use tokio::sync::oneshot;

impl Handle {
    /// Starts to lead partition `index` of `__share_group_state`. Its share partitions are
    /// available after `log` is loaded.
    pub fn share_elected(&self, index: PartitionIndex, log: Arc<dyn CoordinatorLog>) {
        self.inner.shares.elected(index, log);
    }

    /// Stops leading partition `index` of `__share_group_state`. Waiting requests get
    /// NOT_COORDINATOR.
    pub fn share_resigned(&self, index: PartitionIndex) {
        self.inner.shares.resigned(index);
    }

    /// Returns whether this node has taken over partition `index` of `__share_group_state`. This
    /// happens shortly after the metadata name it as the leader.
    #[must_use]
    pub fn share_coordinates(&self, index: PartitionIndex) -> bool {
        self.inner.shares.leads(index)
    }

    /// Partition of `__share_group_state` whose leader stores the state of `key` (FindCoordinator).
    /// Creates the topic if it does not exist.
    ///
    /// # Errors
    /// `Controller` if the topic could not be created.
    pub async fn share_partition_of(&self, key: &ShareKey) -> Result<PartitionIndex, Error> {
        self.inner.shares.partition_of(&key.to_string()).await
    }

    /// Like [`Self::read_share`], with the share coordinator on any node. Creates the topic if
    /// necessary, and waits for the coordinator.
    ///
    /// # Errors
    /// As [`Self::read_share`].
    pub async fn load_share(&self, key: &ShareKey, leader_epoch: i32) -> Result<ShareState, Error> {
        let request = |_| ReadShare {
            key: key.into(),
            leader_epoch,
        };
        let here = || self.read_share(key, leader_epoch);
        self.inner
            .shares
            .route(&key.to_string(), request, here)
            .await
    }

    /// Like [`Self::write_share`], with the share coordinator on any node.
    ///
    /// # Errors
    /// As [`Self::write_share`].
    pub async fn store_share(&self, key: &ShareKey, write: WriteState) -> Result<(), Error> {
        self.inner
            .shares
            .change(key, ShareRequest::Write(write))
            .await
    }

    /// Like [`Self::initialize_share`], with the share coordinator on any node.
    ///
    /// # Errors
    /// As [`Self::initialize_share`].
    pub async fn create_share(
        &self,
        key: &ShareKey,
        state_epoch: i32,
        start: i64,
    ) -> Result<(), Error> {
        let change = ShareRequest::Initialize { state_epoch, start };
        self.inner.shares.change(key, change).await
    }

    /// Like [`Self::delete_share`], with the share coordinator on any node.
    ///
    /// # Errors
    /// As [`Self::delete_share`].
    pub async fn remove_share(&self, key: &ShareKey) -> Result<(), Error> {
        self.inner.shares.change(key, ShareRequest::Delete).await
    }

    /// Like [`Self::share_summary`], with the share coordinator on any node.
    ///
    /// # Errors
    /// No coordinator has served the state in time.
    pub async fn find_share_summary(&self, key: &ShareKey) -> Result<Summary, Error> {
        let request = |_| ShareSummary(key.into());
        let here = || async { self.share_summary(key) };
        self.inner
            .shares
            .route(&key.to_string(), request, here)
            .await
    }

    /// InitializeShareGroupState, for one share partition: resets its state to start at `start`, or
    /// -1 if the start is not decided yet. Returns after the state is stored.
    ///
    /// # Errors
    /// `FencedStateEpoch`, or an error that the state is not served here.
    pub async fn initialize_share(
        &self,
        key: &ShareKey,
        state_epoch: i32,
        start: i64,
    ) -> Result<(), Error> {
        let change = ShareRequest::Initialize { state_epoch, start };
        self.inner.shares.change_here(key, change).await
    }

    /// ReadShareGroupState, for one share partition. Fences leaders with an epoch below
    /// `leader_epoch`; -1 fences none.
    ///
    /// # Errors
    /// `NoShareState`, `FencedShareLeader`, or an error that the state is not served here.
    pub async fn read_share(&self, key: &ShareKey, leader_epoch: i32) -> Result<ShareState, Error> {
        let name = key.to_string();
        let slot = self.inner.shares.slot_of(&name)?;
        let receiver = slot.begin(&name, |shard, waiter, now| {
            shard.read(key, leader_epoch, waiter, now)
        })?;
        match await_reply(key, receiver).await? {
            StateReply::Read(read) => Ok(*read?),
            StateReply::Stored(_) => Err(Error::WrongReply {
                expected: "a share partition's state",
            }),
        }
    }

    /// WriteShareGroupState, for one share partition. Returns after the state is stored.
    ///
    /// # Errors
    /// `NoShareState`, `FencedShareLeader`, `FencedStateEpoch`, or an error that the state is not
    /// served here.
    pub async fn write_share(&self, key: &ShareKey, write: &WriteState) -> Result<(), Error> {
        let change = ShareRequest::Write(write.clone());
        self.inner.shares.change_here(key, change).await
    }

    /// DeleteShareGroupState, for one share partition. Succeeds if there is no state. Returns after
    /// the deletion is stored.
    ///
    /// # Errors
    /// The state is not served here.
    pub async fn delete_share(&self, key: &ShareKey) -> Result<(), Error> {
        let change = ShareRequest::Delete;
        self.inner.shares.change_here(key, change).await
    }

    /// ReadShareGroupStateSummary, for one share partition. The summary has no start offset if
    /// there is no state.
    ///
    /// # Errors
    /// The state is not served here.
    pub fn share_summary(&self, key: &ShareKey) -> Result<Summary, Error> {
        let name = key.to_string();
        self.inner
            .shares
            .slot_of(&name)?
            .query(&name, |shard, _| shard.summary(key))
    }

    /// Changes state for another node. A late copy of a change would undo newer ones.
    pub(crate) async fn serve_share_change(
        &self,
        stamp: Stamp,
        key: &ShareKey,
        change: ShareRequest,
    ) -> Result<(), Error> {
        let remote = &self.inner.remote;
        let name = key.to_string();
        let index = self.inner.shares.slot_of(&name)?.index();
        let receiver = remote.unless_overtaken(stamp, java_string_hash(&name).into(), || {
            if !remote.leads(SHARE_STATE_TOPIC, index, stamp.leader_epoch) {
                return Err(remote.not_served("the call is for another leader epoch"));
            }
            self.inner.shares.begin_change(key, change)
        })??;
        await_stored(key, receiver).await
    }
}

impl LedPartitions<StateShard> {
    /// Changes the state of a share partition at its coordinator, on any node.
    pub(crate) async fn change(&self, key: &ShareKey, change: ShareRequest) -> Result<(), Error> {
        let request = |stamp| ChangeShare(stamp, key.into(), change.clone());
        let here = || self.change_here(key, change.clone());
        self.route(&key.to_string(), request, here).await
    }

    async fn change_here(&self, key: &ShareKey, change: ShareRequest) -> Result<(), Error> {
        await_stored(key, self.begin_change(key, change)?).await
    }

    fn begin_change(
        &self,
        key: &ShareKey,
        change: ShareRequest,
    ) -> Result<oneshot::Receiver<StateReply>, Error> {
        let name = key.to_string();
        let slot = self.slot_of(&name)?;
        slot.begin(&name, |shard, waiter, now| match change {
            ShareRequest::Initialize { state_epoch, start } => {
                shard.initialize(key, (state_epoch, start), waiter, now)
            }
            ShareRequest::Write(write) => shard.write(key, write, waiter, now),
            ShareRequest::Delete => shard.delete(key, waiter, now),
        })
    }
}

async fn await_stored(
    key: &ShareKey,
    receiver: oneshot::Receiver<StateReply>,
) -> Result<(), Error> {
    match await_reply(key, receiver).await? {
        StateReply::Stored(stored) => Ok(stored?),
        StateReply::Read(_) => Err(Error::WrongReply {
            expected: "a stored share partition",
        }),
    }
}

async fn await_reply(
    key: &ShareKey,
    receiver: oneshot::Receiver<StateReply>,
) -> Result<StateReply, Error> {
    // The slot was unloaded while the request was waiting.
    receiver.await.map_err(|_| {
        let group = key.group.to_string();
        GroupError::NotCoordinator { group }.into()
    })
}
