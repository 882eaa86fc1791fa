//! `millstream cluster`: the nodes of the cluster.

use crate::args::Node;
use clap::{Args, Subcommand};
use millstream_command::Error;
use millstream_command::http::{Client, rows};
use millstream_command::output::{Format, print, print_result};
use millstream_runtime::{RealDisk, Runtime};
use reqwest::Method;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Interval at which `--wait` polls the cluster status.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Interval at which `--wait` says what it waits for.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// Columns of the nodes in a table.
const COLUMNS: [&str; 13] = [
    "node",
    "address",
    "cluster_address",
    "answers",
    "controller",
    "voter",
    "fenced",
    "leaders",
    "deployments",
    "replicas",
    "out_of_sync",
    "safe_to_stop",
    "at_risk",
];
const MEMORY_COLUMNS: [&str; 9] = [
    "node",
    "limit",
    "base",
    "queries",
    "views",
    "functions",
    "caches",
    "available",
    "room_for_replicas",
];

/// The cluster: status, init, join-token, remove, mark-restored, accept-copy, accept-loss,
/// recover-quorum.
#[derive(Args)]
pub struct Cluster {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Show the nodes: their leaders and deployments, the controller, replicas that are not in
    /// sync, and whether each node is safe to stop now. Then show each node's memory by its use, the
    /// room for more, and the problems of the cluster.
    /// Without --wait, exits with 1 if one of them is critical.
    Status {
        /// Wait until this many nodes run with all replicas in sync, 3 by default. If NODES is 3 or
        /// more, also wait until any single one could die without a loss.
        #[arg(long, value_name = "NODES", num_args = 0..=1, default_missing_value = "3")]
        wait: Option<usize>,
        /// Fail if --wait takes longer than this.
        #[arg(
            long,
            value_name = "DURATION",
            default_value = "10m",
            requires = "wait"
        )]
        #[arg(value_parser = millstream_command::duration::seconds)]
        timeout: u64,
    },
    /// Let a node with an empty data folder form a new cluster, before its start or while it waits.
    /// This is needed once, if its cluster.listener is beyond localhost and it has no --join. Do
    /// not use it for a node that has lost its disk.
    Init {
        /// The first data folder of the node, on this machine.
        #[arg(value_name = "FOLDER")]
        folder: PathBuf,
    },
    /// Print the token with which nodes on other machines join:
    /// `millstream serve --join HOST:PORT --join-token TOKEN`. It is secret.
    JoinToken {
        /// Read the token from the data folder of a member instead of asking the node.
        #[arg(long, value_name = "FOLDER")]
        data_dir: Option<PathBuf>,
        /// Create the token of a new cluster, whose nodes all start with the same --join and
        /// --join-token.
        #[arg(long, conflicts_with = "data_dir")]
        new: bool,
    },
    /// Remove a node for good. A running node first gives its replicas, deployments and vote to the
    /// others, and then exits. That continues if this command is interrupted.
    Remove {
        /// The id of the node.
        #[arg(value_name = "NODE")]
        id: i32,
    },
    /// Declare that the data folder of a stopped node was restored from a snapshot of its disk or
    /// virtual machine. The node then neither votes nor serves until its cluster takes it back. A
    /// node notices copied files by itself.
    MarkRestored {
        /// The first data folder of the node, on this machine.
        #[arg(value_name = "FOLDER")]
        folder: PathBuf,
    },
    /// Declare that a copied data folder has the newest state of its node: it was moved, is the
    /// backup of a single node, or all nodes were restored. A node that waits on the folder
    /// continues. Accepting an old copy while its cluster has newer data can lose records.
    AcceptCopy {
        /// The first data folder of the node, on this machine.
        #[arg(value_name = "FOLDER")]
        folder: PathBuf,
    },
    /// Elect the running replica with the longest log for each partition that has no leader.
    /// Acknowledged records that this replica lacks are lost for good, so first start all nodes
    /// that can still run.
    AcceptLoss,
    /// Make a stopped node the only node of its cluster, after a majority of the voters is lost for
    /// good. Records that this node lacks are lost. Never start the other nodes on their old data
    /// folders afterwards.
    RecoverQuorum {
        /// The first data folder of the node, on this machine.
        #[arg(value_name = "FOLDER")]
        folder: PathBuf,
    },
}

