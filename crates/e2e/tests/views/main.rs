//! Materialized views and joins in streams, through the command line of a real node.

#![allow(clippy::unwrap_used, clippy::panic, clippy::disallowed_methods, reason = "a test")]

mod bad_input;
mod kills;
mod results;
mod shop;
mod streams;
