//! `millstream config`: prints every option from its definition, with default and effect.

use crate::args::OUTPUT_HEADING;
use crate::error::Error;
use crate::output::{Format, print};
use clap::{Args, ValueEnum};
use millstream_server::all_definitions;
use millstream_types::{ConfigDef, TOPIC_CONFIGS};
use serde_json::{Value, json};

/// A group of options.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Scope {
    /// Options of the node, which `millstream serve --set` takes.
    Node,
    /// Options of a topic, which `millstream topic create --config` takes.
    Topic,
}

/// Print every option with its default, range and effect.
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
    /// The output format.
    #[arg(long, short, value_enum, default_value_t = Format::Table)]
    #[arg(value_name = "FORMAT", help_heading = OUTPUT_HEADING)]
    output: Format,
}

/// Runs the command.
pub fn run(command: &Config) -> Result<(), Error> {
    let definitions = match command.scope {
        Scope::Node => all_definitions(),
        Scope::Topic => TOPIC_CONFIGS.iter().map(|def| (def.name, def)).collect(),
    };
    let named = definitions
        .into_iter()
        .filter(|(name, _)| name.contains(&command.name));
    let rows: Vec<Value> = named.map(|(name, def)| row(name, def)).collect();
    if command.output != Format::Table {
        return print(
            command.output,
            &["name", "type", "default", "min", "max", "one_of", "purpose"],
            &rows,
        );
    }
    print(command.output, &["name", "default", "purpose"], &rows)
}

fn row(name: &str, def: &ConfigDef) -> Value {
    json!({
        "name": name, "type": format!("{:?}", def.kind).to_lowercase(), "default": def.default,
        "min": def.min, "max": def.max, "one_of": def.one_of, "purpose": def.doc,
    })
}
