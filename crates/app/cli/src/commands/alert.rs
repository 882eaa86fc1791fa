//! `millstream alert`: messages when a problem appears and when it ends.

use crate::args::Node;
use crate::change::{Change, Fields, Options};
use crate::commands::deployments;
use crate::commands::documents::{self, NewName};
use clap::{Args, Subcommand};
use millstream_command::Error;
use millstream_command::output::print_result;
use millstream_events::AlertSpec;

const PATH: &str = "/v1/alerts";
const COLUMNS: &[&str] = &[
    "name",
    "state",
    "firing",
    "spec/to",
    "spec/destination",
    "node",
    "error",
];
const CREATE_EXAMPLES: &str = r"Examples:
  millstream alert create health --to https://hooks.slack.com/services/T0/B0/secret
  millstream alert create low --sql 'SELECT sku, n FROM stock WHERE n < 5' --to '${env:MILLSTREAM_SECRET_SLACK}'";

/// Alerts, which send a message when a problem appears and when it ends: create and operate.
#[derive(Args)]
pub struct Alert {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create an alert on the problems of the cluster, or on the rows of a query.
    #[command(after_help = CREATE_EXAMPLES)]
    Create(Change<Create>),
    #[command(flatten)]
    Shared(documents::Verb),
    #[command(flatten)]
    Operation(deployments::Operation<deployments::NameArgument>),
}

#[derive(Args)]
struct Create {
    #[command(flatten)]
    new: NewName,
    /// The query whose rows are the problems. Its first column is the key of a row [default: all of
    /// system.problems].
    #[arg(long, value_name = "QUERY")]
    sql: Option<String>,
    /// Post each message to this URL as `{"text": "..."}`, the format of Slack's webhooks. The
    /// alert's bus gets the events in any case.
    #[arg(long, value_name = "URL")]
    to: Option<String>,
    /// Post each message to this destination instead. It needs no administrator.
    #[arg(long, value_name = "NAME", conflicts_with = "to")]
    destination: Option<String>,
    /// The bus that gets the events [default: system.x for the name x, and a.system.x for a.x].
    #[arg(long, value_name = "NAME")]
    bus: Option<String>,
    /// Post to this URL after each run, so that another service notices a silent cluster.
    #[arg(long, value_name = "URL")]
    heartbeat: Option<String>,
    /// The time between two runs [default: 30s].
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    every: Option<u32>,
    /// The time for which a key must be in every result before it fires [default: 1m].
    #[arg(long = "for", value_name = "DURATION", value_parser = seconds)]
    fire_after: Option<u32>,
    /// The time for which a key must be missing before it resolves [default: 5m].
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    resolve_after: Option<u32>,
}

impl Options for Create {
    const FIELDS: Fields = &[
        ("to", "to destination"),
        ("destination", "destination to"),
        ("every", "every_seconds"),
        ("fire_after", "for_seconds"),
        ("resolve_after", "resolve_after_seconds"),
    ];
}

/// Runs the command.
pub async fn run(command: Alert) -> Result<(), Error> {
    let node = &command.node;
    match command.verb {
        Verb::Create(options) => create(node, options).await,
        Verb::Shared(verb) => documents::run(node, PATH, COLUMNS, verb).await,
        Verb::Operation(operation) => deployments::operate(node, PATH, operation).await,
    }
}

async fn create(node: &Node, Change { options, only }: Change<Create>) -> Result<(), Error> {
    let spec = AlertSpec {
        sql: options.sql,
        to: options.to,
        destination: options.destination,
        bus: options.bus,
        heartbeat: options.heartbeat,
        every_seconds: options.every,
        for_seconds: options.fire_after,
        resolve_after_seconds: options.resolve_after,
        ..AlertSpec::default()
    };
    let answer = options.new.create(node, PATH, spec, only).await?;
    let sentence = format!(
        "{}: created; its events go to the bus {}",
        options.new.name,
        answer["bus"].as_str().unwrap_or("system")
    );
    print_result(node.output, &sentence, &answer)
}

fn seconds(text: &str) -> Result<u32, String> {
    let duration = millstream_command::duration::parse(text)?;
    let is_whole = duration.subsec_millis() == 0;
    let seconds = is_whole.then_some(duration.as_secs());
    let seconds = seconds.ok_or("expected whole seconds")?;
    u32::try_from(seconds).map_err(|_| "expected a shorter time".to_owned())
}
