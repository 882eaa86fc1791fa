//! Connects the Raft library to the metadata crate: one quorum with one log of metadata records.
//!
//! ```text
//! decide(f) --f on the speculative image--> records --queue--> Raft log (fsync) --commit--> state machine --> image, watch
//! ```
//!
//! Commands of other nodes are forwarded to the controller: see `rpc/forward.rs`. A single node is
//! a quorum of one. It runs the same code and elects itself immediately. Files:
//!
//! ```text
//! <data>/meta.properties                     identity of the data folder (Kafka's file)
//! <data>/.lock                               lock of the running process
//! <data>/metadata/quorum-state               vote, last purged entry, clean end, birth time of this file
//! <data>/metadata/00000000000000000001.log   entries
//! <data>/metadata/snapshot-<index>.snapshot  an image as records
//! ```

mod changes;
mod config;
mod controller;
mod cuts;
mod error;
mod handle;
mod lifecycle;
mod log;
mod raft_runtime;
mod raft_types;
mod restore;
mod rpc;
#[cfg(test)]
mod tests;

pub use changes::Changes;
pub use config::{Config, Unfence};
pub use controller::reconfiguration::BalancerState;
pub use cuts::graph::Link;
pub use error::Error;
pub use handle::{Handle, QuorumState};
pub use lifecycle::identity::{check_format, check_readable};
pub use lifecycle::join::join;
pub use lifecycle::service::Service;
pub use lifecycle::withdrawal::DiskHealth;
pub use raft_types::ReplicaId;
pub use restore::copied_folder::{EarlyCalls, accept_copy, is_copy, mark_as_copy, mark_restored};
pub use restore::repair::{ClosedMetadata, FoundTopic, recover_quorum};
pub use restore::salvage::MetadataDamage;
pub use rpc::description::{MemberProgress, NodeHealth, QuorumDescription};
pub use rpc::inbound::Inbound;
pub use rpc::network::{NoPeers, Peers};
pub use rpc::remote_peers::{RemotePeers, node_address};
