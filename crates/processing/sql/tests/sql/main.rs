//! Tests SQL over in-memory topics. This is a single test binary, so that DataFusion is linked only
//! once.

#![expect(
    clippy::panic,
    clippy::type_complexity,
    clippy::unwrap_used,
    reason = "a test that fails panics, and a table is as wide as what it shows"
)]

mod ahead;
mod analysis;
mod busy;
mod conditions;
mod ends;
mod functions;
mod harness;
mod index;
mod json;
mod lake;
mod large_index;
mod large_latest;
mod limits;
mod literals;
mod materialized;
#[cfg(target_os = "linux")]
mod memory;
mod outputs;
mod plan_sizes;
mod postgres;
mod queries;
mod records;
mod rooms;
mod searches;
mod streams;
mod upgrade;
