//! Port of the coordinators and share partitions to the other nodes.

use super::cluster_address;
use async_trait::async_trait;
use bytes::Bytes;
use millstream_coordinator::group::deployment_of;
use millstream_coordinator::{Leader, Nodes};
use millstream_metadata::DeploymentKey;
use millstream_metadata::owners::shards;
use millstream_peer::Client;
use millstream_quorum::Handle as Quorum;
use millstream_types::{BrokerEpoch, BrokerId, PartitionIndex};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;

pub struct CoordinatorNodes {
    quorum: Quorum,
    client: Client,
    /// Each call number has its own connections, so that markers never queue behind records or
    /// behind requests that wait for markers.
    clients: Mutex<BTreeMap<u16, Client>>,
}

impl CoordinatorNodes {
    pub fn new(quorum: &Quorum, client: &Client) -> Self {
        Self {
            quorum: quorum.clone(),
            client: client.clone(),
            clients: Mutex::default(),
        }
    }

    fn client(&self, api: u16) -> Client {
        let mut clients = self.clients.lock();
        let client = clients.entry(api).or_insert_with(|| self.client.separate());
        client.clone()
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

    async fn call(
        &self,
        node: BrokerId,
        api: u16,
        body: Bytes,
        limit: Duration,
    ) -> Result<Bytes, String> {
        let address = cluster_address(&self.quorum.image(), node)
            .ok_or_else(|| format!("node {node} has not registered a cluster listener"))?;
        Ok(self.client(api).call(&address, api, body, limit).await?)
    }
}
