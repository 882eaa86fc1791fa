//! `/v1/topics/{name}/records`: appends and deletes records, and returns them as JSON lines.

use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::query::Query;
use crate::response::{ApiResult, JsonBody, not_found};
use crate::route_doc::RouteDoc;
use crate::v1::sql::engine;
use axum::body::Body as Stream;
use axum::extract::{Path, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use bytes::Bytes;
use futures::StreamExt;
use millstream_access::{Caller, Intent, Right, Transfer};
use millstream_operations::{
    Appended, Consume, Histogram, JsonLines, Produce, Reader, with_staleness_warnings,
};
use millstream_schema::Inferred;
use millstream_task::DeploymentSpec;
use millstream_task::function_spec::FunctionSpec;
use millstream_types::Offset;
use serde::Deserialize;
use serde_json::{Value, json};
use std::num::NonZeroU32;
use std::sync::Arc;

/// Number of records from which a schema is inferred.
const SAMPLE_DEFAULT: u32 = 50_000;

pub fn routes() -> Api {
    let records = json!({"records": [{"key": "ada", "value": {"user": "ada", "amount": 120.5}, "headers": {"source": "web"},
        "partition": null, "timestamp": null}], "schema": null, "partial": false});
    let appended = json!({"appended": 1, "offsets": [{"partition": 2, "offset": 41, "records": 1}], "failed": []});
    let line = "{\"partition\":2,\"offset\":41,\"timestamp\":1700000000000,\"key\":\"ada\",\"value\":\"...\",\"headers\":[[\"source\",\"web\"]]}\n";
    let produce_doc = RouteDoc::new(
        "Append records. A key or value is a string, {\"base64\": \"...\"} for bytes that are not text, null, or other JSON, which is written as JSON text.",
    ).needs(Permission::OnResource(|name| Right::Write(name))).unaudited().charged(Transfer::Produce);
    let empty_doc = RouteDoc::new(
        "Delete all records of a topic. Its options and the offsets of its groups stay.",
    )
    .needs(Permission::OnResource(|name| Right::Delete(name)))
    .query(
        "partition",
        "Empty only these partitions, separated by commas.",
    )
    .response_like(json!({"partitions": [{"partition": 0, "log_start": 400}]}));
    let infer_doc = RouteDoc::new(
        "Infer a JSON Schema from a sample of the records, without registering it. It extends a registered schema that was inferred too. `skipped` counts the values that are no JSON objects.",
    )
    .needs(Permission::OnResource(|name| Right::Read(name)))
    .query("sample", "Number of records to read, spread over the whole topic; 50000 by default.")
    .response_like(json!({"schema": "{\"type\": \"object\"}", "records": 400, "skipped": 0, "notes": []}));
    let histogram_doc = RouteDoc::new(
        "Count records by their time. The parameters that select records are those of /records.",
    )
    .needs(Permission::OnResource(|name| Right::Read(name)))
    .response::<Histogram>(json!({"width_ms": 1000, "bins": {"1700000000000": 3}}));
    Api::default()
        .get("/v1/topics/{name}/histogram", histogram, histogram_doc)
        .get("/v1/topics/{name}/inferred-schema", infer_schema, infer_doc)
        .get(
            "/v1/topics/{name}/records",
            consume,
            consume_doc().text_response("application/x-ndjson", line),
        )
        .post(
            "/v1/topics/{name}/records",
            produce,
            produce_doc
                .request::<Produce>(records)
                .response::<Appended>(appended),
        )
        .delete("/v1/topics/{name}/records", empty, empty_doc)
}

fn consume_doc() -> RouteDoc {
    RouteDoc::new(
        "Read committed records as JSON lines. Partitions are merged by time. Bytes that are not text are written as {\"base64\": \"...\"}. A line {\"warning\": \"...\"} says that the records can be old.",
    ).needs(Permission::OnResource(|name| Right::Read(name)))
    .charged(Transfer::Fetch)
    .query(
        "from",
        "Start position: earliest (default), latest, an offset, -N for N records before the end of each partition, or a time such as 2026-01-31T12:00:00Z.",
    )
    .query(
        "since",
        "Return only records of this time or later: an age (90s, 10m, 1h30m, 2d), a date or time such as 2026-01-31 or 2026-01-31T12:00:00Z, or seconds or milliseconds since the epoch.",
    )
    .query("until", "Return only records before this time. The formats are those of since.")
    .query("partition", "Read only these partitions, separated by commas.")
    .query("key", "Return only records with this key.")
    .query("where", "Return only records that meet this SQL condition over the columns of the topic's table, such as amount > 100. Without a schema, it can name the fields of JSON values.")
    .query("text", "Return only records with this text, in any case, in their decoded key, decoded value or headers.")
    .query("function", "Return the outputs of this deployed function in place of each record, and store nothing. `more` marks each output of a record but the last. A record without outputs is returned as stored, with `function_error`.")
    .query("dead_letters", "`true` adds the field dead_letter to each dead letter: its cause, its origin, and when it was sent again.")
    .query("limit", "Maximum number of records.")
    .query("last", "Return only the last N records of all partitions by time.")
    .query("follow", "`true` waits for new records at the end.")
    .query("offsets", "Start offsets of single partitions, such as 0:41,2:7. They take precedence over from. Use them to continue after an interruption.")
    .query("ends", "End offsets of single partitions, exclusive, in the format of offsets. With last, they give the records before those of an earlier response.")
    .query("show_start", "`true` adds a first line with the start offset of each partition: {\"start\": {\"topic_id\": \"...\", \"offsets\": {\"0\": 41}, \"since\": null}}.")
    .query(
        "decode",
        "`text` decodes keys and values by their schemas and returns them as strings, Avro and Protobuf as JSON text. `json` returns objects and arrays as JSON instead of strings.",
    )
}

async fn produce(
    State(node): State<Arc<Node>>,
    Path(name): Path<String>,
    JsonBody(produce): JsonBody<Produce, true>,
) -> ApiResult<Json<Appended>> {
    Ok(Json(node.records().append(&name, &produce).await?))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Empty {
    partition: Option<String>,
}

async fn empty(
    State(node): State<Arc<Node>>,
    Path(name): Path<String>,
    Query(query): Query<Empty>,
) -> ApiResult<Json<Value>> {
    let starts = node
        .records()
        .empty(&name, query.partition.as_deref())
        .await?;
    let row =
        |(partition, start): (i32, Offset)| json!({"partition": partition, "log_start": start.0});
    Ok(Json(
        json!({"partitions": Vec::from_iter(starts.into_iter().map(row))}),
    ))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Sample {
    sample: Option<NonZeroU32>,
}

async fn infer_schema(
    State(node): State<Arc<Node>>,
    Path(name): Path<String>,
    Query(query): Query<Sample>,
) -> ApiResult<Json<Inferred>> {
    let count = query.sample.map_or(SAMPLE_DEFAULT, NonZeroU32::get);
    Ok(Json(node.records().infer_schema(&name, count).await?))
}

async fn histogram(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Query(query): Query<Consume>,
) -> ApiResult<Json<Histogram>> {
    let reader = open(&node, &caller, &name, &query).await?;
    let counted = caller.while_readable(&name, reader.histogram()).await?;
    Ok(Json(counted?))
}

async fn consume(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Query(query): Query<Consume>,
) -> ApiResult<Response> {
    let reader = open(&node, &caller, &name, &query).await?;
    let lines = lines(reader, caller, name, query);
    let clock = node.runtime.clock.clone();
    Ok(respond(with_staleness_warnings(
        lines,
        node.topics.clone(),
        clock,
    )))
}

async fn open(node: &Node, caller: &Caller, name: &str, query: &Consume) -> ApiResult<Reader> {
    let records = node.records();
    let topic = records.topic(name)?;
    let condition = match &query.condition {
        Some(text) => Some(engine(node)?.condition(caller, name, text).await?),
        None => None,
    };
    let mut function = None;
    if let Some(key) = query.function.as_deref().map(FunctionSpec::key) {
        caller.require_for(Intent::Call, &key)?;
        let stored = node.host.deployment(&key).ok_or_else(|| {
            not_found(format!(
                "function {:?} does not exist; `millstream function list` shows all",
                key.name
            ))
        })?;
        let components = super::functions::components(node)?;
        function = Some(components.decoder(&stored, name).await?);
    }
    if !query.follow {
        super::wait::before_read(node, name).await;
    }
    let mut reader = records.read(name, query, condition, function).await?;
    if query.dead_letters {
        reader.describe_dead_letters(node.resends.sent(&records, &topic).await?);
    }
    Ok(reader)
}

/// Returns the lines of the records. They end when the caller's login or its right does.
fn lines(reader: Reader, caller: Caller, topic: String, query: Consume) -> JsonLines {
    let lines =
        futures::stream::try_unfold((reader, caller, topic, query), move |state| async move {
            let (mut reader, caller, topic, query) = state;
            let mut next = caller.while_readable(&topic, reader.next()).await.flatten();
            if query.follow {
                next = caller.require_valid_credentials().and(next);
                if let Some(key) = query.function.as_deref().map(FunctionSpec::key) {
                    next = caller.require_for(Intent::Call, &key).and(next);
                }
            }
            next.map(|next| next.map(|lines| (lines, (reader, caller, topic, query))))
        });
    lines.boxed()
}

/// Returns the lines as a response. An error is its last line.
fn respond(lines: JsonLines) -> Response {
    let lines = lines.map(|next| {
        Ok::<_, std::convert::Infallible>(next.unwrap_or_else(|error| {
            let last = json!({"error": {"kind": error.kind, "message": error.message}});
            Bytes::from(format!("{last}\n"))
        }))
    });
    (
        [(header::CONTENT_TYPE, "application/x-ndjson")],
        Stream::from_stream(lines),
    )
        .into_response()
}
