//! Deployments that must write each output once.

use super::Workload;
use super::{function, rule};
use crate::node::simulation::cluster::Cluster;
use crate::node::simulation::kafka::{Consumer, Producer};
use crate::node::simulation::world::{self, eventually};
use async_trait::async_trait;
use serde_json::{Value, json};

const GENERATED: i64 = 20;

/// The topic `orders` goes through the function `copies`, and then through the rule `matches`.
pub struct Pipeline {
    cluster: &'static Cluster,
    pub producers: [Producer; 2],
}

impl Pipeline {
    pub async fn new(cluster: &'static Cluster) -> Self {
        cluster.create_topic("orders", 2, json!({})).await;
        cluster.create_topic("copies", 2, json!({})).await;
        let mut producers = [
            Producer::new(cluster, "orders", 0).await,
            Producer::new(cluster, "orders", 1).await,
        ];
        for producer in &mut producers {
            producer.send(None).await;
        }
        // The function names the origins of its records only if it knows all steps downstream.
        cluster.post("/v1/rules", rule("matches", "copies")).await;
        cluster
            .post("/v1/functions", function("copies", "orders"))
            .await;
        Self { cluster, producers }
    }
}

#[async_trait(?Send)]
impl Workload for Pipeline {
    async fn step(&mut self) {
        self.producers[world::pick(&[0, 1])].send(None).await;
    }

    async fn check(&mut self) {
        let orders = self.producers.iter().flat_map(|it| 0..it.acknowledged);
        expect_matches(self.cluster, orders.collect()).await;
    }

    async fn check_restored(&mut self, restored: &'static Cluster) {
        restored
            .post("/v1/functions/copies/resume", Value::Null)
            .await;
        restored.post("/v1/rules/matches/resume", Value::Null).await;
        // An output that is repeated after the restore comes before those of these records.
        for index in 0..2 {
            let mut producer = Producer::at_end(restored, "orders", index).await;
            producer.send(None).await;
            self.producers[index as usize] = producer;
        }
        self.cluster = restored;
        self.check().await;
    }
}

async fn expect_matches(cluster: &'static Cluster, mut orders: Vec<i64>) {
    let mut matches = eventually(async || {
        let image = cluster.image();
        let topic = image
            .topic_named("matches")
            .ok_or("the rule has no output")?;
        let mut matches = Vec::new();
        for (index, _) in topic.partitions() {
            matches.extend(Consumer::new(cluster, "matches", index.0).poll().await);
        }
        let missing = format!("{} of {} matches", matches.len(), orders.len());
        (matches.len() >= orders.len())
            .then_some(matches)
            .ok_or(missing)
    })
    .await;
    matches.sort_unstable();
    orders.sort_unstable();
    assert_eq!(matches, orders, "outputs of the pipeline");
}

/// The connector `generator`, which writes numbers during the faults.
pub struct Source(Consumer);

impl Source {
    pub async fn new(cluster: &'static Cluster) -> Self {
        let settings =
            json!({"fields": {"n": {"type": "sequence"}}, "count": GENERATED, "rate": 1.5});
        let connector = json!({"name": "lines", "type": "generator", "topics": ["lines"], "partitions": 1, "settings": settings});
        cluster.post("/v1/connectors", connector).await;
        Self(Consumer::new(cluster, "lines", 0))
    }
}

#[async_trait(?Send)]
impl Workload for Source {
    async fn step(&mut self) {
        self.0.poll().await;
    }

    async fn check(&mut self) {
        let read = self.0.values.len() as i64;
        self.0.read(GENERATED.min(read + 1)).await;
    }

    async fn check_history(&mut self) {
        self.0.expect(GENERATED).await;
    }

    async fn check_restored(&mut self, restored: &'static Cluster) {
        restored
            .post("/v1/connectors/lines/resume", Value::Null)
            .await;
        Consumer::new(restored, "lines", 0).expect(GENERATED).await;
    }
}
