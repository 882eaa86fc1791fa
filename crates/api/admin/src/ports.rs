//! Ports that the composition root implements for the API, and the types they return.

use crate::access::{Access, Caller};
use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use millstream_metadata::schemas::{Register, Registered};
use millstream_metadata::{Error as MetadataError, Image};
use millstream_record::{Columns, Outcome};
use millstream_runtime::Runtime;
use millstream_schema::SchemaLookup;
use millstream_task::{Deployment, Error, Host, Topics};
use millstream_telemetry::Metrics;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use utoipa::ToSchema;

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
    pub measures: Arc<dyn Measures>,
    /// Topics and brokers.
    pub cluster: Arc<dyn Cluster>,
    /// Rates of the last hour.
    pub traffic: Arc<crate::Traffic>,
    /// Access to records.
    pub topics: Arc<dyn Topics>,
    pub groups: Arc<dyn Groups>,
    /// Schema registry.
    pub schemas: Arc<dyn Schemas>,
    /// Schemas by subject and id, for the encoding of records.
    pub lookup: Arc<dyn SchemaLookup>,
    /// Functions, streams, connectors and rules.
    pub host: Host,
    pub connector_types: Arc<dyn ConnectorTypes>,
    /// Event buses and rule tests.
    pub buses: Arc<dyn Buses>,
    /// Tiered storage.
    pub tier: Arc<dyn Tiering>,
    /// Wasm components; `None` in a build without functions.
    pub components: Option<Arc<dyn Components>>,
    /// SQL queries; `None` in a build without SQL.
    pub sql: Option<Arc<dyn Sql>>,
    /// Size limit of a component.
    pub component_bytes_max: usize,
    /// The node that answers the requests.
    pub home: Arc<dyn crate::Home>,
    /// Host names under which clients may reach this API.
    pub hosts: crate::Hosts,
}

/// Gauges that are too expensive to update continuously, such as counts and lags.
#[async_trait]
pub trait Measures: Send + Sync + 'static {
    /// Updates the gauges.
    async fn refresh(&self);
}

/// A topic in a list.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct TopicRow {
    /// Name of the topic.
    pub name: String,
    /// Topic id in Kafka's text format.
    pub id: String,
    /// True for internal topics.
    pub internal: bool,
    /// Number of partitions.
    pub partitions: i32,
    /// Records between log start and high watermark, over all partitions that this node leads.
    pub records: i64,
    /// Size on the local disk in bytes.
    pub bytes: u64,
    /// `cleanup.policy`.
    pub cleanup_policy: String,
    /// `remote.storage.enable`.
    pub cold: bool,
    /// Reason why `records` and `bytes` leave out some partitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// A topic with its partitions.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct TopicDetail {
    #[serde(flatten)]
    pub row: TopicRow,
    /// Topic options that are set explicitly.
    pub configs: BTreeMap<String, String>,
    /// Partitions in order.
    pub partition_details: Vec<PartitionDetail>,
}

/// A partition of a topic.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct PartitionDetail {
    /// Partition number.
    pub partition: i32,
    /// Node id of the leader.
    pub leader: i32,
    /// Leader epoch.
    pub leader_epoch: i32,
    /// Node ids of the replicas.
    pub replicas: Vec<i32>,
    /// Node ids of the replicas that are in sync.
    pub isr: Vec<i32>,
    /// Node ids of the eligible leader replicas, which are not in sync but have all committed records (KIP-966).
    pub elr: Vec<i32>,
    /// Log start offset.
    pub log_start: Option<i64>,
    /// High watermark.
    pub high_watermark: Option<i64>,
    /// Size on the local disk in bytes.
    pub bytes: Option<u64>,
    /// Problem of the partition on this node, with the next step for the operator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// A topic to create.
#[derive(Debug, Clone, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTopic {
    /// Name of the topic.
    pub name: String,
    /// Number of partitions; by default the broker's `num.partitions`.
    #[serde(default)]
    pub partitions: Option<i32>,
    /// Topic options.
    #[serde(default)]
    pub configs: BTreeMap<String, String>,
}

