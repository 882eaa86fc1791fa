//! Runs SQL statements for a caller: queries, `INSERT`, `CREATE` and `DROP`, with the caller's
//! permissions.
//!
//! [`millstream_sql`] plans and runs queries. This crate makes the changes to topics, schemas,
//! views and deployments, and fills the system tables. The HTTP API calls [`Statements`], and
//! PostgreSQL's protocol a [`Connection`].

mod as_of;
mod catalog;
mod commits;
mod connection;
mod diamonds;
mod dispatch;
mod drop_table;
mod dry_run;
mod erasure;
mod export;
mod functions;
mod indexes;
mod isolation;
mod load;
mod materialized_views;
mod metrics;
mod new_keys;
mod permissions;
mod ports;
mod queries;
mod records;
mod remainders;
mod replacement;
mod requests;
mod saved_views;
mod stale_copies;
mod streams;
mod system;
mod tables;
mod transaction;
mod view_readers;
mod writes;

pub use as_of::{WRITE_IN_THE_PAST, parse_as_of};
pub use connection::Connection;
pub use dispatch::Statements;
pub use isolation::Isolation;
pub use load::Load;
pub use ports::{Cancel, LogTables, OtherNodes, Ports};
pub use transaction::{Savepoint, Transaction};
