//! The parts that the database connectors share.
