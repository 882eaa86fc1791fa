//! Kafka's APIs over the services: one file per handler, with pure modules beside them.
//!
//! ```text
//! frame --protocol--> request --Service--> handlers/<api>.rs --> partition | coordinator | quorum
//! ```
//!
//! `codes.rs` alone maps errors to Kafka error codes.

mod authentication;
mod authorization;
mod client_metrics;
mod codes;
mod config;
mod config_views;
mod dynamic_config;
mod endpoints;
mod error;
mod fetch;
mod handlers;
mod meters;
mod quotas;
mod refusals;
mod replication;
mod service;
mod shares;
mod topics;
mod transactions;

pub use authentication::Sasl;
pub use config::{Config, NodeOption};
pub use config_views::{OptionInEffect, node_options, topic_options};
pub use error::Error;
pub use replication::LeaderClient;
pub use service::{Deps, Service};
pub use topics::{LINKED_OPTIONS, TopicOwners, growth_refusal, option_refusal, write_refusal};
