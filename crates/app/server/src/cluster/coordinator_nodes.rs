//! Port of the coordinators and share partitions to the other nodes.

use async_trait::async_trait;
use bytes::Bytes;
use millstream_coordinator::group::deployment_of;
use millstream_coordinator::{Leader, Nodes};
use millstream_metadata::DeploymentKey;
use millstream_metadata::owners::shards;
use millstream_peer::{Client, Error as CallError, Links, Request, Transport};
use millstream_quorum::Handle as Quorum;
use millstream_runtime::Runtime;
use millstream_types::{BrokerEpoch, BrokerId, PartitionIndex};
use std::sync::Arc;

pub struct CoordinatorNodes {
    quorum: Quorum,
    pub links: Arc<Links>,
}

impl CoordinatorNodes {
    /// Creates the port, and the links that all parts of this node share.
    pub fn new(quorum: &Quorum, client: &Client, runtime: &Runtime) -> Self {
        Self {
            quorum: quorum.clone(),
            links: Links::new(client, &runtime.tasks, Box::new(quorum.clone())),
        }
    }
}

#[async_trait]
impl Nodes for CoordinatorNodes {
    fn local(&self) -> BrokerId {
        self.quorum.node_id()
    }

    fn local_epoch(&self) -> BrokerEpoch {
        self.quorum.broker_epoch().unwrap_or(BrokerEpoch::NONE)
    }

    fn leader(&self, topic: &str, index: PartitionIndex) -> Option<Leader> {
        let image = self.quorum.image();
        let state = image.topic_named(topic)?.partition(index)?;
        Some(Leader {
            node: state.leader,
            epoch: state.leader_epoch,
        })
    }

    fn may_fence(&self, node: BrokerId, id: &str) -> bool {
        let owner = deployment_of(id).and_then(|(kind, name)| {
            // The id of a source's task ends with a slash and the task.
            let name = name.split('/').next()?.to_owned();
            let kind = kind.to_owned();
            let key = DeploymentKey { kind, name };
            let image = self.quorum.image();
            // The id of a retired shard belongs to the owner of its deployment.
            let owner = image
                .owner(&key)
                .filter(|owner| owner.node != BrokerId::NONE);
            owner.or_else(|| image.owner(&shards::deployment_of(&key)))
        });
        owner.is_none_or(|owner| owner.node == node)
    }

    async fn catch_up(&self) -> Result<(), String> {
        self.quorum.catch_up().await
    }
}

#[async_trait]
impl Transport for CoordinatorNodes {
    fn applied_index(&self) -> u64 {
        self.links.applied_index()
    }

    async fn send(&self, node: BrokerId, request: Request) -> Result<Bytes, CallError> {
        self.links.send(node, request).await
    }
}
