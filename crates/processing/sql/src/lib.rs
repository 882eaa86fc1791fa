//! SQL: topics as tables, queries over their history, and continuous queries as tasks.
//!
//! Every topic is a table ([`Engine::query`]). Its columns are the fields of the schema registered
//! under `<topic>-value`, or `_value` without a schema, plus `_partition`, `_offset`, `_timestamp`,
//! `_key` and `_headers`. A record that does not match the schema never fails a query: it is
//! counted in [`Stats::bad_rows`] and is a row of `"topic$quarantine"`. A tombstone is a row whose
//! fields are all null. All reads of the log go through [`millstream_task::Topics`], so this crate
//! does not depend on the location of records. A topic with an Iceberg table is read from its
//! Parquet files as far as they reach, with the same result.
//!
//! A *stream* or a *materialized view* is a continuous query: it runs as a deployment of the task
//! runtime, and writes its results to a topic. A node plans and runs all SQL in *worker* processes,
//! so that a statement that crashes or exhausts its memory cannot stop the broker.
//!
//! Parsing and PostgreSQL's semantics are in [`millstream_sql_dialect`], whose [`Error`] is also
//! the error of this crate.

mod admission;
mod attempts;
mod catalog;
mod condition;
mod counters;
mod distributed;
mod engine;
mod few_rows;
mod files;
mod index;
mod key_lookup;
mod limits;
mod log;
mod memory_pool;
pub mod objects;
mod output;
mod query;
mod session;
mod spill;
mod stream;
mod system;
mod table_references;
mod topic;
mod uncommitted;
mod user_function;
mod view;
mod worker;

pub use condition::{Condition, Matches};
pub use counters::{LeftOut, Stats};
pub use distributed::{NodeStream, Nodes};
pub use engine::{Engine, EngineConfig};
pub use files::{BucketConnections, BucketKeys};
pub use index::decode as decode_fetched;
pub use limits::Limits;
pub use millstream_sql_dialect::{Error, Listed, list_signatures, parse_instant, split_statements};
pub use output::{Format, encode};
pub use query::{QueryStream, batch_bytes};
pub use session::{
    Access, AddColumns, Command, CreateTable, CreateView, DropTable, Frontend, Insert,
    InsertTarget, LoadFrontend, Modify, OnExisting, Outcome, Parameter, QueryNames, RecordWriter,
    Relation, RelationKind, Relations, Request, Returning, Right, Rows, SavedViews, Session,
    StreamOutline, Upsert, Words, Write, has_same_tokens, keep_columns, parameter_count, quoted,
    table_schema, target_columns, with_or_replace,
};
pub use stream::{
    Creation, ExistingNames, ExistingTopic, StreamKind, StreamSpec, decide as decide_stream,
    drop_stream_name, drops_view,
};
pub use system::{NoSystem, SystemTable, SystemTables, rows as system_rows};
pub use table_references::Purpose;
pub use topic::primary_key::{is_sql_table, primary_key};
pub use uncommitted::{EXCLUDED, Tail, Uncommitted};
pub use user_function::{SqlFunction, SqlFunctions};
pub use view::health::OUT_OF_DATE;
pub use view::{
    Audience, Follower, KeyValue, Lineage, LiveRows, LiveSnapshot, LiveView, OwnedSchema,
    StateSpec, ViewCreation, ViewSpec, decide as decide_view, refuse_if_read,
};
pub use worker::{Spool, WORKER_COMMAND, run_worker};
