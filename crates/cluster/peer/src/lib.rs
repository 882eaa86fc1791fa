//! Connections between the nodes of a cluster: calls for short requests, and byte streams that
//! carry Kafka's protocol or HTTP. A [`Listener`] passes both to its [`Services`].
//!
//! ```text
//! call() --> Links --> Client --network--> Listener --> Services --> Handlers --> Call::run
//! ```
//!
//! [`Api`] lists all calls. Each is a [`Call`], except those of the quorum, which passes bytes to
//! the [`Client`] because it needs no metadata to find a node.
//!
//! On loopback the nodes use plain TCP, and a node that joins learns the cluster's secret. A
//! listener beyond loopback requires TLS. Nobody manages certificates: each node creates its own at
//! start, and both sides prove that they know the cluster's [`Secret`] over the exporter value of
//! the TLS session (RFC 9266), which a third party in the middle cannot reproduce.

mod api;
mod call;
mod client;
mod connection;
mod envelope;
mod error;
mod frames;
mod greeting;
mod handlers;
mod identity;
mod links;
mod listener;
mod secret;
mod serving;
mod socket;
mod strangers;
mod stream;
#[cfg(test)]
mod tests;
mod tls;

pub use api::Api;
pub use call::{Call, Outcome, Request, Service, Transport, call};
pub use client::Client;
pub use error::Error;
pub use greeting::Channel;
pub use handlers::Handlers;
pub use identity::Identity;
pub use links::{Links, Members};
pub use listener::{Listener, Services};
pub use secret::{InvalidToken, Secret, Token};
pub use stream::Stream;
