//! `millstream delay`: records that reach a topic when they are due.

use crate::args::Node;
use crate::change::{Change, Fields, Options, store};
use crate::commands::deployments::{self, Deletion, NameArgument, Reset};
use crate::commands::documents;
use clap::{Args, Subcommand};
use millstream_command::Error;
use millstream_command::http::{Client, segment};
use millstream_command::output::{confirm, print_result};
use millstream_events::DelaySpec;
use reqwest::Method;
use serde_json::{Value, json};
use std::num::NonZeroU64;

const PATH: &str = "/v1/delays";
const COLUMNS: &[&str] = &[
    "name",
    "state",
    "waiting",
    "next_due",
    "records_out",
    "records_failed",
    "error",
];
const CREATE_EXAMPLES: &str = r"Examples:
  millstream delay create orders
  echo later | millstream topic produce orders.delayed --header millstream.deliver.after=30000";

/// Delays, which pass records from TOPIC.delayed on to TOPIC when they are due: create and operate.
#[derive(Args)]
pub struct Delay {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create the topic TOPIC.delayed, and a delay that moves its records to TOPIC when they are
    /// due.
    #[command(after_help = CREATE_EXAMPLES)]
    Create(Change<Create>),
    /// List the delays, with their waiting records and the next due time.
    List,
    /// Show the settings, the waiting records and the last error.
    Describe(NameArgument),
    #[command(flatten)]
    Operation(deployments::Operation),
    /// Move the position in TOPIC.delayed, and keep the waiting records. Records that are read again
    /// are delivered again.
    Reset(Reset),
    /// Drop all waiting records. Asks for confirmation.
    Purge {
        /// The name, as `list` shows it.
        name: String,
        /// Do not ask for confirmation.
        #[arg(long, short)]
        yes: bool,
    },
    /// Delete the delay and TOPIC.delayed, if no record waits.
    Delete(Delete),
}

#[derive(Args)]
struct Create {
    /// The topic that gets the records. It is also the name of the delay.
    topic: String,
    /// The topic for records that are not delivered [default: TOPIC.delayed.dead-letters].
    #[arg(long, value_name = "TOPIC")]
    dead_letter_topic: Option<String>,
    /// Memory for waiting records, beyond which they move to disk [default: 256 MiB].
    #[arg(long, value_name = "BYTES")]
    state_bytes: Option<NonZeroU64>,
    /// Size of all waiting records, beyond which new ones become dead letters [default: 1 GiB].
    #[arg(long, value_name = "BYTES")]
    waiting_bytes: Option<NonZeroU64>,
    /// The starting point, which is required if a link has copied the topics: `earliest`, or a time
    /// such as 2027-03-01T09:00:00Z. Records that were written and due before it count as
    /// delivered.
    #[arg(long, value_name = "TIME")]
    from: Option<String>,
    /// Change the named options if the delay exists. The records keep waiting.
    #[arg(long)]
    replace: bool,
}

#[derive(Args)]
struct Delete {
    /// The name, as `list` shows it.
    name: String,
    /// Also drop the waiting records.
    #[arg(long)]
    force: bool,
}

impl Deletion for Delete {
    fn name(&self) -> &str {
        &self.name
    }

    fn query(&self) -> &'static str {
        if self.force { "?force=true" } else { "" }
    }
}

impl Options for Create {
    const FIELDS: Fields = &[("topic", "")];
}

/// Runs the command.
pub async fn run(command: Delay) -> Result<(), Error> {
    let node = &command.node;
    let shared = match command.verb {
        Verb::Create(options) => return create(node, options).await,
        Verb::List => return documents::run(node, PATH, COLUMNS, documents::Verb::List).await,
        Verb::Purge { name, yes } => return purge(node, &name, yes).await,
        Verb::Describe(name) => deployments::Verb::Describe(name),
        Verb::Operation(operation) => deployments::Verb::Operation(operation),
        Verb::Reset(reset) => deployments::Verb::Reset(reset),
        Verb::Delete(deletion) => deployments::Verb::Delete(deletion),
    };
    deployments::run(node, "delays", shared).await
}

async fn create(node: &Node, Change { options, only }: Change<Create>) -> Result<(), Error> {
    let topic = &options.topic;
    let spec = DelaySpec {
        dead_letter_topic: options.dead_letter_topic,
        state_bytes: options.state_bytes,
        waiting_bytes: options.waiting_bytes,
        from: options.from,
    };
    let body = json!({"name": topic, "spec": spec, "replace": options.replace, "only": only});
    let client = Client::new(&node.http);
    let answer = store(&client, PATH, &body).await?;
    let sentence = format!("{topic}: created; write delayed records to {topic}.delayed");
    print_result(node.output, &sentence, &answer)
}

async fn purge(node: &Node, name: &str, yes: bool) -> Result<(), Error> {
    if !yes {
        let question = format!("Drop all waiting records of {name}?");
        confirm(&question, "drop the waiting records")?;
    }
    let path = format!("{PATH}/{}/purge", segment(name));
    let client = Client::new(&node.http);
    let answer = client.call(Method::POST, &path, &Value::Null).await?;
    print_result(node.output, &format!("{name}: purged"), &answer)
}
