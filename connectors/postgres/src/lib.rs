//! The postgres-cdc and postgres connectors.

pub mod address;
pub mod connection;
mod tls;
