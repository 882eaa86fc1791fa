//! Life of this node in its cluster: start, joining, registration, heartbeats and withdrawal.

pub(crate) mod clocks;
pub(crate) mod heartbeat;
pub(crate) mod identity;
pub(crate) mod join;
pub(crate) mod log_comparison;
pub(crate) mod registration;
pub(crate) mod service;
pub(crate) mod withdrawal;
