//! The connectors for S3, Google Cloud Storage, Azure and folders: a source that reads the rows of
//! objects, and a sink that writes the records of each partition as Parquet or JSON-lines objects.
//!
//! The name of a written object contains its offsets. An object is created only if it does not exist, and
//! an offset is committed only after its object exists. After a crash the task receives some
//! records again. The sink recognizes existing objects by name and skips their records, so that no
//! record is in two objects.
//!
//! ```text
//! {path}/{partition}-{first offset}-{last offset}.parquet        offsets of 20 digits, both ends included
//! ```
//!
//! Records that follow a restore of their topic have its time as a fourth part of the name.

mod bucket;
mod content;
mod destination;
mod encoding;
mod name;
mod object;
mod parquet_limits;
mod settings;
mod sink;
mod source;
mod template;

pub use bucket::Address;
pub use settings::{Format, Settings};
pub use sink::ObjectStoreSink;
pub use source::ObjectStoreSource;
