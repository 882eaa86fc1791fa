//! The reader's snapshots: chunks beside the log, and tombstones for stale keys.

mod check;
mod keyless;

use super::{BATCH_BYTES, Session};
use crate::source::capture::Capture;
use crate::source::encoder::Target;
use crate::source::marks::{Mark, UNCHANGED, key_hash};
use crate::source::position::{Hold, Stage};
use crate::source::sweep::Sweep;
use crate::source::{Chunk, ChunkRequest, Database, Row, Table, Type};
use millstream_connect::{OperatorError, SourceFailure};
use millstream_record::Columns;
use std::collections::{BTreeSet, HashSet};
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::time::Duration;

const CHUNK_BYTES_MAX: usize = 2 << 20;
const CHUNK_ROWS_MAX: usize = 8192;
/// Size of a chunk while the size of the table's rows is unknown.
const FIRST_CHUNK_ROWS: usize = 16;
/// Maximum memory for the keys that change before a chunk's marker. With more, the chunk is read
/// again, when the reader has caught up with the log.
const CHANGED_BYTES_MAX: usize = 8 << 20;
/// Pause after a chunk could not be read.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Pause before a row that holds its table back is read again.
const PROBE_PAUSE: Duration = Duration::from_secs(2);
/// Size from which a record is compared with the limit of its topic.
const LARGE_RECORD_BYTES: usize = 64 << 10;

/// State of the snapshots that is not part of the position.
#[derive(Default)]
pub(super) struct Snapshots {
    /// Index of the capture that is copied, if it needs to be.
    turn: usize,
    /// Size of the next chunk, from the rows of the last one.
    rows_max: Option<usize>,
    retry_at: Duration,
    chunk: Option<PendingChunk>,
    sweep: Option<PendingSweep>,
    pub requests: check::Requests,
    pub batch: BatchChunks,
}

/// The facts that decide whether the current batch takes another chunk.
#[derive(Default)]
pub(super) struct BatchChunks {
    /// Size of the chunks that were read.
    bytes: usize,
    /// The captures that have changes in the batch.
    pub changed: BTreeSet<usize>,
    /// The captures whose last rows are in the batch. Their sweeps wait for the next one.
    pub finished: BTreeSet<usize>,
    /// Set if a snapshot has begun, of which joins must learn before it ends, or if a sweep
    /// must find the batch's records in its topic.
    pub must_end: bool,
}

/// A chunk that waits for its marker.
struct PendingChunk {
    capture: usize,
    /// The description that the rows follow.
    table: Arc<Table>,
    /// `None` if the chunk must be read again.
    chunk: Option<Chunk>,
    /// Mark of each row.
    marks: Vec<Mark>,
    /// Keys that have changed since the chunk was read.
    changed: HashSet<Box<[u8]>>,
    changed_bytes: usize,
    /// Events of a table without a key that the chunk does not include.
    later: Columns,
    /// The rows that were read from the chunk's cursor, once the log has reached its marker.
    prefix: Option<keyless::Prefix>,
}

impl PendingChunk {
    fn new(capture: usize, table: Arc<Table>, chunk: Chunk, marks: Vec<Mark>) -> Self {
        Self {
            capture,
            table,
            chunk: Some(chunk),
            marks,
            changed: HashSet::new(),
            changed_bytes: 0,
            later: Columns::default(),
            prefix: None,
        }
    }
}

struct PendingSweep {
    capture: usize,
    sweep: Sweep,
    /// Ordinal of the TRUNCATE, or `None` at the end of a snapshot.
    truncate: Option<u64>,
}

impl Snapshots {
    /// Removes the keys of a change from the pending chunk.
    fn note_changes<'a>(&mut self, capture: usize, keys: impl Iterator<Item = &'a [u8]>) {
        let Some(pending) = self.chunk_of(capture) else {
            return;
        };
        for key in keys {
            if pending.changed.insert(key.into()) {
                pending.changed_bytes += key.len() + size_of::<Box<[u8]>>();
            }
        }
        if pending.changed_bytes > CHANGED_BYTES_MAX {
            self.discard_chunk(capture);
        }
    }

    pub fn may_serve_check(&self) -> bool {
        self.sweep.is_none() && !self.has_open_cursor()
    }

    fn has_open_cursor(&self) -> bool {
        self.chunk.as_ref().is_some_and(|it| it.prefix.is_some())
    }

    pub const fn awaits_marker(&self) -> bool {
        self.chunk.is_some()
    }

    pub fn discard_chunk(&mut self, capture: usize) {
        if let Some(pending) = self.chunk_of(capture) {
            pending.chunk = None;
        }
    }

    fn chunk_of(&mut self, capture: usize) -> Option<&mut PendingChunk> {
        (self.chunk.as_mut())
            .filter(|pending| pending.capture == capture && pending.chunk.is_some())
    }
}

