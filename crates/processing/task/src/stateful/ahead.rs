//! Prepares the next batch of a view with a backlog, while the operator computes the current one.
//!
//! The task reads on in the partition of the current batch, and has the operator's [`BatchDecoder`]
//! decode the batch that the merge will probably choose next. Neither step moves a position or
//! counts anything. The cursors own the results, so the end of an attempt discards them. A step
//! that fails is ignored: the ordinary read or call repeats it, and reports the error.

use super::cursors::{Cursor, fronts};
use super::inputs::Inputs;
use super::merge::Front;
use super::{BatchDecoder, Decoded};
use crate::input::Batch;
use crate::input::tombstones::EarlyRead;
use crate::repeats::{REPEAT_HEADER, has_any};
use millstream_record::Columns;
use millstream_types::Offset;
use std::sync::Arc;

/// Size of a batch above which the operator holds no second one beside it.
const BYTES_MAX: usize = 16 << 20;

/// The batch that the operator computes.
pub(super) struct Current {
    /// Index of its cursor.
    at: usize,
    /// Offset after it.
    next: Offset,
}

/// Results of the work beside one batch.
#[derive(Default)]
pub(super) struct Ahead {
    /// The next read of the cursor with this index.
    read: Option<(usize, EarlyRead)>,
    /// The next batch of the cursor with this index.
    decoded: Option<(usize, Decoded)>,
}

impl Inputs {
    /// Describes a batch that was just taken, if it ends a read that has left a backlog.
    pub fn before_backlog(&self, at: usize, batch: &Batch) -> Option<Current> {
        let cursor = &self.cursors[at];
        let next = batch.next;
        let has_backlog = cursor.front().head.is_none() && next < cursor.end;
        (has_backlog && fits(cursor, &batch.records)).then_some(Current { at, next })
    }

    pub async fn work_ahead(
        &self,
        current: Current,
        decoder: Option<Arc<dyn BatchDecoder>>,
    ) -> Ahead {
        let read = read_on(&self.cursors[current.at], current.next).await;
        let mut decoded = None;
        if let Some(decoder) = decoder
            && let Some((at, records)) = self.next_to_decode(&current, read.as_ref())
        {
            let batch = decoder.decode(self.cursors[at].id, records).await;
            decoded = batch.map(|batch| (at, batch));
        }
        Ahead {
            read: read.map(|read| (current.at, read)),
            decoded,
        }
    }

    /// Gives the results to their cursors. The current batch must be processed to its end.
    pub fn keep(&mut self, ahead: Ahead) {
        if let Some((at, read)) = ahead.read {
            self.cursors[at].early = Some(read);
        }
        if let Some((at, decoded)) = ahead.decoded {
            self.cursors[at].decoded = Some(decoded);
        }
    }

    /// Guesses the next batch. After a wrong guess that batch stays the only decoded one until its
    /// turn, so no work is lost.
    fn next_to_decode<'a>(
        &'a self,
        current: &Current,
        read: Option<&'a EarlyRead>,
    ) -> Option<(usize, &'a Columns)> {
        if self.cursors.iter().any(|it| it.decoded.is_some()) {
            return None;
        }
        // The filter of repeats has yet to change the records of this read.
        let read = read.map(|it| &it.batch.records);
        let read = read.filter(|records| !has_any(records, REPEAT_HEADER));
        let mut all = Vec::from_iter(fronts(&self.cursors));
        all[current.at] = Front {
            offset: current.next,
            head: read.and_then(|records| records.timestamps.first().copied()),
            event_time: all.iter().filter_map(|it| it.event_time).max(),
            ..all[current.at]
        };
        let at = self.merge.next(all.into_iter())?.at;
        let cursor = &self.cursors[at];
        let records = if at == current.at {
            read?
        } else {
            cursor.whole_buffer()?
        };
        (!records.is_empty() && fits(cursor, records)).then_some((at, records))
    }
}

/// Reads the batch at `from`, unless it is the last one. The task concludes from that read that it
/// has caught up, so it must be a recent one.
async fn read_on(cursor: &Cursor, from: Offset) -> Option<EarlyRead> {
    let is_probably_last = cursor.end.0 - from.0 <= from.0 - cursor.position.offset.0;
    if is_probably_last {
        return None;
    }
    let context = &cursor.handle.job.context;
    let started = context.runtime.clock.now();
    let batch = cursor.handle.input.read(context, from).await.ok()?;
    let is_inside = from < batch.next && batch.next < batch.bounds.high_watermark;
    is_inside.then_some(EarlyRead { started, batch })
}

fn fits(cursor: &Cursor, records: &Columns) -> bool {
    let size = cursor.handle.job.context.runtime.memory.size();
    records.payload_bytes() <= size.scale(BYTES_MAX)
}