/// Changes to a topic.
#[derive(Debug, Clone, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AlterTopic {
    /// Options to set; null restores the default.
    #[serde(default)]
    pub configs: BTreeMap<String, Option<String>>,
    /// New total number of partitions.
    #[serde(default)]
    pub partitions: Option<i32>,
}

/// A broker.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct BrokerRow {
    /// `node.id`.
    pub node: i32,
    /// Address of the first advertised listener.
    pub address: String,
    /// Broker epoch, assigned at registration.
    pub epoch: i64,
    /// True for the active controller.
    pub controller: bool,
    /// True if the controller fenced the broker because it received no heartbeats.
    pub fenced: bool,
    /// True for the home node, which leads the partitions and runs tasks and queries.
    pub home: bool,
    /// True if the node votes in elections of the controller.
    pub voter: bool,
    /// Number of topics in the cluster.
    pub topics: usize,
    /// Number of partitions that the broker leads.
    pub partitions: usize,
    /// Number of partitions of which the broker has a replica.
    pub replicas: usize,
    /// Number of its replicas that are not in sync.
    pub out_of_sync: usize,
    /// Loss to the cluster if this node died now. Empty if other nodes could take over everything.
    pub at_risk: String,
}

/// A broker with the result of a call to it. The metadata alone are outdated while the voters have no majority.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct NodeStatus {
    #[serde(flatten)]
    pub row: BrokerRow,
    /// Address for other nodes, as `serve --join` needs it.
    pub cluster_address: String,
    /// True if the node has answered just now.
    pub answers: bool,
}

/// Topics and brokers of the cluster.
#[async_trait]
pub trait Cluster: Send + Sync + 'static {
    /// Returns success if the node serves clients, otherwise the reason.
    fn ready(&self) -> Result<(), String>;
    /// Folders that hold the node's data.
    fn data_folders(&self) -> Vec<PathBuf>;
    /// Describes partitions of this node with damaged or missing records, and what to do about them.
    fn problems(&self) -> Vec<String> {
        Vec::new()
    }
    /// Lists all topics by name.
    fn topics(&self) -> Vec<TopicRow>;
    async fn topic(&self, name: &str) -> Result<TopicDetail, Error>;
    async fn create_topic(&self, topic: NewTopic) -> Result<TopicDetail, Error>;
    async fn alter_topic(&self, name: &str, change: AlterTopic) -> Result<TopicDetail, Error>;
    async fn delete_topic(&self, name: &str) -> Result<(), Error>;
    fn brokers(&self) -> Vec<BrokerRow>;
    /// Calls every broker, and describes it.
    async fn node_statuses(&self) -> Vec<NodeStatus>;
    /// Removes a stopped node from the cluster.
    async fn remove_node(&self, node: i32) -> Result<(), Error>;
    /// Elects the running replica with the longest log for each partition that has no leader, although it may lack committed records.
    async fn accept_loss(&self) -> Result<Vec<UncleanElection>, Error>;
    /// Returns the token with which nodes on other machines join.
    fn join_token(&self) -> Result<String, Error>;
}

/// Outcome of an unclean election.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct UncleanElection {
    /// Name of the topic.
    pub topic: String,
    /// Index of the partition.
    pub partition: i32,
    /// Node that leads the partition now. Missing if none of its replicas runs.
    pub leader: Option<i32>,
}

/// A consumer group in a list.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct GroupRow {
    /// Group id.
    pub group: String,
    /// Group state, with Kafka's names.
    pub state: String,
    /// Protocol type; `consumer` for groups of consumers.
    pub protocol_type: String,
    /// Group protocol: `classic` or `consumer` (KIP-848).
    pub group_type: String,
    /// Number of members.
    pub members: usize,
    /// Total lag in records, over all partitions with a committed offset.
    pub lag: i64,
    /// Lag by topic.
    pub topics: BTreeMap<String, i64>,
}

