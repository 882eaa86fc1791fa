//! `/v1/components/test`: runs a function that is not deployed over the newest records of a topic.

use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::response::{ApiResult, JsonBody, invalid};
use crate::route_doc::RouteDoc;
use crate::v1::functions::components;
use axum::extract::State;
use axum::{Extension, Json};
use millstream_access::{Caller, Intent, Right, Transfer};
use millstream_operations::{Decode, Decoder};
use millstream_record::Outcome;
use millstream_task::function_spec::FunctionSpec;
use millstream_task::{Deployment, DeploymentSpec, Error};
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
const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the route. `spec` is the example of a function's spec.
pub fn routes(spec: &Value) -> Api {
    let output =
        json!({"topic": "discounted", "key": "ada", "value": "{\"discount\":12}", "headers": []});
    let record = json!({"partition": 2, "offset": 41, "key": "ada", "value": "{\"amount\":120}", "headers": [],
        "outputs": [output], "error": null});
    let doc = RouteDoc::new(
        "Run a function that is not deployed over the newest records of a topic. Returns the outputs or the error of each record, and writes nothing. State and tables start empty, and HTTP requests are refused. `untried` counts the records that were left after 5 seconds of CPU time or 16 MiB of outputs.",
    )
    .needs(Permission::Login)
    .charged(Transfer::Fetch)
    .request::<FunctionTest>(json!({"name": "discount", "spec": spec, "topic": "orders", "last": RECORDS_DEFAULT}))
    .response_like(json!({"records": [record], "untried": 0, "log": []}));
    Api::default().post("/v1/components/test", test, doc)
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

async fn test(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    JsonBody(test): JsonBody<FunctionTest>,
) -> ApiResult<Json<Value>> {
    let FunctionTest {
        name,
        spec,
        topic,
        last,
    } = test;
    let key = FunctionSpec::key(&name);
    caller.require(Right::Read(&topic))?;
    caller.require_for(Intent::Store(&spec), &key)?;
    let count = last.unwrap_or(RECORDS_DEFAULT);
    if !(1..=RECORDS_MAX).contains(&count) {
        return Err(invalid(format!(
            "last is {count}; expected 1 to {RECORDS_MAX}"
        )));
    }
    let (records, partitions) = node
        .records()
        .newest(&topic, count, INPUT_BYTES_MAX)
        .await?;
    let draft = Deployment::new(key, spec);
    let functions = components(&node)?;
    let run = tokio::select! {
        run = functions.dry_run(&draft, &topic, &records) => run?,
        () = node.runtime.clock.sleep(TIMEOUT) => {
            let message = format!("the function did not finish {count} records in {TIMEOUT:?}: set `last` to fewer");
            return Err(Error::new(ErrorKind::Timeout, message).into());
        }
    };
    let topics = FunctionSpec::of(&draft).unwrap_or_default().outputs;
    let mut decoder = Decoder::new(&topic, Decode::Text, node.lookup.clone());
    let mut rows = Vec::new();
    for (at, (outcome, partition)) in run.outcomes.iter().zip(partitions).enumerate() {
        let mut row = decoder.record(&records, at);
        row["partition"] = json!(partition);
        row["offset"] = json!(records.offsets[at]);
        row["outputs"] = json!(outputs(&node, &topics, outcome));
        row["error"] = json!(outcome.failures.first().map(|failure| &failure.message));
        rows.push(row);
    }
    let untried = records.len() - rows.len();
    Ok(Json(
        json!({"records": rows, "untried": untried, "log": run.log}),
    ))
}

fn outputs(node: &Node, topics: &[String], outcome: &Outcome) -> Vec<Value> {
    let mut rows = Vec::new();
    for output in &outcome.outputs {
        let topic = output.topic_name(topics);
        let mut decoder = Decoder::new(topic, Decode::Text, node.lookup.clone());
        for at in 0..output.records.len() {
            let mut row = decoder.record(&output.records, at);
            row["topic"] = json!(topic);
            rows.push(row);
        }
    }
    rows
}
