//! `millstream tier restore`: lists what the bucket has, and restores it.

use super::duration;
use clap::Args;
use millstream_command::Error;
use millstream_command::http::{Client, rows};
use millstream_command::output::{Format, confirm, counted, print, print_result};
use reqwest::Method;
use serde_json::{Value, json};

#[derive(Args)]
pub struct Restore {
    /// Only these topics, and the schemas. The default is everything in the bucket. This also
    /// undoes a `topic delete`. NAME/ID chooses among the tables of deleted topics with one name.
    topics: Vec<String>,
    /// Test a restore while the original cluster keeps running. The restored nodes never write to
    /// the bucket, also after the restore.
    #[arg(long)]
    rehearsal: bool,
    /// Use this checkpoint instead of the newest one.
    #[arg(long, value_name = "NUMBER")]
    checkpoint: Option<u64>,
    /// Leave out this topic, and give up its backup. Can be repeated.
    #[arg(long, value_name = "TOPIC", conflicts_with = "topics")]
    without: Vec<String>,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
}

pub async fn run(client: &Client, output: Format, options: Restore) -> Result<(), Error> {
    let request = json!({"topics": options.topics, "without": options.without,
        "checkpoint": options.checkpoint, "rehearsal": options.rehearsal});
    let plan = client
        .call(Method::POST, "/v1/tier/restore/plan", &request)
        .await?;
    let topics = rows(plan["topics"].clone());
    print_result(output, &heading(&plan), &plan)?;
    if output != Format::Json {
        print(
            output,
            &["topic", "partitions", "bytes", "download_bytes"],
            &topics,
        )?;
    }
    for warning in texts(&plan["warnings"]) {
        eprintln!("warning: {warning}");
    }
    let asks = !options.yes && !options.rehearsal;
    if asks && !options.topics.is_empty() {
        confirm(
            "No other cluster may use these topics any more. Restore?",
            "restore these topics, or --rehearsal to only read the bucket",
        )?;
    } else if asks {
        confirm(
            "This cluster takes over the bucket, so the old one must not run any more. Restore?",
            "restore this and take over the bucket, or --rehearsal to only read it",
        )?;
    }
    let restored = follow(client, &request, topics.len()).await?;
    let mut sentence = format!("restored {}", counted(restored, "topic"));
    let paused = texts(&plan["paused"]);
    if !paused.is_empty() {
        sentence = format!(
            "{sentence}; paused until you resume them: {}\nsources of databases first need a reset, and sinks that keep a table up to date a snapshot: see docs/guides/disaster-recovery.md",
            paused.join(", ")
        );
    }
    print_result(output, &sentence, &json!({"restored": restored}))
}

fn heading(plan: &Value) -> String {
    let subjects = counted(&plan["subjects"], "schema subject");
    let Some(age) = plan["age_seconds"].as_u64() else {
        return format!(
            "no backup of a whole cluster; {subjects}, and the offloaded records or tables of these topics:"
        );
    };
    let checkpoint = format!(
        "checkpoint {} from {} ago",
        plan["checkpoint"],
        duration(age)
    );
    if plan["whole"] != true {
        return format!("{checkpoint}: {subjects}, and these topics:");
    }
    let users = counted(&plan["users"], "user");
    let running = counted(texts(&plan["paused"]).len(), "running deployment");
    format!("{checkpoint}: {subjects}, {users}, {running}, and these topics:")
}

/// Runs the restore and shows its progress. Returns the number of restored topics.
async fn follow(client: &Client, request: &Value, total: usize) -> Result<usize, Error> {
    let request = client
        .request(Method::POST, "/v1/tier/restore")
        .json(request);
    let mut response = client.send(request).await?;
    let interrupted = |error: reqwest::Error| {
        Error::Node(format!(
            "the restore was interrupted ({error}); run the same command again"
        ))
    };
    let mut buffer = Vec::new();
    let mut restored = 0;
    let mut failed = 0;
    while let Some(chunk) = response.chunk().await.map_err(interrupted)? {
        buffer.extend_from_slice(&chunk);
        while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
            let line: Value = serde_json::from_slice(&buffer[..end]).unwrap_or_default();
            buffer.drain(..=end);
            if let Some(topic) = line["topic"].as_str() {
                restored += 1;
                eprintln!("[{restored}/{total}] {topic}");
            } else {
                failed += 1;
                eprintln!("{}", line["error"]["message"].as_str().unwrap_or_default());
            }
        }
    }
    if failed > 0 {
        return Err(Error::Node(format!(
            "could not restore {}; remove the cause and run the same command again, give up a topic and its backup with `millstream topic delete`, or begin on empty nodes with --checkpoint or --without",
            counted(failed, "topic")
        )));
    }
    Ok(restored)
}

fn texts(list: &Value) -> Vec<&str> {
    let items = list.as_array().into_iter().flatten();
    items.filter_map(Value::as_str).collect()
}
