//! Output side of a task: the error policy, dead letters, and the writing of records.

pub(crate) mod dead_letters;
pub(crate) mod handle;
pub(crate) mod output_keys;
pub(crate) mod partitioner;
pub(crate) mod policy;
pub(crate) mod table;
pub(crate) mod writer;
