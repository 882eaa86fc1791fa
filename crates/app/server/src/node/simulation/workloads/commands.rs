//! A user who creates, resets and deletes deployments. A command that a fault interrupts must
//! happen wholly or not at all, even if the user does not repeat it.

use super::Workload;
use super::{function, rule};
use crate::node::simulation::cluster::Cluster;
use crate::node::simulation::kafka::{Consumer, Producer};
use crate::node::simulation::world::{self, Host, eventually, one_in};
use async_trait::async_trait;
use millstream_metadata::DeploymentKey;
use serde_json::{Value, json};

const INPUT: &str = "ticks";

pub struct Commands {
    cluster: &'static Cluster,
    producer: Producer,
    current: Option<Deployed>,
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
}

impl Commands {
    pub async fn new(cluster: &'static Cluster) -> Self {
        cluster.create_topic(INPUT, 1, json!({})).await;
        let producer = Producer::new(cluster, INPUT, 0).await;
        let mut commands = Self {
            cluster,
            producer,
            current: None,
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
        }
    }
}

impl Deployed {
    /// Sends one command, and does not repeat it.
    async fn command(&mut self, cluster: &Cluster) {
        let owner = cluster.image().owner(&self.key);
        let owner = owner.map_or(1, |owner| owner.node.0 as Host);
        self.may_be_deleted |= one_in(3);
        let (name, line, body) = if self.may_be_deleted {
            ("deletion", format!("DELETE {}", self.path), Value::Null)
        } else {
            (
                "reset",
                format!("POST {}/reset", self.path),
                json!({"to": "earliest"}),
            )
        };
        tracing::info!("COMMAND {line}");
        world::announce(name, owner);
        let outcome = cluster.request(&line, &body).await;
        tracing::info!("COMMAND {line}: {outcome:?}");
        if outcome.is_err() {
            world::count(&format!("interrupted {name}"));
        }
        if !self.may_be_deleted {
            self.passes_max += 1;
            self.passes_min += usize::from(outcome.is_ok());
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
            Some(current) => current.command(self.cluster).await,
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
