//! The beginning of a topic whose records were replaced.

use crate::{Offset, PartitionIndex};
use serde::{Deserialize, Serialize};

/// The offsets below which the records of a topic count as never written, in its log and in its
/// table. A *cut* moves them to the end of the topic, before corrected records are written.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beginning {
    /// Offset of each partition. A missing one is zero.
    pub offsets: Vec<Offset>,
    /// Id of the last cut, which is higher than that of any earlier one; 0 without a cut.
    pub cut: u64,
    /// Name of the run of `millstream reprocess`, until it has written all corrected records.
    pub run: Option<String>,
}

impl Beginning {
    /// Returns the beginning of one partition.
    #[must_use]
    pub fn offset(&self, partition: PartitionIndex) -> Offset {
        let index = partition.0.unsigned_abs() as usize;
        self.offsets.get(index).copied().unwrap_or_default()
    }
}
