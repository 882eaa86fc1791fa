//! Connects the Raft library to the metadata crate: one quorum with one log of metadata records.
//!
//! ```text
//! decide(f) --f on the speculative image--> records --queue--> Raft log (fsync) --commit--> state machine --> image, watch
//! ```
//!
//! Commands of other nodes are forwarded to the controller: see `forward.rs`. A single node is a quorum of one. It runs
//! the same code and elects itself immediately. Files:
//!
//! ```text
//! <data>/meta.properties                     identity of the data folder (Kafka's file)
//! <data>/.lock                               lock of the running process
//! <data>/metadata/quorum-state               vote, last purged entry, clean end, birth time of this file
//! <data>/metadata/00000000000000000001.log   entries
//! <data>/metadata/snapshot-<index>.snapshot  an image as records
//! ```

mod config;
mod controller;
mod copied_folder;
mod description;
mod entry_codec;
mod error;
mod forward;
mod frame;
mod handle;
mod hard_state;
mod heartbeat;
mod identity;
mod inbound;
mod join;
mod keeper;
mod log_comparison;
mod log_recovery;
mod log_store;
mod log_writer;
mod members;
mod network;
mod patient_disk;
mod raft_types;
mod read_index;
mod registration;
mod remote_peers;
mod repair;
mod restored_folder;
mod salvage;
mod service;
mod sessions;
mod snapshot_file;
mod state_machine;
#[cfg(test)]
mod tests;
mod wire;
mod withdrawal;

pub use config::{Config, Unfence};
pub use copied_folder::{EarlyCalls, accept_copy, mark_as_copy, mark_restored};
pub use description::{MemberProgress, NodeHealth, QuorumDescription};
pub use error::Error;
pub use handle::{Handle, QuorumState};
pub use inbound::Inbound;
pub use join::join;
pub use network::{NoPeers, Peers};
pub use raft_types::ReplicaId;
pub use remote_peers::RemotePeers;
pub use repair::{ClosedMetadata, FoundTopic};
pub use salvage::MetadataDamage;
pub use service::Service;
pub use withdrawal::DiskHealth;
