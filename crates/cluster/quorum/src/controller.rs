//! Work of the Raft leader: decisions, broker sessions and the quorum's membership.

pub(crate) mod fencing;
pub(crate) mod members;
pub(crate) mod proposals;
pub(crate) mod reconfiguration;
pub(crate) mod sessions;
pub(crate) mod upgrade;
