//! The postgres-cdc and postgres connectors.

pub mod address;
pub mod connection;
mod sink;
mod source;
mod tls;

pub use sink::PostgresSink;
pub use source::PostgresSource;
