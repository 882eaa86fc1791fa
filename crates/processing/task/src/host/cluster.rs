//! A host as one of several: it runs the deployments that its node owns, and asks the other hosts
//! about theirs.

use super::{Host, Inner};
use crate::stateful::{MissingRows, changelog};
use crate::status::StatusBoard;
use crate::{
    Deployment, DeploymentKey, DeploymentStatus, Error, Owner, OwnerRequest, Owners, ShardCounts,
    State,
};
use futures::future::join_all;
use millstream_runtime::Publish;
use millstream_types::{BrokerId, ErrorKind};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Owner of all deployments of a host without a cluster.
const SOLE_OWNER: Owner = Owner {
    node: BrokerId::NONE,
    epoch: 0,
};

impl Host {
    /// Makes the host run only the deployments that its node owns. Call it before [`Self::start`].
    pub fn set_owners(&self, owners: Arc<dyn Owners>) {
        self.inner.owners.get_or_init(|| owners);
        self.inner.owners_changed.publish(());
    }

    /// Starts and stops deployments after their owners or the node's membership have changed.
    pub fn check_owners(&self) {
        self.inner.owners_changed.publish(());
        self.inner.reconcile_needed.notify_one();
    }

    /// Returns the status of every deployment from its owner, sorted by key.
    pub async fn cluster_status(&self) -> Vec<DeploymentStatus> {
        self.ask_owners(self.keys(), false).await
    }

    /// Returns the status of a deployment from its owner.
    pub async fn cluster_status_of(&self, key: &DeploymentKey) -> Option<DeploymentStatus> {
        self.ask_owners(vec![key.clone()], false).await.pop()
    }

    /// Returns the rows that the topic of a view lacks. While its owner does not answer or restores
    /// the state, `status` does not tell, and the last checkpoint is read.
    ///
    /// # Errors
    /// Errors of the log.
    pub async fn missing_rows(&self, status: &DeploymentStatus) -> Result<MissingRows, Error> {
        if status.recomputing {
            return Ok(MissingRows::default());
        }
        if status.query.is_none() && !status.partial {
            return changelog::missing_rows(self.inner.context.topics.as_ref(), &status.key).await;
        }
        Ok(MissingRows {
            is_partial: status.partial,
            names_id: None,
            failed: status.query.as_ref().map_or(0, |query| query.failed_rows),
        })
    }

    /// Returns [`Self::cluster_status`] with lags that are counted now, for display.
    pub async fn counted_status(&self) -> Vec<DeploymentStatus> {
        self.counted_status_of(self.keys()).await
    }

    /// Like [`Self::counted_status`] for those of some deployments that exist.
    pub async fn counted_status_of(&self, keys: Vec<DeploymentKey>) -> Vec<DeploymentStatus> {
        self.ask_owners(keys, true).await
    }

    /// Answers the request of another host.
    ///
    /// # Errors
    /// As for [`Self::delete`].
    pub async fn answer(&self, request: OwnerRequest) -> Result<Vec<DeploymentStatus>, Error> {
        match request {
            OwnerRequest::Status { keys, counts_lag } => {
                let own = keys.iter().filter_map(|key| self.deployment_status(key));
                let mut all = Vec::with_capacity(keys.len());
                all.extend(own);
                if counts_lag {
                    self.count_lags(&mut all).await;
                }
                Ok(all)
            }
            OwnerRequest::CommitTable { key, id } => {
                Ok(Vec::from_iter(self.answer_commit(&key, id)))
            }
            OwnerRequest::Barrier { key, id, is_urgent } => {
                Ok(Vec::from_iter(self.answer_barrier(&key, id, is_urgent)))
            }
            OwnerRequest::Finish { key } => self.finish_here(&key).await.map(|()| Vec::new()),
            OwnerRequest::Replay { key, step } => {
                let changed = Box::pin(self.replay_here(&key, step)).await;
                changed.map(|()| Vec::new())
            }
            OwnerRequest::Purge { key } => self.purge_here(&key).await.map(|()| Vec::new()),
            OwnerRequest::Delete { key, is_forced } => {
                self.remove(&key, is_forced).await.map(|()| Vec::new())
            }
        }
    }

    /// Returns whether a deployment of this node can move for balance: it runs without errors, has
    /// no state to restore, and uses nothing of this machine.
    #[must_use]
    pub fn is_movable(&self, shard: &DeploymentKey, deployment: &Deployment) -> bool {
        self.status_of(shard, deployment)
            .is_some_and(|status| status.state == State::Running && status.state_bytes.is_none())
            && !self.is_local(deployment)
    }

