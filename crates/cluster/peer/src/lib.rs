//! Connections between the nodes of a cluster: [`Client::call`] for short requests, and
//! [`Client::open`] for a byte stream that carries Kafka's protocol or HTTP. A [`Listener`] passes
//! both to its [`Services`].
//!
//! On loopback the nodes use plain TCP, and a node that joins learns the cluster's secret. A
//! listener beyond loopback requires TLS. Nobody manages certificates: each node creates its own at
//! start, and both sides prove that they know the cluster's [`Secret`] over the exporter value of
//! the TLS session (RFC 9266), which a third party in the middle cannot reproduce.

mod calls;
mod client;
mod error;
mod frames;
mod greeting;
mod identity;
mod listener;
mod secret;
mod serving;
mod socket;
mod stream;
mod tls;

pub use client::Client;
pub use error::Error;
pub use greeting::Channel;
pub use identity::Identity;
pub use listener::{Listener, Services};
pub use secret::{InvalidToken, Secret, Token};
pub use stream::Stream;
