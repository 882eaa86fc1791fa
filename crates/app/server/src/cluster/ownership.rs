//! Connects the task host to the owners in the metadata, and runs their moves.

use super::processing_calls::{AskOwner, DeleteDeployment, ProcessingCalls};
use async_trait::async_trait;
use millstream_metadata::owners::{self, Ownership, shards};
use millstream_metadata::{Decision, DeploymentKey as StoredKey, Image};
use millstream_router::Router;
use millstream_runtime::{Deadline, SAFETY_TICK};
use millstream_task::{
    Deployment, DeploymentKey, DeploymentStatus, Error, Host, Owner, OwnerRequest, Owners,
    ShardCounts, Topics,
};
use millstream_types::{BrokerId, ErrorKind};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Pause after a search for deployments without an owner, unless a node is fenced or returns. It
/// reads all deployments, so a series of deploys must not repeat it each time.
const CHECK_PAUSE: Duration = Duration::from_millis(250);
/// Pause before a node releases a deployment. It limits the rate of moves.
const BALANCE_INTERVAL: Duration = Duration::from_millis(500);

/// The owners of deployments according to the metadata of this node.
pub struct NodeOwners {
    pub router: Router,
    pub calls: Arc<ProcessingCalls>,
}

impl NodeOwners {
    /// Makes `host` run the deployments that this node owns.
    pub fn start(self, host: &Host) {
        let this = Arc::new(self);
        host.set_owners(this.clone());
        let host = host.clone();
        let tasks = this.router.runtime.tasks.clone();
        tasks.spawn_until_stopped("owners of deployments", async move {
            // A single node owns everything, and needs no timers.
            let mut images = this.router.quorum.watch();
            if images.wait_for(|image| is_cluster(image)).await.is_ok() {
                tokio::join!(
                    this.follow(&host),
                    this.replace_fenced(),
                    this.balance(&host)
                );
            }
        });
    }

    async fn follow(&self, host: &Host) {
        let quorum = &self.router.quorum;
        let mut changes = quorum.changes();
        let standing = quorum.watch_standing();
        let mut known = None;
        let mut is_member = false;
        loop {
            let image = quorum.image();
            // The host can have seen a loss of the majority that is already over.
            let standings = *standing.borrow();
            let membership = self.check_membership();
            let was_member = std::mem::replace(&mut is_member, membership.is_ok());
            if was_member && let Err(error) = &membership {
                tracing::info!("{error}");
            }
            let now = Some((image.owner_epoch(), is_member, standings));
            if std::mem::replace(&mut known, now) != now {
                host.check_owners();
            }
            changes.wait(Deadline::NONE).await;
        }
    }

    /// On the controller, gives the deployments of fenced nodes to others.
    async fn replace_fenced(&self) {
        let quorum = &self.router.quorum;
        let mut changes = quorum.changes();
        let mut images = quorum.watch();
        let alive =
            |image: &Image| Vec::from_iter(image.brokers().map(|node| (node.id, node.fenced)));
        loop {
            let image = quorum.image();
            let has_orphans = quorum.controller() == Some(self.node())
                && !owners::replace_fenced(&image).is_empty();
            if has_orphans {
                let replace = |image: &Image| Ok(Decision::new(owners::replace_fenced(image), ()));
                if let Err(error) = quorum.decide(replace).await {
                    tracing::debug!(%error, "the deployments of a fenced node have no new owners yet");
                }
            }
            let known = alive(&image);
            // The quorum keeps the sender alive.
            let _ = timeout(CHECK_PAUSE, images.wait_for(|now| alive(now) != known))
                .await
                .map(drop);
            if !has_orphans {
                changes.wait(Deadline::NONE).await;
            }
        }
    }