    /// Lets the tasks of a deployment commit and stop, and then runs `release`, which gives it to
    /// another node. The tasks start again if this node is still the owner afterwards.
    pub async fn hand_over(&self, key: &DeploymentKey, release: impl Future<Output = ()>) {
        let Some(entry) = self.inner.entries.lock().get(key).cloned() else {
            return;
        };
        let mut slot = entry.slot.lock().await;
        self.inner.stop_locked(&mut slot).await;
        release.await;
        self.check_owners();
    }

    pub(super) fn is_local(&self, deployment: &Deployment) -> bool {
        let kind = self.kind(deployment.key.kind);
        kind.is_ok_and(|kind| kind.is_local(deployment))
    }

    /// Has a node answer a request. That may be this node.
    pub(super) async fn ask(
        &self,
        node: BrokerId,
        request: OwnerRequest,
    ) -> Result<Vec<DeploymentStatus>, Error> {
        match self.inner.owners.get() {
            Some(owners) if owners.node() != node => owners.call(node, request).await,
            _ => self.answer(request).await,
        }
    }

    pub(super) async fn ask_owners(
        &self,
        keys: Vec<DeploymentKey>,
        counts_lag: bool,
    ) -> Vec<DeploymentStatus> {
        let mut by_node: BTreeMap<BrokerId, Vec<DeploymentKey>> = BTreeMap::new();
        for key in keys.into_iter().flat_map(|key| self.inner.shards_of(&key)) {
            by_node
                .entry(self.inner.node_of(&key))
                .or_default()
                .push(key);
        }
        let calls = by_node
            .into_iter()
            .map(|(node, owned)| self.ask_owner(node, owned, counts_lag));
        let mut answers = join_all(calls).await.into_iter();
        let mut all = answers.next().unwrap_or_default();
        all.extend(answers.flatten());
        let mut all = DeploymentStatus::merge_shards(all);
        if counts_lag {
            self.count_lags_of_stopped_shards(&mut all).await;
        }
        all
    }

    /// Returns one status for each deployment. If the node does not answer, that is their error.
    async fn ask_owner(
        &self,
        node: BrokerId,
        owned: Vec<DeploymentKey>,
        counts_lag: bool,
    ) -> Vec<DeploymentStatus> {
        let keys = owned.clone();
        let answer = self
            .ask(node, OwnerRequest::Status { keys, counts_lag })
            .await;
        let failure = answer.as_ref().err().cloned();
        let mut all = answer.unwrap_or_default();
        let unknown = |deployment: &Deployment| {
            let board = StatusBoard::new(deployment, State::Starting, Arc::default());
            if let Some(error) = &failure {
                board.error(
                    State::Retrying,
                    error,
                    self.inner.context.runtime.clock.now(),
                );
            }
            deployment.show_pending(board.status())
        };
        let mut missing: BTreeSet<_> = owned.into_iter().collect();
        all.retain(|status| missing.remove(&status.key));
        all.extend(missing.into_iter().filter_map(|key| {
            let status = self.inner.with_stored(&key, unknown)?;
            Some(DeploymentStatus { key, ..status })
        }));
        for status in &mut all {
            status.node = node;
        }
        all
    }
}

impl Inner {
    pub(super) fn shard_counts(&self, key: &DeploymentKey) -> ShardCounts {
        let counts = self.owners.get().map(|owners| owners.shards(key));
        counts.unwrap_or(ShardCounts {
            active: 1,
            known: 1,
        })
    }

    /// Returns the keys of the shards of a deployment, beginning with its own.
    pub(super) fn shards_of(&self, key: &DeploymentKey) -> Vec<DeploymentKey> {
        (0..self.shard_counts(key).active)
            .map(|index| key.shard(index))
            .collect()
    }

    /// Returns the owner of a deployment if it is this node.
    pub(super) fn ownership(&self, key: &DeploymentKey) -> Option<Owner> {
        match self.owners.get() {
            Some(owners) => owners
                .owner(key)
                .filter(|owner| owner.node == owners.node()),
            None => Some(SOLE_OWNER),
        }
    }

    /// Returns the node that answers for a deployment: its owner, or this node if it has none.
    pub(super) fn node_of(&self, key: &DeploymentKey) -> BrokerId {
        self.owners.get().map_or(SOLE_OWNER.node, |owners| {
            owners.owner(key).map_or(owners.node(), |owner| owner.node)
        })
    }

    pub(super) fn check_membership(&self) -> Result<(), Error> {
        self.owners
            .get()
            .map_or(Ok(()), |owners| owners.check_membership())
    }
}

/// Returns the error of an operation that only the owner can perform.
pub(super) fn moved(key: &DeploymentKey) -> Error {
    let kind = key.kind.as_str();
    let message = format!("{kind} {:?} is moving to another node: try again", key.name);
    Error::new(ErrorKind::Unavailable, message)
}
