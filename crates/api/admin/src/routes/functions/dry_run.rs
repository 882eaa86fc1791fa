//! `/v1/components/test`: runs a function that is not deployed over the newest records of a topic.

use super::content::Shown;
use super::select::{Selection, Source};
use super::translate::{Decode, Decoder};
use super::{READ_BYTES_MIN, tail, topic};
use crate::about::About;
use crate::access::{Caller, Right};
use crate::answer::{Answer, Body, invalid};
use crate::api::Api;
use crate::authorization::Need;
use crate::functions::components;
use crate::ports::Node;
use axum::Json;
use axum::extract::State;
use millstream_record::{Columns, Outcome};
use millstream_task::{Deployment, DeploymentKey, DeploymentKind, DeploymentState, Error};
use millstream_types::ErrorKind;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use utoipa::ToSchema;

const RECORDS_DEFAULT: u64 = 20;
const RECORDS_MAX: u64 = 200;
/// Size of the input after which no further record is read.
const INPUT_BYTES_MAX: usize = 16 << 20;
/// Time limit of the run, for guests that sleep instead of using CPU time.
const WAIT_MAX: Duration = Duration::from_secs(120);

/// Returns the route. `spec` is the example of a function's spec.
pub fn routes(spec: &Value) -> Api {
    let output = json!({"topic": "discounted", "key": "ada", "value": "{\"discount\":12}", "headers": []});
    let record = json!({"partition": 2, "offset": 41, "key": "ada", "value": "{\"amount\":120}", "headers": [],
        "outputs": [output], "error": null});
    let about = About::new(
        "Run a function that is not deployed over the newest records of a topic. Returns the outputs or the error of each record, and writes nothing. `untried` counts the records that were left after 5 seconds of CPU time or 16 MiB of outputs.",
    )
    .needs(Need::Login)
    .takes::<FunctionTest>(json!({"name": "discount", "spec": spec, "topic": "orders", "last": RECORDS_DEFAULT}))
    .shows(json!({"records": [record], "untried": 0, "log": []}));
    Api::default().post("/v1/components/test", test, about)
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct FunctionTest {
    /// Name that the function would have.
    name: String,
    /// Spec of the function, as for its deployment.
    spec: Value,
    /// Topic with the records.
    topic: String,
    /// Number of records, from 1 to 200; 20 by default.
    #[serde(default)]
    last: Option<u64>,
}

async fn test(State(node): State<Arc<Node>>, caller: Caller, Body(test): Body<FunctionTest>) -> Answer<Json<Value>> {
    let FunctionTest { name, spec, topic, last } = test;
    let key = DeploymentKey { kind: DeploymentKind::Function, name };
    caller.require(Right::Read(&topic))?;
    caller.require_deployment(&key, &spec)?;
    let count = last.unwrap_or(RECORDS_DEFAULT);
    if !(1..=RECORDS_MAX).contains(&count) {
        return Err(invalid(format!("last is {count}; expected 1 to {RECORDS_MAX}")));
    }
    let (records, partitions) = newest(&node, &topic, count).await?;
    let state = DeploymentState::Running;
    let draft = Deployment { key, generation: 1, restarts: 0, state, spec, history: Vec::new() };
    let functions = components(&node)?;
    let run = tokio::select! {
        run = functions.dry_run(&draft, &topic, &records) => run?,
        () = node.runtime.clock.sleep(WAIT_MAX) => {
            let message = format!("the function did not finish {count} records in {WAIT_MAX:?}: set `last` to fewer");
            return Err(Error::new(ErrorKind::Timeout, message).into());
        }
    };
    let mut decoder = Decoder::new(&topic, Decode::Text, node.lookup.clone());
    let mut rows = Vec::new();
    for (at, (outcome, partition)) in run.outcomes.iter().zip(partitions).enumerate() {
        let mut row = content(&mut decoder, &records, at);
        row["partition"] = json!(partition);
        row["offset"] = json!(records.offsets[at]);
        row["outputs"] = json!(outputs(&node, &draft.spec["outputs"], outcome));
        row["error"] = json!(outcome.failures.first().map(|failure| &failure.message));
        rows.push(row);
    }
    let untried = records.len() - rows.len();
    Ok(Json(json!({"records": rows, "untried": untried, "log": run.log})))
}

/// Reads the newest records of a topic, and returns them with the partition of each.
async fn newest(node: &Node, name: &str, count: u64) -> Answer<(Columns, Vec<i32>)> {
    let (topics, selection) = (node.topics.clone(), Selection::default());
    let source = Source { topics, name: name.to_owned(), selection, read_bytes: READ_BYTES_MIN };
    let all: Vec<_> = topic(node.topics.as_ref(), name)?.topic_partitions().collect();
    let mut ranges = Vec::new();
    for partition in all {
        let bounds = node.topics.bounds(partition).await?;
        ranges.push((partition, bounds.log_start, bounds.high_watermark));
    }
    let (starts, _) = tail::starts(&source, &ranges, count).await?;
    let (mut records, mut partitions) = (Columns::default(), Vec::new());
    for ((partition, _, end), mut next) in ranges.into_iter().zip(starts) {
        while next < end && records.payload_bytes() < INPUT_BYTES_MAX {
            let piece = source.read(partition, next, end).await?;
            piece.wanted.iter().for_each(|index| records.push_from(&piece.records, *index as usize));
            partitions.resize(records.len(), partition.partition.0);
            next = piece.next;
        }
    }
    Ok((records, partitions))
}

fn outputs(node: &Node, topics: &Value, outcome: &Outcome) -> Vec<Value> {
    let mut rows = Vec::new();
    for output in &outcome.outputs {
        let topic = topics[output.topic].as_str().unwrap_or_default();
        let mut decoder = Decoder::new(topic, Decode::Text, node.lookup.clone());
        for at in 0..output.records.len() {
            let mut row = content(&mut decoder, &output.records, at);
            row["topic"] = json!(topic);
            rows.push(row);
        }
    }
    rows
}

fn content(decoder: &mut Decoder, records: &Columns, at: usize) -> Value {
    let headers: Vec<_> = records.headers.get(at).map(|(name, value)| (name, Shown::Exact(value))).collect();
    let (key, value) = (decoder.key(records.keys.get(at)), decoder.value(records.values.get(at)));
    json!({"key": key, "value": value, "headers": headers})
}
