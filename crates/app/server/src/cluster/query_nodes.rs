//! Connects the SQL engines of the nodes, for distributed queries.

use super::{Links, ProcessingCalls};
use async_trait::async_trait;
use millstream_peer::Channel;
use millstream_runtime::Tasks;
use millstream_sql::{Engine, NodeStream, Nodes};
use millstream_types::{BrokerId, TopicPartition};
use std::sync::Arc;

/// Lets `engine` use the other nodes, and serves their streams until `tasks` stop.
pub fn share_queries(
    engine: Arc<Engine>,
    calls: Arc<ProcessingCalls>,
    links: &Links,
    tasks: Tasks,
) {
    engine.use_nodes(calls);
    links.services.serve_sql(Box::new(move |stream| {
        let engine = engine.clone();
        tasks.spawn_until_stopped("part of a query", async move {
            engine.serve_node(Box::new(stream)).await;
        });
    }));
}

#[async_trait]
impl Nodes for ProcessingCalls {
    fn local(&self) -> BrokerId {
        self.quorum.node_id()
    }

    fn available(&self) -> Vec<BrokerId> {
        let image = self.quorum.image();
        if !image.is_spread() || !self.quorum.reaches_majority() {
            return Vec::new();
        }
        image
            .brokers()
            .map(|node| node.id)
            .filter(|id| image.takes_work(*id))
            .collect()
    }

    fn replicas(&self, partition: TopicPartition) -> Vec<BrokerId> {
        let image = self.quorum.image();
        let state = image
            .topic(partition.topic)
            .and_then(|topic| topic.partition(partition.partition));
        state.map(|state| state.isr.to_vec()).unwrap_or_default()
    }

    async fn connect(&self, node: BrokerId) -> Result<Box<dyn NodeStream>, String> {
        Ok(Box::new(self.links.open(node, Channel::Sql).await?))
    }

    async fn fenced(&self, node: BrokerId) {
        let mut images = self.quorum.watch();
        let _ = images
            .wait_for(|image| !image.is_alive(node))
            .await
            .map(drop);
    }

    async fn catch_up(&self) -> Result<(), String> {
        self.quorum.catch_up().await
    }
}
