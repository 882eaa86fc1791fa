//! The services behind the routes, which the composition root supplies.

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use millstream_access::{Access, Caller};
use millstream_connect::{ConnectorHost, ConnectorTypes};
use millstream_operations::{
    Buses, Change, Cluster, Components, ComputedGauges, Condition, CreatedStream, Export, Format,
    Groups, Problems, Proposal, QueryResult, Queues, Records, ResendHistory, Schemas, Tiering,
};
use millstream_runtime::Runtime;
use millstream_schema::SchemaLookup;
use millstream_task::object::Graph;
use millstream_task::{Error, Host, Topics};
use millstream_telemetry::Metrics;
use std::sync::Arc;

/// Everything that the routes use.
pub struct Node {
    pub runtime: Runtime,
    /// Authentication of clients.
    pub access: Arc<Access>,
    /// OpenID provider for logins to the console.
    pub oidc: Option<crate::Oidc>,
    /// Metrics exported at `/metrics`.
    pub metrics: Metrics,
    /// Gauges that are computed only when metrics are read.
    pub gauges: Arc<dyn ComputedGauges>,
    /// Topics and brokers.
    pub cluster: Arc<dyn Cluster>,
    pub problems: Arc<dyn Problems>,
    /// Rates of the last hour.
    pub traffic: Arc<crate::Traffic>,
    /// Access to records.
    pub topics: Arc<dyn Topics>,
    /// Dead letters that were sent again.
    pub resends: Arc<ResendHistory>,
    pub groups: Arc<dyn Groups>,
    /// Delivery state of work queues.
    pub queues: Arc<dyn Queues>,
    /// Schema registry.
    pub schemas: Arc<dyn Schemas>,
    /// Schemas by subject and id, for the encoding of records.
    pub lookup: Arc<dyn SchemaLookup>,
    /// Functions, streams, connectors and rules.
    pub host: Host,
    pub connector_types: Arc<ConnectorTypes>,
    /// Checks of connectors against their external systems.
    pub connectors: Arc<ConnectorHost>,
    /// Copies of other clusters.
    pub links: Arc<dyn millstream_operations::Links>,
    /// Event buses and rule tests.
    pub buses: Arc<dyn Buses>,
    /// Traces of events and repeated deliveries.
    pub rules: millstream_events::Rules,
    /// Tiered storage.
    pub tier: Arc<dyn Tiering>,
    /// Iceberg tables of topics; `None` in a build without SQL.
    pub catalog: Option<Arc<dyn Catalog>>,
    /// Wasm components; `None` in a build without functions.
    pub components: Option<Arc<dyn Components>>,
    /// SQL queries; `None` in a build without SQL.
    pub sql: Option<Arc<dyn Sql>>,
    /// Size limit of a component.
    pub component_bytes_max: usize,
    /// Connections to the other nodes.
    pub forwarding: Arc<dyn crate::Forwarding>,
    /// Host names under which clients may reach this API.
    pub hosts: crate::Hosts,
    /// `None` unless the node was started with `serve --dev`.
    pub dev: Option<Arc<dyn DevNode>>,
}

impl Node {
    #[must_use]
    pub fn reprocessing(&self) -> millstream_reprocess::Node {
        millstream_reprocess::Node {
            access: self.access.clone(),
            host: self.host.clone(),
            topics: self.topics.clone(),
            groups: self.groups.clone(),
            records: self.records(),
            resends: self.resends.clone(),
        }
    }

    pub(crate) fn records(&self) -> Records {
        Records {
            runtime: self.runtime.clone(),
            topics: self.topics.clone(),
            lookup: self.lookup.clone(),
        }
    }
}

/// A temporary node for the tests of other programs.
#[async_trait]
pub trait DevNode: Send + Sync + 'static {
    /// Replaces the advertised address of the first Kafka listener.
    async fn advertise(&self, host: &str, port: u16) -> Result<(), Error>;
}

/// Iceberg tables of topics, as the REST catalog serves them. The routes check the rights.
#[async_trait]
pub trait Catalog: Send + Sync + 'static {
    /// Returns the names of the topics that have a table.
    fn topics(&self) -> Vec<String>;
    /// Returns the current version of a topic's table, or `None` if it has no table.
    async fn load(&self, topic: &str) -> Result<Option<TableVersion>, Error>;
}

/// A metadata file of an Iceberg table.
pub struct TableVersion {
    /// URL of the file.
    pub location: String,
    pub metadata: serde_json::Value,
}

/// SQL engine. It checks the rights of the caller on every topic that a statement uses.
#[async_trait]
pub trait Sql: Send + Sync + 'static {
    /// Runs statements and encodes their rows. `parameters` are the values of `$1`, `$2` and so on.
    async fn query(
        &self,
        caller: &Caller,
        sql: &str,
        parameters: Vec<serde_json::Value>,
        format: Format,
    ) -> Result<QueryResult, Error>;
    /// Runs one `CREATE STREAM` statement. Returns the name and generation of the stream.
    async fn create_stream(&self, caller: &Caller, sql: &str) -> Result<CreatedStream, Error>;
    /// Deletes a stream, or a materialized view that no deployment reads. The route has checked the
    /// rights.
    async fn delete_stream(&self, caller: &Caller, name: &str) -> Result<(), Error>;
    /// Returns the change that a `CREATE` statement or a deletion would make.
    async fn dry_run(&self, caller: &Caller, proposal: &Proposal) -> Change;
    /// Plans a query without running it, and adds the names that it reads to `change`.
    async fn try_query(
        &self,
        caller: &Caller,
        query: &str,
        change: &mut Change,
    ) -> Result<(), Error>;
    /// Sets the `query_names` of the objects that lack them.
    async fn find_query_names(&self, graph: &Graph) -> Result<(), Error>;
    /// Returns all streams, views and SQL functions. The route has checked the rights.
    async fn export(&self, caller: &Caller) -> Result<Export, Error>;
    /// Returns the rows of a query and then their changes, as JSON lines.
    async fn follow(
        &self,
        caller: &Caller,
        query: &str,
        position: Option<&str>,
    ) -> Result<BoxStream<'static, Result<Bytes, Error>>, Error>;
    /// Compiles a condition over the columns of a topic's table, such as `amount > 100`.
    async fn condition(
        &self,
        caller: &Caller,
        topic: &str,
        text: &str,
    ) -> Result<Arc<dyn Condition>, Error>;
}
