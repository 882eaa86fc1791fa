//! Continuous queries: `CREATE STREAM name AS SELECT ...` becomes a task that reads one topic and
//! writes to another.

pub(crate) mod compile;
mod drop_statement;
pub(crate) mod header;
mod kind;
mod operator;
pub(crate) mod ownership;
pub(crate) mod record_time;
pub(crate) mod rekey;
mod same_key;
mod spec;
pub(crate) mod wildcard;

pub use drop_statement::{drop_stream_name, drops_view};
pub use kind::StreamKind;
pub use ownership::{Creation, ExistingNames, ExistingTopic, decide};
pub use spec::StreamSpec;
