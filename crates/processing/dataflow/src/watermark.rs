//! Event time of origins, the watermark of a view, and late rows.
//!
//! The watermark is the event time of the slowest origin that is not idle, minus the allowed
//! lateness. Rows whose deadline it has reached never get to an operator, so operators can drop the
//! state that only such rows would need. The exception is in [`super::late_versions`].

use super::delta::Expression;
use super::expiry::milliseconds;
use super::store::{Slot, Store, TIMES, number};
use super::{Input, Program, Source};
use arrow::array::{BooleanArray, Int64Array, RecordBatch};
use arrow::compute::{filter_record_batch, min};
use chrono::{DateTime, SecondsFormat};
use datafusion::common::Result;
use millstream_task::{Bisection, Frontier, Horizon, InputPartition, InputTime, Origins};
use std::collections::{BTreeMap, BTreeSet};

const WATERMARK: Slot<'static> = Slot::permanent(TIMES, b"w");
const LATE_ROWS: Slot<'static> = Slot::permanent(TIMES, b"l");
const PARTITIONS: Slot<'static> = Slot::permanent(TIMES, b"p");

/// A row that was left out because of its event time.
#[derive(Debug)]
pub struct LateRow {
    /// Index in [`Input::rows`].
    pub row: u32,
    pub reason: String,
    /// Not set if the record has no valid event time.
    pub(super) has_time: bool,
}

impl Source {
    pub const fn time(&self) -> InputTime {
        match self.event_time {
            _ if self.follows_writer => InputTime::Writer,
            Some(_) => InputTime::Event,
            None => InputTime::None,
        }
    }
}

/// The highest event time of each origin at the start of a round, by its item in the store.
#[derive(Default)]
pub struct NotedTimes(BTreeMap<Vec<u8>, i64>);

impl NotedTimes {
    pub(super) fn of(store: &Store) -> Self {
        let mut panes = store.panes_of_times();
        let bucket = panes.find_map(|(_, pane)| pane.bucket(PARTITIONS.key));
        let times = bucket.into_iter().flat_map(|bucket| bucket.iter());
        Self(
            times
                .map(|(item, time)| (item.to_vec(), number(time)))
                .collect(),
        )
    }

    /// Returns the event time after the round: that of the slowest active origin or writer. If all
    /// are idle, it is the highest time, or the horizon's clock if the view follows that. The
    /// frontiers upstream limit it.
    pub fn reached(
        &self,
        program: &Program,
        horizon: &Horizon,
        follows_clock: bool,
    ) -> Option<i64> {
        let lateness_ms = program.options.lateness_ms?;
        let of_origins = horizon
            .active
            .iter()
            .map(|origin| self.0.get(&item(origin.input, origin.id())[..]).copied());
        let following = (0..program.sources.len()).filter(|at| program.sources[*at].follows_writer);
        // A writer has no rows before its watermark, so the lateness does not apply to it.
        let of_writers =
            following.map(|at| Some(horizon.watermarks.get(&at)?.saturating_add(lateness_ms)));
        let clock = follows_clock.then_some(horizon.clock.0);
        let slowest = of_origins.chain(of_writers).min();
        let time = slowest.unwrap_or_else(|| self.newest().max(clock))?;
        Some(time.min(horizon.limit(time).saturating_add(lateness_ms)))
    }

    fn newest(&self) -> Option<i64> {
        self.0.values().max().copied()
    }
}

/// Returns the frontier of a query that has a lateness and has read a time. Its result is complete
/// up to `closed_ms`.
pub(super) fn frontier(
    program: &Program,
    store: &Store,
    closed_ms: Option<i64>,
) -> Option<Frontier> {
    let lateness_ms = program.options.lateness_ms?;
    let reached_ms = get(store).map(|time| time.saturating_add(lateness_ms));
    Some(Frontier {
        oldest_ms: closed_ms.map_or(i64::MIN, |time| time.saturating_sub(program.delay_ms)),
        newest_ms: NotedTimes::of(store).newest().max(reached_ms)?,
    })
}

/// Returns the event time that needs no horizon, because all partitions have reached it in order.
pub(super) fn direct_time(store: &Store, origins: &Origins) -> Option<i64> {
    let all = origins.direct.iter();
    all.map(|origin| of_partition(store, origin.input, origin.id()))
        .min()?
}

pub(super) fn get(store: &Store) -> Option<i64> {
    store.get_in_memory(WATERMARK, &[]).map(number)
}

pub(super) fn set(store: &mut Store, watermark_ms: i64) {
    store.set(WATERMARK, &[], Some(&watermark_ms.to_le_bytes()));
}

pub(super) fn late_rows(store: &Store) -> u64 {
    store
        .get_in_memory(LATE_ROWS, &[])
        .map_or(0, number)
        .unsigned_abs()
}

pub(super) fn count_late(store: &mut Store, late: &[LateRow]) -> Result<()> {
    if !late.is_empty() {
        store.add(LATE_ROWS, &[], late.len() as i64)?;
    }
    Ok(())
}