impl<D: Database> Session<D> {
    pub(super) fn restart_snapshot(&mut self, index: usize) {
        self.snapshots.batch.must_end = true;
        self.captures[index].position.restart();
        self.captures[index].written = None;
        self.captures[index].unchanged = None;
        (self.snapshots.sweep).take_if(|it| it.capture == index && it.truncate.is_none());
        self.snapshots.discard_chunk(index);
    }

    /// Starts to write a tombstone for each key. The position stays before the event meanwhile.
    pub(super) async fn truncate(
        &mut self,
        index: usize,
        ordinal: u64,
    ) -> Result<(), OperatorError> {
        // The catalog shows this as a change of each partition, which a snapshot settles cheaply.
        self.check_catalog().await?;
        let position = &self.captures[index].position;
        if position.is_keyless || position.is_archive() {
            self.invalidate(index, "it was truncated");
            self.changes = ordinal + 1;
            return Ok(());
        }
        self.snapshots.discard_chunk(index);
        self.snapshots.batch.must_end = true;
        self.snapshots.sweep = Some(PendingSweep {
            capture: index,
            sweep: Sweep::new(self.captures[index].output, None),
            truncate: Some(ordinal),
        });
        Ok(())
    }

    /// Returns whether the last change of a table without a key comes after its pending chunk. Any
    /// other change is part of this chunk or of the next one.
    pub(super) fn follows_chunk(&mut self, index: usize) -> bool {
        let is_in_chunk = self.database.is_in_chunk();
        if is_in_chunk.is_none() {
            self.snapshots.discard_chunk(index);
        }
        self.snapshots.chunk_of(index).is_some() && is_in_chunk == Some(false)
    }

    /// Handles the records of a change, which are those of the batch from `start` on.
    pub(super) async fn note_change(&mut self, index: usize, start: usize, bytes: usize) {
        let records = &self.captures[index].records;
        if bytes >= LARGE_RECORD_BYTES
            && let Some(reason) = self.oversized(index, records, start).await
        {
            let capture = &mut self.captures[index];
            let all = std::mem::take(&mut capture.records);
            (0..start).for_each(|at| capture.records.push_from(&all, at));
            return self.hold_row(index, reason);
        }
        let capture = &mut self.captures[index];
        if capture.position.is_keyless
            && let Some(pending) = self.snapshots.chunk_of(index)
        {
            append(&mut pending.later, &std::mem::take(&mut capture.records));
            pending.changed_bytes += bytes;
        }
        capture.note_written(start);
        let keys = (start..capture.records.len()).filter_map(|at| capture.records.keys.get(at));
        self.snapshots.note_changes(index, keys);
    }

    /// Returns the time at which the next chunk should be read.
    pub(super) fn next_chunk(&self) -> Duration {
        let due = self.captures.iter().filter_map(Capture::chunk_due).min();
        match (&self.snapshots.chunk, due) {
            // Reading the topic commits the batches, which must not split a transaction.
            (None, Some(due)) if self.changes == 0 => due.max(self.snapshots.retry_at),
            _ => Duration::MAX,
        }
    }

    /// Returns whether the batch can go on with [`Self::advance_snapshots`].
    pub(super) fn takes_another_chunk(&self) -> bool {
        let batch = &self.snapshots.batch;
        // The marks of a chunk come from the topic, which lacks the changes of the batch.
        let can_be_marked = |index: usize| {
            self.captures[index].written.is_some() || !batch.changed.contains(&index)
        };
        !batch.must_end
            && self.batch_bytes + batch.bytes < BATCH_BYTES
            && self.batch.failures.is_empty()
            && self.batch.notice.is_none()
            && (self.snapshots.sweep.is_some()
                || self.snapshots.has_open_cursor()
                || self.due_table().is_some_and(can_be_marked))
    }

