//! The commands for a function's source folder: create, build and test.

#[cfg(feature = "functions")]
mod run;

#[cfg(feature = "functions")]
pub use run::{run, scaffold};

use clap::{Args, Subcommand, ValueEnum};
use std::path::PathBuf;

#[derive(Subcommand)]
#[cfg_attr(not(feature = "functions"), allow(dead_code))]
pub enum Verb {
    /// Create a folder with a working function as a starting point.
    New(New),
    /// Build the function in a folder into a Wasm component, or JavaScript with its packages into
    /// one script.
    Build {
        /// The folder.
        #[arg(default_value = ".")]
        folder: PathBuf,
    },
    /// Run a function without a node, on one record per line, and print each outcome.
    Test(Box<Test>),
}

#[derive(Args)]
pub struct New {
    /// The folder.
    folder: PathBuf,
    /// The language.
    #[arg(long, short, value_enum, default_value = "rust")]
    language: Language,
    /// The kind of function.
    #[arg(long, value_enum, default_value = "transform")]
    template: Template,
    /// Generate types from the schema of this topic's values, and a function that reads them.
    #[arg(long, conflicts_with = "template")]
    topic: Option<String>,
}

#[derive(Clone, Copy, ValueEnum)]
pub enum Language {
    /// Rust.
    Rust,
    /// JavaScript or TypeScript.
    Js,
    /// Python.
    Python,
    /// Go.
    Go,
}

#[derive(Clone, Copy, ValueEnum)]
enum Template {
    /// Filters and changes records.
    Transform,
    /// Counts by key, with a timer.
    State,
    /// Posts records to a URL.
    Sink,
    /// Polls a paged HTTP API.
    Source,
}

#[derive(Args)]
#[command(mut_arg("watermark_delay_ms", |option| option.requires("event_time")))]
pub struct Test {
    /// A script in JavaScript or TypeScript, or the file that `function build` writes.
    file: PathBuf,
    /// The file with the records [default: standard input].
    #[arg(long, short)]
    input: Option<PathBuf>,
    /// Read complete records, as `topic produce --json` does, instead of values. The clock follows
    /// their timestamps.
    #[arg(long, short = 'J')]
    json: bool,
    /// Run a polling source, which has no input.
    #[arg(long, conflicts_with_all = ["input", "json"])]
    source: bool,
    /// Settings for the function, in JSON.
    #[arg(long, default_value = "{}")]
    settings: String,
    /// The name of an output, or a prefix such as 'events.*'. Can be repeated.
    #[arg(long = "to", short = 't', value_name = "TOPIC")]
    outputs: Vec<String>,
    #[command(flatten)]
    state: super::StateOptions,
    #[command(flatten)]
    limits: super::LimitOptions,
    /// Move the simulated clock on after the last record, so that timers fire.
    #[arg(long, value_name = "MS", default_value_t = 0)]
    #[arg(value_parser = millstream_command::duration::milliseconds)]
    advance_ms: u64,
    /// A table for lookups, with its rows in the format of --json. Can be repeated.
    #[arg(long, value_name = "NAME=FILE")]
    table: Vec<String>,
    /// An origin that gets real requests, such as `https://api.example.com`. Can be repeated.
    #[arg(long, value_name = "ORIGIN")]
    allow_http: Vec<String>,
}

/// Fails, because this binary has no Wasm engine.
#[cfg(not(feature = "functions"))]
pub async fn run(_node: &crate::args::Node, _verb: Verb) -> Result<(), millstream_command::Error> {
    Err(millstream_project::function_build::without_functions())
}

#[cfg(not(feature = "functions"))]
pub fn scaffold(
    _folder: &std::path::Path,
    _language: Language,
) -> Result<(), millstream_command::Error> {
    Err(millstream_project::function_build::without_functions())
}
