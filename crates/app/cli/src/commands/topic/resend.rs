//! `millstream topic resend`: writes dead letters and other records again.

use crate::args::Node;
use clap::{ArgGroup, Args};
use millstream_command::Error;
use millstream_command::http::{Client, segment};
use millstream_command::output::print_result;
use reqwest::Method;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

const EXAMPLES: &str = r#"Examples:
  millstream topic resend orders-dead-letters --all --dry-run  # what would go where
  millstream topic resend orders-dead-letters --all            # all that were not sent yet
  millstream topic resend orders-dead-letters 0:3 0:7          # two, by partition and offset
  millstream topic resend orders 2:41 --value '{"amount":80}'  # any record, with a new value"#;

/// Write records again: dead letters to their origin, other records to their own topic.
///
/// Key, value and headers keep their bytes unless an option replaces them. The node remembers the
/// dead letters that were sent, and leaves them out the next time. Exits with 1 if a record could
/// not be sent.
#[derive(Args)]
#[command(after_help = EXAMPLES, group = ArgGroup::new("selection").required(true))]
#[command(override_usage = "millstream topic resend [OPTIONS] <NAME> <PARTITION:OFFSET...|--all>")]
pub struct Resend {
    /// The topic that has the records.
    name: String,
    /// The records. `topic consume -f '%p:%o %v'` shows their positions.
    #[arg(value_name = "PARTITION:OFFSET", value_parser = position, group = "selection")]
    records: Vec<(i32, i64)>,
    /// Send all dead letters of the topic.
    #[arg(long, group = "selection")]
    all: bool,
    /// With --all: only the dead letters that contain this text, such as the name of a rule.
    #[arg(long, conflicts_with = "records", allow_hyphen_values = true)]
    text: Option<String>,
    /// Write to this topic. A dead letter needs it if its origin does not have the record.
    #[arg(long, value_name = "TOPIC")]
    to: Option<String>,
    /// Also send dead letters that were sent before.
    #[arg(long)]
    again: bool,
    /// Print what would be sent, and write nothing.
    #[arg(long)]
    dry_run: bool,
    /// Replace the key of one record. It is encoded with the schema of the old key.
    #[arg(
        long,
        short,
        value_name = "TEXT",
        conflicts_with = "all",
        allow_hyphen_values = true
    )]
    key: Option<String>,
    /// Replace the value of one record. It is encoded with the schema of the old value, or with that
    /// of the target.
    #[arg(
        long,
        value_name = "TEXT",
        conflicts_with = "all",
        allow_hyphen_values = true
    )]
    value: Option<String>,
}

fn position(text: &str) -> Result<(i32, i64), String> {
    let parsed = text
        .split_once(':')
        .and_then(|(partition, offset)| Some((partition.parse().ok()?, offset.parse().ok()?)));
    parsed.ok_or_else(|| "expected a partition and an offset, such as 0:41".to_owned())
}

pub async fn run(node: &Node, client: &Client, resend: &Resend) -> Result<(), Error> {
    let path = format!("/v1/topics/{}/resend", segment(&resend.name));
    let answer = client.call(Method::POST, &path, &resend.request()).await?;
    print_result(node.output, &resend.summary(&answer), &answer)?;
    for failure in answer["failures"].as_array().into_iter().flatten() {
        let message = failure["message"].as_str().unwrap_or_default();
        eprintln!("{}:{}: {message}", failure["partition"], failure["offset"]);
    }
    match answer["failed"].as_u64().unwrap_or(0) {
        0 => Ok(()),
        failed => Err(Error::Node(format!("{} can't be sent", count(failed)))),
    }
}

impl Resend {
    fn request(&self) -> Value {
        let records = self.records.iter();
        let records: Vec<Value> = records
            .map(|(partition, offset)| json!({"partition": partition, "offset": offset}))
            .collect();
        let edit: Map<String, Value> = [("key", &self.key), ("value", &self.value)]
            .into_iter()
            .filter_map(|(part, text)| Some((part.to_owned(), json!(text.as_ref()?))))
            .collect();
        json!({"records": records, "all": self.all, "text": self.text, "to": self.to, "again": self.again,
            "dry_run": self.dry_run, "edit": (!edit.is_empty()).then_some(edit)})
    }

    fn summary(&self, answer: &Value) -> String {
        let mut topics: BTreeMap<&str, u64> = BTreeMap::new();
        for target in answer["targets"].as_array().into_iter().flatten() {
            let topic = target["topic"].as_str().unwrap_or_default();
            *topics.entry(topic).or_default() += target["records"].as_u64().unwrap_or(0);
        }
        let sent = if self.dry_run {
            "would be sent"
        } else {
            "sent"
        };
        let mut parts: Vec<String> = topics
            .into_iter()
            .map(|(topic, records)| format!("{} {sent} to {topic}", count(records)))
            .collect();
        if parts.is_empty() {
            parts.push(format!("nothing {sent}"));
        }
        if let Some(duplicates @ 1..) = answer["duplicates"].as_u64() {
            parts.push(format!(
                "{} with the same origin left out",
                count(duplicates)
            ));
        }
        if let Some(before @ 1..) = answer["already_sent"].as_u64() {
            parts.push(format!("{} sent before (--again repeats)", count(before)));
        }
        let counts = ["sent", "already_sent", "duplicates", "failed"];
        if counts.iter().all(|count| answer[count] == 0) {
            parts.push("no dead letter found".to_owned());
        }
        format!("{}: {}", self.name, parts.join(", "))
    }
}

fn count(records: u64) -> String {
    format!("{records} record{}", if records == 1 { "" } else { "s" })
}
