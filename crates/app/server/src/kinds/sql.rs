//! SQL on this node: its limits, and the HTTP API's port for statements.

use crate::{Error, Settings};
use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use millstream_access::Caller;
use millstream_http::Sql;
use millstream_operations::{
    Change, Condition, CreatedStream, Export, Format, Proposal, QueryResult,
};
use millstream_sql::Limits;
use millstream_statements::{Ports, Statements};
use millstream_task::Error as TaskError;
use millstream_task::object::Graph;
use serde_json::Value;
use std::sync::Arc;

/// Starts the SQL engine and registers streams with the task host.
pub fn start(settings: &Settings, ports: Ports) -> Result<Arc<Statements>, Error> {
    // A worker that is killed while it creates a file leaves it behind, empty.
    let spill_folder = settings.data_dir.join("spill");
    let _ = std::fs::remove_dir_all(&spill_folder);
    let limits = Limits {
        spill_folder,
        spill_bytes_max: settings.sql_spill_bytes,
        spills_at_once: cfg!(debug_assertions) && std::env::var_os("MILLSTREAM_SPILL").is_some(),
        memory_bytes_max: settings.sql_memory_bytes,
        time_max: settings.sql_time,
        distributed_records_min: settings.sql_distributed_records,
        queries_max: settings.sql_concurrency,
        ..Limits::default()
    };
    Statements::start(ports, limits).map_err(|error| Error::Part {
        what: "SQL",
        reason: error.to_string(),
    })
}

/// Runs this process as an SQL worker if a node has started it as one.
#[must_use]
pub fn run_as_sql_worker() -> Option<std::io::Result<()>> {
    let mut arguments = std::env::args_os().skip(1);
    arguments
        .next()
        .filter(|command| command == millstream_sql::WORKER_COMMAND)?;
    let setup = arguments.next()?.into_string().ok()?;
    Some(millstream_sql::run_worker(
        &setup,
        millstream_pgwire::load_frontend,
    ))
}

/// Implements the port that lets the HTTP API build without DataFusion.
pub struct HttpSql(pub Arc<Statements>);

#[async_trait]
impl Sql for HttpSql {
    async fn query(
        &self,
        caller: &Caller,
        sql: &str,
        values: Vec<Value>,
        format: Format,
    ) -> Result<QueryResult, TaskError> {
        self.0.query(caller, sql, values, format).await
    }

    async fn create_stream(&self, caller: &Caller, sql: &str) -> Result<CreatedStream, TaskError> {
        self.0.create_stream(caller, sql).await
    }

    async fn delete_stream(&self, caller: &Caller, name: &str) -> Result<(), TaskError> {
        self.0.delete_stream(caller, name).await
    }

    async fn dry_run(&self, caller: &Caller, proposal: &Proposal) -> Change {
        self.0.dry_run(caller, proposal).await
    }

    async fn try_query(
        &self,
        caller: &Caller,
        query: &str,
        change: &mut Change,
    ) -> Result<(), TaskError> {
        self.0.try_query(caller, query, change).await
    }

    async fn find_query_names(&self, graph: &Graph) -> Result<(), TaskError> {
        self.0.find_query_names(graph).await
    }

    async fn export(&self, caller: &Caller) -> Result<Export, TaskError> {
        self.0.export(caller).await
    }

    async fn follow(
        &self,
        caller: &Caller,
        query: &str,
        position: Option<&str>,
    ) -> Result<BoxStream<'static, Result<Bytes, TaskError>>, TaskError> {
        self.0.follow(caller, query, position).await
    }

    async fn condition(
        &self,
        caller: &Caller,
        topic: &str,
        text: &str,
    ) -> Result<Arc<dyn Condition>, TaskError> {
        self.0.condition(caller, topic, text).await
    }
}
