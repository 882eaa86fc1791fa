//! Metrics and structured logs of a node.
//!
//! This crate depends on no other service. A service creates its metrics from a definition in
//! [`catalogue`] and keeps them.

pub mod catalogue;
mod definition;
mod error;
pub mod loggers;
pub mod logs;
mod metrics;
pub mod process;

pub use definition::{CounterDef, Definition, GaugeDef, HistogramDef, MetricKind, Unit, ValueDef};
pub use error::Error;
pub use metrics::{Counter, Gauge, Histogram, Metrics, Readings, Value};
