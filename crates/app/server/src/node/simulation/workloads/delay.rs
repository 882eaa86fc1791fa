//! Delayed records, which must arrive once and not early.

use super::Workload;
use crate::node::simulation::cluster::Cluster;
use crate::node::simulation::kafka::{Consumer, Producer};
use crate::node::simulation::world::{self, Host};
use async_trait::async_trait;
use futures::future::join_all;
use millstream_events::Delay;
use serde_json::json;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const TOPIC: &str = "reminders";
/// Time in which the delay reads a record and commits.
const COUNTING: Duration = Duration::from_millis(250);

pub struct Delayed {
    cluster: &'static Cluster,
    producer: Producer,
    consumer: Consumer,
    /// Due time of each record.
    due_ms: Vec<i64>,
}

impl Delayed {
    pub async fn new(cluster: &'static Cluster) -> Self {
        cluster.create_topic(TOPIC, 1, json!({})).await;
        cluster
            .post("/v1/delays", json!({"name": TOPIC, "spec": {}}))
            .await;
        let mut workload = Self {
            cluster,
            producer: Producer::new(cluster, &Delay::topic(TOPIC), 0).await,
            consumer: Consumer::new(cluster, TOPIC, 0),
            due_ms: Vec::new(),
        };
        // The first record meets the start of the delay.
        workload.step().await;
        workload
    }

    /// The delay must count a record until it is due, or its deletion would drop that record. During
    /// a fault, a node can have an old count.
    async fn check_count(&self, host: Host, due_ms: i64) {
        let cluster = self.cluster;
        let must_count = || world::now().0 < due_ms && !cluster.had_fault.load(Relaxed);
        let end = world::elapsed() + COUNTING;
        while must_count() && world::elapsed() < end {
            let waiting = cluster.on_node(host, |router| async move {
                Delay::waiting(&router, TOPIC).await
            });
            let is_empty = waiting.await.is_some_and(|it| it.records == 0);
            assert!(!(is_empty && must_count()), "the delay counts no record");
            world::pause(3).await;
        }
    }
}

#[async_trait(?Send)]
impl Workload for Delayed {
    async fn step(&mut self) {
        let due_ms = world::now().0 + world::below(1_500) as i64;
        self.due_ms.push(due_ms);
        self.producer
            .send(Some((Delay::AT, &due_ms.to_string())))
            .await;
        world::count("delayed record");
        join_all(
            self.cluster
                .hosts()
                .map(|host| self.check_count(host, due_ms)),
        )
        .await;
        for n in self.consumer.poll().await {
            let is_due = self.due_ms[n as usize] <= world::now().0;
            assert!(
                is_due || self.cluster.had_wrong_clock.load(Relaxed),
                "delayed record {n} is early"
            );
        }
    }

    async fn check(&mut self) {
        let mut numbers = self.consumer.read(self.producer.acknowledged).await;
        numbers.sort_unstable();
        assert_eq!(
            numbers,
            Vec::from_iter(0..self.producer.acknowledged),
            "delayed records"
        );
    }
}
