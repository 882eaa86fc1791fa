//! Session windows: adds the start and end of its session to each row.
//!
//! The rows of open sessions are stored by key in the order of time. An item is the time followed
//! by the row.

use super::{Grouping, Step};
use crate::codec::Codec;
use crate::delta::{Delta, Expression};
use crate::expiry::to_milliseconds;
use crate::store::{
    Blob, Cursor, Direction, NEVER, Slot, Store, after_number, number, sortable, time_of,
};
use arrow::array::Int64Array;
use arrow::datatypes::TimeUnit;
use datafusion::common::Result;
use millstream_sql_dialect::windows::{Edge, ticks};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

pub struct Session {
    pub rows: usize,
    /// Keys by the earliest time at which their first session can close.
    pub timers: usize,
    pub grouping: Grouping,
    pub codec: Codec,
    pub time: Expression,
    pub unit: TimeUnit,
    /// Gap that separates sessions, in `unit`.
    pub gap: i64,
    /// Lag of `time`; `None` if sessions never close.
    pub lag_ms: Option<i64>,
    /// Added columns.
    pub edges: Vec<Edge>,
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
        let grouped = self.grouping.split(input, step.store)?;
        let times = ticks(&input.evaluate(&self.time)?)?;
        let rows = self.codec.encode(input.columns())?;
        let mut members = Vec::new();
        for (group, arriving) in grouped.groups.members().into_iter().enumerate() {
            let slot = grouped.slot(self.rows, group);
            let first = first_time(step.store, slot)?;
            let span = arriving.iter().map(|row| times.value(*row));
            let span = span.fold((i64::MAX, i64::MIN), |(from, to), time| {
                (from.min(time), to.max(time))
            });
            let span = (!self.grouping.is_final).then(|| self.widen(step.store, slot, span));
            let span = span.transpose()?;
            if let Some(span) = span {
                members.extend(self.members(step.store, slot, span, -1)?);
            }
            for row in &arriving {
                let mut item = Blob::from(&sortable(times.value(*row)));
                item.extend(rows.get(*row));
                step.store.add(slot, &item, input.weights[*row])?;
            }
            if let Some(span) = span {
                members.extend(self.members(step.store, slot, span, 1)?);
            }
            let retracts = arriving.iter().any(|row| input.weights[*row] < 0);
            if let Some(time) =
                first_time(step.store, slot)?.filter(|time| retracts || Some(*time) != first)
            {
                self.set_timer(step.store, slot.key, time)?;
            }
        }
        self.emit(&members, step)?;
        step.consolidate()
    }

    pub(super) fn close(&self, watermark_ms: i64, step: &mut Step<'_>) -> Result<()> {
        let timers = step.expire(self.timers, watermark_ms)?;
        let bytes_max = step.store.uncommitted_bytes() + step.closing_bytes_max();
        let mut members = Vec::new();
        for key in timers
            .iter()
            .flat_map(|pane| pane.buckets())
            .map(|bucket| bucket.key())
        {
            let slot = Slot::permanent(self.rows, key);
            while let Some(first) = first_time(step.store, slot)? {
                let span = self.widen(step.store, slot, (first, first))?;
                let expiry = self.expiry(span.1).unwrap_or(NEVER);
                if expiry > watermark_ms || step.store.uncommitted_bytes() > bytes_max {
                    step.postpone(expiry);
                    self.set_timer(step.store, key, span.1)?;
                    break;
                }
                let from = members.len();
                members.extend(self.members(step.store, slot, span, 1)?);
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

    fn set_timer(&self, store: &mut Store, key: &[u8], last: i64) -> Result<()> {
        if let Some(expiry) = self.expiry(last) {
            store.add(
                Slot {
                    table: self.timers,
                    expiry,
                    key,
                },
                &[],
                1,
            )?;
        }
        Ok(())
    }

    /// Extends an inclusive span of time over all sessions that a row in it can belong to.
    fn widen(&self, store: &Store, slot: Slot<'_>, (from, to): (i64, i64)) -> Result<(i64, i64)> {
        let earlier = store.range(
            slot,
            (Unbounded, Excluded(&sortable(from))),
            Direction::Back,
        )?;
        let later = store.range(
            slot,
            (Included(&sortable(to)), Unbounded),
            Direction::Forward,
        )?;
        Ok((self.extend(from, earlier)?, self.extend(to, later)?))
    }

    /// Moves the edge of a span over the rows that follow it without a gap.
    fn extend(&self, mut edge: i64, rows: Cursor<'_>) -> Result<i64> {
        for entry in rows {
            let time = time_of(&entry?.0);
            if time.abs_diff(edge) >= self.gap.unsigned_abs() {
                break;
            }
            edge = time;
        }
        Ok(edge)
    }

    /// Returns the rows of a span that consists of whole sessions.
    fn members(
        &self,
        store: &Store,
        slot: Slot<'_>,
        (from, to): (i64, i64),
        sign: i64,
    ) -> Result<Vec<Member>> {
        let rows = store.range(
            slot,
            (Included(&sortable(from)), Unbounded),
            Direction::Forward,
        )?;
        let rows = rows.collect_while(|item| time_of(item) <= to)?;
        let rows = Vec::from_iter(
            rows.iter()
                .map(|(item, copies)| (time_of(item), item, copies)),
        );
        let mut members = Vec::with_capacity(rows.len());
        for session in rows.chunk_by(|earlier, later| later.0.saturating_sub(earlier.0) < self.gap)
        {
            let start = session[0].0;
            let end = session[session.len() - 1].0.saturating_add(self.gap);
            for (_, item, copies) in session {
                members.push(Member {
                    item: Blob::from(&item[..]),
                    start,
                    end,
                    weight: sign * number(copies),
                });
            }
        }
        Ok(members)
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

fn first_time(store: &Store, slot: Slot<'_>) -> Result<Option<i64>> {
    Ok(store.items(slot)?.first_item()?.as_deref().map(time_of))
}
