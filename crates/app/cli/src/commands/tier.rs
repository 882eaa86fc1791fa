//! `millstream tier`: cold storage.

use crate::args::Node;
use crate::error::Error;
use crate::http::{Client, rows};
use crate::output::{counted, print, print_result};
use clap::{Args, Subcommand};
use reqwest::Method;
use serde_json::json;

const OFFLOAD_EXAMPLES: &str = r"Example:
  millstream tier offload orders --drop-local";

/// Cold storage: status, offload, recover.
#[derive(Args)]
pub struct Tier {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Show the local and the remote size of each partition.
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
        /// First give up the records that are neither local nor in the object store. Readers skip
        /// them from then on.
        #[arg(long)]
        accept_loss: bool,
    },
    /// Create a topic again from the object store, after the loss of its node. Deleting a topic
    /// also deletes it there.
    Recover {
        /// The name that the topic had.
        topic: String,
    },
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
                "bytes_cold",
                "segments_cold",
                "error",
            ];
            print(node.output, &columns, &partitions)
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
                "{topic}: {} segments copied, {} bytes; {} bytes dropped locally",
                answer["segments"], answer["bytes"], answer["dropped_bytes"]
            );
            if accept_loss {
                sentence = format!("{sentence}; {} offsets given up", answer["lost_offsets"]);
            }
            print_result(node.output, &sentence, &answer)
        }
        Verb::Recover { topic } => {
            let answer = client
                .call(Method::POST, "/v1/tier/recover", &json!({"topic": topic}))
                .await?;
            print_result(
                node.output,
                &format!(
                    "{topic}: recovered {}",
                    counted(&answer["partitions"], "partition")
                ),
                &answer,
            )
        }
    }
}
