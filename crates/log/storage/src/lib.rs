//! The log: segments, indexes, recovery, retention and flush in Kafka's on-disk format.
//!
//! ```text
//! <topic>-<partition>/
//!   partition.metadata                 topic id
//!   leader-epoch-checkpoint            start offset of each leader epoch
//!   00000000000000000000.log           batches as sent by clients, except for base offset and leader epoch
//!   00000000000000000000.index         last offset of a batch -> its position, about every index.interval.bytes
//!   00000000000000000000.timeindex     largest timestamp so far -> last offset of its batch
//!   00000000000000000000.txnindex      transactions aborted by a marker in the segment, if any
//!   00000000000000000000.snapshot      state of idempotent producers at that offset
//!   00000000000000000000.damaged       damaged bytes that a repair removed from the log
//!   *.cleaned, *.swap                  output of a compaction that is not in place yet
//!   millstream.swap                    segments that the *.swap files replace
//!   millstream.checkpoint              log start offset and recovery point (Kafka stores them in one file for all
//!                                      partitions, and ignores this one)
//! ```
//!
//! A [`Log`] manages one such folder. It knows nothing about replicas or leaders, and of
//! transactions only which ones were aborted.

mod checkpoint;
mod clean;
mod consent;
mod epochs;
mod error;
mod hold;
mod index;
mod log;
mod names;
mod pace;
mod partition_metadata;
mod producer_snapshot;
mod repair;
mod scan;
mod segment;
mod tally;
mod txn_index;

pub use clean::{Cleaned, CleaningBudget, Dirty, LastRecord};
pub use consent::MarkerFile;
pub use epochs::{EpochEnd, Epochs};
pub use error::Error;
pub use hold::{Cleanup, Hold, Positions, Removal};
pub use log::{
    Appended, ClosedSegment, CopyProgress, EncodedProducerState, LocalSegment, Log, LogCopy, LogId,
    Probe, Recovery, RecoveryReport, Scrubbed, Slice, copy_folder, discard_copy, empty_moved,
    is_complete_copy, probe_folder, promote_copy, remove_deleted,
};
pub use names::{
    folder_name, parse_deleted_folder_name, parse_folder_name, parse_future_folder_name,
};
pub use pace::Pace;
pub use partition_metadata::topic_of;
pub use producer_snapshot::{
    ProducerSnapshotEntry, decode_producer_snapshot, encode_producer_snapshot,
};
pub use repair::{ClosedPartition, Repaired};
pub use segment::{Damage, INTACT_BYTES, Intact};
pub use tally::RecordCount;
pub use txn_index::{AbortedTxn, decode as decode_txn_index, encode as encode_txn_index};
