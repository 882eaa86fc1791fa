//! Continuous queries: `CREATE STREAM name AS SELECT ...` becomes a task that reads one topic and writes to another.

pub(crate) mod compile;
mod header;
mod kind;
mod operator;
mod ownership;
mod spec;

pub use kind::StreamKind;
pub use ownership::{Creation, ExistingNames, ExistingTopic, decide};
pub use spec::StreamSpec;
