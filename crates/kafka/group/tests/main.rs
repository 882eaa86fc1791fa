//! Integration tests of `group`, linked as one program.

#![cfg(test)]

mod cluster;
mod consumer;
mod consumer_simulation;
mod golden;
mod harness;
mod join;
mod layout;
mod migration;
mod offsets;
mod share_assignor;
mod share_backoff;
mod share_group_simulation;
mod share_members;
mod share_partition;
mod share_queue;
mod share_simulation;
mod share_states;
mod simulation;
mod static_members;
mod sync;
mod transactions;