/// A consumer group with its members and offsets.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct GroupDetail {
    #[serde(flatten)]
    pub row: GroupRow,
    /// Members of the group.
    pub member_details: Vec<GroupMember>,
    /// Committed offsets.
    pub offsets: Vec<GroupOffset>,
}

/// A member of a group.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct GroupMember {
    /// Member id.
    pub member_id: String,
    /// Client id.
    pub client_id: String,
    /// Host from which the client connects.
    pub client_host: String,
}

/// Committed offset of a group in one partition.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct GroupOffset {
    /// Topic name.
    pub topic: String,
    /// Partition number.
    pub partition: i32,
    /// Committed offset: the next one to read.
    pub offset: i64,
    /// High watermark; null if the topic does not exist.
    pub high_watermark: Option<i64>,
    /// Lag: the high watermark minus the committed offset.
    pub lag: Option<i64>,
    /// Id of the member to which the partition is assigned.
    pub member: Option<String>,
}

#[async_trait]
pub trait Groups: Send + Sync + 'static {
    async fn list(&self) -> Result<Vec<GroupRow>, Error>;
    async fn describe(&self, group: &str) -> Result<GroupDetail, Error>;
    /// Deletes a group, which must have no members.
    async fn delete(&self, group: &str) -> Result<(), Error>;
}

/// An error of the schema registry. The variants map to different HTTP error codes.
#[derive(Debug)]
pub enum SchemasError {
    /// A violated rule for subjects or versions.
    Metadata(MetadataError),
    Other(Error),
}

/// Storage of the schema registry.
#[async_trait]
pub trait Schemas: Send + Sync + 'static {
    /// Current state of the registry.
    fn image(&self) -> Arc<Image>;
    async fn register(&self, request: Register) -> Result<Registered, SchemasError>;
    /// Deletes a version, by default the latest, and returns its number.
    async fn delete_version(&self, subject: &str, version: Option<i32>, permanent: bool) -> Result<i32, SchemasError>;
    /// Deletes a subject and returns its versions.
    async fn delete_subject(&self, subject: &str, permanent: bool) -> Result<Vec<i32>, SchemasError>;
    /// Sets the compatibility level of a subject, or the global level.
    async fn set_compatibility(&self, subject: Option<&str>, level: &str) -> Result<(), SchemasError>;
    /// Restores the default compatibility level of a subject, or the global default, and returns the previous level.
    async fn delete_compatibility(&self, subject: Option<&str>) -> Result<Option<String>, SchemasError>;
}

/// Connector types of this binary.
pub trait ConnectorTypes: Send + Sync + 'static {
    /// Lists the name, direction, version and description of each type.
    fn list(&self) -> serde_json::Value;
    /// JSON Schema of the settings of a connector type.
    fn settings_schema(&self, name: &str) -> Option<serde_json::Value>;
}

#[async_trait]
pub trait Buses: Send + Sync + 'static {
    /// Appends the events of an HTTP request to a bus. `headers` have lower-case names. Returns the number of accepted
    /// events and of duplicates.
    async fn put(&self, bus: &str, headers: &[(String, String)], body: Bytes) -> Result<(usize, usize), Error>;
    /// Name of the topic that stores a bus.
    fn topic(&self, bus: &str) -> String;
    /// Name of the bus that a topic stores, if any.
    fn bus_of(&self, topic: &str) -> Option<String>;
    /// Returns the rules that match an event.
    fn test(&self, event: &serde_json::Value, rules: &[(String, serde_json::Value)]) -> Result<Vec<bool>, Error>;
}

/// Tiered storage of one partition.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct TierRow {
    /// Topic name.
    pub topic: String,
    /// Partition number.
    pub partition: i32,
    /// First offset in local or remote storage.
    pub log_start: i64,
    /// First offset on the local disk.
    pub local_start: i64,
    /// High watermark.
    pub high_watermark: i64,
    /// Size on the local disk in bytes.
    pub bytes_hot: u64,
    /// Size in the object store in bytes.
    pub bytes_cold: u64,
    /// Number of segments in the object store.
    pub segments_cold: usize,
    /// Last error.
    pub error: Option<String>,
}

