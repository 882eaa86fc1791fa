//! Connects the partitions of a node to cold storage. `tier` handles the objects of one partition.
//! This crate decides which partitions upload or follow their leader, and when a lost log continues
//! from the object store.

mod cold_storage;
mod deletions;
mod error;
mod restore;
mod short_disk;
mod source;
mod status;
mod turns;

pub use cold_storage::ColdStorage;
pub use deletions::Deletions;
pub use error::Error;
pub use restore::{description, restore_replica};
pub use source::PartitionSource;
pub use status::{FailedDeletion, FailedDeletions, waiting_bytes};
