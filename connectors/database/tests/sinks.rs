//! The database sinks against real servers. One suite serves all databases: it runs on PostgreSQL,
//! and with `MILLSTREAM_SINK=mysql` on MariaDB, or on the MySQL in `MILLSTREAM_TEST_MYSQL`.

#![cfg(test)]

#[path = "sinks/conformance.rs"]
mod conformance;
#[path = "sinks/copies.rs"]
mod copies;
#[path = "sinks/differences.rs"]
mod differences;
#[path = "sinks/exactly_once.rs"]
mod exactly_once;
#[path = "sinks/foreign_keys.rs"]
mod foreign_keys;
#[path = "sinks/formats.rs"]
mod formats;
#[path = "sinks/refusals.rs"]
mod refusals;
#[path = "sinks/rig.rs"]
mod rig;
#[path = "sinks/setup.rs"]
mod setup;
#[path = "sinks/sources.rs"]
mod sources;
#[path = "sinks/tables.rs"]
mod tables;
#[path = "sinks/types.rs"]
mod types;
#[path = "sinks/verify.rs"]
mod verify;
