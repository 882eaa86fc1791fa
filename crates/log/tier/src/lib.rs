//! Cold storage. Closed segments are uploaded to an object store, numbered manifests list them, and
//! reads go through a bounded cache in memory.
//!
//! ```text
//! <prefix>/<topic>/<topic id>/topic/00000000000000000001.json               name, id, partitions, configs
//! <prefix>/<topic>/<topic id>/<partition>/manifest/00000000000000000042.json   root of the tree; the highest number is current
//! <prefix>/<topic>/<topic id>/<partition>/segments/<end>-<base>-<id>.log       the log in Kafka's format
//!                                                                   .meta      its chunks, aborts and producer snapshot
//!                                                                   .page      entries of older segments or pages
//! <prefix>/<topic>/<topic id>/<partition>/backup/<end>-<base>-<id>.json .log .meta   copies for checkpoints
//! <prefix>/millstream=cluster/checkpoints/00000000000000000007.json            metadata, and the copy of each partition
//! <prefix>/millstream=cluster/deleted/<topic id>                               marks a deleted topic
//! <prefix>/millstream=tables/                                                  written by the crate `lake`
//! ```
//!
//! The crate depends on closed segments of `storage`, not on replicas, clients or the quorum.
//! [`SegmentSource`] connects it to the leader.

mod backup;
mod blocks;
mod checkpoint;
mod commit;
mod config;
mod coverage;
mod delete;
mod deleted_topics;
mod drop_local;
mod entry;
mod error;
mod fetch;
mod flat;
mod layout;
mod loss;
mod manifest;
mod meta;
mod offload;
mod ownership;
mod plan;
mod read;
mod read_ahead;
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
mod tree;
mod turn;
mod upload;
mod verify;
mod walk;

pub use backup::{Cut, Garbage};
pub use checkpoint::{Checkpoint, Newest, SavedPartition, UnsavedTopic};
pub use config::Config;
pub use entry::Entry;
pub use error::Error;
pub use flat::Flat;
pub use loss::Hole;
pub use manifest::{FORMAT, Live, Manifest, Object, TopicDescription};
pub use millstream_store::{Error as StoreError, Stats, TierStore};
pub use offload::Offloaded;
pub use recover::RecoveredPartition;
pub use source::{LogSource, SegmentSource};
pub use state::{PartitionStatus, Work};
pub use tables::KeptTable;
pub use tier::Tier;
pub use times::TimestampMatch;
pub use transactions::OpenTransaction;
pub use turn::MaintenanceOutcome;
pub use verify::{Absent, Verified};
