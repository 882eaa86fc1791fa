//! `millstream schedule`: events at fixed times.

use crate::args::Node;
use crate::change::{Change, Fields, Options};
use crate::commands::deployments;
use crate::commands::documents::{self, NewName};
use clap::{Args, Subcommand};
use millstream_command::Error;
use millstream_command::output::print_result;
use millstream_events::ScheduleSpec;

const PATH: &str = "/v1/schedules";
const COLUMNS: &[&str] = &[
    "name",
    "state",
    "spec/expression",
    "spec/time_zone",
    "spec/bus",
    "next",
    "error",
];
const CREATE_EXAMPLES: &str = r"Examples:
  millstream schedule create tick 'rate(5 minutes)' --bus shop
  millstream schedule create report '0 6 * * MON-FRI' --time-zone Europe/Berlin --bus shop";

/// Schedules, which put an event on a bus at fixed times: create and operate.
#[derive(Args)]
pub struct Schedule {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create a schedule.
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
    /// `rate(5 minutes)`, the five fields of a crontab, EventBridge's `cron(0 6 ? * 2-6 *)`, or
    /// `at(2027-03-01T09:00:00)` for one event.
    #[arg(required_unless_present = "replace")]
    expression: Option<String>,
    /// The bus that gets the events.
    #[arg(long, required_unless_present = "replace")]
    bus: Option<String>,
    /// The time zone of a cron expression or of `at`, such as Europe/Berlin.
    #[arg(long, default_value = "UTC")]
    time_zone: String,
    /// The type of the events [default: Scheduled Event].
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,
    /// The data of the events.
    #[arg(long, value_name = "JSON", default_value = "{}")]
    data: String,
}

impl Options for Create {
    const FIELDS: Fields = &[("kind", "type")];
}

/// Runs the command.
pub async fn run(command: Schedule) -> Result<(), Error> {
    let node = &command.node;
    match command.verb {
        Verb::Create(options) => create(node, options).await,
        Verb::Shared(verb) => documents::run(node, PATH, COLUMNS, verb).await,
        Verb::Operation(operation) => deployments::operate(node, PATH, operation).await,
    }
}

async fn create(node: &Node, Change { options, only }: Change<Create>) -> Result<(), Error> {
    let data: serde_json::Value = serde_json::from_str(&options.data)
        .map_err(|error| Error::Usage(format!("--data is not JSON: {error}")))?;
    let spec = ScheduleSpec {
        bus: options.bus.unwrap_or_default(),
        expression: options.expression.unwrap_or_default(),
        time_zone: Some(options.time_zone),
        r#type: options.kind,
        data: Some(data),
        ..ScheduleSpec::default()
    };
    let answer = options.new.create(node, PATH, spec, only).await?;
    for warning in answer["warnings"].as_array().into_iter().flatten() {
        eprintln!("warning: {}", warning.as_str().unwrap_or_default());
    }
    let next = answer["next"]
        .as_str()
        .map(|time| format!("; it fires next at {time}"));
    let sentence = format!("{}: created{}", options.new.name, next.unwrap_or_default());
    print_result(node.output, &sentence, &answer)
}
