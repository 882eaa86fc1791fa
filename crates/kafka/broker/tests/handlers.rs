//! Tests of every API at the frame level, against a broker in memory with virtual time.

#![cfg(test)]

#[path = "handlers/adapters.rs"]
mod adapters;
#[path = "handlers/admin.rs"]
mod admin;
#[path = "handlers/allocations.rs"]
mod allocations;
#[path = "handlers/authenticating.rs"]
mod authenticating;
#[path = "handlers/clients.rs"]
mod clients;
#[path = "handlers/configs.rs"]
mod configs;
#[path = "handlers/consumer_groups.rs"]
mod consumer_groups;
#[path = "handlers/edge_cases.rs"]
mod edge_cases;
#[path = "handlers/fetching.rs"]
mod fetching;
#[path = "handlers/groups.rs"]
mod groups;
#[path = "handlers/log_dirs.rs"]
mod log_dirs;
#[path = "handlers/node.rs"]
mod node;
#[path = "handlers/producing.rs"]
mod producing;
#[path = "handlers/queues.rs"]
mod queues;
#[path = "handlers/replicating.rs"]
mod replicating;
#[path = "handlers/share_client.rs"]
mod share_client;
#[path = "handlers/share_groups.rs"]
mod share_groups;
#[path = "handlers/shares.rs"]
mod shares;
#[path = "handlers/single_node.rs"]
mod single_node;
#[path = "handlers/source_crashes.rs"]
mod source_crashes;
#[path = "handlers/task_producers.rs"]
mod task_producers;
#[path = "handlers/transactions.rs"]
mod transactions;
#[path = "handlers/versions.rs"]
mod versions;
