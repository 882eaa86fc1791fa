//! The last step of the demo: the flights as an Iceberg table, and one query before and after.

use super::report::{Report, duration};
use super::steps::{DemoRun, mebibytes};
use crate::commands::lake::commit;
use millstream_command::Error;
use millstream_command::output::counted;
use reqwest::Method;
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

const QUERY: &str = "SELECT origin, count(*) AS flights, max(dep_delay) AS longest FROM flights GROUP BY origin ORDER BY origin";

/// Copies the flights to their table. Fails if the query's answer changes.
pub async fn run(demo: &DemoRun, report: &mut Report) -> Result<(), Error> {
    println!();
    report.begin("An Iceberg table");
    let (from_log, log_time) = timed_query(demo).await?;
    let option = json!({"configs": {"lake.enable": "true"}});
    (demo.client)
        .call(Method::PATCH, "/v1/topics/flights", &option)
        .await?;
    let table = commit(&demo.client, "flights").await?;
    let (from_files, files_time) = timed_query(demo).await?;
    if from_files != from_log {
        return Err(Error::Node(format!(
            "{QUERY}: the log gives\n{from_log}but the table gives\n{from_files}"
        )));
    }
    let detail = format!(
        "lake.enable=true: {} rows of flights in {}, {:.1} MiB\nsql> {QUERY}\n\
         {} from the log, {} from the table, with the same answer",
        table["rows"],
        counted(&table["files"], "Parquet file"),
        mebibytes(table["bytes"].as_u64().unwrap_or_default()),
        duration(log_time),
        duration(files_time),
    );
    report.finish(&detail);
    Ok(())
}

async fn timed_query(demo: &DemoRun) -> Result<(String, Duration), Error> {
    let start = Instant::now();
    let answer = demo.query(QUERY, "csv").await?;
    Ok((answer, start.elapsed()))
}
