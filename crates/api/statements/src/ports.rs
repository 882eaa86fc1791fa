//! Services that statements use.

use async_trait::async_trait;
use millstream_connect::ConnectorTypes;
use millstream_operations::{Cluster, Groups, Schemas};
use millstream_quorum::Handle as Quorum;
use millstream_runtime::{Runtime, Tasks};
use millstream_schema::SchemaLookup;
use millstream_sql::system_rows::{PartitionRow, ReplicaRow, SegmentRow};
use millstream_task::{Error, Host, Topics};
use millstream_telemetry::Metrics;
use std::sync::Arc;

/// Services that statements use.
#[derive(Clone)]
pub struct Ports {
    pub runtime: Runtime,
    /// Stopping these tasks cancels all queries.
    pub query_tasks: Tasks,
    pub metrics: Metrics,
    /// Metadata log, which stores the views of `CREATE VIEW`.
    pub quorum: Quorum,
    pub topics: Arc<dyn Topics>,
    /// Changes the schema registry.
    pub schemas: Arc<dyn Schemas>,
    /// Reads the schema registry.
    pub lookup: Arc<dyn SchemaLookup>,
    /// Task host that runs streams and materialized views.
    pub host: Host,
    pub cluster: Arc<dyn Cluster>,
    pub groups: Arc<dyn Groups>,
    pub connector_types: Arc<ConnectorTypes>,
    pub log_tables: Arc<dyn LogTables>,
}

/// Source of the system tables that describe the logs of partitions.
#[async_trait]
pub trait LogTables: Send + Sync + 'static {
    async fn partitions(&self) -> Result<Vec<PartitionRow>, Error>;
    async fn replicas(&self) -> Vec<ReplicaRow>;
    async fn segments(&self) -> Result<Vec<SegmentRow>, Error>;
}
