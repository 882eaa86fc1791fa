//! The part that the database sinks share. A database implements [`Session`].
//!
//! Each batch of a partition is one transaction of the target:
//!
//! ```text
//! create or alter the table -> BEGIN -> lock and compare the offset -> write the rows
//!                           -> (the task writes dead letters) -> store the offset -> COMMIT
//! ```
//!
//! So rows and offset change together or not at all, and of two tasks for one partition only one
//! can apply a batch.

mod definition;
mod mapping;
mod offsets;
mod pool;
mod rows;
mod session;
mod settings;
mod setup;
mod writer;

pub use rows::{Operation, Statement, Value};
pub use session::{Column, Lines, Refusal, Session, Table, TableName, Violation, time_limit};
pub use settings::{Mode, Settings};
pub use setup::{cleanup, probe};
pub use writer::writer;
