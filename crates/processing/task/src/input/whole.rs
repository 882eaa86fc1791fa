//! Reads that end between transactions, for sinks that write each read atomically.

use super::{Batch, DECODED_BYTES_MAX, Input};
use crate::Error;
use crate::context::Context;
use millstream_record::Columns;
use millstream_types::Offset;

impl Input {
    /// Like [`Self::read`], but the batch ends at a marker. It keeps an `open_from` if one
    /// transaction is too large, or if the transactions of several producers overlap.
    pub async fn read_whole(&self, context: &Context, from: Offset) -> Result<Batch, Error> {
        let mut batch = self.read(context, from).await?;
        if batch.end_at_marker(from) {
            return Ok(batch);
        }
        while batch.next < batch.bounds.high_watermark
            && batch.records.payload_bytes() < DECODED_BYTES_MAX
        {
            let mut more = self.read(context, batch.next).await?;
            if more.damage.is_some() || more.next == batch.next {
                break;
            }
            let is_whole = more.end_at_marker(batch.next);
            (0..more.records.len()).for_each(|at| batch.records.push_from(&more.records, at));
            batch.next = more.next;
            batch.epoch = more.epoch;
            batch.gaps_end = more.gaps_end.or(batch.gaps_end);
            if is_whole {
                batch.open_from = None;
                break;
            }
        }
        Ok(batch)
    }
}

impl Batch {
    /// Removes the records after the last marker. Returns false and keeps them if the whole read,
    /// which began at `from`, is inside one transaction.
    fn end_at_marker(&mut self, from: Offset) -> bool {
        let Some(open_from) = self.open_from else {
            return true;
        };
        if open_from == from {
            return false;
        }
        let all = std::mem::take::<Columns>(&mut self.records);
        let count = all.offsets.partition_point(|offset| *offset < open_from.0);
        (0..count).for_each(|at| self.records.push_from(&all, at));
        self.next = open_from;
        self.open_from = None;
        true
    }
}
