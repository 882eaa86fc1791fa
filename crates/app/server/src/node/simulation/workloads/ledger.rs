//! Plain records, in half of the seeds with tiered storage.

use super::{NOISE, Workload};
use crate::node::simulation::cluster::Cluster;
use crate::node::simulation::kafka::{Client, Consumer, Producer, Role, record};
use crate::node::simulation::world::{self, one_in};
use async_trait::async_trait;
use kafka_protocol::messages::ProduceRequest;
use millstream_task::Topics;
use millstream_types::{PartitionIndex, TopicPartition};
use serde_json::json;

const TOPIC: &str = "ledger";
/// Each node leads one of them.
const PARTITIONS: i32 = 3;

pub async fn create(cluster: &'static Cluster) -> Vec<Box<dyn Workload>> {
    let local = json!({"segment.ms": "3000"});
    let mut tiered = local.clone();
    tiered["remote.storage.enable"] = "true".into();
    tiered["local.retention.ms"] = "5000".into();
    let configs = if one_in(2) { tiered.clone() } else { local };
    cluster.create_topic(TOPIC, PARTITIONS, configs).await;
    tiered["retention.ms"] = "10000".into();
    tiered["retention.bytes"] = "500".into();
    cluster.create_topic(NOISE, PARTITIONS, tiered).await;
    let leaders = (0..PARTITIONS).map(|index| Client::new(cluster, NOISE, Role::Leader(index)));
    let noise = Noise(leaders.collect());
    let mut all: Vec<Box<dyn Workload>> = vec![Box::new(noise)];
    let topic = cluster.image().topic_id(TOPIC).unwrap();
    for index in 0..PARTITIONS {
        all.push(Box::new(Ledger {
            cluster,
            id: TopicPartition::new(topic, PartitionIndex(index)),
            producer: Producer::new(cluster, TOPIC, index).await,
            consumer: Consumer::new(cluster, TOPIC, index),
        }));
    }
    all
}

/// One partition, which must have each acknowledged record once and in order.
struct Ledger {
    cluster: &'static Cluster,
    id: TopicPartition,
    producer: Producer,
    consumer: Consumer,
}

impl Ledger {
    /// Tasks and queries must see all acknowledged records, unless they ask a former leader.
    async fn check_bounds(&self) {
        let Self { cluster, id, .. } = *self;
        let Some(epoch) = cluster.image().partition(id).map(|it| it.leader_epoch) else {
            return;
        };
        let bounds = cluster.on_node(cluster.any_host(), |router| async move {
            router.bounds(id).await
        });
        if let Some(bounds) = bounds.await.filter(|it| it.leader_epoch >= epoch) {
            assert_eq!(
                bounds.high_watermark.0, self.producer.acknowledged,
                "the end of the ledger for tasks"
            );
        }
    }
}

#[async_trait(?Send)]
impl Workload for Ledger {
    async fn step(&mut self) {
        self.producer.send(None).await;
        tokio::task::yield_now().await;
        self.check_bounds().await;
        self.consumer.poll().await;
    }

    async fn check(&mut self) {
        self.consumer.expect(self.producer.acknowledged).await;
    }

    async fn check_history(&mut self) {
        let replica = self
            .cluster
            .core(1)
            .and_then(|it| it.partitions.get(self.id).ok());
        if replica.is_some_and(|it| it.bounds().local_start.0 > 0) {
            world::count("cold read");
        }
        self.consumer = Consumer::new(self.cluster, TOPIC, self.id.partition.0);
        self.check().await;
    }

    async fn check_restored(&mut self, restored: &'static Cluster) {
        let numbers = Consumer::new(restored, TOPIC, self.id.partition.0)
            .read(1)
            .await;
        assert!(self.consumer.numbers().starts_with(&numbers), "{numbers:?}");
    }
}

/// Writes with `acks=1`. A failover may lose them, but the replicas must agree on which.
struct Noise(Vec<Client>);

#[async_trait(?Send)]
impl Workload for Noise {
    async fn step(&mut self) {
        for leader in &mut self.0 {
            let request = ProduceRequest::default().with_acks(1);
            leader.produce(request, record(0, None)).await.unwrap();
        }
    }

    /// Goes on writing, because only this producer is served by a leader without a majority.
    async fn check(&mut self) {
        for _ in 0..4 {
            self.step().await;
        }
    }
}
