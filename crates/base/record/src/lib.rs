//! Record batches in Kafka's format v2: validation, building, compression, and conversion to
//! columns.
//!
//! All other crates treat a batch as opaque bytes. This crate also reads and writes the fields of
//! records in Kafka's internal topics. It does no I/O and knows nothing about topics.

mod batch;
mod builder;
mod check;
mod codec;
mod columns;
mod decode;
mod error;
mod gapless;
mod key_set;
mod layout;
mod outcome;
mod retain;
mod stored;
mod varint;
mod walk;

pub use batch::{Batch, TimestampType, split};
pub use builder::{BatchBuilder, encode};
pub use check::{ValidationRules, check, check_stored};
pub use codec::{Codec, Compression, Limits};
pub use columns::{BinaryColumn, Columns, HeaderColumn};
pub use error::{Error, InvalidRecord, Reason};
pub use gapless::gapless;
pub use key_set::KeySet;
pub use layout::{BATCH_HEADER_BYTES, CRC_COVERS_FROM, Crc32c, LENGTH_PREFIX_BYTES, crc32c};
pub use outcome::{Failure, Outcome, Output};
pub use retain::{RetainOptions, Retained, RetainedBatch};
pub use stored::{Malformed, StoredReader, StoredRecord, StoredWriter};
pub use walk::{Headers, RecordRef};
