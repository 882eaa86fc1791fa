//! A count by window behind the [`Pipeline`], in which no row may be late or count twice. The two
//! partitions of the orders are its origins, and each has one row for each event time.
//!
//! The rows of an idle origin may be late. So either no origin becomes idle and the producers drift
//! apart, or origins become idle soon and the producers wait for each other after each row.

use super::pipeline::Pipeline;
use super::{Workload, function};
use crate::node::simulation::cluster::Cluster;
use crate::node::simulation::functions::WINDOW;
use crate::node::simulation::kafka::Consumer;
use crate::node::simulation::world::{self, pick};
use async_trait::async_trait;
use futures::future::join_all;
use serde_json::{Value, json};
use std::time::Duration;

const COUNTS: &str = "counts";
const IDLE_SECONDS: u64 = 3;
/// Time for which a producer waits for a lost node. It includes a round of the count.
const STALL: Duration = Duration::from_secs(IDLE_SECONDS + 2);

pub struct Windows {
    pipeline: Pipeline,
    counts: Consumer,
    has_idle_origins: bool,
}

impl Windows {
    pub async fn new(cluster: &'static Cluster, has_idle_origins: bool) -> Self {
        // With one partition, the rule mixes the origins.
        cluster
            .create_topic("matches", pick(&[1, 2]), json!({}))
            .await;
        let idle_seconds = if has_idle_origins { IDLE_SECONDS } else { 3600 };
        let mut count = function(COUNTS, "matches");
        count["spec"]["state"] = json!({"time": "event"});
        count["spec"]["settings"] = json!({"stand_in": "count", "idle_seconds": idle_seconds});
        // The steps name the origins only in the records that they write after this.
        cluster.post("/v1/functions", count).await;
        Self {
            pipeline: Pipeline::new(cluster).await,
            counts: Consumer::new(cluster, COUNTS, 0),
            has_idle_origins,
        }
    }

    /// Lets both producers write up to `ahead` event times after the last one so far.
    async fn level(&mut self, ahead: i64) {
        let producers = &mut self.pipeline.producers;
        let end = producers[0].acknowledged.max(producers[1].acknowledged) + ahead;
        join_all(producers.iter_mut().map(async |producer| {
            while producer.acknowledged < end {
                producer.send(None).await;
            }
        }))
        .await;
    }

    async fn check_counts(&mut self) {
        let [one, other] = &self.pipeline.producers;
        let closed = (one.acknowledged.min(other.acknowledged) - 1) / WINDOW;
        self.counts.read(closed).await;
        let expected = (0..closed).map(|n| json!({"n": n, "rows": 2 * WINDOW, "late": 0}));
        assert_eq!(self.counts.values, Vec::from_iter(expected), "the windows");
    }
}

#[async_trait(?Send)]
impl Workload for Windows {
    async fn step(&mut self) {
        if self.has_idle_origins {
            self.level(1).await;
        } else {
            self.pipeline.step().await;
        }
    }

    async fn check(&mut self) {
        self.pipeline.check().await;
        self.check_counts().await;
    }

    /// One producer waits for the lost node for longer than the idle timeout, as real clients do,
    /// while the other goes on.
    async fn wait_for_lost_node(&mut self) {
        if !self.has_idle_origins {
            return;
        }
        world::count("stalled producer");
        self.step().await;
        let running = &mut self.pipeline.producers[pick(&[0, 1])];
        let end = world::elapsed() + STALL;
        while world::elapsed() < end {
            running.send(None).await;
            world::pause(800).await;
        }
        self.level(0).await;
        self.check_counts().await;
    }

    /// Closes the windows that have been open during the faults.
    async fn check_history(&mut self) {
        self.level(0).await;
        for _ in 0..WINDOW {
            self.level(1).await;
        }
        self.check_counts().await;
    }

    async fn check_restored(&mut self, restored: &'static Cluster) {
        self.pipeline.check_restored(restored).await;
        // The count is still paused, so it cannot take the shorter partition for idle.
        self.level(WINDOW).await;
        let path = format!("/v1/functions/{COUNTS}/resume");
        restored.post(&path, Value::Null).await;
        self.counts = Consumer::new(restored, COUNTS, 0);
        self.check_counts().await;
    }
}
