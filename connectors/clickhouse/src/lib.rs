//! The sink for ClickHouse: inserts rows over HTTP, as JSONEachRow.
//!
//! Its tables are `ReplacingMergeTree`s, in which the row with the highest version of each id wins,
//! so a repeated insert changes nothing. Deduplication tokens are not used: most tables ignore
//! them, and a batch may have other bounds after a restart.

mod server;
mod sink;
mod table;
pub mod testing;
#[cfg(test)]
mod tests;
mod values;
mod writer;

pub use sink::{ClickHouseSink, Settings};
