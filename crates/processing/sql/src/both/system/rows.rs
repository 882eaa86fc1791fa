//! Rows of the system tables. The schema of a table is derived from its row struct, so that a
//! column without a value does not compile. The doc comments of tables and columns become
//! `docs/reference/system-tables.md`.

use arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use millstream_schema::UTC;
use millstream_task::State;
use millstream_types::TimestampMs;
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::sync::Arc;

/// A column of a system table, as the reference shows it.
#[derive(Debug, Clone)]
pub struct ColumnDescription {
    pub name: String,
    pub sql_type: String,
    pub description: &'static str,
}

/// Defines [`SystemTable`] and one row struct per table.
macro_rules! system_tables {
    ($(
        $(#[doc = $doc:literal])+
        $table:ident $name:literal $row:ident { $($(#[doc = $column_doc:literal])+ $column:ident: $kind:ty,)* }
    )*) => {
        /// A table of the schema `system`.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
        pub enum SystemTable {
            $($(#[doc = $doc])+ $table,)*
        }

        impl SystemTable {
            pub const ALL: [Self; [$($name),*].len()] = [$(Self::$table),*];

            /// Returns the name within the schema `system`.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$table => $name,)*
                }
            }

            /// Returns the description for users.
            #[must_use]
            pub const fn description(self) -> &'static str {
                match self {
                    $(Self::$table => concat!($($doc),+),)*
                }
            }

            /// Describes the columns for users.
            #[must_use]
            pub fn columns(self) -> Vec<ColumnDescription> {
                match self {
                    $(Self::$table => vec![$(ColumnDescription {
                        name: column_name(stringify!($column)),
                        sql_type: <$kind>::sql_type(),
                        description: concat!($($column_doc),+),
                    },)*],)*
                }
            }

            pub(crate) fn schema(self) -> SchemaRef {
                Arc::new(Schema::new(match self {
                    $(Self::$table => vec![
                        $(Field::new(column_name(stringify!($column)), <$kind>::data_type(), true),)*
                    ],)*
                }))
            }
        }

        $(
            #[doc = concat!("Row of `system.", $name, "`.")]
            #[derive(Debug, Clone)]
            pub struct $row {
                $($(#[doc = $column_doc])+ pub $column: $kind,)*
            }

            impl From<$row> for Map<String, Value> {
                fn from(row: $row) -> Self {
                    Self::from_iter([$((column_name(stringify!($column)), json!(row.$column)),)*])
                }
            }
        )*
    };
}

system_tables! {
    /// Problems of the cluster that need a person, as in `millstream cluster status`.
    Problems "problems" ProblemRow {
        /// Subject and kind, which identify the problem while it lasts.
        id: String,
        /// `critical` or `warning`.
        severity: String,
        /// Kind of the problem, such as `node_down`.
        kind: String,
        /// The affected thing, such as `node 2` or `connector shop`.
        subject: String,
        /// Description of the problem.
        message: String,
        /// Next step for the operator.
        remedy: String,
    }
    /// Objects of all kinds, such as functions, views, rules and queues, with their health.
    Objects "objects" ObjectRow {
        /// Kind of the object, such as `queue`.
        kind: String,
        /// Name, which is unique within the kind.
        name: String,
        /// User who has stored it. NULL if none is known.
        author: Option<String>,
        /// Project that it is a member of.
        project: Option<String>,
        /// State of its tasks. NULL for a kind without tasks.
        state: Option<State>,
        /// Records or messages that wait for it. NULL if it consumes no topic.
        backlog: Option<u64>,
        /// Age of the oldest of them, by its timestamp. NULL without a backlog.
        oldest_seconds: Option<u64>,
        /// Kinds of its rows in `system.problems`.
        problems: Vec<String>,
        /// Topics that it consumes, with `*` for any text. Plain views and alerts only query theirs.
        inputs: Vec<String>,
        /// Topics that get its results, with `*` for any text.
        outputs: Vec<String>,
        /// Topics that get the records on which it fails.
        dead_letters: Vec<String>,
        /// Other objects that its spec refers to, each as `KIND/NAME`.
        uses: Vec<String>,
    }
    /// Topics of the cluster.
    Topics "topics" TopicRow {
        /// Name of the topic.
        name: String,
        /// Topic id in Kafka's text format.
        id: String,
        /// Number of partitions.
        partitions: i32,
        /// True for internal topics.
        internal: bool,
        /// Id of the latest schema of the subject `<topic>-value`.
        schema_id: Option<i32>,
        /// Records that a `read_committed` consumer gets.
        records: i64,
        /// True if `records` is an estimate.
        records_estimated: bool,
        /// Size on the local disk in bytes.
        bytes: u64,
        /// Options that are set on the topic, as a JSON object. NULL without the permission to read
        /// them.
        configs: Option<String>,
    }
    /// Partitions of the topics.
    Partitions "partitions" PartitionRow {
        /// Name of the topic.
        topic: String,
        /// Partition number.
        partition: i32,
        /// Node id of the leader, or -1 if there is none.
        leader: i32,
        /// Leader epoch.
        leader_epoch: i32,
        /// Node ids of the replicas.
        replicas: Vec<i32>,
        /// Node ids of the in-sync replicas.
        isr: Vec<i32>,
        /// Node ids of the eligible leader replicas: not in sync, but with all committed records
        /// (KIP-966).
        elr: Vec<i32>,
        /// First offset.
        log_start: Option<i64>,
        /// Offset after the last committed record.
        high_watermark: Option<i64>,
        /// Records that a `read_committed` consumer gets.
        records: Option<i64>,
        /// True if `records` is an estimate.
        records_estimated: bool,
        /// Size on the local disk in bytes.
        local_bytes: Option<u64>,
        /// Size in the object store in bytes.
        remote_bytes: u64,
    }
    /// Partitions whose replicas are moving.
    Moves "moves" MoveRow {
        /// Name of the topic.
        topic: String,
        /// Partition number.
        partition: i32,
        /// Nodes that get a replica.
        adding: Vec<i32>,
        /// Nodes that lose their replica at the end.
        removing: Vec<i32>,
        /// True if a client has started the move, false if the balancer has.
        manual: bool,
        /// Part of the leader's local log that the slowest replica has, from 0 to 100.
        percent: Option<u64>,
        /// Bytes that the slowest replica lacks.
        bytes_left: Option<u64>,
        /// Estimated time until it has them.
        seconds_left: Option<u64>,
        /// Current step, or the reason for a wait.
        state: String,
    }
    /// Replicas of the partitions. The lag is NULL for a leader, and for a follower that has not
    /// fetched from it yet.
    Replicas "replicas" ReplicaRow {
        /// Name of the topic.
        topic: String,
        /// Partition number.
        partition: i32,
        /// Id of the node that holds the replica.
        node: i32,
        /// True for the leader.
        is_leader: bool,
        /// True if the replica is in sync.
        in_sync: bool,
        /// True if the node is registered and not fenced.
        alive: bool,
        /// Records and transaction markers that the follower does not have yet.
        lag_records: Option<i64>,
        /// Approximate size of these records in bytes.
        lag_bytes: Option<u64>,
        /// Seconds since the follower had all records of its leader.
        lag_seconds: Option<f64>,
    }
    /// Nodes of the cluster.
    Nodes "nodes" NodeRow {
        /// `node.id`.
        node: i32,
        /// Address of the first advertised listener.
        address: String,
        /// True for the active controller.
        controller: bool,
        /// True if the node votes in elections of the controller.
        voter: bool,
        /// True if the controller has fenced the node: it is stopped, silent or starting.
        fenced: bool,
        /// Number of partitions that the node leads.
        leaders: usize,
        /// Number of deployments that the node owns.
        deployments: usize,
        /// Number of replicas on the node.
        replicas: usize,
        /// Number of its replicas that are not in sync.
        out_of_sync: usize,
        /// Loss to the cluster if this node died now. Empty if other nodes could take over
        /// everything.
        at_risk: String,
    }
    /// Local and remote segments of the partitions.
    Segments "segments" SegmentRow {
        /// Name of the topic.
        topic: String,
        /// Partition number.
        partition: i32,
        /// First offset.
        base_offset: i64,
        /// Offset after the last record.
        next_offset: i64,
        /// Size of the log file in bytes.
        bytes: u64,
        /// Largest timestamp of a record.
        max_timestamp: Option<TimestampMs>,
        /// `hot` (on the local disk), `cold` (in the object store) or `both`.
        state: String,
        /// Path of the log file in the object store.
        object: Option<String>,
    }
    /// Deployed functions.
    Functions "functions" FunctionRow {
        /// Name of the function.
        name: String,
        /// Running generation (version) of the settings.
        generation: u32,
        /// `starting`, `running`, `paused`, `retrying`, `failed`, `finished`, `resetting` or `deleting`.
        state: State,
        /// Input topics.
        inputs: Vec<String>,
        /// Output topics.
        outputs: Vec<String>,
        /// Number of tasks.
        tasks: usize,
        /// Records read since the tasks started.
        records_in: u64,
        /// Records written since the tasks started.
        records_out: u64,
        /// Records that could not be processed since the tasks started.
        failures: u64,
        /// Input records that are not processed yet.
        lag: Option<u64>,
        /// True if `lag` is an estimate.
        lag_estimated: bool,
        /// Message of the last error, which may be resolved.
        last_error: Option<String>,
        /// User whose rights it needs to run. NULL if it was deployed without users.
        author: Option<String>,
        /// Node that runs it.
        node: i32,
    }
    /// Deployed connectors.
    Connectors "connectors" ConnectorRow {
        /// Name of the connector.
        name: String,
        /// Connector type, such as `file`.
        r#type: Option<String>,
        /// `source` or `sink`.
        direction: Option<String>,
        /// `starting`, `running`, `paused`, `retrying`, `failed`, `finished`, `resetting` or `deleting`.
        state: State,
        /// Number of tasks.
        tasks: usize,
        /// Records read since the tasks started.
        records_in: u64,
        /// Records written since the tasks started.
        records_out: u64,
        /// Records that could not be processed since the tasks started.
        failures: u64,
        /// Remaining work: records for a sink, and a unit of its type for a source, such as bytes
        /// of a file.
        lag: Option<u64>,
        /// True if `lag` is an estimate.
        lag_estimated: bool,
        /// Message of the last error, which may be resolved.
        last_error: Option<String>,
        /// User whose rights it needs to run. NULL if it was deployed without users.
        author: Option<String>,
        /// Node that runs it.
        node: i32,
    }
    /// Consumer groups. Each partition that is assigned or has a committed offset is one row.
    Groups "groups" GroupRow {
        /// Group id.
        name: String,
        /// State of the group, with Kafka's names.
        state: String,
        /// Protocol type; `consumer` for groups of consumers.
        protocol: String,
        /// Number of members.
        members: usize,
        /// Name of the topic.
        topic: String,
        /// Partition number.
        partition: i32,
        /// Committed offset. NULL without a commit.
        committed: Option<i64>,
        /// High watermark of the partition.
        end_offset: Option<i64>,
        /// Records that a `read_committed` consumer gets from `committed` on.
        lag: Option<i64>,
        /// True if `lag` is an estimate.
        lag_estimated: bool,
    }
    /// Streams, which are continuous queries.
    Streams "streams" StreamRow {
        /// Name of the stream.
        name: String,
        /// Running generation (version) of the settings.
        generation: u32,
        /// `starting`, `running`, `paused`, `retrying`, `failed`, `finished`, `resetting` or `deleting`.
        state: State,
        /// Statement that defines the stream.
        sql: Option<String>,
        /// Input topics.
        inputs: Vec<String>,
        /// Output topics.
        outputs: Vec<String>,
        /// Records read since the tasks started.
        records_in: u64,
        /// Records written since the tasks started.
        records_out: u64,
        /// Records that could not be processed since the tasks started.
        failures: u64,
        /// Input records that are not processed yet.
        lag: Option<u64>,
        /// True if `lag` is an estimate.
        lag_estimated: bool,
        /// Message of the last error, which may be resolved.
        last_error: Option<String>,
        /// User whose rights it needs to run. NULL if it was deployed without users.
        author: Option<String>,
        /// Node that runs it.
        node: i32,
    }
    /// Materialized views. They are also rows of `system.streams`, which has their counters.
    MaterializedViews "materialized_views" MaterializedViewRow {
        /// Name of the view.
        name: String,
        /// `starting`, `running`, `paused`, `retrying`, `failed`, `finished`, `resetting` or `deleting`.
        state: State,
        /// Statement that defines the view.
        sql: String,
        /// Input topics.
        inputs: Vec<String>,
        /// Columns of the record key in the view's topic.
        key_columns: Vec<String>,
        /// Topic for records that arrive too late for their window.
        late_topic: Option<String>,
        /// Event time up to which windows have closed, as text.
        watermark: Option<String>,
        /// Rows that went to `late_topic`.
        late_rows: Option<u64>,
        /// Current rows on which the query fails. The view can't be read while there are any.
        failed_rows: u64,
        /// Error of one of the failed rows.
        row_error: Option<String>,
        /// Size of the view's state in memory, in bytes.
        state_bytes: Option<u64>,
        /// Size of the view's state on disk, in bytes.
        disk_bytes: Option<u64>,
        /// Progress of a restore of the state, from 0 to 100. NULL at other times.
        restore_percent: Option<u64>,
        /// Input records that are not processed yet.
        lag: Option<u64>,
        /// True if `lag` is an estimate.
        lag_estimated: bool,
        /// Message of the last error, which may be resolved.
        last_error: Option<String>,
        /// User whose rights it needs to run. NULL if it was deployed without users.
        author: Option<String>,
        /// Node that runs it.
        node: i32,
    }
    /// Views of `CREATE VIEW`.
    Views "views" ViewRow {
        /// Name of the view.
        name: String,
        /// Query of the view.
        query: String,
        /// `CREATE VIEW` statement that creates the view again.
        sql: String,
    }
    /// Functions of `CREATE FUNCTION`.
    SqlFunctions "sql_functions" SqlFunctionRow {
        /// Name in SQL.
        name: String,
        /// Names and types of the arguments.
        arguments: String,
        /// Type of the result, or `TABLE` with its columns.
        returns: String,
        /// Deployed function that computes the result; NULL for a body in JavaScript.
        function: Option<String>,
        /// `CREATE FUNCTION` statement that creates the function again.
        sql: String,
    }
    /// Running queries.
    Queries "queries" QueryRow {
        /// Id for `CANCEL QUERY`.
        id: u64,
        /// User who started the query.
        user_name: String,
        /// `http` or `postgres`.
        protocol: String,
        /// Start time.
        started: TimestampMs,
        /// Rows read so far.
        rows_read: u64,
        /// Text of the query.
        sql: String,
    }
    /// Rules of event buses.
    Rules "rules" RuleRow {
        /// Name of the rule.
        name: String,
        /// Bus with the events. NULL for a rule that reads a topic.
        bus: Option<String>,
        /// `starting`, `running`, `paused`, `retrying`, `failed`, `finished`, `resetting` or `deleting`.
        state: State,
        /// Event pattern as JSON.
        pattern: Option<String>,
        /// Targets, each as JSON.
        targets: Vec<String>,
        /// Events forwarded since the tasks started.
        matched: u64,
        /// Events that could not be processed since the tasks started.
        failures: u64,
        /// Events that are not processed yet.
        lag: Option<u64>,
        /// True if `lag` is an estimate.
        lag_estimated: bool,
        /// Message of the last error, which may be resolved.
        last_error: Option<String>,
        /// User whose rights it needs to run. NULL if it was deployed without users.
        author: Option<String>,
        /// Node that runs it.
        node: i32,
    }
}

fn column_name(field: &str) -> String {
    field.trim_start_matches("r#").to_owned()
}

/// Rust type of a column.
trait Column: Serialize {
    fn data_type() -> DataType;

    fn sql_type() -> String;
}

macro_rules! columns {
    ($($($kind:ty),* => $sql_type:literal, $data_type:expr;)*) => {
        $($(impl Column for $kind {
            fn data_type() -> DataType {
                $data_type
            }

            fn sql_type() -> String {
                $sql_type.to_owned()
            }
        })*)*
    };
}

columns! {
    String, State => "text", DataType::Utf8;
    i32, u32, i64, u64, usize => "bigint", DataType::Int64;
    f64 => "double precision", DataType::Float64;
    bool => "boolean", DataType::Boolean;
    TimestampMs => "timestamptz", DataType::Timestamp(TimeUnit::Millisecond, Some(UTC.into()));
}

impl<T: Column> Column for Option<T> {
    fn data_type() -> DataType {
        T::data_type()
    }

    fn sql_type() -> String {
        T::sql_type()
    }
}

impl<T: Column> Column for Vec<T> {
    fn data_type() -> DataType {
        DataType::new_list(T::data_type(), true)
    }

    fn sql_type() -> String {
        format!("{}[]", T::sql_type())
    }
}
