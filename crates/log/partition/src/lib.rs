//! Partitions of this broker: opens their logs, applies the quorum's image, and gives other crates
//! an async handle per partition.
//!
//! ```text
//!   image (quorum) --> Partitions --> Partition: replica (pure) + producers (pure) + Log (storage)
//!                                        ^
//!   broker, coordinator, tasks --> PartitionHandle: append | read | wait | look up | delete
//! ```
//!
//! This crate does not depend on the wire protocol or on consumer groups.

mod after_append;
mod backup;
mod cold;
mod config;
mod error;
mod folders;
mod follower;
mod follower_reads;
mod handle;
mod healing;
mod hold;
mod leader;
mod lost_records;
mod maintenance;
mod meter;
mod offline_replicas;
mod open;
mod partition;
mod port;
mod producer_checkpoint;
mod producers;
mod read;
mod record_check;
mod request;
mod roles;
mod service;
mod sync;
mod synced_topics;
mod transactions;
mod verified_reads;
mod writer;

pub use cold::{ColdError, ColdPrefix, ColdReader};
pub use config::{CleanerConfig, Config, ScrubConfig};
pub use error::Error;
pub use folders::log_dir_moves::MovingReplica;
pub use folders::{FolderStatus, Folders, Layout};
pub use handle::{PartitionHandle, validation_rules};
pub use healing::Replicas;
pub use hold::Readers;
pub use leader::changes::ChangedPartitions;
pub use leader::status::FollowerStatus;
pub use leader::{FollowerFetch, FollowerRead};
pub use maintenance::checkpoint_file::{
    Offsets as CheckpointOffsets, parse as parse_checkpoint, print as print_checkpoint,
};
pub use meter::Meter;
pub use millstream_storage::{AbortedTxn, Cleanup, Hold, Positions};
pub use port::{
    ClusterPorts, Controller, FetchPosition, IsrChange, IsrRefused, LeaderSession, Leaders,
    ReplicaFetch, ReplicaFetched, ReplicaRecords, ReplicaRefused,
};
pub use producer_checkpoint::{decode as decode_producers, encode as encode_producers};
pub use record_check::{CheckError, CheckTarget, RecordCheck};
pub use request::{
    AppendOptions, Appended, Bounds, Chunk, EpochEnd, Isolation, OffsetAt, Origin, Read,
    ReadRequest, TimeQuery,
};
pub use service::{Deps, Partitions};
pub use transactions::marker_batch;
pub use writer::Appending;
