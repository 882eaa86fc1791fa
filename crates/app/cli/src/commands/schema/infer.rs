//! `millstream schema infer`: a JSON Schema from a sample of a topic.

use clap::Args;
use millstream_command::Error;
use millstream_command::http::{Client, rows, segment};
use millstream_command::output::{Format, counted, print, print_result};
use reqwest::Method;
use serde_json::json;
use std::num::NonZeroU32;

pub const EXAMPLES: &str = r"Examples:
  millstream schema infer orders > orders.json
  millstream schema infer orders --register";

#[derive(Args)]
pub struct Infer {
    /// The topic.
    topic: String,
    /// Register the schema as the next version of `<topic>-value`.
    #[arg(long)]
    register: bool,
    /// The number of records to read, spread over the whole topic [default: 50000].
    #[arg(long, value_name = "N")]
    sample: Option<NonZeroU32>,
}

pub async fn run(command: Infer, client: &Client, output: Format) -> Result<(), Error> {
    let topic = &command.topic;
    let sample = command.sample.map(|count| format!("?sample={count}"));
    let path = format!(
        "/v1/topics/{}/inferred-schema{}",
        segment(topic),
        sample.unwrap_or_default()
    );
    let mut inferred = client.get(&path).await?;
    for note in rows(inferred["notes"].clone()) {
        eprintln!("note: {}", note.as_str().unwrap_or_default());
    }
    if inferred["skipped"] != 0 {
        eprintln!(
            "note: the sample has {} with other values than JSON objects; with the schema they are in \"{topic}$quarantine\"",
            counted(&inferred["skipped"], "record")
        );
    }
    let mut text = inferred["schema"].as_str().unwrap_or_default().to_owned();
    if command.register {
        let path = format!("/subjects/{}-value/versions", segment(topic));
        let latest = client.get(&format!("{path}/latest")).await;
        let former = latest.ok().map(|latest| latest["id"].clone());
        let body = json!({"schemaType": "JSON", "schema": text});
        inferred["id"] = client.call(Method::POST, &path, &body).await?["id"].take();
        // The request fails for a topic without a table.
        let table = client.get(&format!("/v1/lake/{}", segment(topic))).await;
        if former.is_some_and(|id| id != inferred["id"])
            && table.is_ok_and(|table| table["is_upsert"] == false)
        {
            eprintln!(
                "note: other engines see nulls in the new and changed columns of older rows until `millstream lake rebuild {topic}`"
            );
        }
        let records = counted(&inferred["records"], "record");
        text = format!(
            "{topic}-value: inferred from {records}, registered under id {}",
            inferred["id"]
        );
    }
    match output {
        Format::Csv => print(output, &["id", "records", "skipped", "schema"], &[inferred]),
        Format::Table | Format::Json => print_result(output, &text, &inferred),
    }
}
