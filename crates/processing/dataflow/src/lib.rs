//! Incremental evaluation of queries: the engine of materialized views. It has no clock, and its
//! only I/O is the local copy of a state that is larger than memory.
//!
//! [`compile`] converts a logical plan to a graph of operators. Operators exchange rows with
//! weights: +1 inserts a row, -1 retracts it. They keep all state in one [`Store`], whose undo log
//! makes calls atomic and yields the changelog.

mod changes;
mod codec;
mod compile;
mod delta;
mod earlier;
mod expiry;
mod failed_rows;
mod guest;
pub mod late_share;
pub mod late_versions;
mod layout;
mod operator;
mod program;
mod store;
#[cfg(test)]
mod tests;
mod watermark;

pub use changes::Changes;
pub use compile::{ColumnTimes, FindTable, RECORD_TIME, Table, compile, with_marks};
pub use delta::conform;
pub use guest::{Guest, service_error};
pub use layout::Layout;
pub use operator::float_sum::FloatSum;
pub use operator::unnest::Unnest;
pub use program::{Emit, Key, Options, Program, Source};
pub use store::unavailable;
pub use watermark::{LateRow, NotedTimes};

use arrow::array::RecordBatch;
use datafusion::error::DataFusionError;
use delta::Delta;
use millstream_local_copy::{LocalCopy, Position};
use millstream_schema::{MisfitCounts, misfit_warning};
use millstream_sql_dialect::Error;
use millstream_task::{Origins, QueryStatus};
use operator::latest::ReadTimes;
use operator::{Event, Operator};
use std::sync::Arc;
use store::{COPIES, Slot, Store, TIMES, number};

/// Numbers of the misfits of inferred schemas. An item is `TOPIC FIELD`.
const MISFITS: Slot<'static> = Slot::permanent(TIMES, b"m");
/// While windows close in parts, the watermark that all operators have reached.
const CLOSED: Slot<'static> = Slot::permanent(TIMES, b"c");

/// Rows of one partition of a source, in offset order.
#[derive(Clone, Copy)]
pub struct Input<'a> {
    /// Index in [`Program::sources`].
    pub source: usize,
    pub partition: i32,
    /// Rows with the columns of [`Source::projection`].
    pub rows: &'a RecordBatch,
    /// One flag per row. Only `latest` sources need them.
    pub tombstones: &'a [bool],
    /// The record of each row.
    pub records: &'a millstream_record::Columns,
    pub now_ms: i64,
}

/// Result of [`Dataflow::push`].
pub struct PushOutput {
    pub late: Vec<LateRow>,
    /// With [`Emit::Stream`]: the result rows, and the index of the input row of each.
    pub appended: Option<(RecordBatch, Vec<u32>)>,
}

/// A running program and its state.
pub struct Dataflow {
    program: Arc<Program>,
    store: Store,
    origins: Arc<Origins>,
    read_times: ReadTimes,
    /// Changes of the result since the last [`Self::take_changes`].
    pending: Vec<Delta>,
    pending_bytes: usize,
    late_streak: late_share::Streak,
    /// Time of the last [`Self::tick`].
    now_ms: i64,
    /// Rest of the changes that [`Self::take_changes`] returns in parts, last part first.
    parts: Vec<Vec<Delta>>,
}

impl Dataflow {
    pub fn new(program: Arc<Program>) -> Result<Self, Error> {
        let store = Store::new(program.tables)?;
        Ok(Self {
            program,
            store,
            origins: Arc::default(),
            read_times: ReadTimes::default(),
            pending: Vec::new(),
            pending_bytes: 0,
            late_streak: late_share::Streak::default(),
            now_ms: 0,
            parts: Vec::new(),
        })
    }

