//! Runs the `group` and `txn` state machines on the internal topics: loads the partitions that this
//! node leads, writes decisions, runs timers, sends transaction markers, and answers requests after
//! the writes.
//!
//! [`Service`] owns the tasks, and other crates use [`Handle`]. The ports in this crate connect it
//! to the cluster and the log.

mod admin;
mod append;
mod config;
mod driver;
mod error;
mod handle;
mod led_partitions;
mod load;
mod markers;
pub mod memory;
mod partition_log;
mod partitioner;
mod port;
mod producers;
mod remote;
mod reserved;
mod service;
mod shard;
mod share_groups;
mod shares;
mod slot;
mod transactions;
mod txn_admin;

pub use config::Config;
pub use error::{Error, JoinRefused};
pub use handle::Handle;
pub use millstream_group as group;
pub use partitioner::{java_string_hash, partition_of};
pub use port::{
    Controller, ControllerError, CoordinatorLog, Leader, LogError, MarkerError, Marking, Nodes,
    Participants,
};
pub use service::{Ports, Service};
pub use transactions::TransactionalProducer;
