//! Rows of the system tables. The schema of a table is derived from its row struct, so that a column without a value
//! does not compile.

use arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use millstream_schema::UTC;
use millstream_task::State;
use millstream_types::TimestampMs;
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::sync::Arc;

/// Defines [`SystemTable`] and one row struct per table.
macro_rules! system_tables {
    ($($(#[$doc:meta])* $table:ident $name:literal $row:ident { $($column:ident: $kind:ty,)* })*) => {
        /// A table of the schema `system`.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum SystemTable {
            $($(#[$doc])* $table,)*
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

            pub(super) fn schema(self) -> SchemaRef {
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
                $(pub $column: $kind,)*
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
    /// Topics.
    Topics "topics" TopicRow {
        name: String,
        id: String,
        partitions: i32,
        internal: bool,
        schema_id: Option<i32>,
        records: i64,
        bytes: u64,
        configs: Option<String>,
    }
    /// Partitions of the topics.
    Partitions "partitions" PartitionRow {
        topic: String,
        partition: i32,
        leader: i32,
        leader_epoch: i32,
        replicas: Vec<i32>,
        isr: Vec<i32>,
        elr: Vec<i32>,
        log_start: Option<i64>,
        high_watermark: Option<i64>,
        local_bytes: Option<u64>,
        remote_bytes: u64,
    }
    /// Replicas of the partitions. The lag is NULL for a leader, and for a follower that has not fetched from it yet.
    Replicas "replicas" ReplicaRow {
        topic: String,
        partition: i32,
        node: i32,
        is_leader: bool,
        in_sync: bool,
        alive: bool,
        lag_records: Option<i64>,
        lag_bytes: Option<u64>,
        lag_seconds: Option<f64>,
    }
    /// Nodes of the cluster.
    Nodes "nodes" NodeRow {
        node: i32,
        address: String,
        home: bool,
        controller: bool,
        voter: bool,
        fenced: bool,
        partitions: usize,
        replicas: usize,
        out_of_sync: usize,
        at_risk: String,
    }
    /// Local and remote segments of the partitions.
    Segments "segments" SegmentRow {
        topic: String,
        partition: i32,
        base_offset: i64,
        next_offset: i64,
        bytes: u64,
        max_timestamp: Option<TimestampMs>,
        state: String,
        object: Option<String>,
    }
    /// Deployed functions.
    Functions "functions" FunctionRow {
        name: String,
        generation: u32,
        state: State,
        inputs: Vec<String>,
        outputs: Vec<String>,
        tasks: usize,
        records_in: u64,
        records_out: u64,
        failures: u64,
        lag: Option<u64>,
        last_error: Option<String>,
    }
    /// Deployed connectors.
    Connectors "connectors" ConnectorRow {
        name: String,
        r#type: Option<String>,
        direction: Option<String>,
        state: State,
        tasks: usize,
        records_in: u64,
        records_out: u64,
        failures: u64,
        lag: Option<u64>,
        last_error: Option<String>,
    }
    /// Consumer groups, with one row per partition with a committed offset.
    Groups "groups" GroupRow {
        name: String,
        state: String,
        protocol: String,
        members: usize,
        topic: String,
        partition: i32,
        committed: i64,
        end_offset: Option<i64>,
        lag: Option<i64>,
    }
    /// Continuous queries.
    Streams "streams" StreamRow {
        name: String,
        generation: u32,
        state: State,
        sql: Option<String>,
        inputs: Vec<String>,
        outputs: Vec<String>,
        records_in: u64,
        records_out: u64,
        failures: u64,
        lag: Option<u64>,
        last_error: Option<String>,
    }
    /// Materialized views. They are also rows of `system.streams`, which has their counters.
    MaterializedViews "materialized_views" MaterializedViewRow {
        name: String,
        state: State,
        sql: String,
        inputs: Vec<String>,
        key_columns: Vec<String>,
        late_topic: Option<String>,
        state_bytes: Option<u64>,
        lag: Option<u64>,
        last_error: Option<String>,
    }
    /// Views of `CREATE VIEW`.
    Views "views" ViewRow {
        name: String,
        query: String,
        sql: String,
    }
    /// Running queries.
    Queries "queries" QueryRow {
        id: u64,
        user_name: String,
        protocol: String,
        started: TimestampMs,
        rows_read: u64,
        sql: String,
    }
    /// Rules of event buses.
    Rules "rules" RuleRow {
        name: String,
        bus: Option<String>,
        state: State,
        pattern: Option<String>,
        targets: Vec<String>,
        matched: u64,
        failures: u64,
        lag: Option<u64>,
        last_error: Option<String>,
    }
}

fn column_name(field: &str) -> String {
    field.trim_start_matches("r#").to_owned()
}

/// Rust type of a column.
trait Column: Serialize {
    fn data_type() -> DataType;
}

macro_rules! columns {
    ($($($kind:ty),* => $data_type:expr;)*) => {
        $($(impl Column for $kind {
            fn data_type() -> DataType {
                $data_type
            }
        })*)*
    };
}

columns! {
    String, State => DataType::Utf8;
    i32, u32, i64, u64, usize => DataType::Int64;
    f64 => DataType::Float64;
    bool => DataType::Boolean;
    TimestampMs => DataType::Timestamp(TimeUnit::Millisecond, Some(UTC.into()));
}

impl<T: Column> Column for Option<T> {
    fn data_type() -> DataType {
        T::data_type()
    }
}

impl<T: Column> Column for Vec<T> {
    fn data_type() -> DataType {
        DataType::new_list(T::data_type(), true)
    }
}
