//! The postgres-cdc and postgres connectors.

pub mod address;
pub mod connection;
mod sink;
mod source;
mod tls;

pub use source::postgres_source;

use millstream_connect::ConnectorTypes;

/// Adds the source and the sink. Their generic code is then compiled here, and not with the caller.
#[must_use]
pub fn add_types(types: ConnectorTypes) -> ConnectorTypes {
    types
        .with_source(postgres_source())
        .with_sink(sink::postgres_sink())
}
