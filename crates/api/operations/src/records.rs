//! `/v1/topics/{name}/records`: appends records, and returns records as a stream of JSON lines.

mod append;
mod content;
mod dry_run;
mod moment;
mod reader;
mod resume;
mod select;
mod tail;
mod translate;

pub use self::append::{Appended, Produce};
pub use self::content::{Headers, RequestContent, exact};
pub use self::dry_run::routes as dry_run_routes;
pub use self::moment::parse as parse_time;
pub use self::reader::Reader;
pub use self::resume::ReadPosition;
pub use self::translate::Decode;

use self::reader::Cursor;
use self::select::{Selection, Source};
use self::translate::Decoder;
use crate::about::About;
use crate::access::{Caller, Right};
use crate::answer::{Answer, Refusal, invalid, not_found};
use crate::api::Api;
use crate::authorization::Need;
use crate::ports::{Condition, Node};
use crate::position::TopicPosition;
use crate::query::Query;
use crate::sql::engine;
use axum::body::Body as Stream;
use axum::extract::{Path, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::StreamExt;
use millstream_runtime::Runtime;
use millstream_schema::SchemaLookup;
use millstream_task::{Error, TopicView, Topics};
use millstream_types::{Offset, PartitionIndex, TimestampMs, TopicPartition};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// Maximum wait for deployments that write to the topic, before the topic is read to its end.
const SETTLE_MAX: Duration = Duration::from_secs(1);

/// Number of log bytes per read from one partition, and per reader for all partitions.
const READ_BYTES: usize = 1 << 20;
const READ_BYTES_ALL: usize = 16 << 20;
const READ_BYTES_MIN: usize = 64 << 10;

pub fn routes() -> Api {
    let records = json!({"records": [{"key": "ada", "value": {"user": "ada", "amount": 120.5}, "headers": {"source": "web"},
        "partition": null, "timestamp": null}], "schema": null, "partial": false});
    let appended = json!({"appended": 1, "offsets": [{"partition": 2, "offset": 41, "records": 1}], "failed": []});
    let line = "{\"partition\":2,\"offset\":41,\"timestamp\":1700000000000,\"key\":\"ada\",\"value\":\"...\",\"headers\":[[\"source\",\"web\"]]}\n";
    let produce_about = About::new(
        "Append records. A key or value is a string, {\"base64\": \"...\"} for bytes that are not text, null, or other JSON, which is written as JSON text.",
    ).needs(Need::Named(|name| Right::Write(name))).unaudited();
    Api::default().get("/v1/topics/{name}/records", consume, consume_about().text("application/x-ndjson", line)).post(
        "/v1/topics/{name}/records",
        append::produce,
        produce_about.takes::<append::Produce>(records).shows(appended),
    )
}

fn consume_about() -> About {
    About::new(
        "Read committed records as JSON lines. Partitions are merged by time. Bytes that are not text are written as {\"base64\": \"...\"}.",
    ).needs(Need::Named(|name| Right::Read(name)))
    .query(
        "from",
        "Start position: earliest (default), latest, an offset, -N for N records before the end of each partition, or a time such as 2026-01-31T12:00:00Z.",
    )
    .query(
        "since",
        "Return only records of this time or later: an age (90s, 10m, 1h30m, 2d), a date or time such as 2026-01-31 or 2026-01-31T12:00:00Z, or seconds or milliseconds since the epoch.",
    )
    .query("until", "Stop in each partition at the first record of this time or later. The formats are those of since.")
    .query("partition", "Read only these partitions, separated by commas.")
    .query("key", "Return only records with this key.")
    .query("where", "Return only records that meet this SQL condition over the columns of the topic's table, such as amount > 100.")
    .query("limit", "Maximum number of records.")
    .query("last", "Return only the last N records of all partitions by time.")
    .query("follow", "`true` waits for new records at the end.")
    .query("offsets", "Start offsets of single partitions, such as 0:41,2:7. They take precedence over from. Use them to continue after an interruption.")
    .query("show_start", "`true` adds a first line with the start offset of each partition: {\"start\": {\"topic_id\": \"...\", \"offsets\": {\"0\": 41}, \"since\": null}}.")
    .query(
        "decode",
        "`text` decodes keys and values by their schemas and returns them as strings, Avro as JSON text. `json` returns objects and arrays as JSON instead of strings.",
    )
}

fn topic(topics: &dyn Topics, name: &str) -> Answer<TopicView> {
    topics
        .topic(name)
        .ok_or_else(|| not_found(format!("topic {name:?} does not exist; `millstream topic create {name}` creates it")))
}

fn partition(topic: &TopicView, index: i32) -> Answer<TopicPartition> {
    if (0..topic.partitions).contains(&index) {
        return Ok(TopicPartition::new(topic.id, PartitionIndex(index)));
    }
    Err(not_found(format!("topic {:?} has no partition {index}: it has 0 to {}", topic.name, topic.partitions - 1)))
}

/// Reads and appends records in the formats of the API. The routes use the node's log; `--brokers` uses a Kafka cluster.
pub struct Records {
    pub runtime: Runtime,
    pub topics: Arc<dyn Topics>,
    pub lookup: Arc<dyn SchemaLookup>,
}

/// Selection and form of the records to read. The OpenAPI document describes the fields.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Consume {
    pub from: Option<String>,
    pub since: Option<String>,
    pub until: Option<String>,
    pub partition: Option<String>,
    pub key: Option<String>,
    #[serde(rename = "where")]
    pub condition: Option<String>,
    pub limit: Option<u64>,
    pub last: Option<u64>,
    #[serde(default)]
    pub follow: bool,
    pub offsets: Option<String>,
    #[serde(default)]
    pub show_start: bool,
    #[serde(default)]
    pub decode: Decode,
}