    /// Applies an entry of the changelog.
    pub fn restore(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Error> {
        self.store.restore(key, value)
    }

    /// Takes the state from a local copy instead of the changelog, and loads up to `bytes_max` of it.
    pub fn open(&mut self, copy: LocalCopy, bytes_max: usize) -> Result<(), Error> {
        self.store.open(copy, bytes_max)
    }

    pub fn copy(&self) -> Option<&LocalCopy> {
        self.store.copy()
    }

    /// Sets the position of the copy after a commit.
    pub fn advance_copy(&mut self, position: Position) -> Result<(), Error> {
        let advanced = self.store.copy_mut().map(|copy| copy.advance(position));
        advanced.unwrap_or(Ok(())).map_err(unavailable)
    }

    /// Writes the committed entries of the copy to its files.
    pub fn sync_copy(&mut self) -> Result<(), Error> {
        let synced = self.store.copy_mut().map(LocalCopy::sync);
        synced.unwrap_or(Ok(())).map_err(unavailable)
    }

    /// Declares a partition. An idle one does not keep the tombstones of `latest` in the state.
    pub fn set_idle(&mut self, source: usize, partition: i32, is_idle: bool) {
        self.read_times.set_idle(source, partition, is_idle);
    }

    pub fn set_origins(&mut self, origins: Origins) {
        self.origins = Arc::new(origins);
    }

    pub fn note_times(&self) -> NotedTimes {
        NotedTimes::of(&self.store)
    }

    /// Processes rows. A call that fails changes nothing.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the query fails on a row for good, [`Error::StateLimit`] if failed
    /// rows exceed the limit, and a temporary error if the copy cannot be read.
    pub fn push(&mut self, input: Input<'_>) -> Result<PushOutput, Error> {
        let source = self.program.sources.get(input.source);
        let has_time = source.is_some_and(|source| !source.deadline.is_never());
        let origins = self.origins.clone();
        let (late, delta) = self.atomically(|program, store| {
            let (rows, mut late) = watermark::admit(program, store, &origins, input)?;
            let mut kept = Input {
                rows: &rows,
                ..input
            };
            let of_table;
            if !late.is_empty() && program.sources[input.source].is_latest {
                of_table = records_on_time(input, &late);
                kept.records = &of_table.0;
                kept.tombstones = &of_table.1;
            }
            let earlier = late_versions::apply(program, store, input, &mut late)?;
            watermark::count_late(store, &late)?;
            let delta = program.pass(store, &mut Event::Rows(kept), earlier)?;
            if has_time {
                late_share::count(store, input.rows.num_rows())?;
            }
            let is_stream = program.options.emit == Emit::Stream;
            Ok((late, if is_stream { delta.expanded()? } else { delta }))
        })?;
        self.read_times.observe(input);
        if has_time {
            self.late_streak
                .add(input.rows.num_rows(), late.len(), input.now_ms);
        }
        if self.program.options.emit == Emit::Stream {
            let mut indexes = delta.origins;
            if !late.is_empty() {
                // The operators have numbered only the rows that are on time.
                let on_time = rows_on_time(input, &late);
                for index in &mut indexes {
                    *index = on_time[*index as usize];
                }
            }
            return Ok(PushOutput {
                late,
                appended: Some((delta.rows, indexes)),
            });
        }
        self.add_pending(delta);
        Ok(PushOutput {
            late,
            appended: None,
        })
    }

    /// Moves the watermark, closes windows and frees their state. `reached_ms` is the event time of
    /// the last horizon. A call that fails changes nothing.
    pub fn advance(&mut self, reached_ms: Option<i64>) -> Result<(), Error> {
        let time = watermark::direct_time(&self.store, &self.origins).max(reached_ms);
        let next = time
            .zip(self.program.options.lateness_ms)
            .map(|(time, lateness)| time.saturating_sub(lateness));
        let next = next.filter(|next| Some(*next) > self.watermark_ms());
        let next = next.or(self.partly_closed_ms().and(self.watermark_ms()));
        self.forget_tombstones()?;
        let advanced = self.atomically(|program, store| close(program, store, next));
        match advanced {
            Ok(delta) => self.add_pending(delta),
            // In a stream, `count(a) / count(*)` of a table has no result before its first row.
            Err(Error::Invalid { .. } | Error::Coded { .. }) if next.is_none() => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Moves `now()` forward. Call this last before [`Self::take_changes`]. A call that fails
    /// changes nothing.
    pub fn tick(&mut self, now_ms: i64) -> Result<(), Error> {
        self.now_ms = now_ms;
        self.late_streak.tick(now_ms);
        if self.program.reads_clock() {
            let delta =
                self.atomically(|program, store| program.run(store, Event::Clock(now_ms)))?;
            self.add_pending(delta);
        }
        Ok(())
    }

    /// Returns the time from which [`Self::tick`] can change the result or the status.
    pub fn next_tick_ms(&self) -> Option<i64> {
        let times = [
            self.program.reads_clock().then_some(self.now_ms),
            self.late_streak.next_change_ms(),
            late_versions::problem_end_ms(&self.store, self.now_ms),
        ];
        times.into_iter().flatten().min()
    }

    /// Returns the changes of the result since the last call, at most one per key. Large changes
    /// come in parts: call again while [`Self::has_parts`]. Abort after an error.
    pub fn take_changes(&mut self) -> Result<Changes, Error> {
        if !self.has_parts() {
            let pending = std::mem::take(&mut self.pending);
            let bytes = std::mem::take(&mut self.pending_bytes);
            self.parts =
                self.atomically(|program, store| changes::split(program, store, pending, bytes))?;
            self.parts.reverse();
        }
        let part = self.parts.pop().unwrap_or_default();
        let closed_ms = self.closed_ms().filter(|_| !self.has_parts());
        self.atomically(|program, store| {
            let changes = Changes::of(program, store, Delta::concat(&program.schema, part)?)?;
            if let Some(closed_ms) = closed_ms {
                store.expire(COPIES, closed_ms, 2 * program.options.part_bytes)?;
            }
            Ok(changes)
        })
    }

    pub const fn has_parts(&self) -> bool {
        !self.parts.is_empty()
    }

    /// Visits the state entries that changed since the last call. Call this after
    /// [`Self::take_changes`].
    pub fn take_state(&mut self, entry: &mut store::Visitor<'_>) {
        self.store.take_changed(entry);
    }

    pub fn commit(&mut self) {
        self.store.commit();
    }

    /// Returns to the state of the last commit.
    pub fn abort(&mut self) {
        self.store.abort();
        self.pending.clear();
        self.pending_bytes = 0;
        self.parts.clear();
    }

    /// Memory of the state that is not on disk.
    pub fn state_bytes(&self) -> usize {
        self.store.bytes()
    }

    /// Returns whether the state has more than `bytes_max` in memory, and a part of it can move to
    /// disk.
    pub fn needs_disk(&self, bytes_max: usize) -> bool {
        self.store.bytes() > bytes_max.max(self.store.pinned_bytes())
    }

    /// Memory that the next commit frees.
    pub fn uncommitted_bytes(&self) -> usize {
        self.store.uncommitted_bytes() + self.pending_bytes
    }

    pub fn watermark_ms(&self) -> Option<i64> {
        watermark::get(&self.store)
    }

    /// Highest event time of a partition that is in order.
    pub fn event_time_ms(&self, source: usize, partition: i32) -> Option<i64> {
        watermark::of_partition(&self.store, source, partition)
            .filter(|_| self.origins.upstream.is_empty())
    }

    pub fn status(&self) -> QueryStatus {
        let options = &self.program.options;
        let (failed_rows, row_error) = failed_rows::summary(&self.store);
        QueryStatus {
            watermark: self.watermark_ms().map(watermark::text),
            watermark_ms: self.closed_ms(),
            frontier: watermark::frontier(&self.program, &self.store, self.closed_ms()),
            is_closing: self.partly_closed_ms().is_some(),
            late_rows: options
                .lateness_ms
                .map(|_| watermark::late_rows(&self.store)),
            late_rows_deleted: None,
            late_percent: late_share::percent(&self.store),
            late_minutes: self.late_streak.minutes,
            missed_versions: late_versions::missed(&self.store),
            has_missed_version_recently: late_versions::problem_end_ms(&self.store, self.now_ms)
                .is_some(),
            emits_final: options.emit == Emit::Final,
            failed_rows,
            row_error,
            warnings: self.misfit_warnings(),
            stored_time: self
                .watermark_ms()
                .max(self.program.clock_ms(&self.store))
                .map(millstream_types::TimestampMs),
        }
    }

    /// Adds to counts in the state, so that their warnings last until the view is computed again.
    pub fn count_misfits(&mut self, source: usize, misfits: &MisfitCounts) {
        for (field, count) in misfits {
            let item = format!("{} {field}", self.program.sources[source].topic).into_bytes();
            let known = self.store.get_in_memory(MISFITS, &item).map_or(0, number);
            self.store
                .set_count(MISFITS, &item, known.saturating_add_unsigned(*count));
        }
    }

    fn misfit_warnings(&self) -> Vec<String> {
        let mut panes = self.store.panes_of_times();
        let Some(counts) = panes.find_map(|(_, pane)| pane.bucket(MISFITS.key)) else {
            return Vec::new();
        };
        let warnings = counts.iter().filter_map(|(item, count)| {
            let (topic, field) = std::str::from_utf8(item).ok()?.split_once(' ')?;
            Some(misfit_warning(topic, field, number(count).unsigned_abs()))
        });
        warnings.collect()
    }

    fn partly_closed_ms(&self) -> Option<i64> {
        self.store.get_in_memory(CLOSED, &[]).map(number)
    }

    /// Returns the watermark up to which the result is complete.
    fn closed_ms(&self) -> Option<i64> {
        self.partly_closed_ms().or(self.watermark_ms())
    }

    fn add_pending(&mut self, delta: Delta) {
        if !delta.is_empty() {
            self.pending_bytes += delta.len() * delta.row_bytes();
            self.pending.push(delta);
        }
    }

    fn forget_tombstones(&mut self) -> Result<(), Error> {
        let sources = 0..self.program.sources.len();
        let times = Vec::from_iter(sources.map(|source| self.read_times.slowest(source)));
        self.atomically(|program, store| {
            for node in &program.nodes {
                if let Operator::Scan(scan) = &node.operator
                    && let Some(latest) = &scan.latest
                {
                    latest.forget_tombstones(store, times[scan.source])?;
                }
            }
            Ok(())
        })
    }

    fn atomically<T>(
        &mut self,
        work: impl FnOnce(&Program, &mut Store) -> Result<T, DataFusionError>,
    ) -> Result<T, Error> {
        let savepoint = self.store.savepoint();
        let bytes_before = self.store.pinned_bytes();
        let options = &self.program.options;
        let error = match work(&self.program, &mut self.store) {
            Ok(done) if self.store.pinned_bytes() <= options.state_bytes_max.max(bytes_before) => {
                return Ok(done);
            }
            Ok(_) => Error::StateLimit {
                view: options.name.clone(),
                limit: options.state_bytes_max,
            },
            Err(DataFusionError::Internal(reason)) => Error::Internal { reason },
            Err(error) => service_error(&error).unwrap_or_else(|| Error::Invalid {
                reason: error.find_root().message().into_owned(),
            }),
        };
        self.store.roll_back(savepoint);
        Err(error)
    }
}

/// Closes the next part of the state before a watermark. Without one, operators only start and
/// retry their failed rows.
fn close(
    program: &Program,
    store: &mut Store,
    watermark_ms: Option<i64>,
) -> Result<Delta, DataFusionError> {
    let Some(watermark_ms) = watermark_ms else {
        return program.run(store, Event::Watermark(i64::MIN));
    };
    watermark::set(store, watermark_ms);
    failed_rows::expire(store, watermark_ms)?;
    let mut event = Event::Watermark(watermark_ms);
    let delta = program.pass(store, &mut event, program::Outputs::new())?;
    if let Event::Watermark(closed_ms) = event {
        store.set(
            CLOSED,
            &[],
            (closed_ms < watermark_ms).then_some(&closed_ms.to_le_bytes()),
        );
    }
    Ok(delta)
}

/// Returns the records that are not late, and which of them are tombstones.
fn records_on_time(input: Input<'_>, late: &[LateRow]) -> (millstream_record::Columns, Vec<bool>) {
    let mut records = millstream_record::Columns::default();
    let mut tombstones = Vec::new();
    for row in rows_on_time(input, late) {
        records.push_from(input.records, row as usize);
        tombstones.push(input.tombstones[row as usize]);
    }
    (records, tombstones)
}

/// Returns the indexes of the rows that are not late.
fn rows_on_time(input: Input<'_>, late: &[LateRow]) -> Vec<u32> {
    (0_u32..)
        .take(input.rows.num_rows())
        .filter(|row| late.binary_search_by_key(row, |late| late.row).is_err())
        .collect()
}
