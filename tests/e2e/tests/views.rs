//! Materialized views and joins in streams, through the command line of a real node.

mod bad_input;
mod chains;
mod changes;
mod event_time;
mod horizons;
mod hostile;
mod kills;
mod large_reads;
mod lost_copies;
mod memory;
mod on_disk;
mod reads;
mod reprocess;
mod results;
pub mod shop;
mod streams;
mod types;
mod verify;
mod workers;
