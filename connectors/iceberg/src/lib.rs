//! The `iceberg` connector: a sink that appends each topic to a table of an outside REST catalog.
//!
//! The table has the offsets of its rows, and both change in one commit. The tasks of a topic on
//! one node collect their rows in one buffer, so the number of commits does not grow with the
//! partitions. A commit takes a partition's rows only if the table is still at the offset where
//! they begin. Otherwise the task reads again from the table's offset. That one rule covers lost
//! responses, former owners and rollbacks. The catalog's owner merges files and expires snapshots.

mod buffer;
mod catalog;
mod client;
mod files;
mod settings;
mod sink;
mod writer;

pub use settings::Settings;
pub use sink::IcebergSink;