async fn consume(
    State(node): State<Arc<Node>>,
    caller: Caller,
    Path(name): Path<String>,
    Query(query): Query<Consume>,
) -> Answer<Response> {
    topic(node.topics.as_ref(), &name)?;
    let condition = match &query.condition {
        Some(text) => Some(engine(&node)?.condition(&caller, &name, text).await?),
        None => None,
    };
    if !query.follow {
        // Wait for the deployments, so that a client that has produced an event finds the output of its rules here.
        node.host.settle(&name, SETTLE_MAX).await;
    }
    Ok(lines(caller, Records::of(&node).read(&name, &query, condition).await?))
}

impl Records {
    fn of(node: &Node) -> Self {
        Self { runtime: node.runtime.clone(), topics: node.topics.clone(), lookup: node.lookup.clone() }
    }

    /// Opens a reader. `condition` is the compiled condition of the query.
    ///
    /// # Errors
    /// The topic or a partition does not exist, the query is invalid, or the log fails.
    pub async fn read(
        &self,
        name: &str,
        query: &Consume,
        condition: Option<Arc<dyn Condition>>,
    ) -> Result<Reader, Error> {
        let topic = topic(self.topics.as_ref(), name).map_err(|Refusal(error)| error)?;
        let partitions = query.partitions(&topic).map_err(|Refusal(error)| error)?;
        let now = self.runtime.clock.now();
        let (since, until) = query.times(now)?;
        if query.from.is_some() && since.is_some() {
            return Err(invalid("from and since both set the start position: use one of them").0);
        }
        let key = query.key.as_ref().map(|key| key.clone().into_bytes());
        let selection = Selection { key, since: since.map(|time| time.0), until: until.map(|time| time.0), condition };
        let read_bytes = (READ_BYTES_ALL / partitions.len().max(1)).clamp(READ_BYTES_MIN, READ_BYTES);
        let source = Source { topics: self.topics.clone(), name: name.to_owned(), selection, read_bytes };
        let mut ranges = query.ranges(&source, &partitions, now).await?;
        let mut unfit = None;
        if let Some(count) = query.last {
            let (starts, left_out) = tail::starts(&source, &ranges, count).await?;
            ranges.iter_mut().zip(starts).for_each(|(range, start)| range.1 = start);
            unfit = left_out;
        }
        let starts = ranges.iter().map(|(partition, start, _)| (*partition, *start));
        Ok(Reader {
            start: query.show_start.then(|| ReadPosition::new(topic.id, starts, since)),
            source,
            cursors: ranges.into_iter().map(|(partition, start, end)| Cursor::new(partition, start, end)).collect(),
            decoder: Decoder::new(name, query.decode, self.lookup.clone()),
            left: query.limit.unwrap_or(u64::MAX),
            follow: query.follow,
            discovery: query.partition.is_none().then(|| self.runtime.clock.clone()),
            unfit: unfit.unwrap_or_default(),
            counts_unfit: unfit.is_none(),
        })
    }