pub(super) fn of_partition(store: &Store, source: usize, partition: i32) -> Option<i64> {
    store
        .get_in_memory(PARTITIONS, &item(source, partition))
        .map(number)
}

/// Separates the rows that are on time from the others, and moves the event time of their
/// origins.
pub(super) fn admit(
    program: &Program,
    store: &mut Store,
    origins: &Origins,
    input: Input<'_>,
) -> Result<(RecordBatch, Vec<LateRow>)> {
    let source = program.sources.get(input.source);
    let Some(source) = source.filter(|source| !source.deadline.is_never()) else {
        return Ok((input.rows.clone(), Vec::new()));
    };
    let from = get(store).unwrap_or(i64::MIN);
    let Some(event_time) = &source.event_time else {
        return leave_out(rewritten_rows(source, input.rows, from), input);
    };
    let to = input.now_ms.saturating_add(program.options.future_ms_max);
    let partition = InputPartition {
        input: input.source,
        partition: input.partition,
    };
    let mut highest = BTreeMap::new();
    let mut late = Vec::new();
    let times = event_times(event_time, input.rows);
    // A row at the watermark or after it meets every deadline.
    let missed = if min(&times) >= Some(from) {
        BTreeSet::new()
    } else {
        missed_deadlines(source, input.rows, from)
    };
    for (row, time) in (0..).zip(&times) {
        let reason = match time {
            None => "the record has no valid event time".to_owned(),
            Some(time) if missed.contains(&row) => {
                format!(
                    "the event time {} is before the watermark {}",
                    text(time),
                    text(from)
                )
            }
            Some(time) if time > to => {
                format!(
                    "the event time {} is in the future, after {}; check the producer's clock",
                    text(time),
                    text(to)
                )
            }
            Some(time) => {
                // A producer whose clock is fast must not make the rows of all other producers
                // late.
                let time = time.min(input.now_ms);
                let origin = origins.of(partition, input.records, row as usize);
                let highest = highest.entry(origin.id()).or_insert(time);
                *highest = time.max(*highest);
                continue;
            }
        };
        late.push(LateRow {
            row,
            reason,
            has_time: time.is_some(),
        });
    }
    for (origin, time) in highest {
        if Some(time) > of_partition(store, input.source, origin) {
            store.set(
                PARTITIONS,
                &item(input.source, origin),
                Some(&time.to_le_bytes()),
            );
        }
    }
    leave_out(late, input)
}

fn leave_out(late: Vec<LateRow>, input: Input<'_>) -> Result<(RecordBatch, Vec<LateRow>)> {
    if late.is_empty() {
        return Ok((input.rows.clone(), late));
    }
    let mut on_time = vec![true; input.rows.num_rows()];
    late.iter()
        .for_each(|late| on_time[late.row as usize] = false);
    Ok((
        filter_record_batch(input.rows, &BooleanArray::from(on_time))?,
        late,
    ))
}

/// Returns the late rows of a source that has its writer's watermark, as after a reset of the writer.
fn rewritten_rows(source: &Source, rows: &RecordBatch, watermark_ms: i64) -> Vec<LateRow> {
    let late = |row| LateRow {
        row,
        has_time: true,
        reason: format!(
            "the row was written after its writer's watermark {} had passed it; reset this reader",
            text(watermark_ms)
        ),
    };
    missed_deadlines(source, rows, watermark_ms)
        .into_iter()
        .map(late)
        .collect()
}

/// Returns the rows with a deadline at or before the watermark.
fn missed_deadlines(source: &Source, rows: &RecordBatch, watermark_ms: i64) -> BTreeSet<u32> {
    let mut missed = BTreeSet::new();
    for (instant, lag_ms) in &source.deadline.0 {
        for (row, time) in (0..).zip(&event_times(instant, rows)) {
            if time.is_some_and(|time| time.saturating_add(*lag_ms) <= watermark_ms) {
                missed.insert(row);
            }
        }
    }
    missed
}

/// Evaluates the event time, with NULL where that fails. The query does not fail then, because
/// WHERE may exclude the row.
fn event_times(time: &Expression, rows: &RecordBatch) -> Int64Array {
    let mut all: Vec<Option<i64>> = Vec::new();
    let mut bisection = Bisection::new(rows.num_rows());
    while let Some(range) = bisection.next_part() {
        let times = time.evaluate(&rows.slice(range.start, range.len()));
        match times.and_then(|times| milliseconds(&times.into_array(range.len())?)) {
            Ok(times) if range.len() == rows.num_rows() => return times,
            Ok(times) => all.extend(&times),
            Err(_) if bisection.split(&range) => {}
            Err(_) => all.push(None),
        }
    }
    all.into()
}

fn item(source: usize, partition: i32) -> [u8; 8] {
    ((source as u64) << 32 | u64::from(partition.cast_unsigned())).to_be_bytes()
}

pub(super) fn text(time_ms: i64) -> String {
    DateTime::from_timestamp_millis(time_ms).map_or_else(
        || format!("{time_ms} ms"),
        |time| time.to_rfc3339_opts(SecondsFormat::Millis, true),
    )
}
