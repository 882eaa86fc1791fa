//! `millstream quota`: quotas of Kafka clients.

use crate::args::Node;
use clap::{Args, Subcommand};
use millstream_command::Error;
use millstream_command::http::{Client, rows};
use millstream_command::output::{print, print_result};
use reqwest::Method;
use serde_json::{Value, json};

const QUOTAS: [&str; 5] = [
    "producer_byte_rate",
    "consumer_byte_rate",
    "request_percentage",
    "controller_mutation_rate",
    "connection_creation_rate",
];

/// Quotas of Kafka clients: set, list, delete.
#[derive(Args)]
pub struct Quota {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Set a quota.
    #[command(
        after_help = "Example:\n  millstream quota set producer_byte_rate 1048576 --user billing"
    )]
    Set {
        /// The name of the quota.
        #[arg(value_parser = QUOTAS)]
        quota: String,
        /// The limit per second, or the percentage.
        limit: serde_json::Number,
        #[command(flatten)]
        entity: Entity,
    },
    /// List the quotas. A name of null stands for the default.
    List,
    /// Remove a quota.
    Delete {
        /// The name of the quota.
        #[arg(value_parser = QUOTAS)]
        quota: String,
        #[command(flatten)]
        entity: Entity,
    },
}

#[derive(Args)]
#[group(required = true)]
struct Entity {
    /// A user, or * for the default of all users.
    #[arg(long)]
    user: Option<String>,
    /// A client id, or * for the default of all client ids.
    #[arg(long)]
    client_id: Option<String>,
    /// An IP address, or * for the default of all addresses.
    #[arg(long)]
    ip: Option<String>,
}

/// Runs the command.
pub async fn run(command: Quota) -> Result<(), Error> {
    let output = command.node.output;
    let client = Client::new(&command.node.http);
    let (quota, limit, entity, done) = match command.verb {
        Verb::List => {
            return print(
                output,
                &["entity", "limits"],
                &rows(client.get("/v1/quotas").await?),
            );
        }
        Verb::Set {
            quota,
            limit,
            entity,
        } => (quota, Some(limit), entity, "set"),
        Verb::Delete { quota, entity } => (quota, None, entity, "deleted"),
    };
    let parts = [
        ("user", entity.user),
        ("client-id", entity.client_id),
        ("ip", entity.ip),
    ]
    .into_iter();
    let entity: Value = parts
        .filter_map(|(kind, name)| name.map(|name| (kind, (name != "*").then_some(name))))
        .collect();
    let change = json!({"entity": entity, "limits": {&quota: limit}});
    client.call(Method::PATCH, "/v1/quotas", &change).await?;
    print_result(output, &format!("{quota}: {done}"), &change)
}