    /// Appends the records of a request.
    ///
    /// # Errors
    /// The topic does not exist or is internal, or a record fails and the request is not `partial`.
    pub async fn append(&self, name: &str, produce: &Produce) -> Result<Appended, Error> {
        append::append_all(self, name, produce).await.map_err(|Refusal(error)| error)
    }
}

impl Consume {
    /// Parses `since` and `until`.
    fn times(&self, now: TimestampMs) -> Result<(Option<TimestampMs>, Option<TimestampMs>), Error> {
        let time = |text: &Option<String>| text.as_deref().map(|text| moment::parse(text, now)).transpose();
        Ok((time(&self.since)?, time(&self.until)?))
    }

    fn partitions(&self, topic: &TopicView) -> Answer<Vec<TopicPartition>> {
        let Some(list) = &self.partition else { return Ok(topic.topic_partitions().collect()) };
        let one = |text: &str| {
            let index = text.trim().parse().map_err(|_| {
                invalid(format!(
                    "{text:?} is not a list of partitions: expected numbers separated by commas, such as 0,2"
                ))
            })?;
            partition(topic, index)
        };
        let mut partitions = list.split(',').map(one).collect::<Answer<Vec<_>>>()?;
        partitions.sort();
        partitions.dedup();
        Ok(partitions)
    }

    /// Returns the range of offsets to read in each partition.
    async fn ranges(
        &self,
        source: &Source,
        partitions: &[TopicPartition],
        now: TimestampMs,
    ) -> Result<Vec<(TopicPartition, Offset, Offset)>, Error> {
        let topics = source.topics.as_ref();
        let (since, until) = self.times(now)?;
        let text = self.from.as_deref().unwrap_or("earliest");
        // A negative offset counts from the end.
        let back = text.strip_prefix('-').and_then(|digits| digits.parse::<i64>().ok());
        let from = match (since, back) {
            (Some(time), _) => TopicPosition::Time(time),
            (None, Some(_)) => TopicPosition::Latest,
            (None, None) => begin(text, now)?,
        };
        let given = self.offsets.as_deref().map(resume::parse_offsets).transpose()?.unwrap_or_default();
        let begin = from.offsets(topics, &source.name, partitions).await?;
        let mut ranges = Vec::with_capacity(partitions.len());
        for (partition, mut start) in partitions.iter().copied().zip(begin) {
            let bounds = topics.bounds(partition).await?;
            let mut end = bounds.high_watermark;
            if let Some(back) = back {
                start = bounds.log_start.max(Offset(end.0.saturating_sub(back)));
            }
            if let Some(offset) = given.get(&partition.partition.0) {
                start = bounds.log_start.max(Offset(*offset));
            }
            if let Some(until) = until {
                end = topics.offset_for_time(partition, until).await?.map_or(end, |first| first.min(end));
            }
            ranges.push((partition, start.min(end), end));
        }
        Ok(ranges)
    }
}

/// Parses a start position: the forms of [`TopicPosition`], the words of kcat and rpk, and all forms of times.
fn begin(text: &str, now: TimestampMs) -> Result<TopicPosition, Error> {
    match text {
        "beginning" | "start" => return Ok(TopicPosition::Earliest),
        "end" => return Ok(TopicPosition::Latest),
        _ => {}
    }
    let time = text.strip_prefix('@').unwrap_or(text);
    TopicPosition::parse(text).or_else(|error| moment::parse(time, now).map(TopicPosition::Time).map_err(|_| error))
}

/// Returns the records as a response. An error is its last line. A reader that follows a topic gets no more records
/// after its session or its right has ended.
fn lines(caller: Caller, reader: Reader) -> Response {
    let lines = futures::stream::unfold(Some((caller, reader)), |state| async {
        let (caller, mut reader) = state?;
        let mut next = reader.next().await;
        if reader.follow {
            next = caller.require_current().and_then(|()| caller.require(Right::Read(&reader.source.name))).and(next);
        }
        match next {
            Ok(Some(lines)) => Some((Ok::<_, std::convert::Infallible>(lines), Some((caller, reader)))),
            Ok(None) => None,
            Err(error) => {
                let last = json!({"error": {"kind": error.kind, "message": error.message}});
                Some((Ok(Bytes::from(format!("{last}\n"))), None))
            }
        }
    });
    ([(header::CONTENT_TYPE, "application/x-ndjson")], Stream::from_stream(lines.boxed())).into_response()
}
