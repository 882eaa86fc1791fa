//! The stream `quotes` joins the topic `requests` with the table `prices`, and the sink `archive`
//! stores its results. Each request must find every change that was acknowledged before it, and
//! must reach the sink's target once.

use super::{Workload, function};
use crate::node::simulation::cluster::Cluster;
use crate::node::simulation::functions::{TARGET, Target};
use crate::node::simulation::kafka::{Consumer, Producer};
use crate::node::simulation::world::eventually;
use async_trait::async_trait;
use serde_json::{Value, json};

pub struct Lookups {
    prices: Producer,
    requests: Producer,
    quotes: Consumer,
    /// Oldest version of the table that each request may find.
    versions_min: Vec<i64>,
    /// A backup of the target that is older than each one of the cluster.
    backup: Target,
}

impl Lookups {
    pub async fn new(cluster: &'static Cluster) -> Self {
        for topic in ["prices", "requests", "quotes"] {
            cluster.create_topic(topic, 1, json!({})).await;
        }
        let mut join = function("quotes", "requests");
        join["spec"]["tables"] = json!(["prices"]);
        join["spec"]["settings"] = json!({"stand_in": "join"});
        cluster.post("/v1/functions", join).await;
        let mut sink = function("archive", "quotes");
        sink["spec"]["outputs"] = json!([]);
        cluster.post("/v1/functions", sink).await;
        let mut lookups = Self {
            prices: Producer::new(cluster, "prices", 0).await,
            requests: Producer::new(cluster, "requests", 0).await,
            quotes: Consumer::new(cluster, "quotes", 0),
            versions_min: Vec::new(),
            backup: Target::default(),
        };
        lookups.step().await;
        lookups.check().await;
        lookups.backup = TARGET.lock().clone();
        lookups
    }
}

#[async_trait(?Send)]
impl Workload for Lookups {
    async fn step(&mut self) {
        self.versions_min.push(self.prices.acknowledged);
        self.prices.send(None).await;
        self.requests.send(None).await;
    }

    async fn check(&mut self) {
        let count = self.requests.acknowledged;
        self.quotes.expect(count).await;
        for (quote, version_min) in self.quotes.values.iter().zip(&self.versions_min) {
            let version = quote["version"].as_i64().unwrap();
            assert!(version >= *version_min, "{quote} has an old price");
            assert_eq!(quote["changes"], version + 1, "the changes before {quote}");
        }
        let rows = eventually(async || {
            let rows = TARGET.lock().rows.clone();
            let missing = format!("the sink has {} of {count} rows", rows.len());
            (rows.len() as i64 >= count).then_some(rows).ok_or(missing)
        });
        assert_eq!(rows.await, Vec::from_iter(0..count), "the rows of the sink");
    }

    /// The target is restored too, so the sink must go back behind the offset of its group.
    async fn check_restored(&mut self, restored: &'static Cluster) {
        TARGET.lock().clone_from(&self.backup);
        self.prices = Producer::at_end(restored, "prices", 0).await;
        self.requests = Producer::at_end(restored, "requests", 0).await;
        self.quotes = Consumer::new(restored, "quotes", 0);
        self.versions_min
            .truncate(self.requests.acknowledged as usize);
        // The checkpoint can have a request without the price before it.
        for version in &mut self.versions_min {
            *version = (*version).min(self.prices.acknowledged - 1);
        }
        for name in ["quotes", "archive"] {
            let path = format!("/v1/functions/{name}/resume");
            restored.post(&path, Value::Null).await;
        }
        self.step().await;
        self.check().await;
    }
}
