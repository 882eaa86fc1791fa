//! Server side of SASL PLAIN (RFC 4616), SCRAM (RFC 5802, RFC 7677) and OAUTHBEARER (RFC 7628), and
//! of Kafka's requests for them, as pure decisions.
//!
//! ```text
//! Conversation --SaslHandshake--> Exchange --tokens--> user, until the session expires (KIP-368)
//! ```
//!
//! This crate uses no I/O, clock or random numbers. A port provides the users; nonces and the time
//! are arguments.

mod conversation;
mod credential;
mod error;
mod exchange;
mod initial_users;
pub mod jwt;
mod mechanism;
mod message;
mod oauth;

pub use conversation::{Conversation, Request, Rules, Verdict};
pub use credential::Credential;
pub use error::Error;
pub use exchange::{Exchange, Step, Users};
pub use initial_users::{InitialUsers, read_users};
pub use mechanism::{Mechanism, Scram};
pub use oauth::Bearer;
