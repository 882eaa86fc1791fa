//! Tests of `mysql-cdc`.

#[path = "source/binlog.rs"]
mod binlog;
#[path = "source/debezium.rs"]
mod debezium;
#[path = "source/harness.rs"]
mod harness;
#[path = "source/random.rs"]
mod random;
#[path = "source/server.rs"]
mod server;
#[path = "source/tables.rs"]
mod tables;
#[path = "source/types.rs"]
mod types;
