//! `millstream destination`: HTTP endpoints that rules share.

use crate::args::Node;
use crate::change::{Change, Fields, Options};
use crate::commands::documents::{self, NewName};
use clap::{Args, Subcommand};
use millstream_command::Error;
use millstream_command::output::print_result;

const PATH: &str = "/v1/destinations";
const COLUMNS: &[&str] = &["name", "method", "url", "connection", "rate_per_second"];
const CREATE_EXAMPLES: &str = r"Examples:
  millstream destination create invoices https://example.com/invoices --connection billing --rate 10";

/// HTTP endpoints that rules share: create, list, describe, delete.
#[derive(Args)]
pub struct Destination {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create a destination: an HTTP endpoint that rules and alerts refer to by name.
    #[command(after_help = CREATE_EXAMPLES)]
    Create(Change<Create>),
    #[command(flatten)]
    Shared(documents::Verb),
}

#[derive(Args)]
struct Create {
    #[command(flatten)]
    new: NewName,
    /// The URL. Each * in its path stands for a path value of the rule's target.
    #[arg(required_unless_present = "replace")]
    url: Option<String>,
    /// The HTTP method.
    #[arg(long, default_value = "POST")]
    method: String,
    /// The connection with the credentials.
    #[arg(long)]
    connection: Option<String>,
    /// The maximum number of requests per second [default: unlimited].
    #[arg(long)]
    rate: Option<u32>,
}

impl Options for Create {
    const FIELDS: Fields = &[("rate", "rate_per_second")];
}

/// Runs the command.
pub async fn run(command: Destination) -> Result<(), Error> {
    let node = &command.node;
    match command.verb {
        Verb::Create(options) => create(node, options).await,
        Verb::Shared(verb) => documents::run(node, PATH, COLUMNS, verb).await,
    }
}

async fn create(node: &Node, Change { options, only }: Change<Create>) -> Result<(), Error> {
    let spec = millstream_events::Destination {
        url: options.url.unwrap_or_default(),
        method: options.method.to_uppercase(),
        connection: options.connection,
        rate_per_second: options.rate,
    };
    let answer = options.new.create(node, PATH, spec, only).await?;
    print_result(
        node.output,
        &format!("{}: created", options.new.name),
        &answer,
    )
}
