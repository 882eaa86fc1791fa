//! `millstream webhook`: addresses at which other services post JSON to a bus.

use crate::args::{Node, one_of};
use crate::change::{Change, Options};
use crate::commands::documents::{self, NewName};
use clap::{Args, Subcommand};
use millstream_command::Error;
use millstream_command::http::Client;
use millstream_command::output::print_result;
use millstream_events::SignatureScheme;

const PATH: &str = "/v1/webhooks";
const COLUMNS: &[&str] = &["name", "bus", "signature", "author"];
const CREATE_EXAMPLES: &str = r"Examples:
  millstream webhook create payments --bus shop --signature stripe < secret.txt";

/// Incoming webhooks, which turn signed JSON into events: create, list, describe, delete.
#[derive(Args)]
pub struct Webhook {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create a webhook. The signing secret is read from standard input.
    #[command(after_help = CREATE_EXAMPLES)]
    Create(Change<Create>),
    #[command(flatten)]
    Shared(documents::Verb),
}

#[derive(Args)]
struct Create {
    #[command(flatten)]
    new: NewName,
    /// The bus that gets the events.
    #[arg(long, required_unless_present = "replace")]
    bus: Option<String>,
    /// The sender's format of signatures. With `none`, senders log in like other clients.
    #[arg(long, default_value = "standard", value_parser = one_of::<SignatureScheme>(&["standard", "github", "stripe", "none"]))]
    signature: SignatureScheme,
}

impl Options for Create {}

/// Runs the command.
pub async fn run(command: Webhook) -> Result<(), Error> {
    let node = &command.node;
    match command.verb {
        Verb::Create(options) => create(node, options).await,
        Verb::Shared(verb) => documents::run(node, PATH, COLUMNS, verb).await,
    }
}

async fn create(node: &Node, change: Change<Create>) -> Result<(), Error> {
    let client = Client::new(&node.http);
    let kept = change.kept(&client, PATH, &change.options.new.name).await?;
    let Change {
        mut options,
        mut only,
    } = change;
    if let Some(only) = &mut only {
        if kept["signature"] == "none" && !only.iter().any(|field| field == "/signature") {
            options.signature = SignatureScheme::None;
        }
        only.push("/secret".to_owned());
    }
    let spec = millstream_events::Webhook {
        bus: options.bus.unwrap_or_default(),
        signature: options.signature,
        secret: match options.signature {
            SignatureScheme::None => String::new(),
            _ => crate::prompt::secret("signing secret")?,
        },
    };
    let answer = options.new.create(node, PATH, spec, only).await?;
    let name = options.new.name;
    print_result(
        node.output,
        &format!("{name}: created; post JSON to {PATH}/{name}/events"),
        &answer,
    )
}
