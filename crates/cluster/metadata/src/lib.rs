//! Metadata records, the image that results from them, and the controller's decisions.
//!
//! ```text
//! Image --decision(request)--> Decision { records, answer } --quorum commits--> Image::replay(record) on every node
//! ```
//!
//! This crate contains only pure functions: no I/O, no clock and no random numbers. Random ids and
//! the random start of replica placement are arguments.

pub mod access;
pub mod admission;
pub mod balancer;
mod batch;
pub mod beginnings;
pub mod brokers;
pub mod bucket;
pub mod client_metrics;
pub mod cold_retention;
mod command;
pub mod configs;
pub mod dead_letter_topics;
mod decision;
pub mod deployments;
mod election;
mod error;
pub mod features;
pub mod functions;
mod image;
mod isr;
mod join;
pub mod leaders;
pub mod links;
mod log_reports;
mod map;
mod min_isr;
mod offline_replicas;
pub mod owners;
mod pages;
pub mod partitions;
mod placement;
mod planner;
pub mod producer_ids;
pub mod quotas;
pub mod reassignment;
mod record;
pub mod removal;
mod replication;
pub mod restore;
pub mod schemas;
pub mod scram;
pub mod tables;
#[cfg(test)]
mod tests;
pub mod throttles;
pub mod topics;

pub use batch::Batch;
pub use command::{Answer, Command, Request};
pub use decision::Decision;
pub use error::Error;
pub use image::{
    Broker, Deployment, DeploymentKey, Image, Partition, Schema, SchemaVersion, Subject, Topic,
    TopicChange, TopicFilter,
};
pub use isr::{AlterIsr, IsrChange, IsrRefused};
pub use join::{Join, Joined};
pub use log_reports::{AwaitedBrokers, ReportLogs};
pub use map::{Map, visited_entries};
pub use min_isr::default_min_isr;
pub use offline_replicas::{ReplicaHealth, ReportOffline};
pub use pages::Pages;
pub use record::LogReport;
pub use record::{
    BrokerConfigRecord, BrokerRecord, CLUSTER_LISTENER, ClientMetricsRecord, ClientQuotaRecord,
    DeploymentRecord, EligibleLeaders, GroupConfigRecord, Listener, PartitionChange,
    PartitionRecord, Record, SchemaRecord, SchemaReference, SchemaType, ScramCredentialRecord,
    TopicConfigRecord, TopicRecord, decode, decode_format, encode,
};
pub use replication::{AUTOMATIC, automatic_factor};
