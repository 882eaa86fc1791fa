//! Commits of a deployment: when they are due, and the transaction that performs them.

pub(crate) mod pending;
pub(crate) mod schedule;
pub(crate) mod transaction;
