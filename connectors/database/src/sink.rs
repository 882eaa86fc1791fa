//! The part that the database sinks share. A database implements [`Session`] and [`SinkType`].
//!
//! Each batch of a partition is one transaction of the target:
//!
//! ```text
//! create or alter the table -> BEGIN -> lock and compare the offset -> write the rows
//!                           -> (the task writes dead letters) -> store the offset -> COMMIT
//! ```
//!
//! So rows and offset change together or not at all, and of two tasks for one partition only one
//! can apply a batch. Only a batch of upserts that waits for a row of another table commits a part
//! of its rows early, because that table may wait for them.

mod bisect;
mod connector;
mod definition;
mod foreign_keys;
mod identity;
mod mapping;
mod offsets;
mod pool;
mod refill;
mod replaced;
mod rows;
mod session;
mod settings;
mod setup;
mod target;
mod truncation;
mod verify;
mod writer;

pub use connector::{SinkType, connector};
pub use refill::target_of;
pub use rows::{Operation, Statement, Value};
pub use session::{
    Cascade, Column, ForeignKey, Lines, Refusal, Session, Table, TableName, Violation, time_limit,
};
pub use settings::{Mode, Settings};
