//! `millstream config`: prints every option with its default, and its value on a running node.

use crate::args::Node;
use clap::{Args, ValueEnum};
use millstream_command::Error;
use millstream_command::http::{Client, rows};
use millstream_command::output::{Format, print};
use millstream_server::all_definitions;
use millstream_types::{ConfigDef, TOPIC_CONFIGS};
use serde_json::{Value, json};
use std::time::Duration;

/// Longest wait for the node, after which only the defaults are printed.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// A group of options.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Scope {
    /// Options of the node, which `millstream serve --set` takes.
    Node,
    /// Options of a topic, which `millstream topic create --config` takes.
    Topic,
}

/// Print every option with its default, its effect, and its value on the node.
///
/// Without a running node, only the defaults are printed.
///
/// Set an option of a node with `millstream serve --set NAME=VALUE`, as the variable
/// MILLSTREAM_NAME, or in a file.
#[derive(Args)]
pub struct Config {
    /// The options to print.
    #[arg(value_enum, default_value = "node")]
    scope: Scope,
    /// Only options whose name contains this.
    #[arg(long, default_value = "")]
    name: String,
    #[command(flatten)]
    node: Node,
}

/// Runs the command.
pub async fn run(command: Config) -> Result<(), Error> {
    let (definitions, path) = match command.scope {
        Scope::Node => (all_definitions(), "/v1/options"),
        Scope::Topic => {
            let definitions = TOPIC_CONFIGS.iter().map(|def| (def.name, def));
            (definitions.collect(), "/v1/topic-options")
        }
    };
    let in_effect = in_effect(&command.node, path).await.unwrap_or_else(|why| {
        eprintln!("note: only the defaults are shown, not the values in effect: {why}");
        Vec::new()
    });
    let rows: Vec<Value> = definitions
        .into_iter()
        .filter(|(name, _)| name.contains(&command.name))
        .map(|(name, def)| row(name, def, &in_effect))
        .collect();
    let output = command.node.output;
    let columns = match output {
        Format::Table if in_effect.is_empty() => "name default purpose",
        Format::Table => "name value source set_by default purpose",
        _ => "name type default min max one_of purpose value source set_by",
    };
    print(output, &Vec::from_iter(columns.split(' ')), &rows)
}

/// Returns the default of an option for people. Some definitions have Kafka's default, although the
/// node derives the value from the size of the cluster, as their descriptions say.
pub fn shown_default(def: &ConfigDef) -> &'static str {
    match def.name {
        "default.replication.factor" | "min.insync.replicas" => "automatic",
        _ => def.default,
    }
}

async fn in_effect(node: &Node, path: &str) -> Result<Vec<Value>, String> {
    let client = Client::new(&node.http);
    match tokio::time::timeout(NODE_TIMEOUT, client.get(path)).await {
        Ok(answer) => answer.map(rows).map_err(|error| error.to_string()),
        Err(_) => Err(format!("the node did not answer within {NODE_TIMEOUT:?}")),
    }
}

fn row(name: &str, def: &ConfigDef, in_effect: &[Value]) -> Value {
    let found = in_effect.iter().find(|one| one["name"] == name);
    let found = found.unwrap_or(&Value::Null);
    json!({
        "name": name, "type": format!("{:?}", def.kind).to_lowercase(), "default": shown_default(def),
        "min": def.min, "max": def.max, "one_of": def.one_of, "purpose": def.doc,
        "value": found["value"], "source": found["source"], "set_by": found["set_by"],
    })
}
