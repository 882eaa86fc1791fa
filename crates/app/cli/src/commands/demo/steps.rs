//! The steps of the demo, each through the same HTTP API that the command line uses.

use super::data::File;
use super::nodes::Nodes;
use super::questions::QUESTIONS;
use super::report::Report;
use super::view::ViewWatch;
use millstream_command::Error;
use millstream_command::http::{Client, rows};
use millstream_http::demo::FUNCTION;
use millstream_project::{self as project, Options};
use reqwest::Method;
use serde_json::{Value, json};
use std::path::PathBuf;

/// Partitions of the topic `flights`.
const PARTITIONS: i32 = 4;
/// Time without progress after which the demo gives up.
const STALL_MAX_MS: u64 = 150_000;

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
    /// Runs and prints all steps.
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
        report.begin("The project examples/flights is applied");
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
        report.finish(&detail);
        Ok(())
    }

    /// Follows the records through the pipeline.
    async fn process(&mut self, report: &mut Report) -> Result<(), Error> {
        report.begin("A source");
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
        report.finish(&detail);
        self.kill_first(report).await?;
        report.begin("Through the function");
        self.wait(&["function/enrich"]).await?;
        let detail = format!(
            "{} flights, {} cancelled, {} rejected",
            self.count("flights").await?,
            self.count("cancelled").await?,
            self.count("departures-rejected").await?
        );
        report.finish(&detail);
        report.begin("Through the query, the rule and the sink");
        self.wait(&[]).await?;
        let detail = format!(
            "{} long delays, {} alerts, Parquet files of cancelled flights: {}",
            self.count("long_delays").await?,
            self.count("alerts").await?,
            self.parquet_files()
        );
        report.finish(&detail);
        Ok(())
    }

    /// Kills the first node, if there are others. The sources have stored their positions by then,
    /// and everything else goes on from committed transactions, so the answers are the same.
    async fn kill_first(&mut self, report: &mut Report) -> Result<(), Error> {
        let Some(nodes) = &mut self.nodes else {
            return Ok(());
        };
        report.begin("Node 1 is killed");
        nodes.kill_first().await?;
        report.finish("the others took over its partitions and deployments");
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
        let body = json!({"names": names, "timeout_ms": STALL_MAX_MS});
        let client = &self.client;
        let attempt =
            || client.send_retriable(client.request(Method::POST, "/v1/wait").json(&body));
        tokio::select! {
            passed = while_advancing(attempt) => passed.map(drop),
            never = self.view.run(client) => match never {},
        }
    }

    /// Copies closed segments to the object store and deletes their local copies.
    async fn offload(&self, report: &mut Report) -> Result<(), Error> {
        report.begin("Tiered storage");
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
        report.finish(&detail);
        Ok(())
    }

    async fn run_queries(&self, report: &mut Report) -> Result<(), Error> {
        report.begin("SQL over hot and cold");
        println!("      the same topics, as tables; flights is read from the object store");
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

/// Repeats a wait that has timed out. The error of a timeout states the records or bytes that are
/// left, so two equal errors in a row mean that nothing has advanced.
async fn while_advancing<T, F>(mut attempt: impl FnMut() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let mut before = String::new();
    loop {
        match attempt().await {
            Err(Error::Unavailable(left)) if left != before => before = left,
            outcome => return outcome,
        }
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

#[cfg(test)]
mod tests {
    use super::{Error, while_advancing};

    #[tokio::test]
    async fn a_wait_gives_up_only_without_progress() {
        let mut timeouts = ["9 left", "5 left", "2 left", "2 left", "1 left"].into_iter();
        let outcome: Result<(), Error> = while_advancing(|| {
            std::future::ready(Err(Error::Unavailable(timeouts.next().unwrap().to_owned())))
        })
        .await;
        assert_eq!(outcome.unwrap_err().to_string(), "2 left");
        assert_eq!(timeouts.next(), Some("1 left"));
    }
}
