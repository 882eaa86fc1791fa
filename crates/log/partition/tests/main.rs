//! Integration tests of `partition`, linked as one program.

#![cfg(test)]

mod folders;
mod leader;
mod maintenance;
mod missing;
mod node;
mod partitions;
mod recovery;
mod replication;
mod syncs;
mod transactions;
