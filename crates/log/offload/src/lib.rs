//! Connects the partitions of a node to cold storage. `tier` handles the objects of one partition.
//! This crate decides which partitions upload or follow their leader, and when a lost log continues
//! from the object store.

mod cleanup;
mod cold_storage;
mod error;
mod source;

pub use cold_storage::{ColdStorage, start_at_remote_end};
pub use error::Error;
pub use source::PartitionSource;
