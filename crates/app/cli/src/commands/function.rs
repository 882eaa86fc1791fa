//! `millstream function`: Wasm functions, from an empty folder to a running deployment.

mod project;

use crate::args::Node;
use crate::commands::backlog::{Deployed, Wait};
use crate::commands::deployments;
use crate::error::Error;
use crate::http::Client;
use crate::output::print_result;
use clap::{Args, Subcommand, ValueEnum};
use reqwest::Method;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

const DEPLOY_EXAMPLES: &str = r"Examples:
  millstream function new discount --language rust
  millstream function build discount
  millstream function deploy discount discount/discount.wasm --input orders --to discounted";

/// Wasm functions: new, build, test, deploy and operate.
#[derive(Args)]
pub struct Function {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    verb: Verb,
}

/// A language for new functions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Language {
    /// Rust.
    Rust,
    /// JavaScript or TypeScript.
    Js,
}

/// The policy for records that a function cannot process.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum OnError {
    /// Stop with the record's error.
    Fail,
    /// Count the record and skip it.
    Skip,
    /// Write the record to the dead-letter topic, with the error in its headers.
    DeadLetter,
}

#[derive(Subcommand)]
enum Verb {
    /// Create a folder with a working function as a starting point.
    New {
        /// The folder.
        folder: PathBuf,
        /// The language.
        #[arg(long, short, value_enum, default_value = "rust")]
        language: Language,
    },
    /// Build the function in a folder into a Wasm component.
    Build {
        /// The folder.
        #[arg(default_value = ".")]
        folder: PathBuf,
    },
    /// Run a component without a node, on records that are one JSON value per line.
    Test {
        /// The component.
        component: PathBuf,
        /// The file with the records [default: standard input].
        #[arg(long, short)]
        input: Option<PathBuf>,
        /// Settings for the function, in JSON.
        #[arg(long, default_value = "{}")]
        settings: String,
    },
    /// Deploy a component: a new function, or a new generation of an existing one.
    #[command(after_help = DEPLOY_EXAMPLES)]
    Deploy(Deploy),
    #[command(flatten)]
    Shared(deployments::Verb),
}

#[derive(Args)]
struct Deploy {
    /// The function's name.
    name: String,
    /// The component.
    component: PathBuf,
    /// An input topic. Can be repeated.
    #[arg(long, short, required = true)]
    input: Vec<String>,
    /// An output topic. Can be repeated: the function addresses its outputs by their position.
    #[arg(long = "to", short = 't', required = true, value_name = "TOPIC")]
    outputs: Vec<String>,
    /// Settings for the function, in JSON.
    #[arg(long, default_value = "{}")]
    settings: String,
    /// The policy for records that the function cannot process.
    #[arg(long, value_enum, default_value = "fail")]
    on_error: OnError,
    /// The topic for records that cannot be processed, with `--on-error dead-letter`.
    #[arg(long)]
    dead_letter_topic: Option<String>,
    /// Use at-least-once processing: consumers see outputs before the next commit, and may see some
    /// of them twice after a crash.
    #[arg(long)]
    at_least_once: bool,
    /// Milliseconds between commits of outputs and offsets [default: the node's
    /// task.commit.interval.ms].
    #[arg(long, value_name = "MS")]
    commit_interval_ms: Option<u64>,
    /// CPU time limit for one batch, in milliseconds [default: 2000].
    #[arg(long, value_name = "MS")]
    cpu_ms: Option<u64>,
    /// Memory limit in bytes [default: 64 MiB].
    #[arg(long, value_name = "BYTES")]
    memory_bytes: Option<u64>,
    /// Start with the latest records instead of the earliest, if the function has no committed
    /// offsets.
    #[arg(long)]
    from_latest: bool,
    #[command(flatten)]
    values: super::schema::ValueArgs,
    #[command(flatten)]
    wait: Wait,
}

/// Runs the command.
pub async fn run(command: Function) -> Result<(), Error> {
    let node = &command.node;
    match command.verb {
        Verb::New { folder, language } => project::new(&folder, language),
        Verb::Build { folder } => project::build(&folder),
        Verb::Test {
            component,
            input,
            settings,
        } => project::test(&component, input.as_deref(), &settings).await,
        Verb::Deploy(deploy) => self::deploy(node, deploy).await,
        Verb::Shared(verb) => deployments::run(node, "functions", verb).await,
    }
}

async fn deploy(node: &Node, deploy: Deploy) -> Result<(), Error> {
    let client = Client::new(&node.http);
    let settings: Value = serde_json::from_str(&deploy.settings)
        .map_err(|error| Error::Usage(format!("--settings is not JSON: {error}")))?;
    let component = read(&deploy.component)?;
    let request = client
        .request(Method::PUT, "/v1/components")
        .header("content-type", "application/wasm")
        .body(component);
    let refused = |error: Error| match error {
        Error::Node(reason) => Error::Node(format!("{}: {reason}", deploy.component.display())),
        other => other,
    };
    let uploaded: Value = client
        .send(request)
        .await
        .map_err(refused)?
        .json()
        .await
        .map_err(|error| Error::Node(format!("the response is not JSON: {error}")))?;
    let on_error = match deploy.on_error {
        OnError::Fail => "fail",
        OnError::Skip => "skip",
        OnError::DeadLetter => "dead-letter",
    };
    let mut spec = json!({
        "component": uploaded["hash"], "inputs": deploy.input, "outputs": deploy.outputs, "settings": settings,
        "on_error": on_error, "dead_letter_topic": deploy.dead_letter_topic,
        "processing_guarantee": if deploy.at_least_once { "at-least-once" } else { "exactly-once" },
        "commit_interval_ms": deploy.commit_interval_ms,
        "from": if deploy.from_latest { "latest" } else { "earliest" },
    });
    let limits = [
        ("cpu_ms", deploy.cpu_ms),
        ("memory_bytes", deploy.memory_bytes),
    ];
    for (name, limit) in limits.into_iter().filter(|(_, limit)| limit.is_some()) {
        spec["limits"][name] = json!(limit);
    }
    deploy.values.add_to(&mut spec)?;
    let answer = client
        .call(
            Method::POST,
            "/v1/functions",
            &json!({"name": deploy.name, "spec": spec}),
        )
        .await?;
    print_result(
        node.output,
        &format!(
            "{}: deployed, generation {}",
            deploy.name, answer["generation"]
        ),
        &answer,
    )?;
    let deployed = Deployed {
        path: "functions",
        name: &deploy.name,
        generation: &answer["generation"],
    };
    deploy.wait.run(&client, &deployed).await
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    std::fs::read(path).map_err(|error| Error::file("read", path, &error))
}
