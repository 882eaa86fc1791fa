//! Storage of deployments in the metadata log.

use async_trait::async_trait;
use millstream_metadata::admission::Demand;
use millstream_metadata::deployments::{Delete, Put, has_tasks};
use millstream_metadata::owners::{self, Ownership};
use millstream_metadata::{
    AUTOMATIC, Batch, Command, DeploymentKey as StoredKey, DeploymentRecord, Image,
};
use millstream_quorum::Handle as Quorum;
use millstream_runtime::{Publish, Tasks};
use millstream_task::{Deployment, DeploymentKey, DeploymentStore, Error, Owner};
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::watch;

/// Deployments of the cluster.
pub struct QuorumDeployments {
    quorum: Quorum,
    /// The image that `current` was read from.
    image: Mutex<Arc<Image>>,
    current: watch::Sender<Vec<Deployment>>,
}

impl QuorumDeployments {
    /// Follows the metadata of `quorum` until `tasks` are stopped.
    pub fn follow(quorum: Quorum, tasks: &Tasks) -> Arc<Self> {
        let mut images = quorum.watch();
        let image = quorum.image();
        let this = Arc::new(Self {
            quorum,
            current: watch::Sender::new(stored_deployments(&image)),
            image: Mutex::new(image),
        });
        let following = this.clone();
        tasks.spawn_until_stopped("deployments follow the image", async move {
            while images.changed().await.is_ok() {
                following.refresh();
            }
        });
        this
    }

    /// Publishes the deployments of the current image, if they have changed.
    pub fn refresh(&self) {
        let mut known = self.image.lock();
        let image = self.quorum.image();
        let changed = known.deployments().changed_keys(image.deployments());
        if !changed.is_empty() {
            self.current.publish_with(|all| {
                for key in changed {
                    if let Some(old) = stored_deployment(&known, key)
                        && let Ok(at) = all.binary_search_by(|one| one.key.cmp(&old.key))
                    {
                        all.remove(at);
                    }
                    if let Some(new) = stored_deployment(&image, key) {
                        let at = all.partition_point(|one| one.key < new.key);
                        all.insert(at, new);
                    }
                }
            });
        }
        *known = image;
    }

    async fn ask<C: Command>(&self, command: C) -> Result<C::Answer, Error> {
        let answer = self.quorum.ask(command).await;
        self.refresh();
        answer.map_err(|error| Error::new(error.kind(), error.to_string()))
    }
}

pub fn stored_deployments(image: &Image) -> Vec<Deployment> {
    let keys = image.deployments().keys();
    let mut found: Vec<_> = keys
        .filter_map(|key| stored_deployment(image, key))
        .collect();
    found.sort_by(|a, b| a.key.cmp(&b.key));
    found
}

fn stored_deployment(image: &Image, key: &StoredKey) -> Option<Deployment> {
    let stored = image
        .deployments()
        .get(key)
        .filter(|_| has_tasks(&key.kind))?;
    let deployment = serde_json::from_value(stored.value.to_value());
    if let Err(error) = &deployment {
        tracing::error!(kind = key.kind, name = key.name, %error, "a stored deployment can't be read and does not run; deploy it again");
    }
    deployment.ok()
}

fn put_request(deployment: &Deployment) -> Put {
    Put(DeploymentRecord {
        kind: deployment.key.kind.as_str().to_owned(),
        name: deployment.key.name.clone(),
        generation: deployment.generation,
        value: deployment.to_stored().into(),
    })
}

fn delete_request(key: &DeploymentKey) -> Delete {
    Delete {
        kind: key.kind.as_str().to_owned(),
        name: key.name.clone(),
    }
}

#[async_trait]
impl DeploymentStore for QuorumDeployments {
    fn watch(&self) -> watch::Receiver<Vec<Deployment>> {
        self.current.subscribe()
    }

    async fn put(&self, deployment: Deployment) -> Result<(), Error> {
        self.ask(put_request(&deployment)).await
    }

    async fn replace_as(
        &self,
        owner: Owner,
        key: &DeploymentKey,
        next: Option<Deployment>,
    ) -> Result<(), Error> {
        let Owner { node, epoch } = owner;
        let Delete { kind, name } = delete_request(key);
        let message = format!("{kind} {name:?} has moved to another node: try again");
        let batch = Batch {
            sender: Some(Ownership {
                key: StoredKey { kind, name },
                owner: owners::Owner { node, epoch },
            }),
            requests: vec![match next {
                Some(next) => put_request(&next).into_request(),
                None => delete_request(key).into_request(),
            }],
        };
        if self.ask(batch).await? {
            Ok(())
        } else {
            Err(Error::new(ErrorKind::Unavailable, message))
        }
    }

    fn feature_level(&self) -> i16 {
        self.quorum.image().feature_level()
    }

    fn refresh(&self) {
        Self::refresh(self);
    }

    fn check_room(&self, subject: &str, bytes: u64, partitions: &[u32]) -> Result<(), Error> {
        let demand = Demand {
            deployment_bytes: bytes,
            partitions: partitions.iter().map(|count| (*count, AUTOMATIC)).collect(),
        };
        let checked = demand.check(&self.quorum.image(), subject);
        checked.map_err(|error| Error::new(error.kind(), error.to_string()))
    }

    fn check_deletable(&self, key: &DeploymentKey) -> Result<(), Error> {
        let decided = delete_request(key).decide(&self.quorum.image());
        decided
            .map(drop)
            .map_err(|error| Error::new(error.kind(), error.to_string()))
    }

    async fn delete(&self, key: &DeploymentKey) -> Result<(), Error> {
        self.ask(delete_request(key)).await
    }
}