    /// Releases the deployments that other nodes should run, one at a time.
    async fn balance(&self, host: &Host) {
        let quorum = &self.router.quorum;
        let clock = &self.router.runtime.clock;
        let mut changes = quorum.changes();
        let mut changed_at = clock.elapsed();
        let mut deadline = Deadline::at_elapsed(changed_at);
        loop {
            if changes.wait(deadline).await {
                changed_at = clock.elapsed();
            }
            sleep(BALANCE_INTERVAL).await;
            let image = quorum.image();
            if !quorum.reaches_majority()
                || owners::next_release(&image, self.node(), |_| true).is_none()
            {
                deadline = Deadline::NONE;
                continue;
            }
            // A deployment becomes movable without an event, mostly soon after its start. One with
            // state never does, so the pauses grow.
            let pause = clock.elapsed().saturating_sub(changed_at) / 2;
            deadline = Deadline::at_elapsed(clock.elapsed() + pause.min(SAFETY_TICK));
            let all = host.deployments().into_iter();
            let all: BTreeMap<_, _> = all.map(|one| (stored_key(&one.key), one)).collect();
            let find = |shard: &StoredKey| {
                let one = all.get(&shards::deployment_of(shard))?;
                Some((
                    DeploymentKey {
                        kind: one.key.kind,
                        name: shard.name.clone(),
                    },
                    one,
                ))
            };
            let is_movable =
                |key: &StoredKey| find(key).is_some_and(|(key, one)| host.is_movable(&key, one));
            if let Some(release) = owners::next_release(&image, self.node(), is_movable)
                && let Some((key, _)) = find(&release.0.key)
            {
                let name = &key.name;
                let released = async {
                    match quorum.ask(release).await {
                        Ok(()) => tracing::info!(name, "a deployment moves to another node"),
                        Err(error) => {
                            tracing::warn!(name, %error, "a deployment could not move to another node")
                        }
                    }
                };
                host.hand_over(&key, released).await;
            }
        }
    }
}

#[async_trait]
impl Owners for NodeOwners {
    fn node(&self) -> BrokerId {
        self.router.quorum.node_id()
    }

    fn owner(&self, key: &DeploymentKey) -> Option<Owner> {
        let owners::Owner { node, epoch } = self.router.quorum.image().owner(&stored_key(key))?;
        Some(Owner { node, epoch })
    }

    fn is_replica(&self, partition: millstream_types::TopicPartition) -> bool {
        let image = self.router.quorum.image();
        let state = image.partition(partition);
        state.is_some_and(|state| state.replicas.contains(&self.node()))
    }

    fn shards(&self, key: &DeploymentKey) -> ShardCounts {
        let image = self.router.quorum.image();
        let key = stored_key(key);
        ShardCounts {
            active: shards::active(&image, &key).fold(1, |count, _| count + 1),
            known: shards::known(&image, &key).fold(1, |count, _| count + 1),
        }
    }

    async fn set_shards(
        &self,
        deployment: &Deployment,
        owner: Owner,
        count: u32,
    ) -> Result<(), Error> {
        let Owner { node, epoch } = owner;
        let request = shards::SetShards {
            sender: Ownership {
                key: stored_key(&deployment.key),
                owner: owners::Owner { node, epoch },
            },
            generation: deployment.generation,
            restarts: deployment.restarts,
            count,
        };
        let reason = match self.router.quorum.ask(request).await {
            Ok(true) => return Ok(()),
            Ok(false) => "it was changed or moved meanwhile".to_owned(),
            Err(error) => error.to_string(),
        };
        let name = &deployment.key.name;
        let message = format!("could not change the shards of {name:?}: {reason}; try again");
        Err(Error::new(ErrorKind::Unavailable, message))
    }

    fn check_membership(&self) -> Result<(), Error> {
        let quorum = &self.router.quorum;
        let image = quorum.image();
        let node = self.node();
        if !is_cluster(&image) || image.is_alive(node) && quorum.check_majority().is_ok() {
            return Ok(());
        }
        let message = format!(
            "node {node} has stopped its tasks, because it is fenced or reaches no majority; see `millstream cluster status`"
        );
        Err(Error::new(ErrorKind::Unavailable, message))
    }

    fn topics(&self, key: &DeploymentKey, Owner { node, epoch }: Owner) -> Arc<dyn Topics> {
        Arc::new(self.router.for_owner(Ownership {
            key: stored_key(key),
            owner: owners::Owner { node, epoch },
        }))
    }

    async fn catch_up(&self) {
        self.calls.catch_up().await;
    }

    async fn call(
        &self,
        node: BrokerId,
        request: OwnerRequest,
    ) -> Result<Vec<DeploymentStatus>, Error> {
        if matches!(
            request,
            OwnerRequest::Delete { .. }
                | OwnerRequest::Purge { .. }
                | OwnerRequest::Finish { .. }
                | OwnerRequest::Replay { .. }
        ) {
            return self.calls.call(node, &DeleteDeployment(request)).await;
        }
        self.calls.call(node, &AskOwner(request)).await
    }
}

/// Returns whether a second node has registered.
pub fn is_cluster(image: &Image) -> bool {
    image.brokers().nth(1).is_some()
}

pub(super) fn stored_key(key: &DeploymentKey) -> StoredKey {
    StoredKey {
        kind: key.kind.as_str().to_owned(),
        name: key.name.clone(),
    }
}
