//! Network layer: named listeners with or without TLS, length-prefixed frames and their responses.
//! File ranges are sent with `sendfile`.
//!
//! This crate knows frames, not messages: a [`Handler`] gets the bytes of a frame and returns the
//! response. Like Kafka, it handles one request per connection at a time, except for requests that
//! the handler allows to overlap, and sends responses in request order.

mod budget;
mod config;
mod connection;
mod connection_quota;
mod connections;
mod error;
mod frames;
mod handler;
mod idle;
mod listener;
mod low_water;
mod memory;
mod metrics;
mod pacing;
mod pipeline;
mod rate;
mod read_coalescing;
mod send;
mod subject;
mod tls;
mod wire;

pub use budget::Budget;
pub use config::ListenerConfig;
pub use connection_quota::{
    AddressRates, ConnectionLimits, ConnectionPermit, ConnectionQuota, ListenerQuota,
    address_counts,
};
pub use connections::ExternalConnections;
pub use error::Error;
pub use handler::{Answer, Authentication, ConnectionContext, Frame, Handler, Part};
pub use listener::{Listener, Serving, serve};
pub use rate::Rate;
pub use tls::{ClientAuth, Expiry, Tls, TlsFiles, principal};
