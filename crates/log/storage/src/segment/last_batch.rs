//! Check of the last batch of a log. The CRC covers neither its base offset nor its leader epoch,
//! and no later batch can contradict them, so they are compared with the other files.

use super::{Damage, Segment};
use crate::checkpoint::Checkpoint;
use crate::epochs::Epochs;
use crate::error::Error;
use crate::scan::BatchPosition;
use millstream_record::BATCH_HEADER_BYTES;
use millstream_types::Offset;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastBatch {
    pub place: BatchPosition,
    /// Offset after the batch before it.
    pub floor: Offset,
}

impl Segment {
    /// Reads all headers up to the first damaged one.
    pub async fn last_batch(&self) -> Result<Option<LastBatch>, Error> {
        let mut scan = self.scan(0, self.size()).chunks(BATCH_HEADER_BYTES);
        let mut last: Option<LastBatch> = None;
        loop {
            match scan.next().await {
                Ok(Some(place)) => {
                    let floor = last.map_or(self.base, |last| last.place.next);
                    last = Some(LastBatch { place, floor });
                }
                Ok(None) | Err(Error::Corrupt { .. }) => return Ok(last),
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the last batch as damage if it contradicts the stored checkpoint or epochs.
    pub fn damage_of_last(
        &self,
        LastBatch { place, floor }: LastBatch,
        checkpoint: &Checkpoint,
        epochs: &Epochs,
    ) -> Option<Damage> {
        let synced = checkpoint.recovery_point;
        let bytes = place.position..place.end();
        let without_gap = floor..floor + (place.next - place.base);
        // Compaction leaves gaps, and so does a truncation below the log start offset. Only the
        // checkpoint of a log that is not compacted lists segments.
        let is_gap_wrong = without_gap.end == synced
            || (floor >= synced.max(checkpoint.log_start) && !checkpoint.segments.is_empty());
        if place.base > floor && is_gap_wrong {
            let problem = format!("a batch has base offset {}; expected {floor}", place.base);
            return Some(self.damage(bytes, without_gap, problem));
        }
        let expected = epochs.at(place.base)?;
        (place.next <= synced && place.epoch != expected).then(|| {
            let problem = format!(
                "the batch at offset {} has leader epoch {}; expected {expected}",
                place.base, place.epoch
            );
            self.damage(bytes, place.base..place.next, problem)
        })
    }
}
