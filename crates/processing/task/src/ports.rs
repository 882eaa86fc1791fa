//! Ports of the task runtime: the traits that other crates implement.

pub(crate) mod functions;
pub(crate) mod operator;
pub(crate) mod owners;
pub(crate) mod producer;
pub(crate) mod topics;
