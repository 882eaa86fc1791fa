//! A cluster of several nodes, each the real binary in its own process.

use crate::{Node, binary, eventually, run_program};
use millstream_testing::own_address;
use serde_json::Value;
use std::process::Command;
use std::time::Duration;

/// Deadline for joins, elections and replication. Generous because the machine is shared.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Several nodes that form one cluster.
pub struct Cluster {
    pub nodes: Vec<Node>,
}

impl Cluster {
    /// Starts nodes as the guide and the Helm chart do: all at once, with a token that was made
    /// beforehand and the same list of addresses. Waits until all replicas are in sync. The nodes
    /// are in the order of their ids.
    #[must_use]
    pub fn start(size: usize, settings: &[&str]) -> Self {
        let addresses = Vec::from_iter((0..size).map(|_| own_address().to_string()));
        let join = format!("cluster.join={}", addresses.join(","));
        let token = join_token();
        let start = |address: &String| {
            let listener = format!("cluster.listener={address}");
            let own = [listener.as_str(), join.as_str(), token.as_str()];
            Node::start(&[settings, &own[..]].concat())
        };
        let nodes = std::thread::scope(|scope| {
            let mut starting = Vec::new();
            for address in &addresses {
                starting.push(scope.spawn(move || start(address)));
            }
            let started = starting.into_iter().map(|node| node.join().unwrap());
            started.collect()
        });
        let mut cluster = Self { nodes };
        cluster.nodes.sort_by_key(node_id);
        if size > 1 {
            cluster.until_in_sync(size);
        }
        cluster
    }

    /// Kills the nodes of [`Cluster::start`], deletes their data folders, and starts them with the
    /// same options and ports.
    pub fn lose_disks(&mut self) {
        self.nodes.iter_mut().for_each(Node::kill);
        std::thread::scope(|scope| {
            for node in &mut self.nodes {
                std::fs::remove_dir_all(node.data()).expect("the node has a data folder");
                scope.spawn(move || node.restart());
            }
        });
        self.nodes.sort_by_key(node_id);
        self.until_in_sync(self.nodes.len());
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
                    .map(|node| node.status("json"))
                    .find(|rows| !rows.is_empty())?,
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
        status(self.nodes[observer].status("json"))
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

/// Returns the setting with the token of a cluster that does not exist yet.
#[must_use]
pub fn join_token() -> String {
    let mut command = Command::new(binary());
    let token = run_program(command.args(["cluster", "join-token", "--new"]), "");
    format!("cluster.join.token={}", token.trim())
}

fn node_id(node: &Node) -> i32 {
    let file = node.data().join("meta.properties");
    let text = std::fs::read_to_string(file).expect("a started node has an identity");
    let id = text.lines().find_map(|line| line.strip_prefix("node.id="));
    id.and_then(|id| id.parse().ok()).expect("it has a node id")
}

fn status(output: String) -> Vec<Value> {
    output
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON lines"))
        .collect()
}