    /// Returns the index of the capture whose snapshot goes on now.
    fn due_table(&self) -> Option<usize> {
        let Snapshots {
            batch,
            chunk,
            retry_at,
            turn,
            ..
        } = &self.snapshots;
        let now = self.elapsed();
        if chunk.is_some() || self.changes > 0 || now < *retry_at {
            return None;
        }
        let count = self.captures.len();
        let mut indexes = (0..count).map(|step| (turn + step) % count);
        indexes.find(|index| {
            self.captures[*index]
                .chunk_due()
                .is_some_and(|due| due <= now)
                && !batch.finished.contains(index)
        })
    }

    /// Reads a chunk or continues a sweep, while the batch is empty or takes another chunk. Returns
    /// `Break` if the log must wait.
    pub(super) async fn advance_snapshots(&mut self) -> Result<ControlFlow<()>, OperatorError> {
        if let Some(pending) = self.snapshots.chunk.take_if(|it| it.prefix.is_some()) {
            self.copy_piece(pending).await?;
            return Ok(Break(()));
        }
        if self.snapshots.sweep.is_none()
            && let Some(index) = self.due_table()
        {
            self.advance_table(index).await?;
        }
        // The tombstones of a TRUNCATE have the time of its transaction.
        if matches!(
            self.snapshots.sweep,
            Some(PendingSweep { truncate: None, .. })
        ) {
            self.advance_time();
        }
        let Some(pending) = &mut self.snapshots.sweep else {
            return Ok(Continue(()));
        };
        let capture = &mut self.captures[pending.capture];
        if let Some(mut keys) = pending.sweep.next(&self.context.handle).await? {
            if pending.truncate.is_none() {
                note_stale_keys(capture, &mut keys);
            }
            self.snapshots.batch.must_end |= !keys.is_empty();
            for key in keys {
                self.encoder
                    .tombstone(&mut capture.records, &key, self.time);
            }
            return Ok(Break(()));
        }
        match (pending.truncate, &capture.position.stage) {
            (Some(ordinal), _) => self.changes = ordinal + 1,
            (None, Stage::Sweep { .. }) => {
                capture.position.finish_sweep();
                capture.unchanged = None;
            }
            (None, _) => {}
        }
        self.snapshots.sweep = None;
        Ok(Break(()))
    }

    async fn advance_table(&mut self, index: usize) -> Result<(), OperatorError> {
        let capture = &self.captures[index];
        let Some(layout) = &capture.catalog else {
            return Ok(());
        };
        if self.snapshots.turn != index {
            self.snapshots.turn = index;
            self.snapshots.rows_max = None;
        }
        let is_held = capture.position.hold.is_some();
        let fitting = self.snapshots.rows_max.unwrap_or(FIRST_CHUNK_ROWS);
        let (after, rows_max) = match &capture.position.stage {
            _ if layout.is_keyless => (None, 1),
            _ if is_held => (capture.probe_after.as_ref(), fitting),
            Stage::First | Stage::Start | Stage::Done => (None, 1),
            Stage::Rows { after, .. } => (after.as_ref(), fitting),
            Stage::Sweep { .. } if capture.position.is_archive() => {
                self.captures[index].position.finish_sweep();
                self.captures[index].unchanged = None;
                return Ok(());
            }
            Stage::Sweep { id } => {
                self.snapshots.sweep = Some(PendingSweep {
                    capture: index,
                    sweep: Sweep::new(capture.output, Some(id.clone())),
                    truncate: None,
                });
                return Ok(());
            }
        };
        let request = ChunkRequest {
            table: &layout.table,
            after,
            rows_max,
            bytes_max: CHUNK_BYTES_MAX,
        };
        let Some(chunk) = self.database.read_chunk(request).await? else {
            // Another table may not have to wait.
            self.snapshots.turn = index + 1;
            self.snapshots.retry_at = self.elapsed() + RETRY_PAUSE;
            return Ok(());
        };
        let bytes: usize = chunk.rows.iter().map(Row::bytes).sum();
        self.snapshots.batch.bytes += bytes;
        let fitting = (CHUNK_BYTES_MAX / 2 * chunk.rows.len()).checked_div(bytes);
        self.snapshots.rows_max = fitting.map(|rows| rows.clamp(1, CHUNK_ROWS_MAX));
        let table = layout.table.clone();
        if layout.is_keyless {
            self.await_marker(PendingChunk::new(index, table, chunk, Vec::new()));
            return Ok(());
        }
        if is_held {
            self.probe(index, chunk).await;
            return Ok(());
        }
        let capture = &mut self.captures[index];
        let marks = if matches!(capture.position.stage, Stage::Rows { .. }) {
            capture.marks(&self.context, &chunk.rows).await?
        } else {
            Vec::new()
        };
        self.snapshots.chunk = Some(PendingChunk::new(index, table, chunk, marks));
        Ok(())
    }

