//! The steps of the demo, each through the same HTTP API that the command line uses.

use super::data::File;
use super::nodes::Nodes;
use super::questions::QUESTIONS;
use super::report::Report;
use super::view::ViewWatch;
use crate::error::Error;
use crate::http::{Client, rows};
use crate::project::{self, Options};
use millstream_admin::demo::FUNCTION;
use reqwest::Method;
use serde_json::{Value, json};
use std::path::PathBuf;

/// Partitions of the topic `flights`.
const PARTITIONS: i32 = 4;
/// Longest wait for the records to pass through one step.
const WAIT_MAX_MS: u64 = 300_000;

/// Runs the demo's steps against one node.
pub struct DemoRun {
    pub client: Client,
    /// The folder for data files, the bucket and the sink's output.
    pub folder: PathBuf,
    /// The files that the connectors read.
    pub files: Vec<File>,
    /// The nodes, if there are several. The first one is killed during the run.
    pub nodes: Option<Nodes>,
    pub view: ViewWatch,
}

impl DemoRun {
    /// Runs all steps and prints each when it is done.
    pub async fn run(&mut self, report: &mut Report) -> Result<(), Error> {
        self.apply(report).await?;
        self.process(report).await?;
        self.offload(report).await?;
        self.run_queries(report).await?;
        super::lake::run(self, report).await
    }

    async fn post(&self, path: &str, body: Value) -> Result<Value, Error> {
        self.client.call(Method::POST, path, &body).await
    }

    /// Returns the result of a query as text in this format.
    pub async fn query(&self, sql: &str, format: &str) -> Result<String, Error> {
        let request = self.client.request(Method::POST, "/v1/sql");
        let request = request.json(&json!({"query": sql, "format": format}));
        let text = self.client.send(request).await?.text().await;
        text.map_err(|error| Error::Node(error.to_string()))
    }

    /// Writes the data files, and applies the project that reads them.
    async fn apply(&self, report: &mut Report) -> Result<(), Error> {
        for file in &self.files {
            file.write(&self.folder.join(file.name()))?;
        }
        let options = Options {
            no_wait: true,
            ..Options::default()
        };
        project::apply(&self.client, &super::project::load(&self.folder)?, &options).await?;
        let detail = format!(
            "8 topics and 5 schemas; flights keeps its closed segments in an object store\n\
             a Wasm function ({} bytes of Rust) checks each departure, adds route and delay class, and sends cancelled ones elsewhere\n\
             a rule sends departures that are more than ten hours late to the topic alerts\n\
             a sink writes cancelled flights as Parquet to {}\n\
             a continuous query and a materialized view:\n{}",
            FUNCTION.len(),
            self.folder.join("lake").display(),
            super::project::STATEMENTS
        );
        report.step("The project examples/flights is applied", &detail);
        Ok(())
    }

    /// Follows the records through the pipeline.
    async fn process(&mut self, report: &mut Report) -> Result<(), Error> {
        self.wait(&["airlines", "airports", "weather", "departures"])
            .await?;
        let of_file = |table: &str| {
            self.files
                .iter()
                .find(|file| file.table == table)
                .map_or(0, |file| file.rows)
        };
        let departures = of_file("flights");
        let detail = format!(
            "{departures} departures, {} hours of weather, {} airlines and {} airports, read from zstd-compressed CSV",
            of_file("weather"),
            of_file("airlines"),
            of_file("airports")
        );
        report.step("A source", &detail);
        self.kill_first(report).await?;
        self.wait(&["function/enrich"]).await?;
        let detail = format!(
            "{} flights, {} cancelled, {} rejected",
            self.count("flights").await?,
            self.count("cancelled").await?,
            self.count("departures-rejected").await?
        );
        report.step("Through the function", &detail);
        self.wait(&[]).await?;
        let detail = format!(
            "{} long delays, {} alerts, Parquet files of cancelled flights: {}",
            self.count("long_delays").await?,
            self.count("alerts").await?,
            self.parquet_files()
        );
        report.step("Through the query, the rule and the sink", &detail);
        Ok(())
    }

    /// Kills the first node, if there are others. The sources have stored their positions by then,
    /// and everything else goes on from committed transactions, so the answers are the same.
    async fn kill_first(&mut self, report: &mut Report) -> Result<(), Error> {
        let Some(nodes) = &mut self.nodes else {
            return Ok(());
        };
        let took = nodes.kill_first().await?;
        let detail = format!(
            "the others took over its partitions and deployments after {:.1} s",
            took.as_secs_f64()
        );
        report.step("Node 1 is killed", &detail);
        Ok(())
    }

