//! The operators and rules through which a plan reads an index.

pub(crate) mod exec;
pub(crate) mod join;
pub(crate) mod rules;
