//! `millstream acl`: Kafka's access control lists.

use crate::args::Node;
use clap::{ArgGroup, Args, Subcommand};
use millstream_command::Error;
use millstream_command::http::{Client, rows};
use millstream_command::output::print;
use reqwest::Method;
use serde_json::{Value, json};

const COLUMNS: [&str; 7] = [
    "principal",
    "permission",
    "operation",
    "resource_type",
    "pattern_type",
    "name",
    "host",
];
const OPERATIONS: [&str; 11] = [
    "all",
    "read",
    "write",
    "create",
    "delete",
    "alter",
    "describe",
    "describe-configs",
    "alter-configs",
    "cluster-action",
    "idempotent-write",
];

/// Resource types, each with the text before a team's name.
const TEAM_PREFIXES: [(&str, &str); 7] = [
    ("topic", ""),
    ("topic", "bus."),
    ("topic", "queue."),
    ("topic", "dlq."),
    ("group", ""),
    ("group", "millstream-queue-"),
    ("transactional-id", ""),
];

/// Access control lists: create, list, delete.
#[derive(Args)]
pub struct Acl {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create an ACL for each operation and resource. Once any role or ACL exists, the cluster
    /// refuses clients without a role or an ACL.
    #[command(
        after_help = "Example:\n  millstream acl create billing --operation read --topic orders --group billing"
    )]
    Create(Entries),
    /// List the ACLs.
    List,
    /// Delete the ACLs that `create` creates with the same options.
    Delete(Entries),
}

#[derive(Args)]
#[command(group(ArgGroup::new("resource").required(true).multiple(true)))]
struct Entries {
    /// The name of the user, or * for all clients.
    user: String,
    /// The operations, separated by commas [default with --team: all].
    #[arg(long, required_unless_present = "team", value_delimiter = ',', value_parser = OPERATIONS)]
    operation: Vec<String>,
    /// Everything whose name starts with NAME. or NAME-: topics, buses, queues, groups, views,
    /// functions, projects and all other kinds.
    #[arg(long, group = "resource", value_name = "NAME", value_parser = team_name)]
    team: Option<String>,
    /// A topic, or * for all. Can be repeated.
    #[arg(long, group = "resource")]
    topic: Vec<String>,
    /// A consumer group, or * for all. Can be repeated.
    #[arg(long, group = "resource")]
    group: Vec<String>,
    /// A transactional id, or * for all. Can be repeated.
    #[arg(long, group = "resource", value_name = "ID")]
    transactional_id: Vec<String>,
    /// The cluster.
    #[arg(long, group = "resource")]
    cluster: bool,
    /// Match every name that starts with a given one.
    #[arg(long)]
    prefixed: bool,
    /// Deny instead of allow. A denial overrides roles and other ACLs.
    #[arg(long)]
    deny: bool,
    /// The IP address of the client.
    #[arg(long, default_value = "*")]
    host: String,
}

impl Entries {
    fn to_json(&self) -> Value {
        let pattern = if self.prefixed { "prefixed" } else { "literal" };
        let named = [
            ("topic", &self.topic),
            ("group", &self.group),
            ("transactional-id", &self.transactional_id),
        ];
        let named = named
            .into_iter()
            .flat_map(|(kind, names)| names.iter().map(move |name| (kind, pattern, name.as_str())));
        let of_team = self.team.as_deref().map(team_prefixes).unwrap_or_default();
        let named = named.chain(
            of_team
                .iter()
                .map(|(kind, prefix)| (*kind, "prefixed", prefix.as_str())),
        );
        let mut operations = self.operation.clone();
        if operations.is_empty() {
            operations.push("all".to_owned());
        }
        let principal = format!(
            "User:{}",
            self.user.strip_prefix("User:").unwrap_or(&self.user)
        );
        let permission = if self.deny { "deny" } else { "allow" };
        let mut acls = Vec::new();
        for (kind, pattern, name) in named.chain(self.cluster.then_some((
            "cluster",
            "literal",
            "kafka-cluster",
        ))) {
            acls.extend(operations.iter().map(|operation| {
                json!({"principal": principal, "permission": permission, "operation": operation, "resource_type": kind,
                    "pattern_type": pattern, "name": name, "host": self.host})
            }));
        }
        Value::Array(acls)
    }
}

/// Runs the command.
pub async fn run(command: Acl) -> Result<(), Error> {
    let client = Client::new(&command.node.http);
    let acls = match command.verb {
        Verb::Create(entries) => {
            client
                .call(Method::POST, "/v1/acls", &entries.to_json())
                .await?
        }
        Verb::List => client.get("/v1/acls").await?,
        Verb::Delete(entries) => {
            client
                .call(Method::POST, "/v1/acls/delete", &entries.to_json())
                .await?
        }
    };
    print(command.node.output, &COLUMNS, &rows(acls))
}

fn team_prefixes(team: &str) -> Vec<(&'static str, String)> {
    let both = |(kind, start)| ['.', '-'].map(|end| (kind, format!("{start}{team}{end}")));
    TEAM_PREFIXES.into_iter().flat_map(both).collect()
}

/// Refuses the names whose prefixes would cover those of other teams or of the node.
fn team_name(name: &str) -> Result<String, String> {
    let is_word = name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name
            .chars()
            .all(|one| one.is_ascii_alphanumeric() || one == '_');
    if !is_word {
        return Err("expected a letter followed by letters, digits and _; with . or -, the prefixes of two teams could overlap".to_owned());
    }
    if [
        "bus",
        "queue",
        "dlq",
        "millstream",
        "rules",
        "default",
        "system",
        "public",
    ]
    .contains(&name)
    {
        return Err("the node uses this prefix itself: choose another name".to_owned());
    }
    Ok(name.to_owned())
}
