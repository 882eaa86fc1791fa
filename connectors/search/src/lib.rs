//! The sink for Elasticsearch and OpenSearch: one document for each row, through `_bulk`.
//!
//! Documents have no external versions, because offsets start again when a topic is recreated.

mod bulk;
mod mapping;
mod refill;
mod sink;
pub mod testing;
#[cfg(test)]
mod tests;
mod writer;

pub use sink::{SearchSink, Settings};
