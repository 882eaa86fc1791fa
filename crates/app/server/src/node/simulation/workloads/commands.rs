//! A user who creates, resets and deletes deployments. A command that a fault interrupts must
//! happen wholly or not at all, even if the user does not repeat it. It must happen once its owner
//! has stored it.

use super::Workload;
use super::{function, rule};
use crate::node::simulation::cluster::Cluster;
use crate::node::simulation::kafka::{Consumer, Producer};
use crate::node::simulation::world::{self, Host, eventually, one_in};
use async_trait::async_trait;
use millstream_metadata::DeploymentKey;
use serde_json::{Value, json};
use std::sync::atomic::Ordering::Relaxed;

const INPUT: &str = "ticks";
/// Number of commands whose owner restarts between their steps. Other faults seldom hit that time.
const RESTARTS: u32 = 2;

pub struct Commands {
    cluster: &'static Cluster,
    producer: Producer,
    current: Option<Deployed>,
    restarts_left: u32,
}

/// A deployment that copies the input. Its output has one *pass* over the input, and one more for
/// each reset.
struct Deployed {
    key: DeploymentKey,
    path: String,
    output: Consumer,
    passes_min: usize,
    passes_max: usize,
    may_be_deleted: bool,
    must_be_deleted: bool,
}

impl Commands {
    pub async fn new(cluster: &'static Cluster) -> Self {
        cluster.create_topic(INPUT, 1, json!({})).await;
        let producer = Producer::new(cluster, INPUT, 0).await;
        let mut commands = Self {
            cluster,
            producer,
            current: None,
            restarts_left: RESTARTS,
        };
        commands.step().await;
        commands
    }

    async fn create(&self) -> Deployed {
        // A new name keeps late commands away from the next deployment.
        let name = format!("copy-{}", self.producer.acknowledged);
        let mut counter = function(&name, INPUT);
        counter["spec"]["state"] = json!({});
        let (kind, body) = match world::below(4) {
            0 => ("rule", rule(&name, INPUT)),
            1 => ("function", function(&name, INPUT)),
            _ => ("function", counter),
        };
        tracing::info!("COMMAND create {body}");
        self.cluster.post(&format!("/v1/{kind}s"), body).await;
        Deployed {
            path: format!("/v1/{kind}s/{name}"),
            output: Consumer::new(self.cluster, &name, 0),
            key: DeploymentKey {
                kind: kind.to_owned(),
                name,
            },
            passes_min: 1,
            passes_max: 1,
            may_be_deleted: false,
            must_be_deleted: false,
        }
    }
}

impl Deployed {
    /// Sends one command, and does not repeat it.
    async fn command(&mut self, cluster: &'static Cluster, restarts_left: &mut u32) {
        let owner = cluster.image().owner(&self.key);
        let owner = owner.map_or(1, |owner| owner.node.0 as Host);
        self.may_be_deleted |= one_in(3);
        let (name, line, body) = if self.may_be_deleted {
            ("deletion", format!("DELETE {}", self.path), Value::Null)
        } else {
            (
                "reset",
                format!("POST {}/reset", self.path),
                json!({"to": "earliest", "accept_duplicates": true}),
            )
        };
        tracing::info!("COMMAND {line}");
        world::announce(name, owner);
        let mut is_stored = false;
        let watch = async {
            self.until_stored(cluster, owner).await;
            is_stored = true;
            if *restarts_left > 0 && cluster.takes_faults.load(Relaxed) {
                *restarts_left -= 1;
                tracing::warn!("FAULT Restart of node {owner}, amid the command");
                cluster.had_fault.store(true, Relaxed);
                cluster.kill(owner);
                cluster.run(owner);
            }
            std::future::pending().await
        };
        let outcome = tokio::select! {
            biased;
            outcome = cluster.request(&line, &body) => outcome,
            never = watch => never,
        };
        tracing::info!("COMMAND {line}: {outcome:?}");
        if outcome.is_err() {
            world::count(&format!("interrupted {name}"));
        }
        let must_happen = is_stored || outcome.is_ok();
        if self.may_be_deleted {
            self.must_be_deleted |= must_happen;
        } else {
            self.passes_max += 1;
            self.passes_min += usize::from(must_happen);
        }
    }

    /// Returns when the owner has stored the steps of the command.
    async fn until_stored(&self, cluster: &Cluster, owner: Host) {
        let key = json!({"kind": self.key.kind, "name": self.key.name});
        let key = serde_json::from_value(key).unwrap();
        let is_stored = || {
            let stored = cluster.server(owner).parts.as_ref()?.1.deployment(&key)?;
            // An earlier reset can arrive late.
            let is_this = stored.is_deleting() == self.may_be_deleted;
            Some(is_this && json!(stored.pending?)["steps"] != json!([]))
        };
        while is_stored() != Some(true) {
            world::pause(4).await;
        }
    }

    /// Checks the output. Returns whether the deployment exists, once it has copied `ticks` records
    /// or is gone.
    async fn settle(&mut self, cluster: &Cluster, ticks: i64) -> Result<bool, String> {
        let DeploymentKey { kind, name } = &self.key;
        let numbers = self.output.poll().await;
        let passes = Vec::from_iter(numbers.chunk_by(|one, next| one + 1 == *next));
        let is_right = passes.len() <= self.passes_max && passes.iter().all(|pass| pass[0] == 0);
        assert!(
            is_right,
            "{name} wrote {passes:?} after {} resets",
            self.passes_max - 1
        );
        for value in &self.output.values {
            assert!(
                value.get("seen").is_none_or(|seen| *seen == value["n"]),
                "{name} has a wrong state: {value}"
            );
        }
        let image = cluster.image();
        if self.may_be_deleted
            && image.topic_named(name).is_some()
            && image.deployment(kind, name).is_none()
        {
            return Ok(false);
        }
        if self.must_be_deleted {
            return Err(format!("{name} is not deleted"));
        }
        let is_done = passes.len() >= self.passes_min && numbers.last() == Some(&(ticks - 1));
        is_done
            .then_some(true)
            .ok_or(format!("{name} has written {passes:?} of {ticks}"))
    }
}

#[async_trait(?Send)]
impl Workload for Commands {
    async fn step(&mut self) {
        match &mut self.current {
            Some(current) => current.command(self.cluster, &mut self.restarts_left).await,
            None => self.current = Some(self.create().await),
        }
        self.producer.send(None).await;
        self.check().await;
    }

    async fn check(&mut self) {
        let Some(current) = &mut self.current else {
            return;
        };
        if !eventually(async || {
            current
                .settle(self.cluster, self.producer.acknowledged)
                .await
        })
        .await
        {
            self.cluster
                .delete(&format!("/v1/topics/{}", current.key.name))
                .await;
            self.current = None;
        }
    }
}
