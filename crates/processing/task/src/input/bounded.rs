//! Makes an input end at the `until` of a [replay](crate::deployment::replay). A task needs no other
//! knowledge of that bound: it finds itself at the end of its input, and waits.

use super::{Batch, Input};
use crate::Error;
use crate::context::Context;
use crate::task::slice;
use millstream_types::Offset;

impl Input {
    /// Returns `end`, or the end of the input for a replay if that is earlier.
    pub fn bounded(&self, context: &Context, end: Offset) -> Offset {
        let replay = context.replay.as_ref();
        let until = replay.and_then(|it| it.end(&self.topic, self.partition.partition));
        until.map_or(end, |until| until.min(end))
    }

    /// Reads once from `from`. Distinguishes deleted input from temporary errors.
    pub async fn read(&self, context: &Context, from: Offset) -> Result<Batch, Error> {
        let mut batch = self.read_unbounded(context, from).await?;
        let end = self.bounded(context, Offset(i64::MAX)).max(from);
        batch.bounds.high_watermark = batch.bounds.high_watermark.min(end);
        if batch.next > end {
            let count = batch.records.offsets.partition_point(|it| *it < end.0);
            batch.records = slice(&batch.records, &(0..count));
            batch.next = end;
            batch.open_from = None;
            batch.damage.take_if(|it| it.offsets.start >= end);
            batch.gaps_end.take_if(|_| end == from);
        }
        Ok(batch)
    }

    /// Like [`crate::Topics::readable`], but never returns at the end of a replay.
    pub async fn readable(&self, context: &Context, from: Offset) -> Result<(), Error> {
        if self.bounded(context, from + 1) <= from {
            std::future::pending::<()>().await;
        }
        context.topics.readable(self.partition, from).await
    }
}