/// Waits until at least `count` nodes run with all replicas in sync and, with three or more nodes,
/// until the cluster would survive the loss of any one. A node that does not answer yet may be
/// starting.
pub async fn wait_until_safe(
    client: &Client,
    count: usize,
    limit: Duration,
) -> Result<Vec<Value>, Error> {
    let is_in_sync = |node: &&Value| {
        node["answers"] != false && node["fenced"] == false && node["out_of_sync"] == 0
    };
    let is_safe = |nodes: &[Value]| count < 3 || nodes.iter().all(|node| node["at_risk"] == "");
    let is_complete =
        |nodes: &[Value]| nodes.iter().filter(is_in_sync).count() >= count && is_safe(nodes);
    let started = Instant::now();
    let mut reported = started;
    loop {
        let answer =
            tokio::time::timeout(REPORT_INTERVAL, client.get_retriable("/v1/cluster")).await;
        let silent = |_| Err(Error::Unavailable("the node does not answer".to_owned()));
        let reason = match answer.unwrap_or_else(silent).map(rows) {
            Ok(nodes) if is_complete(&nodes) => return Ok(nodes),
            Ok(nodes) => {
                let ready = nodes.iter().filter(is_in_sync).count();
                let all = nodes.len().max(count);
                format!(
                    "{ready} of {all} nodes run and are in sync{}",
                    most_urgent_risk(&nodes)
                )
            }
            Err(Error::Unavailable(reason)) => reason,
            Err(error) => return Err(error),
        };
        if started.elapsed() >= limit {
            return Err(Error::Unavailable(format!(
                "the cluster is not ready after {} s: {reason}",
                limit.as_secs()
            )));
        }
        if reported.elapsed() >= REPORT_INTERVAL {
            eprintln!("waiting: {reason}");
            reported = Instant::now();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Describes the most urgent risk: that of a fenced node, else that a node is down, else that of
/// the controller.
fn most_urgent_risk(nodes: &[Value]) -> String {
    let urgency = |node: &&Value| (node["fenced"] != true, node["controller"] != true);
    let node = nodes
        .iter()
        .filter(|node| node["at_risk"] != "")
        .min_by_key(urgency);
    let down = nodes
        .iter()
        .find(|node| node["answers"] == false && node["at_risk"] == "");
    match (node, down) {
        (node, Some(down)) if node.is_none_or(|node| node["fenced"] != true) => {
            format!("; node {} does not answer: start it", down["node"])
        }
        (Some(node), _) => format!(
            "; node {}: {}",
            node["node"],
            node["at_risk"].as_str().unwrap_or_default()
        ),
        (None, _) => String::new(),
    }
}

/// Runs the command.
pub async fn run(command: Cluster) -> Result<(), Error> {
    let node = &command.node;
    let client = Client::new(&command.node.http);
    match command.verb {
        Verb::Status { wait: None, .. } => print_status(node, &client).await,
        Verb::Status {
            wait: Some(count),
            timeout,
        } => print_when_safe(node, &client, count, Duration::from_secs(timeout)).await,
        Verb::JoinToken { new: true, .. } => {
            let token = millstream_server::new_token().map_err(Error::Local)?.text();
            print_result(node.output, &token, &json!({"token": token}))
        }
        Verb::JoinToken {
            data_dir: Some(folder),
            ..
        } => {
            let token = millstream_server::read_token(&folder)
                .map_err(Error::Local)?
                .text();
            print_result(node.output, &token, &json!({"token": token}))
        }
        Verb::JoinToken { data_dir: None, .. } => {
            let answer = client.get("/v1/cluster/join-token").await?;
            print_result(
                node.output,
                answer["token"].as_str().unwrap_or_default(),
                &answer,
            )
        }
        Verb::Init { folder } => {
            millstream_server::init_cluster(&RealDisk::new(), &folder)
                .await
                .map_err(Error::Local)?;
            print_folder_outcome(node, &folder, "its node may form a new cluster")
        }
        Verb::MarkRestored { folder } => {
            let marked = millstream_quorum::mark_restored(Arc::new(RealDisk::new()), &folder).await;
            marked.map_err(|error| Error::Local(error.to_string()))?;
            print_folder_outcome(node, &folder, "marked as a copy that may be old")
        }
        Verb::AcceptCopy { folder } => {
            let accepted = millstream_quorum::accept_copy(&RealDisk::new(), &folder).await;
            accepted.map_err(|error| Error::Local(error.to_string()))?;
            print_folder_outcome(node, &folder, "accepted for one start")
        }
        Verb::AcceptLoss => {
            let elected = rows(
                client
                    .call(Method::POST, "/v1/cluster/accept-loss", &json!({}))
                    .await?,
            );
            if elected.is_empty() {
                let text = "no offline partition has a running replica; nothing was changed";
                return print_result(node.output, text, &Value::Null);
            }
            print(node.output, &["topic", "partition", "leader"], &elected)
        }
        Verb::Remove { id } => remove(node, &client, id).await,
        Verb::RecoverQuorum { folder } => recover_quorum(node, &folder).await,
    }
}

/// Removes a node, and reports the progress until it has left.
async fn remove(node: &Node, client: &Client, id: i32) -> Result<(), Error> {
    client.delete(&format!("/v1/cluster/nodes/{id}")).await?;
    let mut reported: Option<Instant> = None;
    let mut is_empty = false;
    loop {
        let nodes = match client.get("/v1/cluster").await {
            // The removed node itself has answered so far, and has exited.
            Err(_) if is_empty => break,
            answer => rows(answer?),
        };
        let Some(row) = nodes.iter().find(|row| row["node"] == id) else {
            break;
        };
        is_empty = row["replicas"] == 0 && row["deployments"] == 0 && row["voter"] == false;
        if reported.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
            report_balancer(&nodes);
            reported = Some(Instant::now());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    print_result(
        node.output,
        &format!("node {id}: removed"),
        &json!({"node": id}),
    )
}

/// Says which nodes leave, and what the balancer does or waits for.
fn report_balancer(nodes: &[Value]) {
    for row in nodes {
        if row["leaving"] == true {
            let vote = if row["voter"] == true { "yes" } else { "no" };
            eprintln!(
                "node {} is leaving (replicas: {}, deployments: {}, voter: {vote})",
                row["node"], row["replicas"], row["deployments"]
            );
        }
        if let Some(activity) = row["balancer"].as_str().filter(|text| !text.is_empty()) {
            eprintln!("balancer: {activity}");
        }
    }
}

/// Waits for the nodes and prints them. Problems do not change the exit code, because scripts wait
/// here before they restore or repair.
async fn print_when_safe(
    node: &Node,
    client: &Client,
    count: usize,
    timeout: Duration,
) -> Result<(), Error> {
    print(
        node.output,
        &COLUMNS,
        &wait_until_safe(client, count, timeout).await?,
    )?;
    let problems = client.get("/v1/cluster/problems").await;
    let lines = describe_problems(&problems.map(rows).unwrap_or_default());
    if !lines.is_empty() {
        eprintln!("problems:{lines}");
    }
    Ok(())
}

fn describe_problems(problems: &[Value]) -> String {
    let mut lines = String::new();
    for problem in problems {
        let [severity, message, remedy] = ["severity", "message", "remedy"]
            .map(|name| problem[name].as_str().unwrap_or_default());
        lines.extend(["\n", severity, ": ", message, "\n  next: ", remedy]);
    }
    lines
}

/// Prints the nodes and the problems. Only a table for people has the moves of replicas, and has
/// the problems on standard output.
async fn print_status(node: &Node, client: &Client) -> Result<(), Error> {
    let (nodes, problems) = tokio::try_join!(
        client.get("/v1/cluster"),
        client.get("/v1/cluster/problems")
    )?;
    let nodes = rows(nodes);
    print(node.output, &COLUMNS, &nodes)?;
    let problems = rows(problems);
    let lines = describe_problems(&problems);
    if node.output == Format::Table {
        report_balancer(&nodes);
        print_memory(&nodes)?;
        print_moves(node, client).await?;
        super::reprocess::print_runs(client).await?;
        if !lines.is_empty() {
            print_result(node.output, &format!("\nProblems:{lines}"), &Value::Null)?;
        }
    } else if !lines.is_empty() {
        eprintln!("problems:{lines}");
    }
    match problems.iter().find(|one| one["severity"] == "critical") {
        Some(first) => Err(Error::Node(format!(
            "the cluster has a critical problem: {}",
            first["message"].as_str().unwrap_or_default()
        ))),
        None => Ok(()),
    }
}

fn print_memory(nodes: &[Value]) -> Result<(), Error> {
    let rows = Vec::from_iter(nodes.iter().map(|node| {
        let mut row = json!({"node": node["node"], "room_for_replicas": node["room"]["replicas"]});
        for (name, bytes) in node["memory_bytes"].as_object().into_iter().flatten() {
            row[name] = json!(bytes.as_u64().map(|bytes| bytes >> 20));
        }
        row
    }));
    print_result(Format::Table, "\nMemory in MiB:", &Value::Null)?;
    print(Format::Table, &MEMORY_COLUMNS, &rows)?;
    let room = nodes.first().map_or(&Value::Null, |node| &node["room"]);
    let (Some(views), Some(functions)) = (room["views"].as_u64(), room["functions"].as_u64())
    else {
        return Ok(());
    };
    let text = format!(
        "The cluster has room for {views} more views or streams, or {functions} more functions or connectors."
    );
    print_result(Format::Table, &text, &Value::Null)
}

async fn print_moves(node: &Node, client: &Client) -> Result<(), Error> {
    // The status of the nodes is useful even if the moves are not available.
    let moves = client
        .get("/v1/cluster/moves")
        .await
        .map(rows)
        .unwrap_or_default();
    if moves.is_empty() {
        return Ok(());
    }
    println!("\nMoving replicas:");
    let columns = [
        "topic",
        "partition",
        "adding",
        "removing",
        "percent",
        "bytes_left",
        "seconds_left",
        "state",
    ];
    print(node.output, &columns, &moves)
}

async fn recover_quorum(node: &Node, folder: &Path) -> Result<(), Error> {
    let recovery = millstream_quorum::recover_quorum(&Runtime::real(), folder).await;
    let recovery = recovery.map_err(|error| Error::Local(error.to_string()))?;
    let mut lines = vec![format!(
        "{}: its node is the only one now; start it, and then add nodes with empty data folders",
        folder.display()
    )];
    for (partitions, loss) in [
        (
            &recovery.incomplete_partitions,
            "were not in sync here, and may lack records",
        ),
        (
            &recovery.lost_partitions,
            "had no replica here, and start empty",
        ),
    ] {
        if !partitions.is_empty() {
            lines.push(format!(
                "these partitions {loss}: {}",
                partitions.join(", ")
            ));
        }
    }
    print_result(node.output, &lines.join("\n"), &json!(recovery))
}

fn print_folder_outcome(node: &Node, folder: &Path, outcome: &str) -> Result<(), Error> {
    let folder = folder.display().to_string();
    print_result(
        node.output,
        &format!("{folder}: {outcome}"),
        &json!({"folder": folder}),
    )
}
