//! Metrics that clients push (KIP-714): subscriptions, received values and their export.
//!
//! Everything is bounded: the number of clients, the metrics of each client and the bytes of a
//! push.

pub(crate) mod instances;
pub(crate) mod subscription;

/// Maximum size of a push in bytes, compressed.
pub(crate) const PUSH_BYTES_MAX: usize = 1 << 20;
/// Maximum size of a push in bytes, decompressed.
pub(crate) const DECOMPRESSED_BYTES_MAX: usize = 4 << 20;
/// Maximum number of client instances. Above it, the instances that were idle longest are evicted.
pub(crate) const INSTANCES_MAX: usize = 1_000;
/// Maximum number of exported series per client. Further series are counted and dropped.
pub(crate) const SERIES_PER_INSTANCE_MAX: usize = 500;
