//! The demo's nodes as separate processes, so that one can be killed.

use crate::commands::cluster::wait_until_safe;
use millstream_command::Error;
use millstream_command::http::{Client, rows};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::Instant;

/// Longest wait for another node to take over, or for all replicas to be in sync.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Interval at which the progress is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Nodes of one cluster. They are killed when the value is dropped.
pub struct Nodes(Vec<Process>);

/// A running node, with the addresses that it printed.
struct Process {
    child: Child,
    kafka: String,
    http: String,
    cluster: String,
    data: PathBuf,
}

impl Nodes {
    /// Starts `count` nodes, and waits until the cluster would survive the loss of any one.
    pub async fn start(count: usize, folder: &Path) -> Result<Self, Error> {
        let mut nodes = Self(Vec::new());
        for number in 1..=count {
            let join = nodes.0.first().map(|first| first.cluster.clone());
            nodes.0.push(Process::start(folder, number, join).await?);
        }
        wait_until_safe(&nodes.client(), count, WAIT_MAX).await?;
        Ok(nodes)
    }

    /// Returns a client of the last node, which the demo does not kill.
    pub fn client(&self) -> Client {
        Client::new(self.http())
    }

    pub fn http(&self) -> &str {
        self.0.last().map_or("", |node| &node.http)
    }

    /// Returns the addresses of all Kafka listeners.
    pub fn kafka(&self) -> String {
        self.0
            .iter()
            .map(|node| node.kafka.as_str())
            .collect::<Vec<_>>()
            .join(",")
    }

    /// Returns a client of each running node except the last one.
    pub fn other_clients(&self) -> Vec<Client> {
        self.0
            .iter()
            .rev()
            .skip(1)
            .map(|node| Client::new(&node.http))
            .collect()
    }

    /// Returns the data folders of the running nodes.
    pub fn folders(&self) -> Vec<PathBuf> {
        self.0.iter().map(|node| node.data.clone()).collect()
    }

    /// Kills the first node with SIGKILL, and waits until the others have taken over.
    pub async fn kill_first(&mut self) -> Result<(), Error> {
        let client = self.client();
        self.0.remove(0).child.kill().await?;
        let started_at = Instant::now();
        while started_at.elapsed() < WAIT_MAX {
            let nodes = rows(client.get("/v1/cluster").await?);
            if nodes.first().is_some_and(|node| node["fenced"] == true) {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(Error::Node(format!(
            "no node took over from node 1 within {WAIT_MAX:?}"
        )))
    }
}

impl Process {
    async fn start(folder: &Path, number: usize, join: Option<String>) -> Result<Self, Error> {
        let data = folder.join(format!("node{number}"));
        let mut command = Command::new(std::env::current_exe()?);
        command.args([
            "serve",
            "--kafka",
            "127.0.0.1:0",
            "--http",
            "127.0.0.1:0",
            "--postgres",
            "off",
        ]);
        command.args([
            "--set",
            "cluster.listener=127.0.0.1:0",
            "--log",
            "error,openraft=off",
        ]);
        command.arg("--data-dir").arg(&data);
        command
            .arg("--set")
            .arg(format!("tier.url={}", folder.join("bucket").display()));
        command.args(join.iter().flat_map(|address| ["--join", address]));
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .kill_on_drop(true);
        let mut child = command.spawn()?;
        let output = child
            .stdout
            .take()
            .ok_or_else(|| Error::Local("the node has no output".to_owned()))?;
        let mut lines = BufReader::new(output).lines();
        let mut kafka = String::new();
        let mut cluster = String::new();
        while let Some(line) = lines.next_line().await? {
            match line.split_once(' ') {
                Some(("kafka", address)) => address.clone_into(&mut kafka),
                Some(("cluster", address)) => address.clone_into(&mut cluster),
                Some(("http", address)) => {
                    return Ok(Self {
                        child,
                        kafka,
                        http: address.to_owned(),
                        cluster,
                        data,
                    });
                }
                _ => {}
            }
        }
        Err(Error::Local(format!("node {number} did not start")))
    }
}
