//! The reader's snapshots: chunks beside the log, and tombstones for stale keys.

use super::Session;
use crate::source::capture::Capture;
use crate::source::encoder::Target;
use crate::source::position::Stage;
use crate::source::sweep::Sweep;
use crate::source::{Chunk, ChunkRequest, Database, Row, Table};
use millstream_connect::{ErrorPolicy, OperatorError};
use millstream_record::Columns;
use std::collections::HashSet;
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
}

/// A chunk that waits for its marker.
struct PendingChunk {
    capture: usize,
    /// The description that the rows follow.
    table: Arc<Table>,
    /// `None` if the chunk must be read again.
    chunk: Option<Chunk>,
    /// Keys that have changed since the chunk was read.
    changed: HashSet<Box<[u8]>>,
    changed_bytes: usize,
}

struct PendingSweep {
    capture: usize,
    sweep: Sweep,
    /// Ordinal of the TRUNCATE, or `None` at the end of a snapshot.
    truncate: Option<u64>,
}

impl Snapshots {
    /// Removes the keys of a change from the pending chunk.
    pub fn note_changes<'a>(&mut self, capture: usize, keys: impl Iterator<Item = &'a [u8]>) {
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

    fn discard_chunk(&mut self, capture: usize) {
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
        self.captures[index].position.restart();
        self.snapshots.discard_chunk(index);
    }

    /// Starts to write a tombstone for each key. The position stays before the event meanwhile.
    pub(super) fn truncate(&mut self, index: usize, ordinal: u64) {
        self.snapshots.discard_chunk(index);
        self.snapshots.sweep = Some(PendingSweep {
            capture: index,
            sweep: Sweep::new(self.captures[index].output, None),
            truncate: Some(ordinal),
        });
    }

    /// Returns the time at which the next chunk should be read.
    pub(super) fn next_chunk(&self) -> Duration {
        if self.snapshots.chunk.is_none() && self.captures.iter().any(Capture::is_copying) {
            self.snapshots.retry_at
        } else {
            Duration::MAX
        }
    }

    /// Reads a chunk or continues a sweep, while the batch is empty. Returns `Break` during a sweep.
    pub(super) async fn advance_snapshots(&mut self) -> Result<ControlFlow<()>, OperatorError> {
        let count = self.captures.len();
        if self.snapshots.sweep.is_none()
            && self.next_chunk() <= self.elapsed()
            && let Some(index) = (0..count)
                .map(|step| (self.snapshots.turn + step) % count)
                .find(|index| self.captures[*index].is_copying())
        {
            self.advance_table(index).await?;
        }
        let Some(pending) = &mut self.snapshots.sweep else {
            return Ok(Continue(()));
        };
        let capture = &mut self.captures[pending.capture];
        if let Some(keys) = pending.sweep.next(&self.context.handle).await? {
            capture.position.has_swept |= pending.truncate.is_none() && !keys.is_empty();
            for key in keys {
                self.encoder.tombstone(&mut capture.records, &key);
            }
            return Ok(Break(()));
        }
        match (pending.truncate, &capture.position.stage) {
            (Some(ordinal), _) => self.changes = ordinal + 1,
            (None, Stage::Sweep { .. }) => capture.position.finish_sweep(),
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
        let (after, rows_max) = match &capture.position.stage {
            Stage::First | Stage::Start | Stage::Done => (None, 1),
            Stage::Rows { after, .. } => (
                after.as_ref(),
                self.snapshots.rows_max.unwrap_or(FIRST_CHUNK_ROWS),
            ),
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
        let fitting = (CHUNK_BYTES_MAX / 2 * chunk.rows.len()).checked_div(bytes);
        self.snapshots.rows_max = fitting.map(|rows| rows.clamp(1, CHUNK_ROWS_MAX));
        self.snapshots.chunk = Some(PendingChunk {
            capture: index,
            table: layout.table.clone(),
            chunk: Some(chunk),
            changed: HashSet::new(),
            changed_bytes: 0,
        });
        Ok(())
    }

    /// Writes the pending chunk, whose marker the log has reached.
    pub(super) fn write_chunk(&mut self) {
        let Some(PendingChunk {
            capture: index,
            table,
            chunk: Some(chunk),
            changed,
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
            Stage::Rows { id, .. } => {
                if self.write_rows(index, &chunk, &changed).is_break() {
                    return;
                }
                self.captures[index].position.copied += chunk.rows.len() as u64;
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

    /// Writes the unchanged rows of a chunk. Returns `Break` and writes none if the error policy
    /// stops at one of them.
    fn write_rows(
        &mut self,
        index: usize,
        chunk: &Chunk,
        changed: &HashSet<Box<[u8]>>,
    ) -> ControlFlow<()> {
        let (first, last) = self.snapshot_labels(index, chunk);
        let capture = &mut self.captures[index];
        let Some(layout) = &capture.catalog else {
            return Break(());
        };
        let now_ms = self.context.runtime.clock.now().0;
        let mut records = Columns::default();
        let mut target = Target {
            database: &self.database,
            layout,
            records: &mut records,
            snapshot_id: capture.position.stage.id(),
            time_ms: now_ms,
            now_ms,
            snapshot: "true",
        };
        for (at, row) in chunk.rows.iter().enumerate() {
            let last = last.filter(|_| at + 1 == chunk.rows.len());
            target.snapshot = last.or(first.filter(|_| at == 0)).unwrap_or("true");
            let is_changed = |key: &[u8]| changed.contains(key);
            if let Err(bad) = self.encoder.snapshot_row(&mut target, row, is_changed) {
                self.batch.failures.push(layout.failure(&bad));
                if self.context.policy == ErrorPolicy::Fail {
                    return Break(());
                }
            }
        }
        // The chunk has none of the keys that the batch has changed, so it can come first.
        let changes = std::mem::replace(&mut capture.records, records);
        (0..changes.len()).for_each(|at| capture.records.push_from(&changes, at));
        Continue(())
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
