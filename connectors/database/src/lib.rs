//! The parts that the database connectors share.

pub mod source;
pub mod testing;
