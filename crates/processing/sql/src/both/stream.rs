//! Continuous queries: `CREATE STREAM name AS SELECT ...` becomes a task that reads one topic and
//! writes to another.

mod earlier;
pub(crate) mod header;
pub(crate) mod kind;
pub(crate) mod ownership;
pub(crate) mod spec;
