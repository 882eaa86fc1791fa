//! Session windows: adds the start and end of its session to each row.
//!
//! The rows of open sessions are stored by key in the order of time. An item is the time followed
//! by the row.

use super::{Grouping, Step};
use crate::dataflow::codec::Codec;
use crate::dataflow::delta::{Delta, Expression};
use crate::dataflow::expiry::to_milliseconds;
use crate::dataflow::store::{Blob, Bucket, Slot, Store, after_number, number};
use crate::windows::{Edge, ticks};
use arrow::array::Int64Array;
use arrow::datatypes::TimeUnit;
use datafusion::common::Result;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

pub(crate) struct Session {
    pub(crate) rows: usize,
    /// Keys by the earliest time at which their first session can close.
    pub(crate) timers: usize,
    pub(crate) grouping: Grouping,
    pub(crate) codec: Codec,
    pub(crate) time: Expression,
    pub(crate) unit: TimeUnit,
    /// Gap that separates sessions, in `unit`.
    pub(crate) gap: i64,
    /// Lag of `time`; `None` if sessions never close.
    pub(crate) lag_ms: Option<i64>,
    /// Added columns.
    pub(crate) edges: Vec<Edge>,
}

/// A row with its session.
struct Member {
    item: Blob,
    start: i64,
    end: i64,
    weight: i64,
}

impl Session {
    pub(super) fn apply(&self, input: &Delta, step: &mut Step<'_>) -> Result<()> {
        let grouped = self.grouping.split(input)?;
        let times = ticks(&input.evaluate(&self.time)?)?;
        let rows = self.codec.encode(input.columns())?;
        let mut members = Vec::new();
        for (group, arriving) in grouped.groups.members().into_iter().enumerate() {
            let slot = grouped.slot(self.rows, group);
            let first = first_time(step.store, slot);
            let span = arriving.iter().map(|row| times.value(*row));
            let span = span.fold((i64::MAX, i64::MIN), |(from, to), time| {
                (from.min(time), to.max(time))
            });
            let span = (!self.grouping.is_final).then(|| self.widen(step.store.bucket(slot), span));
            self.assign_sessions(step.store.bucket(slot).zip(span), -1, &mut members);
            for row in &arriving {
                let mut item = Blob::from_slice(&sortable(times.value(*row)));
                item.extend_from_slice(rows.get(*row));
                step.store.add(slot, &item, input.weights[*row]);
            }
            self.assign_sessions(step.store.bucket(slot).zip(span), 1, &mut members);
            let retracts = arriving.iter().any(|row| input.weights[*row] < 0);
            if let Some(time) =
                first_time(step.store, slot).filter(|time| retracts || Some(*time) != first)
            {
                self.set_timer(step.store, slot.key, time);
            }
        }
        self.emit(&members, step)?;
        step.consolidate()
    }

    pub(super) fn close(&self, watermark_ms: i64, step: &mut Step<'_>) -> Result<()> {
        let timers = step.store.expire(self.timers, watermark_ms);
        let mut members = Vec::new();
        for key in timers.iter().flat_map(|pane| pane.buckets.keys()) {
            let slot = Slot::permanent(self.rows, key);
            while let Some(first) = first_time(step.store, slot) {
                let span = self.widen(step.store.bucket(slot), (first, first));
                if self
                    .expiry(span.1)
                    .is_none_or(|expiry| expiry > watermark_ms)
                {
                    self.set_timer(step.store, key, span.1);
                    break;
                }
                let from = members.len();
                self.assign_sessions(step.store.bucket(slot).zip(Some(span)), 1, &mut members);
                members[from..]
                    .iter()
                    .for_each(|member| step.store.set(slot, &member.item, None));
            }
        }
        if self.grouping.is_final {
            self.emit(&members, step)
        } else {
            Ok(())
        }
    }

    /// Returns the watermark that closes a session whose last row has the time `last`.
    fn expiry(&self, last: i64) -> Option<i64> {
        Some(to_milliseconds(last.saturating_add(self.gap), self.unit).saturating_add(self.lag_ms?))
    }

    fn set_timer(&self, store: &mut Store, key: &[u8], last: i64) {
        if let Some(expiry) = self.expiry(last) {
            store.add(
                Slot {
                    table: self.timers,
                    expiry,
                    key,
                },
                &[],
                1,
            );
        }
    }

    /// Extends an inclusive span of time over all sessions that a row in it can belong to.
    fn widen(&self, bucket: Option<&Bucket>, (from, to): (i64, i64)) -> (i64, i64) {
        let Some(bucket) = bucket else {
            return (from, to);
        };
        let extend = |edge: i64, (item, _): (&[u8], &[u8])| match time_of(item) {
            time if time.abs_diff(edge) < self.gap.unsigned_abs() => Ok(time),
            _ => Err(edge),
        };
        let (Ok(from) | Err(from)) = bucket
            .range((Unbounded, Excluded(&sortable(from))))
            .try_rfold(from, extend);
        let (Ok(to) | Err(to)) = bucket
            .range((Included(&sortable(to)), Unbounded))
            .try_fold(to, extend);
        (from, to)
    }

    /// Appends the rows of a span that consists of whole sessions.
    fn assign_sessions(
        &self,
        span: Option<(&Bucket, (i64, i64))>,
        sign: i64,
        members: &mut Vec<Member>,
    ) {
        let Some((bucket, (from, to))) = span else {
            return;
        };
        let rows = bucket
            .range((Included(&sortable(from)), Unbounded))
            .map(|(item, copies)| (time_of(item), item, copies));
        let rows: Vec<_> = rows.take_while(|row| row.0 <= to).collect();
        for session in rows.chunk_by(|earlier, later| later.0.saturating_sub(earlier.0) < self.gap)
        {
            let start = session[0].0;
            let end = session[session.len() - 1].0.saturating_add(self.gap);
            for (_, item, copies) in session {
                members.push(Member {
                    item: Blob::from_slice(item),
                    start,
                    end,
                    weight: sign * number(copies),
                });
            }
        }
    }

    fn emit(&self, members: &[Member], step: &mut Step<'_>) -> Result<()> {
        let mut columns = self
            .codec
            .decode(members.iter().map(|member| after_number(&member.item)))?;
        for edge in &self.edges {
            let times = members.iter().map(|member| {
                if *edge == Edge::Start {
                    member.start
                } else {
                    member.end
                }
            });
            columns.push(Arc::new(Int64Array::from_iter_values(times)));
        }
        step.emit(
            columns,
            members.iter().map(|member| member.weight).collect(),
        )
    }
}

fn first_time(store: &Store, slot: Slot<'_>) -> Option<i64> {
    Some(time_of(store.bucket(slot)?.iter().next()?.0))
}

const fn sortable(time: i64) -> [u8; 8] {
    (time ^ i64::MIN).to_be_bytes()
}

fn time_of(item: &[u8]) -> i64 {
    item.first_chunk()
        .map_or(0, |bytes| i64::from_be_bytes(*bytes) ^ i64::MIN)
}
