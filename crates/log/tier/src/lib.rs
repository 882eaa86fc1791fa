//! Cold storage. Closed segments are uploaded to an object store, numbered manifests list them, and
//! reads go through a bounded cache.
//!
//! ```text
//! <prefix>/<topic>/<topic id>/topic/00000000000000000001.json               name, id, partitions, configs
//! <prefix>/<topic>/<topic id>/<partition>/manifest/00000000000000000042.json   list of segments; the highest number is current
//! <prefix>/<topic>/<topic id>/<partition>/segments/<base>-<unique>.log          the log in Kafka's format
//!                                                  .index .timeindex .snapshot .epochs   Kafka's files for the segment
//!                                                  .chunks                       boundaries and checksums for ranged reads
//! <prefix>/<topic>/<topic id>/<partition>/backup/<offset>-<unique>.json .log    copies for checkpoints
//! <prefix>/millstream=cluster/checkpoints/00000000000000000007.json            metadata, and the copy of each partition
//! <prefix>/millstream=cluster/deleted/<topic id>                               marks a deleted topic
//! <prefix>/millstream=tables/                                                  written by the crate `lake`
//! ```
//!
//! The crate depends on closed segments of `storage`, not on replicas, clients or the quorum.
//! [`SegmentSource`] connects it to the leader.

mod backup;
mod checkpoint;
mod chunks;
mod commit;
mod config;
mod coverage;
mod error;
mod fetch;
mod layout;
mod manifest;
mod offload;
mod ownership;
mod plan;
mod read;
mod recover;
mod restore;
mod retain;
mod source;
mod state;
mod tables;
mod tier;
mod times;
mod topic;
mod transactions;
mod upload;

pub use backup::{Cut, Garbage};
pub use checkpoint::{Checkpoint, Newest, SavedPartition, UnsavedTopic};
pub use config::Config;
pub use error::Error;
pub use manifest::{FORMAT, Manifest, Object, Segment, TopicDescription};
pub use millstream_store::{Error as StoreError, Stats, TierStore};
pub use offload::Offloaded;
pub use read::TimestampMatch;
pub use recover::RecoveredPartition;
pub use retain::MaintenanceOutcome;
pub use source::{LogSource, SegmentSource};
pub use state::PartitionStatus;
pub use tables::KeptTable;
pub use tier::Tier;
pub use transactions::OpenTransaction;