    fn parquet_files(&self) -> usize {
        std::fs::read_dir(self.folder.join("lake/cancelled"))
            .map_or(0, |entries| entries.flatten().count())
    }

    /// Counts a topic's records with SQL, because offsets also count transaction markers.
    async fn count(&self, topic: &str) -> Result<i64, Error> {
        let query = format!("SELECT count(*) AS n FROM \"{topic}\"");
        let answer = self.query(&query, "json").await?;
        let row: Option<Value> = serde_json::from_str(answer.trim()).ok();
        let count = row.and_then(|row| row["n"].as_i64());
        count.ok_or_else(|| Error::Node(format!("{query}: unexpected response {answer:?}")))
    }

    /// Waits until all records have passed the named objects, or all deployments. Prints the changes
    /// of the view meanwhile.
    async fn wait(&mut self, names: &[&str]) -> Result<(), Error> {
        let body = json!({"names": names, "timeout_ms": WAIT_MAX_MS});
        tokio::select! {
            passed = self.client.call(Method::POST, "/v1/wait", &body) => passed.map(drop),
            never = self.view.run(&self.client) => match never {},
        }
    }

    /// Copies closed segments to the object store and deletes their local copies.
    async fn offload(&self, report: &mut Report) -> Result<(), Error> {
        let done = self
            .post(
                "/v1/tier/offload",
                json!({"topic": "flights", "drop_local": true}),
            )
            .await?;
        let status = rows(self.client.get("/v1/tier").await?);
        let sum = |field: &str| {
            status
                .iter()
                .filter_map(|row| row[field].as_u64())
                .sum::<u64>()
        };
        let detail = format!(
            "{} segments copied now; flights: {:.1} MiB cold in {} segments, {:.1} MiB hot",
            done["segments"],
            mebibytes(sum("bytes_cold")),
            sum("segments_cold"),
            mebibytes(sum("bytes_hot"))
        );
        report.step("Cold storage", &detail);
        Ok(())
    }

    async fn run_queries(&self, report: &mut Report) -> Result<(), Error> {
        report.step(
            "SQL over hot and cold",
            "the same topics, as tables; flights is read from the object store",
        );
        let before = self.object_store_reads().await?;
        for question in QUESTIONS {
            let table = self.query(question.sql, "table").await?;
            report.answer(question.text, question.sql, &table);
        }
        let reads = self.object_store_reads().await? - before;
        println!(
            "\n    For these answers the object store was read {reads} times; the local logs of flights hold {} bytes.",
            self.local_bytes("flights")?
        );
        Ok(())
    }

    /// Returns the number of read requests to the object store.
    async fn object_store_reads(&self) -> Result<i64, Error> {
        let series = "millstream_tier_requests_total{operation=\"get\"} ";
        let mut counts: Vec<i64> = Vec::new();
        let others = self
            .nodes
            .as_ref()
            .map_or_else(Vec::new, Nodes::other_clients);
        for client in others.iter().chain([&self.client]) {
            let response = client.send(client.request(Method::GET, "/metrics")).await?;
            let metrics = response
                .text()
                .await
                .map_err(|error| Error::Node(error.to_string()))?;
            counts.extend(
                metrics
                    .lines()
                    .find_map(|line| line.strip_prefix(series)?.trim().parse::<i64>().ok()),
            );
        }
        let sum = counts.into_iter().reduce(|sum, count| sum + count);
        sum.ok_or_else(|| Error::Node(format!("/metrics has no {series}")))
    }

    /// Returns the size of a topic's local log files on its leaders, which delete theirs first.
    fn local_bytes(&self, topic: &str) -> Result<u64, Error> {
        let single = || vec![self.folder.join("data")];
        let folders = self.nodes.as_ref().map_or_else(single, Nodes::folders);
        let mut bytes = 0;
        for partition in 0..PARTITIONS {
            let name = format!("{topic}-{partition}");
            let sizes = folders
                .iter()
                .filter_map(|data| log_bytes(&data.join(&name)).ok());
            bytes += sizes
                .min()
                .ok_or_else(|| Error::Node(format!("no node has a readable folder {name}")))?;
        }
        Ok(bytes)
    }
}

fn log_bytes(folder: &std::path::Path) -> std::io::Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        if entry
            .path()
            .extension()
            .is_some_and(|extension| extension == "log")
        {
            bytes += entry.metadata()?.len();
        }
    }
    Ok(bytes)
}

#[expect(clippy::cast_precision_loss, reason = "shown with one digit")]
pub fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
