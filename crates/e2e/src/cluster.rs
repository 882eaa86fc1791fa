//! A cluster of several nodes, each the real binary in its own process.

use crate::{Node, eventually};
use serde_json::Value;
use std::time::Duration;

/// Deadline for joins, elections and replication. Generous because the machine is shared.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Several nodes that form one cluster.
pub struct Cluster {
    pub nodes: Vec<Node>,
}

impl Cluster {
    /// Starts a node, lets `size - 1` others join it, and waits until all replicas are in sync.
    #[must_use]
    pub fn start(size: usize, settings: &[&str]) -> Self {
        let first = Node::start(settings);
        let mut cluster = Self { nodes: vec![first] };
        cluster.grow(size, settings);
        cluster
    }

    /// Lets nodes join until there are `size`, and waits until all replicas are in sync.
    pub fn grow(&mut self, size: usize, settings: &[&str]) {
        let join = format!("cluster.join={}", self.nodes[0].cluster);
        let data = self.nodes[0].data().display().to_string();
        let token = self.nodes[0].ok(&["cluster", "join-token", "--data-dir", &data]);
        let token = format!("cluster.join.token={}", token.trim());
        let settings: Vec<&str> = settings
            .iter()
            .copied()
            .chain([join.as_str(), token.as_str()])
            .collect();
        while self.nodes.len() < size {
            self.nodes.push(Node::start(&settings));
        }
        self.until_in_sync(size);
    }

    /// Addresses of all Kafka listeners, for clients.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        self.nodes
            .iter()
            .map(|node| node.kafka.as_str())
            .collect::<Vec<_>>()
            .join(",")
    }

    /// Waits until `size` nodes run, all their replicas are in sync, and the cluster can survive
    /// the loss of any one.
    pub fn until_in_sync(&self, size: usize) {
        eventually(&format!("{size} nodes are in sync"), TIMEOUT, || {
            let rows = status(
                self.nodes
                    .iter()
                    .find_map(|node| node.run_if_alive(&["cluster", "status", "-o", "json"]))?,
            );
            let is_fine = |row: &Value| {
                row["fenced"] == false && row["out_of_sync"] == 0 && row["at_risk"] == ""
            };
            (rows.iter().filter(|row| is_fine(row)).count() == size).then_some(())
        });
    }

    /// Returns the rows of `cluster status` on the node `observer`, in the order of joining.
    #[must_use]
    pub fn status(&self, observer: usize) -> Vec<Value> {
        status(self.nodes[observer].ok(&["cluster", "status", "-o", "json"]))
    }

    /// Returns the index of the node with the most deployments, and then the most leaders.
    #[must_use]
    pub fn busiest(&self) -> usize {
        let rows = self.status(0);
        let work =
            |index: &usize| ["deployments", "leaders"].map(|name| rows[*index][name].as_u64());
        (0..rows.len())
            .max_by_key(work)
            .expect("a cluster has nodes")
    }

    /// Waits until all other nodes know that the node with this index is fenced.
    pub fn until_fenced(&self, index: usize) {
        for observer in (0..self.nodes.len()).filter(|observer| *observer != index) {
            eventually("the other nodes take over", TIMEOUT, || {
                (self.status(observer)[index]["fenced"] == true).then_some(())
            });
        }
    }
}

fn status(output: String) -> Vec<Value> {
    output
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON lines"))
        .collect()
}
