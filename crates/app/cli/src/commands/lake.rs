//! `millstream lake`: the Iceberg tables of topics.

use crate::args::Node;
use clap::{Args, Subcommand};
use millstream_command::Error;
use millstream_command::http::{Client, rows, segment};
use millstream_command::output::{Format, confirm, counted, print, print_result};
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;

const EXAMPLES: &str = r"Example:
  millstream topic alter orders --config lake.enable=true
  millstream lake commit orders
  millstream lake status";
const COLUMNS: [&str; 8] = [
    "topic",
    "state",
    "lag",
    "rows",
    "files",
    "bytes",
    "bad_records",
    "location",
];
/// Pause between two requests for a commit.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Topics as Iceberg tables: status, commit, rebuild, purge.
///
/// A topic with lake.enable=true has a copy as Parquet files in the object store. SQL reads its
/// history from there, and other engines find the table in the REST catalog at /iceberg.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Lake {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Show each table with its lag in records, its files, size, bad records and problems.
    Status {
        /// Only this topic.
        topic: Option<String>,
    },
    /// Add the newest records to a table now, and wait until it has them.
    Commit {
        /// The topic.
        topic: String,
    },
    /// Convert all rows of a table to the latest schema, and wait for that.
    ///
    /// Other engines see the table as it was until the new one is complete. A rebuild that would lose
    /// rows or their fields is refused.
    Rebuild {
        /// The topic.
        topic: String,
        /// Give up rows that only the table has: those in damaged files, the history of a topic that
        /// is compacted now, the snapshots from before a rollback, and the fields of rows that the
        /// schema can't read.
        #[arg(long)]
        accept_loss: bool,
        /// Do not ask.
        #[arg(long, short = 'y')]
        yes: bool,
    },
    /// Delete the table of a deleted topic now, instead of after lake.delete.delay.ms.
    Purge {
        /// The deleted topic, as NAME or NAME/ID.
        topic: String,
        /// Do not ask.
        #[arg(long, short = 'y')]
        yes: bool,
    },
}

/// Runs the command.
pub async fn run(command: Lake) -> Result<(), Error> {
    let output = command.node.output;
    let client = Client::new(&command.node.http);
    match command.verb {
        Verb::Status { topic } => {
            let tables = match topic {
                Some(topic) => vec![client.get(&path(&topic)).await?],
                None => rows(client.get("/v1/lake").await?),
            };
            if tables.is_empty() && output == Format::Table {
                println!(
                    "no topic that you may see has a table; `millstream topic alter TOPIC --config lake.enable=true` adds one, and `millstream cluster status` lists those of deleted topics"
                );
                return Ok(());
            }
            print(output, &COLUMNS, &tables)?;
            tables.iter().for_each(print_messages);
            Ok(())
        }
        Verb::Purge { topic, yes } => {
            if !yes {
                confirm(
                    &format!("Delete the table of {topic} for good?"),
                    "delete the table for good",
                )?;
            }
            let path = format!("{}/purge", path(&topic));
            let answer = client.call(Method::POST, &path, &json!({})).await?;
            print_result(output, &format!("{topic}: table deleted"), &answer)
        }
        Verb::Commit { topic } => {
            let table = commit(&client, &topic).await?;
            let sentence = format!(
                "{topic}: {} in {}",
                counted(&table["rows"], "row"),
                counted(&table["files"], "file")
            );
            print_result(output, &sentence, &table)?;
            print_messages(&table);
            Ok(())
        }
        Verb::Rebuild {
            topic,
            accept_loss,
            yes,
        } => {
            if !yes {
                let question =
                    format!("Rebuild the table of {topic}? It gets no new rows meanwhile.");
                confirm(
                    &question,
                    "rebuild the table, which gets no new rows meanwhile",
                )?;
            }
            let table = rebuild(&client, &topic, accept_loss).await?;
            print_result(output, &format!("{topic}: the table is rebuilt"), &table)
        }
    }
}

/// Waits for a rebuild, which can take longer than its request.
async fn rebuild(client: &Client, topic: &str, accept_loss: bool) -> Result<Value, Error> {
    let url = format!("{}/rebuild?accept_loss={accept_loss}", path(topic));
    let request = client.request(Method::POST, &url).json(&json!({}));
    match client.send_retriable(request).await {
        Err(error) if !error.to_string().contains("and goes on") => return Err(error),
        _ => {}
    }
    let table = commit(client, topic).await?;
    let notices = rows(table["notices"].clone());
    let refusal = notices
        .iter()
        .find_map(|one| one.as_str()?.strip_prefix("the last rebuild failed: "));
    refusal.map_or(Ok(table), |reason| Err(Error::Node(reason.to_owned())))
}

/// Waits until the table has all records of the log, and returns its status. The first copy of a
/// large topic takes longer than one request.
pub async fn commit(client: &Client, topic: &str) -> Result<Value, Error> {
    let path = path(topic);
    loop {
        let request = client.request(Method::POST, &format!("{path}/commit"));
        let outcome = client.send_retriable(request.json(&json!({}))).await;
        let table = client.get(&path).await;
        match outcome {
            Ok(_) => return table,
            Err(Error::Unavailable(_))
                if table.as_ref().is_ok_and(|table| table["error"].is_null()) =>
            {
                eprintln!("{topic}: {} left", counted(&table?["lag"], "record"));
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            Err(error) => return Err(error),
        }
    }
}

fn path(topic: &str) -> String {
    format!("/v1/lake/{}", segment(topic))
}

/// Prints the error, the warnings and the notices of a table on standard error.
fn print_messages(table: &Value) {
    let topic = table["topic"].as_str().unwrap_or_default();
    if let Some(error) = table["error"].as_str() {
        eprintln!("error: {topic}: {error}");
    }
    for (label, field) in [("warning", "warnings"), ("note", "notices")] {
        for message in table[field]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
        {
            eprintln!("{label}: {topic}: {message}");
        }
    }
}
