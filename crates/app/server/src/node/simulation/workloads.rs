//! Clients that know what the cluster owes them.

mod commands;
mod delay;
mod ledger;
mod lookups;
mod pipeline;
mod queue;
mod reprocess;
mod topics;
mod transactions;
mod windows;

use super::cluster::Cluster;
use super::world::one_in;
use async_trait::async_trait;
use serde_json::{Value, json};

/// A topic with tiered storage whose records expire, and that may lose some.
pub const NOISE: &str = "noise";

/// Events that enough seeds must have.
pub const EVENTS: [&str; 11] = [
    "commit",
    "abort",
    "cold read",
    "delayed record",
    "redelivery",
    "interrupted reset",
    "interrupted deletion",
    "interrupted reprocessing",
    "stalled producer",
    "unknown commit of a sink",
    "restore",
];

/// Each method waits for as long as it takes, and panics at a wrong answer.
#[async_trait(?Send)]
pub trait Workload {
    /// Does a little work.
    async fn step(&mut self);

    /// Waits for the results of all steps.
    async fn check(&mut self);

    /// Acts as a client with long timeouts, after the other nodes have taken over from a lost one.
    async fn wait_for_lost_node(&mut self) {}

    /// Checks that new readers get what the earlier ones got.
    async fn check_history(&mut self) {}

    /// Checks a cluster that was restored from a checkpoint after the first step.
    async fn check_restored(&mut self, _restored: &'static Cluster) {}
}

/// Creates the ledgers, and each other workload for which `is_drawn` returns true.
pub async fn create(
    cluster: &'static Cluster,
    is_drawn: impl Fn() -> bool,
) -> Vec<Box<dyn Workload>> {
    let mut all = ledger::create(cluster).await;
    if is_drawn() {
        all.push(Box::new(transactions::Transactions::new(cluster).await));
    }
    if is_drawn() {
        let has_idle_origins = is_drawn() || one_in(4);
        all.push(Box::new(
            windows::Windows::new(cluster, has_idle_origins).await,
        ));
    }
    if is_drawn() {
        all.push(Box::new(lookups::Lookups::new(cluster).await));
    }
    if is_drawn() {
        all.push(Box::new(pipeline::Source::new(cluster).await));
    }
    if is_drawn() {
        all.push(Box::new(delay::Delayed::new(cluster).await));
    }
    if is_drawn() {
        all.push(Box::new(queue::Queue::new(cluster).await));
    }
    if is_drawn() {
        all.push(Box::new(commands::Commands::new(cluster).await));
        all.push(Box::new(reprocess::Reprocess::new(cluster).await));
    }
    if is_drawn() {
        all.push(Box::new(topics::TopicChanges::new(cluster)));
    }
    all
}

/// Returns the deployment of a function that copies `input` to the topic of its own name.
fn function(name: &str, input: &str) -> Value {
    json!({"name": name, "spec": {"component": "0".repeat(64), "inputs": [input], "outputs": [name]}})
}

/// Like [`function`], for a rule.
fn rule(name: &str, input: &str) -> Value {
    json!({"name": name, "spec": {"input": {"topic": input}, "from": "earliest",
        "pattern": {"n": [{"exists": true}]}, "target": {"topic": name}}})
}
