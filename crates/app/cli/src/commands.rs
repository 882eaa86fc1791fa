//! One file for each command: its options and its calls to the node.

pub mod acl;
pub mod backlog;
pub mod bus;
pub mod cluster;
pub mod completions;
pub mod config;
pub mod connector;
pub mod demo;
pub mod deployments;
pub mod doctor;
pub mod function;
pub mod group;
pub mod log;
pub mod profile;
pub mod quota;
pub mod rule;
pub mod schema;
pub mod serve;
mod source_progress;
pub mod sql;
pub mod stream;
pub mod tier;
pub mod token;
pub mod topic;
pub mod user;
pub mod version;
