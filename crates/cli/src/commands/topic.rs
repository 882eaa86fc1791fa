//! `millstream topic`: topics and their records.

mod consume;
mod produce;
mod record;
mod sender;
mod template;

use crate::args::Node;
use crate::error::Error;
use crate::http::{Client, rows, segment};
use crate::output::{Format, print, say};
use clap::{Args, Subcommand};
use reqwest::Method;
use serde_json::{Map, Value, json};

/// Topics: create, list, describe, alter, delete, produce, consume.
#[derive(Args)]
pub struct Topic {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create a topic.
    Create(Create),
    /// List the topics.
    List {
        /// Include internal topics.
        #[arg(long)]
        internal: bool,
    },
    /// Show one topic: its partitions, sizes and options.
    Describe {
        /// The topic.
        name: String,
    },
    /// Change options, or add partitions.
    Alter(Alter),
    /// Delete a topic and all its records.
    Delete {
        /// The topic.
        name: String,
    },
    Produce(produce::Produce),
    Consume(consume::Consume),
}

#[derive(Args)]
struct Create {
    /// The topic.
    name: String,
    /// The number of partitions [default: the broker's num.partitions].
    #[arg(long, short)]
    partitions: Option<i32>,
    /// A topic option, such as retention.ms=3600000. Can be repeated.
    #[arg(long = "config", short, value_name = "NAME=VALUE")]
    configs: Vec<String>,
}

#[derive(Args)]
struct Alter {
    /// The topic.
    name: String,
    /// Set a topic option. Can be repeated.
    #[arg(long = "config", short, value_name = "NAME=VALUE")]
    configs: Vec<String>,
    /// Reset a topic option to its default. Can be repeated.
    #[arg(long, value_name = "NAME")]
    unset: Vec<String>,
    /// The new number of partitions; it can only grow.
    #[arg(long, short)]
    partitions: Option<i32>,
}

/// Runs the command.
pub async fn run(command: Topic) -> Result<(), Error> {
    let (node, client) = (&command.node, Client::new(&command.node.http));
    match command.verb {
        Verb::Create(create) => {
            let configs = pairs(&create.configs)?;
            let body = json!({"name": create.name, "partitions": create.partitions, "configs": configs});
            let answer = client.call(Method::POST, "/v1/topics", &body).await?;
            say(node.output, &format!("{}: created with {} partitions", create.name, answer["partitions"]), &answer)
        }
        Verb::List { internal } => {
            let mut topics = rows(client.get("/v1/topics").await?);
            topics.retain(|topic| internal || topic["internal"] != json!(true));
            print(node.output, &["name", "partitions", "records", "bytes", "cleanup_policy", "cold", "id"], &topics)
        }
        Verb::Describe { name } => describe(node, &client.get(&format!("/v1/topics/{}", segment(&name))).await?),
        Verb::Alter(alter) => {
            let mut configs = pairs(&alter.configs)?;
            configs.extend(alter.unset.iter().map(|name| (name.clone(), Value::Null)));
            let body = json!({"configs": configs, "partitions": alter.partitions});
            let answer = client.call(Method::PATCH, &format!("/v1/topics/{}", segment(&alter.name)), &body).await?;
            say(node.output, &format!("{}: altered", alter.name), &answer)
        }
        Verb::Delete { name } => {
            let answer = client.delete(&format!("/v1/topics/{}", segment(&name))).await?;
            say(node.output, &format!("{name}: deleted"), &answer)
        }
        Verb::Produce(produce) => produce::run(node, &client, &produce).await,
        Verb::Consume(consume) => consume::run(node, &client, &consume).await,
    }
}

/// Parses `NAME=VALUE` options into a JSON object.
fn pairs(configs: &[String]) -> Result<Map<String, Value>, Error> {
    configs
        .iter()
        .map(|text| match text.split_once('=') {
            Some((name, value)) => Ok((name.trim().to_owned(), json!(value))),
            None => Err(Error::Usage(format!(
                "{text:?} is not an option: expected NAME=VALUE, for example retention.ms=3600000"
            ))),
        })
        .collect()
}

fn describe(node: &Node, topic: &Value) -> Result<(), Error> {
    if node.output == Format::Table {
        println!(
            "{}  id {}  {} partitions",
            topic["name"].as_str().unwrap_or(""),
            topic["id"].as_str().unwrap_or(""),
            topic["partitions"]
        );
        for (name, value) in topic["configs"].as_object().into_iter().flatten() {
            println!("  {name} = {}", value.as_str().unwrap_or(""));
        }
        let partitions = topic["partition_details"].as_array().map_or(&[][..], Vec::as_slice);
        let columns =
            ["partition", "leader", "leader_epoch", "replicas", "isr", "elr", "log_start", "high_watermark", "bytes"];
        print(node.output, &columns, partitions)?;
        for partition in partitions {
            if let Some(problem) = partition["problem"].as_str() {
                println!("partition {}: {problem}", partition["partition"]);
            }
        }
        return Ok(());
    }
    print(node.output, &["name", "partitions", "id"], std::slice::from_ref(topic))
}