    /// Looks for rows without a record in a chunk of a table that is held back, and writes nothing.
    /// At the end of the table its snapshot starts.
    async fn probe(&mut self, index: usize, chunk: Chunk) {
        let (records, failures) = self.encode_rows(index, &chunk, &[], &HashSet::new());
        if let Some(reason) = self.unfit(index, &records, &failures).await {
            self.captures[index].probe_at = self.elapsed() + PROBE_PAUSE;
            return self.hold_row(index, reason);
        }
        let capture = &mut self.captures[index];
        capture.probe_after = chunk.last_key;
        if capture.probe_after.is_none() {
            (capture.position.hold).take_if(|hold| matches!(hold, Hold::Row(_)));
        }
    }

    /// Returns the reason why rows hold their table back, if they do.
    async fn unfit(
        &self,
        index: usize,
        records: &Columns,
        failures: &[SourceFailure],
    ) -> Option<String> {
        match failures.first().filter(|_| self.holds_rows(index)) {
            Some(failure) => Some(format!("{}: {}", failure.place, failure.message)),
            None => self.oversized(index, records, 0).await,
        }
    }

    /// Describes the first record from `start` on that holds its table back with its size.
    async fn oversized(&self, index: usize, records: &Columns, start: usize) -> Option<String> {
        // A function may still shorten the record.
        if !self.holds_rows(index) || self.context.is_transformed {
            return None;
        }
        let is_large = |at: &usize| {
            (records.values.get(*at)).is_some_and(|value| value.len() >= LARGE_RECORD_BYTES / 2)
        };
        let mut large = Columns::default();
        for at in (start..records.len()).filter(is_large) {
            large.push_from(records, at);
        }
        if large.is_empty() {
            return None;
        }
        let topic = &self.captures[index].topic;
        let (at, reason) = self.context.handle.refusal(topic, &large).await?;
        let key = String::from_utf8_lossy(large.keys.get(at).unwrap_or_default());
        Some(format!(
            "topic {topic} rejects the row {key:.200}: {reason}"
        ))
    }

    /// Writes the pending chunk, whose marker the log has reached.
    pub(super) async fn write_chunk(&mut self) {
        self.mark_checked().await;
        if let Some(pending) = &mut self.snapshots.chunk
            && pending.chunk.as_ref().is_some_and(|it| it.cursor.is_some())
        {
            pending.prefix = Some(keyless::Prefix::new(&pending.table));
            return;
        }
        let Some(PendingChunk {
            capture: index,
            table,
            chunk: Some(chunk),
            changed,
            marks,
            ..
        }) = self.snapshots.chunk.take()
        else {
            return;
        };
        // After a column was added or dropped, the values would go to the wrong columns.
        let catalog = self.captures[index].catalog.as_ref();
        if !catalog.is_some_and(|layout| Arc::ptr_eq(&layout.table, &table)) {
            return;
        }
        let stage = match self.captures[index].position.stage.clone() {
            Stage::Rows { id, after } => {
                if self
                    .write_rows(index, &chunk, &marks, &changed)
                    .await
                    .is_break()
                {
                    self.captures[index].probe_after = after;
                    return;
                }
                self.captures[index].position.copied += chunk.rows.len() as u64;
                if chunk.last_key.is_none() {
                    self.captures[index].position.finish_rows();
                    self.captures[index].remove_copy().await;
                    self.snapshots.batch.finished.insert(index);
                }
                match (chunk.last_key, id) {
                    (None, None) => Stage::Done,
                    (None, Some(id)) => Stage::Sweep { id },
                    (after, id) => Stage::Rows { after, id },
                }
            }
            start => {
                let id = format!("{:016x}", self.context.runtime.random.next_u64());
                Stage::Rows {
                    after: None,
                    id: (start != Stage::First).then_some(id),
                }
            }
        };
        self.captures[index].position.stage = stage;
    }