/// Tiered storage.
#[async_trait]
pub trait Tiering: Send + Sync + 'static {
    /// Status of every partition whose topic has remote storage.
    async fn status(&self) -> Vec<TierRow>;
    /// Rolls the active segments of a topic and copies all closed ones to the object store. Returns the numbers of
    /// segments and bytes copied, and of bytes deleted locally.
    async fn offload(&self, topic: &str, drop_local: bool) -> Result<(usize, u64, u64), Error>;
    /// Gives up the records of a topic that are neither local nor in the object store. Returns the number of their
    /// offsets.
    async fn accept_loss(&self, topic: &str) -> Result<i64, Error>;
    /// Recreates a topic from the object store and returns its number of partitions.
    async fn recover(&self, topic: &str) -> Result<i32, Error>;
}

/// Wasm components of functions.
#[async_trait]
pub trait Components: Send + Sync + 'static {
    /// Validates and stores a component. Returns its hash.
    async fn put(&self, component: Bytes) -> Result<String, Error>;
    /// Last log lines of a function, each with time, level and message.
    fn logs(&self, function: &str) -> Vec<serde_json::Value>;
    /// Runs a function that is not deployed over records of `topic`, and writes nothing.
    async fn dry_run(&self, draft: &Deployment, topic: &str, records: &Columns) -> Result<DryRun, Error>;
}

/// Results of a function that is not deployed.
pub struct DryRun {
    /// One outcome per record, in order. The last ones are missing if the run reached a limit of time or size.
    pub outcomes: Vec<Outcome>,
    /// Log lines, as those of [`Components::logs`].
    pub log: Vec<serde_json::Value>,
}

/// Output format of query results.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Format {
    /// Aligned columns for people.
    Table,
    /// One JSON object per line.
    Json,
    /// Comma-separated values.
    Csv,
    /// Arrow IPC stream.
    Arrow,
}

/// Result of a query.
pub struct QueryAnswer {
    pub content_type: &'static str,
    /// Encoded rows.
    pub body: BoxStream<'static, Result<Bytes, Error>>,
    /// Records skipped so far; complete once `body` has ended.
    pub left_out: Box<dyn Fn() -> Vec<LeftOut> + Send>,
}

/// Number of records that a query skipped because they do not match the schema of their topic. The table
/// `"topic$quarantine"` contains them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeftOut {
    pub topic: String,
    pub records: u64,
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
    ) -> Result<QueryAnswer, Error>;
    /// Runs one `CREATE STREAM` statement. Returns the name and generation of the stream.
    async fn create_stream(&self, caller: &Caller, sql: &str) -> Result<(String, u32), Error>;
    /// Deletes a stream, or a materialized view that no deployment reads. The route has checked the rights.
    async fn delete_stream(&self, caller: &Caller, name: &str) -> Result<(), Error>;
    /// Returns the rows of a query and then their changes, as JSON lines.
    async fn follow(&self, caller: &Caller, query: &str) -> Result<BoxStream<'static, Result<Bytes, Error>>, Error>;
    /// Compiles a condition over the columns of a topic's table, such as `amount > 100`.
    async fn condition(&self, caller: &Caller, topic: &str, text: &str) -> Result<Arc<dyn Condition>, Error>;
}

/// A compiled condition over the records of one topic.
#[async_trait]
pub trait Condition: Send + Sync + 'static {
    /// Returns the records of a partition that meet the condition.
    async fn matches(&self, partition: i32, records: Arc<Columns>) -> Result<Matches, Error>;
}

/// Records that meet a condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Matches {
    /// Indexes of the matching records, in order.
    pub rows: Vec<u32>,
    /// Number of records that do not fit the topic's schema; no condition is true for them.
    pub unfit: usize,
}
