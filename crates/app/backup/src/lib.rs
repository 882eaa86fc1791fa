//! The backup of a cluster in the object store, and its restore.
//!
//! [`Backup`] runs on every node, and reaches the other nodes through the router. It implements the
//! port `Tiering`. The formats of checkpoints and copies belong to the crate `tier`.

mod backup;
mod bucket;
mod restore;
mod tables;
mod tiering;

pub use backup::Backup;
pub use bucket::{Config, open_bucket};
pub use tables::{TableEnd, Tables};
