//! In-memory ports to the log and to the stored deployments, for tests of code that runs on tasks
//! and for `millstream function test`.
//!
//! [`MemoryTopics`] behaves like the log of a single node: whole batches, ordered offsets, a
//! movable log start, groups and transactions. Tests can inject errors, delete old records, and
//! delete a topic while it is read.
#![warn(missing_docs)]

mod batch;
mod deployments;
mod log;
mod producer;
mod topics;

pub use deployments::MemoryDeployments;
pub use topics::{MemoryTopics, Operation};
