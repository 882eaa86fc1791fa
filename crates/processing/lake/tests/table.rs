//! Tables in a store with faults.
#![cfg(test)]

#[path = "table/faults.rs"]
mod faults;
#[path = "table/harness.rs"]
mod harness;
#[path = "table/maintenance.rs"]
mod maintenance;
#[path = "table/types.rs"]
mod types;
#[path = "table/writer.rs"]
mod writer;