    /// Writes the unchanged rows of a chunk. Returns `Break` and writes none if one of them holds
    /// the table back.
    async fn write_rows(
        &mut self,
        index: usize,
        chunk: &Chunk,
        marks: &[Mark],
        changed: &HashSet<Box<[u8]>>,
    ) -> ControlFlow<()> {
        let (records, failures) = self.encode_rows(index, chunk, marks, changed);
        if let Some(reason) = self.unfit(index, &records, &failures).await {
            self.hold_row(index, reason);
            return Break(());
        }
        if !failures.is_empty() {
            self.note_failure(index);
        }
        self.batch.failures.extend(failures);
        match &mut self.captures[index].records {
            changes if changes.is_empty() => *changes = records,
            changes => append(changes, &records),
        }
        Continue(())
    }

    /// Returns the records of the unchanged rows of a chunk, and the rows that have none.
    fn encode_rows(
        &mut self,
        index: usize,
        chunk: &Chunk,
        marks: &[Mark],
        changed: &HashSet<Box<[u8]>>,
    ) -> (Columns, Vec<SourceFailure>) {
        let (first, last) = self.snapshot_labels(index, chunk);
        let capture = &self.captures[index];
        let Some(layout) = &capture.catalog else {
            return Default::default();
        };
        let mut failures = Vec::new();
        let now_ms = self.time;
        let mut records = Columns::default();
        let mut target = Target {
            database: &self.database,
            layout,
            records: &mut records,
            snapshot_id: capture.position.stage.id(),
            time_ms: now_ms,
            now_ms,
            snapshot: "true",
            mark: None,
        };
        for (at, row) in chunk.rows.iter().enumerate() {
            let last = last.filter(|_| at + 1 == chunk.rows.len());
            target.snapshot = last.or(first.filter(|_| at == 0)).unwrap_or("true");
            let is_changed = |key: &[u8]| changed.contains(key);
            target.mark = marks.get(at).copied().flatten();
            if target.mark == UNCHANGED {
                continue;
            }
            let encoded = (self.encoder).snapshot_row(&mut target, row, is_changed);
            failures.extend(encoded.err().map(|bad| layout.failure(&bad)));
        }
        (records, failures)
    }

    /// Returns Debezium's `source.snapshot` for the first and the last row of a chunk, if they are
    /// those of the table.
    fn snapshot_labels(
        &self,
        index: usize,
        chunk: &Chunk,
    ) -> (Option<&'static str>, Option<&'static str>) {
        let is_first = self.captures.iter().all(|other| other.position.copied == 0);
        let is_last = self
            .captures
            .iter()
            .filter(|other| other.is_copying())
            .count()
            == 1;
        let first = if is_first {
            "first"
        } else {
            "first_in_data_collection"
        };
        let last = if is_last {
            "last"
        } else {
            "last_in_data_collection"
        };
        (
            (self.captures[index].position.copied == 0).then_some(first),
            chunk.last_key.is_none().then_some(last),
        )
    }
}

/// Removes the keys of unchanged rows from those that the sweep of a snapshot has found.
fn note_stale_keys(capture: &mut Capture, keys: &mut Vec<Box<[u8]>>) {
    let mut may_collide = true;
    if let Some(unchanged) = &capture.unchanged {
        keys.retain(|key| !unchanged.contains(&key_hash(key)));
        // The types are as before, and no target takes one integer for another.
        let mut columns = capture.catalog.iter().flat_map(|it| it.table.key_columns());
        may_collide = !columns.all(|it| {
            matches!(
                it.kind,
                Type::Int16
                    | Type::Int32
                    | Type::Int64
                    | Type::Decimal { scale: 0, .. }
                    | Type::Uuid
            )
        });
    }
    capture.position.has_swept |= may_collide && !keys.is_empty();
}

fn append(records: &mut Columns, more: &Columns) {
    (0..more.len()).for_each(|at| records.push_from(more, at));
}
