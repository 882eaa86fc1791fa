//! Counts the records of a segment from its batch headers.

use super::Segment;
use crate::error::Error;
use crate::scan::{BatchPosition, Scan};
use crate::tally::{overlap, width};
use crate::txn_index::AbortedTxn;
use millstream_record::{Batch, Columns, Limits};
use millstream_types::{Offset, ProducerId};
use std::collections::BTreeMap;
use std::ops::Range;

const CHUNK_BYTES: usize = 64 << 10;

impl Segment {
    /// Counts the records in `offsets`, except markers and the records of `aborted`.
    pub async fn count(
        &self,
        offsets: &Range<Offset>,
        aborted: &[AbortedTxn],
    ) -> Result<u64, Error> {
        let Some(first) = self.position_of(offsets.start).await? else {
            return Ok(0);
        };
        let starts: BTreeMap<(ProducerId, Offset), Offset> = aborted
            .iter()
            .map(|txn| ((txn.producer, txn.last_offset), txn.first_offset))
            .collect();
        let is_aborted = |header: &Batch| {
            let producer = header.producer_id();
            let next_abort = starts.range((producer, header.base_offset())..).next();
            next_abort.is_some_and(|((of, _), start)| {
                header.is_transactional() && *of == producer && *start <= header.base_offset()
            })
        };
        let mut scan = self.scan(first.position, self.size()).chunks(CHUNK_BYTES);
        let mut records = 0;
        while let Some(place) = scan.next().await?
            && place.base < offsets.end
        {
            let header = scan.header(&place).await?;
            if header.is_control() || is_aborted(&header) {
                continue;
            }
            let all = place.base..place.next;
            let wanted = overlap(&all, offsets);
            let count = u64::try_from(header.record_count()).unwrap_or(0);
            records += if wanted == all {
                count
            } else if count == width(&all) {
                width(&wanted)
            } else {
                self.count_in_batch(&mut scan, &place, &wanted).await?
            };
        }
        Ok(records)
    }

    /// Counts a part of a compacted batch, whose header does not say which offsets remain.
    async fn count_in_batch(
        &self,
        scan: &mut Scan<'_>,
        place: &BatchPosition,
        offsets: &Range<Offset>,
    ) -> Result<u64, Error> {
        let mut records = Columns::default();
        records
            .append_batch(&scan.batch(place).await?, offsets.start, &Limits::default())
            .map_err(|error| Error::corrupt(&self.path, place.position, error.to_string()))?;
        Ok(records.offsets.partition_point(|at| *at < offsets.end.0) as u64)
    }
}
