//! A user who reprocesses a pipeline again and again while records arrive. Each topic must end with
//! one pass over the input, and the rule behind them must fire once for each record.

use super::{Workload, function, rule};
use crate::node::simulation::cluster::Cluster;
use crate::node::simulation::kafka::Producer;
use crate::node::simulation::world::{self, Host, eventually};
use async_trait::async_trait;
use serde_json::{Value, json};
use std::sync::atomic::Ordering::Relaxed;

const INPUT: &str = "readings";
/// A function with state, a function without state, and a rule, each with the topic of its name.
const STEPS: [&str; 3] = ["numbered", "forwarded", "fired"];
/// Number of runs in which a node restarts. Other faults seldom hit their short phases.
const RESTARTS: u32 = 1;

pub struct Reprocess {
    cluster: &'static Cluster,
    producer: Producer,
    restarts_left: u32,
    /// Cut of the topics before the last run that was accepted.
    old_cut: Option<u64>,
}

impl Reprocess {
    pub async fn new(cluster: &'static Cluster) -> Self {
        for topic in [INPUT, STEPS[0], STEPS[1], STEPS[2]] {
            cluster.create_topic(topic, 1, json!({})).await;
        }
        let mut counter = function(STEPS[0], INPUT);
        counter["spec"]["state"] = json!({});
        cluster.post("/v1/functions", counter).await;
        cluster
            .post("/v1/functions", function(STEPS[1], STEPS[0]))
            .await;
        cluster.post("/v1/rules", rule(STEPS[2], STEPS[1])).await;
        let mut workload = Self {
            cluster,
            producer: Producer::new(cluster, INPUT, 0).await,
            restarts_left: RESTARTS,
            old_cut: None,
        };
        workload.producer.send(None).await;
        workload.check().await;
        workload
    }

    /// Restarts any node, which can be the controller that advances the run.
    async fn interrupt(&mut self) {
        world::pause(400).await;
        if self.restarts_left > 0 && self.cluster.takes_faults.load(Relaxed) {
            self.restarts_left -= 1;
            let host: Host = self.cluster.ready_host();
            tracing::warn!("FAULT Restart of node {host}, amid the reprocessing");
            world::count("interrupted reprocessing");
            self.cluster.had_fault.store(true, Relaxed);
            self.cluster.kill(host);
            self.cluster.run(host);
        }
    }
}

#[async_trait(?Send)]
impl Workload for Reprocess {
    async fn step(&mut self) {
        let cut = cut(self.cluster);
        let body = json!({"name": STEPS[0], "accept_loss": ["function/numbered", "topic/numbered", "topic/forwarded"]});
        let outcome = self.cluster.request("POST /v1/reprocess", &body).await;
        tracing::info!("COMMAND reprocess: {outcome:?}");
        if outcome.is_ok() {
            self.old_cut = cut;
            self.interrupt().await;
        }
        self.producer.send(None).await;
        self.check().await;
    }

    async fn check(&mut self) {
        eventually(async || {
            if self.old_cut.is_some() && cut(self.cluster) <= self.old_cut {
                return Err("the run has made no cut".to_owned());
            }
            settled(self.cluster).await
        })
        .await;
    }

    async fn check_restored(&mut self, restored: &'static Cluster) {
        // A write of the run can come between the read and the write of a resume.
        eventually(async || {
            for (kind, name) in ["functions", "functions", "rules"].into_iter().zip(STEPS) {
                let line = format!("POST /v1/{kind}/{name}/resume");
                restored.request(&line, &Value::Null).await?;
            }
            settled(restored).await
        })
        .await;
    }
}

fn cut(cluster: &Cluster) -> Option<u64> {
    Some(cluster.image().topic_named(STEPS[0])?.beginning.cut)
}

/// Succeeds if no run is left, and each step has written one result for each input.
async fn settled(cluster: &Cluster) -> Result<(), String> {
    let before = cut(cluster);
    let runs = cluster.request("GET /v1/reprocess", &Value::Null).await?;
    if runs[0]["phase"]
        .as_str()
        .is_some_and(|phase| phase != "done")
    {
        return Err(runs.to_string());
    }
    let count = values(cluster, INPUT).await?.len();
    for topic in STEPS {
        let found = values(cluster, topic).await?;
        if cut(cluster) != before {
            return Err("a late request has begun a run".to_owned());
        }
        let is_right = |(at, value): (usize, &Value)| value["n"] == at && value["seen"] == at;
        assert!(
            found.iter().enumerate().all(is_right),
            "{topic} has {found:?}"
        );
        if found.len() != count {
            return Err(format!("{topic} has {} of {count} records", found.len()));
        }
    }
    Ok(())
}

async fn values(cluster: &Cluster, topic: &str) -> Result<Vec<Value>, String> {
    let line = format!("GET /v1/topics/{topic}/records?decode=json");
    let records = match cluster.request(&line, &Value::Null).await? {
        Value::String(lines) => lines.lines().map(serde_json::from_str).collect(),
        only => Ok(vec![only]),
    };
    let records: Vec<Value> = records.map_err(|error| error.to_string())?;
    let value = |record: &Value| record.get("value").cloned().ok_or(record.to_string());
    records.iter().map(value).collect()
}
