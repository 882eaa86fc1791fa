//! SQL on this node: queries for the HTTP API, streams as deployments, and the system tables.

mod materialized_views;
mod measured;
mod segments;
mod streams;
mod system;

pub use system::System;

use self::measured::Meter;
use self::streams::Streams;
use crate::adapters::schemas::QuorumSchemas;
use crate::{Error, Settings};
use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use millstream_admin::{Caller, Condition, Format, LeftOut, Matches, QueryAnswer, Right, Sql};
use millstream_record::Columns;
use millstream_runtime::{Runtime, Tasks};
use millstream_sql::{Engine, EngineConfig, Limits, StatementKind, StreamKind, split_statements, statement_kind};
use millstream_task::{Error as TaskError, Host, Topics};
use millstream_telemetry::Metrics;
use millstream_types::ErrorKind;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Size limit for the results of all statements of a request except the last. They are buffered until the last
/// statement has started.
const EARLIER_BYTES_MAX: usize = 64 << 20;

/// Services that SQL needs.
pub struct Parts {
    pub topics: Arc<dyn Topics>,
    pub schemas: Arc<QuorumSchemas>,
    /// Source of the system tables.
    pub system: System,
    /// Task host that runs the streams.
    pub host: Host,
    pub metrics: Metrics,
    /// Stopping these tasks cancels all queries.
    pub queries: Tasks,
}

/// Starts the SQL engine and registers streams with the host.
pub fn start(runtime: &Runtime, settings: &Settings, parts: Parts) -> Result<Arc<dyn Sql>, Error> {
    let Parts { topics, schemas, system, host, metrics, queries } = parts;
    let limits = Limits {
        memory_bytes_max: settings.sql_memory_bytes,
        total_memory_bytes_max: settings.sql_total_memory_bytes,
        time_max: settings.sql_time,
        queries_max: settings.sql_concurrency,
        ..Limits::default()
    };
    let config = EngineConfig {
        topics: topics.clone(),
        schemas: schemas.clone(),
        system: Arc::new(system),
        runtime: Runtime { tasks: queries, ..runtime.clone() },
        limits,
    };
    let engine = Arc::new(Engine::new(config).map_err(|error| Error::Part { what: "SQL", reason: error.to_string() })?);
    engine.watch_views(host.watch());
    host.register(Arc::new(StreamKind::new(engine.clone())));
    let (clock, results_wait) = (runtime.clock.clone(), settings.sql_time);
    let streams =
        Streams { engine: engine.clone(), topics, schemas, host, clock, results_wait, changing: Default::default() };
    Ok(Arc::new(Statements { engine, streams, meter: Meter::new(runtime, &metrics) }))
}

/// Runs statements from the HTTP API.
struct Statements {
    engine: Arc<Engine>,
    streams: Streams,
    meter: Meter,
}

fn failed(error: &millstream_sql::Error) -> TaskError {
    TaskError::new(error.kind(), error.to_string())
}

const fn format(format: Format) -> millstream_sql::Format {
    match format {
        Format::Table => millstream_sql::Format::Table,
        Format::Json => millstream_sql::Format::Json,
        Format::Csv => millstream_sql::Format::Csv,
        Format::Arrow => millstream_sql::Format::Arrow,
    }
}

impl Statements {
    /// Runs one statement. Adds the counter of its skipped records to `counts`. If it is not the last one, the next one
    /// sees the results of a new stream.
    async fn run(&self, sql: &str, wanted: Format, counts: &mut Vec<Count>, is_last: bool) -> Result<Rows, TaskError> {
        let said = |sentence: String| {
            let shown = if wanted == Format::Table { Bytes::from(sentence + "\n") } else { Bytes::new() };
            futures::stream::once(async move { Ok(shown) }).boxed()
        };
        match statement_kind(sql).map_err(|error| failed(&error))? {
            StatementKind::CreateStream => {
                let created = self.streams.create(sql).await?;
                if !is_last || created.is_view {
                    self.streams.wait_for_results(&created.name, created.generation).await?;
                }
                Ok(said(created.sentence()))
            }
            StatementKind::DropStream => Ok(said(self.streams.drop(sql).await?)),
            StatementKind::Query => {
                let mut measured = self.meter.begin();
                let query = self.engine.query(sql).await.map_err(|error| measured.failed(&error))?;
                measured.count(query.watch_stats());
                counts.push(Box::new(query.watch_left_out()));
                Ok(measured.follow(millstream_sql::encode(query, format(wanted))))
            }
        }
    }
}

