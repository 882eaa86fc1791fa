//! Data path of share groups (KIP-932): member sessions, share partitions, and acknowledgements.
//!
//! ```text
//!   ShareFetch -> session -> open share partition -> read the log, acquire -> records (still in their files), acquired ranges
//!   ShareAcknowledge --------^ decide, then: dead-letter queue -> state (__share_group_state) -> response
//! ```
//!
//! `millstream_group::share` makes all decisions. A share partition is opened on its first use from
//! its stored state, and is valid for one leader epoch of its log. Its writes go through one queue,
//! so that they are stored in the order of the decisions; queued writes are batched.

mod dead_letter_queue;
mod dead_letters;
mod fetch;
mod locks;
mod open_partition;
mod options;
mod registry;
mod remote;
mod response;
mod scan;
mod session;
mod writes;

pub(crate) use fetch::{AcquireLimits, AcquireResult};
pub(crate) use locks::watch_locks;
pub(crate) use open_partition::OpenPartition;
pub(crate) use options::ShareOptions;
pub(crate) use registry::{Registry, RegistryPorts};
pub(crate) use response::{ShareFetchResponseBuilder, endpoint, leader};
pub(crate) use session::{
    Context as SessionContext, FINAL_EPOCH, Member, Partition, Refused, Request as SessionRequest,
    Sessions as ShareSessions,
};
