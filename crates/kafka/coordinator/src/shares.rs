//! State of share partitions (KIP-932) in `__share_group_state`, for partition leaders and the
//! coordinators of share groups.

use crate::error::Error;
use crate::handle::Handle;
use crate::port::CoordinatorLog;
use millstream_group::Error as GroupError;
use millstream_group::share::{
    ShareKey, ShareState, StateEffects, StateReply, StateShard, Summary, WriteState,
};
use millstream_types::{Now, PartitionIndex, Waiter};
use std::sync::Arc;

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

    /// Waits until this node serves the state of `key`. Internal callers use it before the methods
    /// below. Creates the topic if it does not exist.
    ///
    /// # Errors
    /// Reason why the state is not served here after the timeout.
    pub async fn wait_for_share(&self, key: &ShareKey) -> Result<(), Error> {
        self.inner.shares.wait_until_loaded(&key.to_string()).await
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
        self.store(key, |shard, waiter, now| {
            shard.initialize(key, (state_epoch, start), waiter, now)
        })
        .await
    }

    /// ReadShareGroupState, for one share partition. Fences leaders with an epoch below
    /// `leader_epoch`; -1 fences none.
    ///
    /// # Errors
    /// `NoShareState`, `FencedShareLeader`, or an error that the state is not served here.
    pub async fn read_share(&self, key: &ShareKey, leader_epoch: i32) -> Result<ShareState, Error> {
        match self
            .share_request(key, |shard, waiter, now| {
                shard.read(key, leader_epoch, waiter, now)
            })
            .await?
        {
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
        self.store(key, |shard, waiter, now| {
            shard.write(key, write.clone(), waiter, now)
        })
        .await
    }

    /// DeleteShareGroupState, for one share partition. Succeeds if there is no state. Returns after
    /// the deletion is stored.
    ///
    /// # Errors
    /// The state is not served here.
    pub async fn delete_share(&self, key: &ShareKey) -> Result<(), Error> {
        self.store(key, |shard, waiter, now| shard.delete(key, waiter, now))
            .await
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

    async fn store(
        &self,
        key: &ShareKey,
        decide: impl FnOnce(&mut StateShard, Waiter, Now) -> StateEffects,
    ) -> Result<(), Error> {
        match self.share_request(key, decide).await? {
            StateReply::Stored(stored) => Ok(stored?),
            StateReply::Read(_) => Err(Error::WrongReply {
                expected: "a stored share partition",
            }),
        }
    }

    async fn share_request(
        &self,
        key: &ShareKey,
        decide: impl FnOnce(&mut StateShard, Waiter, Now) -> StateEffects,
    ) -> Result<StateReply, Error> {
        let name = key.to_string();
        let receiver = self.inner.shares.slot_of(&name)?.begin(&name, decide)?;
        // The slot was unloaded while the request was waiting.
        receiver.await.map_err(|_| {
            GroupError::NotCoordinator {
                group: key.group.to_string(),
            }
            .into()
        })
    }
}
