//! Services that statements use.

use async_trait::async_trait;
use millstream_access::Objects;
use millstream_connect::ConnectorTypes;
use millstream_operations::{Cluster, Groups, Problems};
use millstream_quorum::Handle as Quorum;
use millstream_runtime::{Runtime, Tasks};
use millstream_schema::SchemaLookup;
use millstream_sql::system_rows::{PartitionRow, ReplicaRow, SegmentRow};
use millstream_task::{Error, FunctionRunner, Host, Topics};
use millstream_telemetry::Metrics;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::sync::Arc;

/// Services that statements use.
#[derive(Clone)]
pub struct Ports {
    pub runtime: Runtime,
    /// Stopping these tasks cancels all queries.
    pub query_tasks: Tasks,
    pub metrics: Metrics,
    /// Metadata log, which stores topics, schemas and views.
    pub quorum: Quorum,
    pub topics: Arc<dyn Topics>,
    /// Reads the schema registry.
    pub lookup: Arc<dyn SchemaLookup>,
    /// Task host that runs streams and materialized views.
    pub host: Host,
    pub functions: Arc<dyn FunctionRunner>,
    pub cluster: Arc<dyn Cluster>,
    pub objects: Arc<Objects>,
    pub problems: Arc<dyn Problems>,
    pub groups: Arc<dyn Groups>,
    pub connector_types: Arc<ConnectorTypes>,
    pub log_tables: Arc<dyn LogTables>,
    pub other_nodes: Arc<dyn OtherNodes>,
}

/// Source of the system tables that describe the logs of partitions.
#[async_trait]
pub trait LogTables: Send + Sync + 'static {
    async fn partitions(&self) -> Result<Vec<PartitionRow>, Error>;
    async fn replicas(&self) -> Vec<ReplicaRow>;
    async fn segments(&self) -> Result<Vec<SegmentRow>, Error>;
}

/// The SQL engines of the other nodes. Nodes that do not answer are left out.
#[async_trait]
pub trait OtherNodes: Send + Sync + 'static {
    /// Waits until this node knows the changes that a client may have made through them.
    async fn catch_up(&self);
    /// Returns whether a majority has confirmed this node's metadata a moment ago, and waits a few seconds for
    /// that. Otherwise others can have taken over its partitions, for example during a pause of its process.
    async fn is_confirmed(&self) -> bool;
    /// Returns their rows of `system.queries`.
    async fn queries(&self) -> Vec<Map<String, Value>>;
    /// Cancels a statement on the node that runs it.
    async fn cancel(&self, cancel: Cancel);
}

/// A statement to cancel.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum Cancel {
    /// The query with this id.
    Query(u64),
    /// The current statement of the PostgreSQL session with this process id and secret.
    Session((i32, i32)),
}
