//! SQL on this node: statements for HTTP and PostgreSQL's protocol, streams as deployments, and the system tables.

mod access;
mod dispatch;
mod http;
mod materialized_views;
mod measured;
mod postgres;
mod queries;
mod saved_views;
mod segments;
mod streams;
mod system;
mod tables;
mod writes;

pub use dispatch::Statements;
pub use postgres::NodeLogins;
pub use system::System;

use self::measured::Meter;
use self::saved_views::QuorumViews;
use self::streams::Streams;
use self::writes::Writes;
use crate::adapters::schemas::QuorumSchemas;
use crate::{Error, Settings};
use millstream_runtime::{Runtime, Tasks};
use millstream_sql::{Engine, EngineConfig, Limits, StreamKind};
use millstream_task::{Host, Topics};
use millstream_telemetry::Metrics;
use std::sync::Arc;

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
pub fn start(runtime: &Runtime, settings: &Settings, parts: Parts) -> Result<Arc<Statements>, Error> {
    let Parts { topics, schemas, system, host, metrics, queries } = parts;
    let limits = Limits {
        memory_bytes_max: settings.sql_memory_bytes,
        total_memory_bytes_max: settings.sql_total_memory_bytes,
        time_max: settings.sql_time,
        queries_max: settings.sql_concurrency,
        ..Limits::default()
    };
    let (running, views) = (system.queries.clone(), Arc::new(QuorumViews(schemas.0.clone())));
    let writes = Arc::new(Writes::new(runtime.clone(), topics.clone(), &limits));
    let config = EngineConfig {
        topics: topics.clone(),
        schemas: schemas.clone(),
        system: Arc::new(system),
        runtime: Runtime { tasks: queries, ..runtime.clone() },
        limits,
    };
    let engine = Arc::new(Engine::new(config).map_err(|error| Error::Part { what: "SQL", reason: error.to_string() })?);
    engine.watch_views(host.watch());
    engine.watch_failures(host.clone());
    host.register(Arc::new(StreamKind::new(engine.clone())));
    let (clock, results_wait) = (runtime.clock.clone(), settings.sql_time);
    let streams = Streams { topics, schemas, host, clock, results_wait, changing: Default::default() };
    Ok(Arc::new(Statements { engine, streams, views, writes, queries: running, meter: Meter::new(runtime, &metrics) }))
}
