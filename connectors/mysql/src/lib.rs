//! The mysql-cdc and mysql connectors.

pub mod address;
pub mod connection;
mod sink;

pub use sink::MysqlSink;
