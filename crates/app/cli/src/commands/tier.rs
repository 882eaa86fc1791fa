//! `millstream tier`: tiered storage.

mod restore;

use crate::args::Node;
use clap::{Args, Subcommand};
use millstream_command::Error;
use millstream_command::http::{Client, rows};
use millstream_command::output::{Format, counted, print, print_result};
use reqwest::Method;
use serde_json::{Value, json};

const OFFLOAD_EXAMPLES: &str = r"Example:
  millstream tier offload orders --drop-local";
const RESTORE_EXAMPLES: &str = r"Examples:
  millstream tier restore --rehearsal
  millstream tier restore --yes
  millstream tier restore orders payments
  millstream tier restore --checkpoint 41 orders";

/// Tiered storage and backup: status, offload, backup, restore.
#[derive(Args)]
pub struct Tier {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Show the local and the remote size of each partition, and the age of the backup.
    Status {
        /// Only this topic.
        topic: Option<String>,
    },
    /// Close the topic's active segments and copy all segments to the object store now.
    #[command(after_help = OFFLOAD_EXAMPLES)]
    Offload {
        /// The topic; it needs remote.storage.enable=true.
        topic: String,
        /// Also delete the local copies of these segments.
        #[arg(long)]
        drop_local: bool,
        /// Before the upload, accept the loss of records that are neither on the disk nor in the
        /// object store. Readers skip them from then on. If the store has records that the log
        /// lacks, as after `cluster recover-quorum`, they are deleted from the store.
        #[arg(long)]
        accept_loss: bool,
    },
    /// Write a backup checkpoint to the object store now, or turn the backup on or off. A
    /// checkpoint is a state of the cluster that `tier restore` can return to.
    Backup {
        /// Start the backup. All nodes need the same tier.url.
        #[arg(long, conflicts_with = "end")]
        start: bool,
        /// End the backup, whatever tier.backup.enable says. Its checkpoints then expire.
        #[arg(long)]
        end: bool,
    },
    /// Start an empty cluster instead of restoring one. Empty nodes that find another cluster's
    /// data in the bucket accept no writes until this command or `tier restore` is run. That data
    /// stays as it is, so this cluster needs its own prefix in tier.url.
    NewCluster,
    /// List what the object store has, and restore it. Run it again after an interruption.
    #[command(after_help = RESTORE_EXAMPLES)]
    Restore(restore::Restore),
}

/// Runs the command.
pub async fn run(command: Tier) -> Result<(), Error> {
    let node = &command.node;
    let client = Client::new(&command.node.http);
    match command.verb {
        Verb::Status { topic } => {
            let mut partitions = rows(client.get("/v1/tier").await?);
            partitions.retain(|row| topic.as_deref().is_none_or(|topic| row["topic"] == topic));
            let columns = [
                "topic",
                "partition",
                "log_start",
                "local_start",
                "high_watermark",
                "bytes_hot",
                "bytes_waiting",
                "bytes_cold",
                "segments_cold",
                "error",
            ];
            if node.output != Format::Table || !partitions.is_empty() {
                print(node.output, &columns, &partitions)?;
            }
            if node.output == Format::Table {
                let status = client.get("/v1/tier/backup").await?;
                print_result(node.output, &describe_backup(&status), &status)?;
            }
            Ok(())
        }
        Verb::Offload {
            topic,
            drop_local,
            accept_loss,
        } => {
            let request =
                json!({"topic": topic, "drop_local": drop_local, "accept_loss": accept_loss});
            let answer = client
                .call(Method::POST, "/v1/tier/offload", &request)
                .await?;
            let mut sentence = format!(
                "{topic}: {} copied, {} bytes; {} bytes dropped locally",
                counted(&answer["segments"], "segment"),
                answer["bytes"],
                answer["dropped_bytes"]
            );
            if accept_loss {
                sentence = format!("{sentence}; {} offsets given up", answer["lost_offsets"]);
            }
            if answer["lost_offsets"].as_u64() > Some(0) {
                sentence += ". A transaction whose outcome was lost with them counts as aborted";
            }
            print_result(node.output, &sentence, &answer)
        }
        Verb::Backup { start: true, .. } => post(&client, node.output, "backup/start").await,
        Verb::Backup { end: true, .. } => post(&client, node.output, "backup/end").await,
        Verb::Backup { .. } => post(&client, node.output, "backup").await,
        Verb::NewCluster => post(&client, node.output, "new-cluster").await,
        Verb::Restore(options) => restore::run(&client, node.output, options).await,
    }
}

/// Sends a command about the backup, and prints the status after it.
async fn post(client: &Client, output: Format, command: &str) -> Result<(), Error> {
    let path = format!("/v1/tier/{command}");
    let status = client.call(Method::POST, &path, &json!({})).await?;
    print_result(output, &describe_backup(&status), &status)?;
    match rows(status["old"].clone()).len() {
        old if old > 0 && command == "backup" => Err(Error::Node(format!(
            "the checkpoint has everything except {}; remove the cause or delete the topic, and run this command again",
            counted(old, "old topic")
        ))),
        _ => Ok(()),
    }
}

fn describe_backup(status: &Value) -> String {
    if let Some(problem) = status["problem"].as_str() {
        return match status["error"].as_str() {
            Some(error) => format!("backup: {problem}\nthe check of the bucket fails: {error}"),
            None => format!("backup: {problem}"),
        };
    }
    if status["rehearsal"] == true {
        return "backup: none; this cluster is a rehearsal, which only reads the bucket".to_owned();
    }
    let mut state = match status["age_seconds"].as_u64() {
        Some(age) => format!(
            "checkpoint {}; a restore would lose the changes of the last {}",
            status["checkpoint"],
            duration(age)
        ),
        None if status["enabled"] == true => {
            "no checkpoint of this cluster is known; the first one follows the first topic"
                .to_owned()
        }
        None => "off; a restore would bring back only offloaded segments and schemas".to_owned(),
    };
    for old in rows(status["old"].clone()) {
        let age = old["age_seconds"].as_u64().map(duration);
        let age = age.map_or("never saved".to_owned(), |age| format!("saved {age} ago"));
        let reason = old["reason"].as_str().unwrap_or_default();
        state = format!("{state}\ntopic {} is old ({age}): {reason}", old["topic"]);
    }
    match status["error"].as_str() {
        Some(error) => format!("backup: {state}\ncheckpoints fail: {error}"),
        None => format!("backup: {state}"),
    }
}

/// Formats seconds, rounded up.
fn duration(seconds: u64) -> String {
    match seconds {
        ..120 => counted(seconds, "second"),
        120..7200 => counted(seconds.div_ceil(60), "minute"),
        _ => counted(seconds.div_ceil(3600), "hour"),
    }
}
