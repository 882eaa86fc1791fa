//! The postgres-cdc and postgres connectors.

pub mod address;
pub mod connection;
mod sink;
mod tls;

pub use sink::PostgresSink;
