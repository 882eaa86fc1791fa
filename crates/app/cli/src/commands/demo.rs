//! `millstream demo`: starts a node with real ports and files, and runs every part of the platform
//! on real data.

mod data;
mod lake;
mod nodes;
mod project;
mod questions;
mod report;
mod steps;
mod view;

use crate::commands::serve::environment;
use clap::Args;
use millstream_command::Error;
use millstream_command::http::Client;
use millstream_command::shutdown_signal;
use millstream_command::temporary::TemporaryFolder;
use millstream_server::{Node, Settings, Sources};
use report::Report;
use std::path::{Path, PathBuf};

/// Run every part of the platform on real data.
///
/// A connector reads all departures from New York in 2013, a Wasm function checks and routes them,
/// a continuous query, a view and a rule process the result, closed segments move to an object
/// store, SQL queries all of it, and the flights become an Iceberg table.
#[derive(Args)]
pub struct Demo {
    /// Keep the node running afterwards, on the default ports, so that other commands can use it.
    #[arg(long)]
    keep: bool,
    /// Run on 3 to 5 nodes in processes of their own, and kill one of them in the middle.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(3..=5), conflicts_with_all = ["keep", "kafka", "http"])]
    nodes: Option<u8>,
    /// The node's data folder [default: a temporary folder, removed at the end].
    #[arg(long, value_name = "FOLDER")]
    data_dir: Option<PathBuf>,
    /// A folder with your own airlines.csv.zst, airports.csv.zst, weather.csv.zst and
    /// flights.csv.zst. They need the columns of the files in examples/flights/data, which are the
    /// default.
    #[arg(long, value_name = "FOLDER")]
    flights: Option<PathBuf>,
    /// The address of the Kafka listener [default: a free port; with --keep 127.0.0.1:9092].
    #[arg(long, value_name = "HOST:PORT")]
    kafka: Option<String>,
    /// The address of the HTTP listener [default: a free port; with --keep 127.0.0.1:9080].
    #[arg(long, value_name = "HOST:PORT")]
    http: Option<String>,
}

/// Runs the command.
pub async fn run(command: Demo) -> Result<(), Error> {
    millstream_telemetry::logs::init(
        millstream_telemetry::logs::Format::Text,
        Some("warn,openraft=off"),
    )
    .map_err(|error| Error::Local(error.to_string()))?;
    let files = data::files(command.flights.as_deref())?;
    // Dropping the value removes the folder, also after an error.
    let temporary = TemporaryFolder::create()?;
    // The connectors of the demo need absolute paths.
    let folder = std::path::absolute(command.data_dir.as_deref().unwrap_or(temporary.path()))
        .map_err(|error| Error::Usage(format!("--data-dir: {error}")))?;
    let mut report = Report::start();
    if let Some(count) = command.nodes {
        unless_interrupted(run_on_cluster(
            usize::from(count),
            &folder,
            files,
            &mut report,
        ))
        .await?;
        drop(temporary);
        report.end(command.data_dir.as_deref());
        return Ok(());
    }
    let settings = settings(&command, &folder)?;
    report.begin("A node starts");
    let node = Node::start(settings, environment())
        .await
        .map_err(|error| Error::Local(error.to_string()))?;
    let bound = node.bound().clone();
    let kafka = bound
        .kafka
        .first()
        .map_or_else(String::new, |(_, address)| address.to_string());
    report.finish(&format!(
        "Kafka's protocol at {kafka}, HTTP at {}, data in {}",
        bound.http,
        folder.display()
    ));
    let client = Client::new(&bound.http.to_string());
    let mut demo = steps::DemoRun {
        client,
        folder: folder.clone(),
        files,
        nodes: None,
        view: Default::default(),
    };
    let outcome = unless_interrupted(demo.run(&mut report)).await;
    if outcome.is_ok() {
        report.next_steps(&kafka, command.keep.then_some(&bound));
    }
    if command.keep && outcome.is_ok() {
        shutdown_signal()?.await;
    }
    let stopped = node
        .stop()
        .await
        .map_err(|error| Error::Local(format!("the node did not shut down cleanly: {error}")));
    outcome?;
    stopped?;
    drop(temporary);
    report.end(command.data_dir.as_deref());
    Ok(())
}

/// Ends `work` at Ctrl-C or SIGTERM, so that the nodes are stopped and the temporary folder is
/// removed.
async fn unless_interrupted(work: impl Future<Output = Result<(), Error>>) -> Result<(), Error> {
    tokio::select! {
        biased;
        () = shutdown_signal()? => Err(Error::Local("the demo was interrupted".to_owned())),
        outcome = work => outcome,
    }
}

/// Runs the same steps on several processes. The first one is killed during the run.
async fn run_on_cluster(
    count: usize,
    folder: &Path,
    files: Vec<data::File>,
    report: &mut Report,
) -> Result<(), Error> {
    report.begin(&format!("{count} nodes start"));
    let nodes = nodes::Nodes::start(count, folder).await?;
    let kafka = nodes.kafka();
    report.finish(&format!(
        "each in its own process, with three copies of all data: {kafka}"
    ));
    let client = nodes.client();
    let mut demo = steps::DemoRun {
        client,
        folder: folder.to_owned(),
        files,
        nodes: Some(nodes),
        view: Default::default(),
    };
    demo.run(report).await?;
    report.next_steps(&kafka, None);
    Ok(())
}

fn settings(command: &Demo, folder: &Path) -> Result<Settings, Error> {
    let port = |given: &Option<String>, kept: &str| {
        given.clone().unwrap_or_else(|| {
            if command.keep {
                kept.to_owned()
            } else {
                "127.0.0.1:0".to_owned()
            }
        })
    };
    let mut set = vec![
        format!("data.dir={}", folder.join("data").display()),
        format!("tier.url={}", folder.join("bucket").display()),
        format!(
            "listeners=PLAINTEXT://{}",
            port(&command.kafka, "127.0.0.1:9092")
        ),
        format!("http.listener={}", port(&command.http, "127.0.0.1:9080")),
    ];
    if !command.keep {
        // A node that the user starts meanwhile must get its default ports.
        set.extend(["cluster", "postgres"].map(|name| format!("{name}.listener=127.0.0.1:0")));
    }
    Settings::load(&Sources {
        set,
        ..Sources::default()
    })
    .map_err(|error| Error::Usage(error.to_string()))
}
