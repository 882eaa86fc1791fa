//! SQL: topics as tables, queries over their history, and continuous queries as tasks.
//!
//! Every topic is a table ([`Engine::query`]). Its columns are the fields of the schema registered
//! under `<topic>-value`, or `_value` without a schema, plus `_partition`, `_offset`, `_timestamp`,
//! `_key` and `_headers`. A record that does not match the schema is a row of `"topic$quarantine"`,
//! and fails a query that needs it, unless the topic's option `sql.skip.bad.records` covers it.
//! A tombstone is a row whose
//! fields are all null. All reads of the log go through [`millstream_task::Topics`], so this crate
//! does not depend on the location of records. A topic with an Iceberg table is read from its
//! Parquet files as far as they reach, with the same result.
//!
//! A *stream* or a *materialized view* is a continuous query: it runs as a deployment of the task
//! runtime, and writes its results to a topic.
//!
//! A file's folder tells its process, which is a safety boundary:
//! - `worker` parses, plans and evaluates SQL. It runs in processes that can crash without harm.
//! - `node` has the credentials, the indexes and the pool of workers, and never plans or evaluates SQL.
//! - `both` runs in either, such as the specs and both ends of each call. Only it may use the other two.
//!
//! Parsing and PostgreSQL's semantics are in [`millstream_sql_dialect`], whose [`Error`] is also
//! the error of this crate.

mod both;
mod node;
mod worker;

pub use both::calls::protocol::WORKER_COMMAND;
pub use both::calls::spool::Spool;
pub use both::condition::{Condition, Matches};
pub use both::counters::{LeftOut, Stats};
pub use both::engine::{Engine, EngineConfig};
pub use both::existing_keys::FoundKey;
pub use both::limits::Limits;
pub use both::log::decode as decode_fetched;
pub use both::pending_tables::{NewTable, PendingTables, staging_topic};
pub use both::query::{QueryStream, batch_bytes};
pub use both::session::Purpose;
pub use both::session::access::{Access, Right};
pub use both::session::add_columns::{AddColumns, keep_columns};
pub use both::session::command::{
    Command, CreateTable, CreateView, DropTable, Insert, OnExisting, Write,
};
pub use both::session::create_index::{CreateIndex, index_columns};
pub use both::session::declaration::{QueryNames, StreamOutline, has_same_tokens, with_or_replace};
pub use both::session::frontend::{Frontend, LoadFrontend, Relation, RelationKind, Relations};
pub use both::session::insert_target::InsertTarget;
pub use both::session::modify::Modify;
pub use both::session::parameters::{Parameter, parameter_count};
pub use both::session::records::{RecordWriter, table_schema, target_columns};
pub use both::session::returning::Returning;
pub use both::session::saved_views::SavedViews;
pub use both::session::upsert::Upsert;
pub use both::session::words::{Words, quoted};
pub use both::session::{Request, Session};
pub use both::stream::kind::StreamKind;
pub use both::stream::ownership::{
    Creation, ExistingNames, ExistingTopic, decide as decide_stream,
};
pub use both::stream::spec::StreamSpec;
pub use both::system::rows::SystemTable;
pub use both::system::{NoSystem, SystemTables, rows as system_rows};
pub use both::topic::primary_key::is_sql_table;
pub use both::topic::table_keys::TableKeys;
pub use both::uncommitted::{EXCLUDED, Tail, Uncommitted};
pub use both::user_function::{SqlFunction, SqlFunctions};
pub use both::view::audience::Audience;
pub use both::view::follow::Follower;
pub use both::view::health::OUT_OF_DATE;
pub use both::view::spec::{OwnedSchema, StateSpec, ViewSpec};
pub use millstream_schema::primary_key::primary_key;
pub use millstream_sql_dialect::{
    Error, Listed, SqlState, list_signatures, parse_instant, split_statements,
};
pub use millstream_upgrade::Meaning;
pub use node::distributed::{NodeStream, Nodes};
pub use node::drop_statement::{drop_stream_name, drops_view};
pub use node::files::bucket::{BucketConnections, BucketKeys};
pub use node::index::declared::IndexProblem;
pub use node::objects;
pub use node::outcome::{Outcome, Rows};
pub use node::output::{Format, encode};
pub use node::view::consistency::Lineage;
pub use node::view::live::{KeyValue, LiveRows, LiveSnapshot, LiveView};
pub use node::view::ownership::{ViewCreation, decide as decide_view, refuse_if_read};
pub use worker::serve::run_worker;