type Rows = BoxStream<'static, Result<Bytes, TaskError>>;
type Count = Box<dyn Fn() -> Vec<millstream_sql::LeftOut> + Send>;

/// Sums the skipped records of several statements by topic.
fn total(counts: &[Count]) -> Vec<LeftOut> {
    let mut topics: BTreeMap<String, u64> = BTreeMap::new();
    for one in counts.iter().flat_map(|count| count()) {
        *topics.entry(one.topic).or_default() += one.records;
    }
    topics.into_iter().map(|(topic, records)| LeftOut { topic, records }).collect()
}

#[async_trait]
impl Sql for Statements {
    async fn query(&self, caller: &Caller, sql: &str, wanted: Format) -> Result<QueryAnswer, TaskError> {
        caller.require(Right::Admin)?;
        let statements = split_statements(sql).map_err(|error| failed(&error))?;
        if statements.is_empty() {
            return Err(TaskError::new(
                ErrorKind::Invalid,
                "the request has no statement: write one, such as SHOW TABLES",
            ));
        }
        if wanted == Format::Arrow && statements.len() > 1 {
            let message = format!(
                "the request has {} statements, but an Arrow stream has the rows of one: send them one by one",
                statements.len()
            );
            return Err(TaskError::new(ErrorKind::Invalid, message));
        }
        let content_type = format(wanted).media_type();
        // Each statement starts only after the previous one has returned its last row.
        let (last, first) =
            statements.split_last().map(|(last, first)| (last.to_string(), first.to_vec())).unwrap_or_default();
        let (mut bodies, mut counts) = (Vec::new(), Vec::new());
        let mut bytes = 0;
        for statement in first {
            let mut rows = self.run(&statement, wanted, &mut counts, false).await?;
            while let Some(piece) = rows.try_next().await? {
                bytes += piece.len();
                if bytes > EARLIER_BYTES_MAX {
                    let message = format!(
                        "the statements before the last have answers of more than {EARLIER_BYTES_MAX} bytes, which are kept until it begins; \
                         send the statements one by one"
                    );
                    return Err(TaskError::new(ErrorKind::Exhausted, message));
                }
                bodies.push(piece);
            }
        }
        let rows = self.run(&last, wanted, &mut counts, true).await?;
        let body = futures::stream::iter(bodies.into_iter().map(Ok)).chain(rows).boxed();
        Ok(QueryAnswer { content_type, body, left_out: Box::new(move || total(&counts)) })
    }

    async fn create_stream(&self, caller: &Caller, sql: &str) -> Result<(String, u32), TaskError> {
        caller.require(Right::Admin)?;
        let created = self.streams.create(sql).await?;
        Ok((created.name, created.generation))
    }

    async fn follow(&self, caller: &Caller, query: &str) -> Result<Rows, TaskError> {
        caller.require(Right::Admin)?;
        Ok(self.engine.follow(query).await?.lines().err_into().boxed())
    }

    async fn condition(&self, caller: &Caller, topic: &str, text: &str) -> Result<Arc<dyn Condition>, TaskError> {
        caller.require(Right::Read(topic))?;
        let condition = self.engine.condition(topic, text).await.map_err(|error| failed(&error))?;
        Ok(Arc::new(Compiled(condition)))
    }
}

/// A condition behind the API's port.
struct Compiled(millstream_sql::Condition);

#[async_trait]
impl Condition for Compiled {
    async fn matches(&self, partition: i32, records: Arc<Columns>) -> Result<Matches, TaskError> {
        let matches = self.0.matches(partition, records).await.map_err(|error| failed(&error))?;
        Ok(Matches { rows: matches.rows, unfit: matches.unfit })
    }
}
