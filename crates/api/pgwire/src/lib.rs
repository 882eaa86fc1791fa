//! PostgreSQL's wire protocol (version 3.0) and catalog over the SQL engine.
//!
//! ```text
//! client --> negotiate (TLS, first packet) --Hello--> Server::serve (login, session) --> statements::Connection
//! ```
//!
//! `pgwire` provides the types and encodes the server's messages. This crate decodes the client's
//! messages itself, because `pgwire` panics on short ones and buffers up to 1 GiB of one.

mod catalog;
mod copy;
mod error;
mod login;
mod message;
mod negotiation;
mod search_path;
mod server;
mod session;
mod settings;
mod values;
mod wire;

pub use catalog::load_frontend;
pub use negotiation::{Hello, Negotiated, negotiate};
pub use server::Server;
pub use wire::Io;
