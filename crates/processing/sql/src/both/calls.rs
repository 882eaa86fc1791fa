//! Worker processes. A failed allocation or a stack overflow aborts a Rust process, and planning
//! cannot be interrupted, so a node lets other processes of its binary parse and run SQL.
//!
//! ```text
//! node                                          worker
//! Session --> statement --- channel per call --> serve --> Session, Engine
//! ports   <-- services  <-- channel per call --- proxy <-- ports
//! ```
//!
//! An [`crate::Engine`] without [`Workers`] runs statements itself, as in a worker and in tests.

pub(crate) mod batch;
pub(crate) mod catalog_version;
pub(crate) mod columns;
pub(crate) mod continuous;
pub(crate) mod files;
pub(crate) mod follow;
pub(crate) mod guest;
pub(crate) mod lease;
pub(crate) mod link;
pub(crate) mod message;
pub(crate) mod outcome;
pub(crate) mod prefetch;
pub(crate) mod protocol;
mod socket;
pub(crate) mod spool;
pub(crate) mod statement;
