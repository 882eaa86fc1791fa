//! The steps of the demo, each through the same HTTP API that the command line uses.

use super::data::File;
use super::nodes::Nodes;
use super::questions::QUESTIONS;
use super::report::Report;
use super::view::{self, ViewWatch};
use crate::error::Error;
use crate::http::{Client, rows};
use millstream_admin::demo::{FUNCTION, SCHEMAS};
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// Partitions of the flights' topics.
const PARTITIONS: i32 = 4;
/// Longest wait for the records to pass through one step.
const WAIT_MAX: Duration = Duration::from_secs(300);
/// Interval at which the progress is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns a file's topic, its key column, and the columns that have the type `number` even if a
/// row contains an integer.
fn source(table: &str) -> (&str, &'static str, &'static [&'static str]) {
    match table {
        "airlines" => (table, "carrier", &[]),
        "airports" => (table, "faa", &["lat", "lon"]),
        "weather" => (
            table,
            "origin",
            &[
                "temp",
                "dewp",
                "humid",
                "wind_speed",
                "wind_gust",
                "precip",
                "pressure",
                "visib",
            ],
        ),
        _ => ("departures", "tailnum", &[]),
    }
}

/// Runs the demo's steps against one node.
pub struct DemoRun {
    pub client: Client,
    /// The folder for data files, the bucket and the sink's output.
    pub folder: PathBuf,
    /// The files that the connectors read.
    pub files: Vec<File>,
    /// The nodes, if there are several. The first one is killed during the run.
    pub nodes: Option<Nodes>,
    pub view: tokio::sync::Mutex<ViewWatch>,
}

impl DemoRun {
    /// Runs all steps and prints each when it is done.
    pub async fn run(&mut self, report: &mut Report) -> Result<(), Error> {
        self.create_topics(report).await?;
        self.deploy_processing(report).await?;
        self.load_and_process(report).await?;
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

    /// Creates topics and registers their schemas.
    async fn create_topics(&self, report: &mut Report) -> Result<(), Error> {
        // The records are from 2013, so the default retention would delete them.
        let kept = json!({"retention.ms": "-1"});
        let cold = json!({"retention.ms": "-1", "remote.storage.enable": "true", "segment.bytes": "4194304"});
        for (name, configs) in [
            ("departures", &kept),
            ("flights", &cold),
            ("cancelled", &kept),
            ("alerts", &kept),
            ("long_delays", &kept),
        ] {
            self.post(
                "/v1/topics",
                json!({"name": name, "partitions": PARTITIONS, "configs": configs}),
            )
            .await?;
        }
        for name in ["airlines", "airports", "weather"] {
            self.post(
                "/v1/topics",
                json!({"name": name, "partitions": 1, "configs": kept}),
            )
            .await?;
        }
        for (topic, schema) in SCHEMAS {
            self.post(
                &format!("/subjects/{topic}-value/versions"),
                json!({"schemaType": "JSON", "schema": schema}),
            )
            .await?;
        }
        report.step("Topics and schemas", "8 topics; flights keeps its closed segments in an object store; 5 schemas registered, so 5 topics are tables");
        Ok(())
    }

    /// Deploys everything that processes the records, before the first record arrives.
    async fn deploy_processing(&self, report: &mut Report) -> Result<(), Error> {
        let request = self
            .client
            .request(Method::PUT, "/v1/components")
            .header("content-type", "application/wasm")
            .body(FUNCTION);
        let uploaded: Value = self
            .client
            .send(request)
            .await?
            .json()
            .await
            .map_err(|error| Error::Node(error.to_string()))?;
        let spec = json!({
            "component": uploaded["hash"], "inputs": ["departures"], "outputs": ["flights", "cancelled"],
            "on_error": "dead-letter", "dead_letter_topic": "departures-rejected",
        });
        self.post("/v1/functions", json!({"name": "enrich", "spec": spec}))
            .await?;
        report.step(
            "A Wasm function",
            &format!(
                "{} bytes of Rust: checks each departure, adds route and delay class, sends cancelled ones elsewhere",
                FUNCTION.len()
            ),
        );
        let sql = "CREATE STREAM long_delays AS SELECT carrier, flight, route, dep_delay, time_hour FROM flights WHERE dep_delay > 120";
        self.post("/v1/streams", json!({"sql": sql})).await?;
        report.step("A continuous query", sql);
        self.post("/v1/streams", json!({"sql": view::STATEMENT}))
            .await?;
        report.step("A materialized view", view::STATEMENT);
        let rule = json!({"input": {"topic": "flights"}, "pattern": {"dep_delay": [{"numeric": [">", 600]}]}, "target": {"topic": "alerts"}});
        self.post("/v1/rules", json!({"name": "very-late", "spec": rule}))
            .await?;
        report.step(
            "A rule",
            "departures more than ten hours late go to the topic alerts",
        );
        let url = format!("file://{}", self.folder.join("lake").display());
        let settings = json!({"url": url, "format": "parquet", "path": "{topic}", "roll_records": 100_000, "roll_ms": 2_000});
        self.post(
            "/v1/connectors",
            json!({"name": "lake", "type": "object-store", "topics": ["cancelled"], "settings": settings}),
        )
        .await?;
        report.step("A sink", &format!("cancelled flights as Parquet in {url}"));
        Ok(())
    }

    /// Creates the source connectors and waits until every deployment has processed all records.
    async fn load_and_process(&mut self, report: &mut Report) -> Result<(), Error> {
        for file in &self.files {
            let path = self.folder.join(file.name());
            file.write(&path)?;
            let (topic, key, numbers) = source(file.table);
            let types: BTreeMap<&str, &str> =
                numbers.iter().map(|column| (*column, "number")).collect();
            let settings =
                json!({"path": path, "null_values": ["", "NA"], "key": key, "types": types});
            let connector = json!({"name": file.table, "type": "file", "topics": [topic], "settings": settings});
            self.post("/v1/connectors", connector).await?;
        }
        for file in &self.files {
            self.wait_for_records(
                "waiting for every row in the log",
                &[source(file.table).0],
                file.rows,
            )
            .await?;
        }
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
        self.wait_until_committed("function-enrich").await?;
        let detail = format!(
            "{} flights, {} cancelled, {} rejected",
            self.count("flights").await?,
            self.count("cancelled").await?,
            self.count("departures-rejected").await?
        );
        report.step("Through the function", &detail);
        for follower in ["stream-long_delays", "stream-late_airlines"] {
            self.wait_until_committed(follower).await?;
        }
        self.wait_until_idle("rules").await?;
        self.wait_until_idle("connectors").await?;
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
        if self.nodes.is_none() {
            return Ok(());
        }
        self.wait_until_idle("connectors").await?;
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

    /// Waits until topics together hold `count` records.
    async fn wait_for_records(&self, what: &str, topics: &[&str], count: i64) -> Result<(), Error> {
        let mut waited = Duration::ZERO;
        loop {
            let listed = rows(self.client.get("/v1/topics").await?);
            let of_ours = listed.iter().filter(|topic| {
                topic["name"]
                    .as_str()
                    .is_some_and(|name| topics.contains(&name))
            });
            let records: i64 = of_ours.filter_map(|topic| topic["records"].as_i64()).sum();
            if records >= count {
                return Ok(());
            }
            self.check_deployments().await?;
            if waited >= WAIT_MAX {
                return Err(Error::Node(format!(
                    "{what}: timed out after {WAIT_MAX:?} with {records} of {count} records"
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            waited += POLL_INTERVAL;
        }
    }

    /// Counts a topic's records with SQL, because offsets also count transaction markers.
    async fn count(&self, topic: &str) -> Result<i64, Error> {
        let query = format!("SELECT count(*) AS n FROM \"{topic}\"");
        let answer = self.query(&query, "json").await?;
        let row: Option<Value> = serde_json::from_str(answer.trim()).ok();
        let count = row.and_then(|row| row["n"].as_i64());
        count.ok_or_else(|| Error::Node(format!("{query}: unexpected response {answer:?}")))
    }

    /// Waits until a deployment has committed all of its input, and its output with it.
    async fn wait_until_committed(&self, deployment: &str) -> Result<(), Error> {
        let group = format!("millstream-{deployment}");
        let mut waited = Duration::ZERO;
        loop {
            let listed = rows(self.client.get("/v1/groups").await?);
            let lag = listed
                .iter()
                .find(|one| one["group"] == group.as_str())
                .and_then(|one| one["lag"].as_i64());
            if lag == Some(0) {
                return Ok(());
            }
            self.check_deployments().await?;
            if waited >= WAIT_MAX {
                let lag =
                    lag.map_or_else(|| "an unknown number of".to_owned(), |lag| lag.to_string());
                return Err(Error::Node(format!(
                    "{deployment}: timed out after {WAIT_MAX:?} with {lag} records left"
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            waited += POLL_INTERVAL;
        }
    }

    /// Waits until no deployment of a kind has lag.
    async fn wait_until_idle(&self, kind: &str) -> Result<(), Error> {
        let mut waited = Duration::ZERO;
        loop {
            let listed = rows(self.client.get(&format!("/v1/{kind}")).await?);
            if listed.iter().all(|one| one["lag"].as_i64() == Some(0)) {
                return Ok(());
            }
            self.check_deployments().await?;
            if waited >= WAIT_MAX {
                return Err(Error::Node(format!(
                    "{kind}: timed out after {WAIT_MAX:?} with lag: {}",
                    json!(listed)
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            waited += POLL_INTERVAL;
        }
    }

    /// Fails if a deployment has failed, so that no step waits for it. Prints a change of the view.
    async fn check_deployments(&self) -> Result<(), Error> {
        self.view.lock().await.poll(&self.client).await;
        for kind in ["functions", "streams", "connectors", "rules"] {
            for one in rows(self.client.get(&format!("/v1/{kind}")).await?) {
                if one["state"] == "failed" {
                    return Err(Error::Node(format!(
                        "{} of {kind} failed: {}",
                        one["name"], one["error"]
                    )));
                }
            }
        }
        Ok(())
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
