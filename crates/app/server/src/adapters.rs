//! Adapters between the services: each file implements a port of one service with another service.

pub mod bearer_tokens;
#[cfg(feature = "sql")]
pub mod buckets;
pub mod cluster;
pub mod cluster_view;
pub mod controller;
pub mod deployments;
pub mod dev;
pub mod gauges;
#[cfg(feature = "sql")]
pub mod log_tables;
pub mod nodes;
pub mod problems;
pub mod quotas;
pub mod readers;
pub mod readiness;
pub mod record_check;
pub mod schemas;
pub mod topic_owners;
