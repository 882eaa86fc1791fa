//! The mysql-cdc and mysql connectors.

pub mod address;
pub mod connection;
mod sink;
mod source;

pub use sink::MysqlSink;
pub use source::MysqlSource;
