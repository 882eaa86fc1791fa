//! Change data capture for any database: the part that the sources share.
//!
//! A database implements [`Database`]: it describes tables, reads its log and reads chunks of rows.
//! The reader turns these into records, schemas, positions and progress.
//!
//! A snapshot runs beside the log. The reader reads a chunk, follows the log up to the chunk's
//! marker, and then writes the rows whose keys did not change in between. So no row of a snapshot
//! overwrites a newer change, and the last key of the chunk is enough to resume.
//!
//! A source without a log writes the same records with [`Schemas`], [`Layout`], [`is_repeat`] and
//! [`Sweep`], which need no [`Database`].

mod capture;
mod connector;
mod database;
pub mod debezium;
pub mod doubt;
mod encoder;
pub mod json;
mod layout;
mod marks;
mod outline;
mod position;
mod reader;
mod renames;
mod row;
mod schemas;
mod scope;
mod settings;
mod sweep;
mod table;
mod verify;

pub use connector::{SourceType, connector};
pub use database::{
    Change, Chunk, ChunkRequest, Committed, Context, Cursor, Database, Event, Operation, Refused,
    Status,
};
pub use layout::{BadValue, Layout};
pub use marks::is_repeat;
pub use millstream_schema::Comparison;
pub use outline::Part;
pub(crate) use outline::hash;
pub use row::{Row, RowLimit, Value};
pub use schemas::Schemas;
pub(crate) use schemas::registered_table;
pub use scope::{Scope, check_table_count};
pub use settings::{Format, Settings, Tables, prefix_problem};
pub use sweep::Sweep;
pub use table::{Column, Encoding, Table, TableName, Type, Unfit, topic_name};
