//! `millstream connection`: credentials for HTTP targets and sinks.

use crate::args::Node;
use crate::commands::documents::{self, NewName};
use crate::error::Error;
use crate::output::print_result;
use crate::prompt::secret;
use clap::{Args, Subcommand};
use serde_json::json;

const PATH: &str = "/v1/connections";
const COLUMNS: &[&str] = &["name", "type", "identity", "token_url"];
const CREATE_EXAMPLES: &str = r"Examples:
  millstream connection create billing --api-key x-api-key < key.txt
  millstream connection create crm --oauth https://example.com/token --client-id shop";

/// Credentials for HTTP targets and sinks: create, list, delete.
#[derive(Args)]
pub struct Connection {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create a connection. The password, key or client secret is read from standard input.
    #[command(after_help = CREATE_EXAMPLES)]
    Create(Create),
    #[command(flatten)]
    Shared(documents::Verb),
}

#[derive(Args)]
#[command(group = clap::ArgGroup::new("type").required(true))]
struct Create {
    #[command(flatten)]
    new: NewName,
    /// Use basic authentication as this user.
    #[arg(long, value_name = "USER", group = "type")]
    basic: Option<String>,
    /// Send an API key in this header.
    #[arg(long, value_name = "HEADER", group = "type")]
    api_key: Option<String>,
    /// Get bearer tokens from this endpoint, with OAuth client credentials.
    #[arg(long, value_name = "URL", group = "type", requires = "client_id")]
    oauth: Option<String>,
    /// The OAuth client.
    #[arg(long, conflicts_with_all = ["basic", "api_key"])]
    client_id: Option<String>,
    /// The scope of the OAuth tokens.
    #[arg(long, conflicts_with_all = ["basic", "api_key"])]
    scope: Option<String>,
}

/// Runs the command.
pub async fn run(command: Connection) -> Result<(), Error> {
    let node = &command.node;
    match command.verb {
        Verb::Create(options) => create(node, options).await,
        Verb::Shared(verb) => documents::run(node, PATH, COLUMNS, verb).await,
    }
}

async fn create(node: &Node, options: Create) -> Result<(), Error> {
    let authorization = if let Some(user) = options.basic {
        json!({"basic": {"username": user, "password": secret("password")?}})
    } else if let Some(header) = options.api_key {
        json!({"api_key": {"header": header, "value": secret("API key")?}})
    } else {
        let body = options
            .scope
            .map_or(json!({}), |scope| json!({"scope": scope}));
        json!({"oauth": {"token_url": options.oauth, "client_id": options.client_id,
            "client_secret": secret("client secret")?, "parameters": {"body": body}}})
    };
    let spec = json!({"authorization": authorization});
    let answer = options.new.create(node, PATH, spec).await?;
    print_result(
        node.output,
        &format!("{}: created", options.new.name),
        &answer,
    )
}
