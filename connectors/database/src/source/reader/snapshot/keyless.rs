//! The snapshot of a table without a key: one query, whose rows are written in pieces.
//!
//! The log waits at the query's marker meanwhile. Nothing identifies a row, so the position has the
//! number of the written rows and their hash. After an interruption a new query continues behind
//! them, if it begins with the same rows. It does for a table that only gets inserts.

use super::{PROBE_PAUSE, PendingChunk, RETRY_PAUSE, Session, append};
use crate::source::doubt::UNCOPIED;
use crate::source::outline::{FNV_START, extend_hash};
use crate::source::position::{Hold, Stage};
use crate::source::{Chunk, Cursor, Database, Row, Table, Value};
use millstream_connect::OperatorError;
use millstream_types::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

/// Limits of a piece. Release 0.4 would copy a table of one such piece again from its start, so
/// they must not be lower.
const PIECE_BYTES_MAX: usize = 32 << 20;
const PIECE_ROWS_MAX: u64 = 250_000;
const PIECE_TIME_MAX: Duration = Duration::from_secs(600);
/// Maximum number of queries in a row that cannot be placed among the changes of their table.
const ATTEMPTS_MAX: u32 = 100;

/// The rows that a query has returned so far.
pub(super) struct Prefix {
    rows: u64,
    hash: u64,
}

impl Prefix {
    pub fn new(table: &Table) -> Self {
        let names = table.columns.iter().map(|column| column.name.as_bytes());
        let hash = names.fold(FNV_START, extend_hash);
        Self { rows: 0, hash }
    }

    fn add(&mut self, row: &Row) {
        self.rows += 1;
        for at in 0..row.len() {
            // UTF-8 has neither of the bytes that end a value.
            self.hash = match row.get(at) {
                Value::Text(text) => extend_hash(extend_hash(self.hash, text), &[0xff]),
                Value::Null | Value::Unchanged | Value::TooLarge(..) => {
                    extend_hash(self.hash, &[0xfe])
                }
            };
        }
    }

    fn stage(&self) -> Stage {
        let after = Some(format!("{:016x}", self.hash).into());
        Stage::Rows { after, id: None }
    }

    /// Reads the next piece. It has a `last_key` unless the query has ended.
    async fn read(
        &mut self,
        cursor: &mut dyn Cursor,
        rows_max: u64,
    ) -> Result<Chunk, OperatorError> {
        let mut piece = Chunk::default();
        let mut bytes = 0;
        while let Some(row) = cursor.next().await? {
            self.add(&row);
            bytes += row.bytes();
            piece.rows.push(row);
            if bytes >= PIECE_BYTES_MAX || piece.rows.len() as u64 >= rows_max {
                piece.last_key = Some(serde_json::Value::Null);
                break;
            }
        }
        Ok(piece)
    }
}

impl<D: Database> Session<D> {
    /// Lets a new query wait for its marker, unless too many have failed to reach theirs.
    pub(super) fn await_marker(&mut self, pending: PendingChunk) {
        let capture = &mut self.captures[pending.capture];
        capture.attempts += u32::from(capture.position.hold.is_none());
        if capture.attempts > ATTEMPTS_MAX {
            return self.give_up(pending.capture, "it changes all the time");
        }
        if capture.attempts != 1 {
            self.snapshots.retry_at = self.elapsed() + RETRY_PAUSE;
        }
        self.snapshots.chunk = Some(pending);
    }

    /// Writes the next piece of a query, or skips one that an earlier query has written.
    pub(super) async fn copy_piece(
        &mut self,
        mut pending: PendingChunk,
    ) -> Result<(), OperatorError> {
        let index = pending.capture;
        let capture = &mut self.captures[index];
        let catalog = capture.catalog.as_ref();
        let is_current = catalog.is_some_and(|it| Arc::ptr_eq(&it.table, &pending.table));
        let cursor = pending.chunk.as_mut().and_then(|it| it.cursor.as_mut());
        let (Some(cursor), Some(prefix), true) = (cursor, &mut pending.prefix, is_current) else {
            return Ok(());
        };
        capture.attempts = 0;
        let written = capture.position.copied;
        let is_written = prefix.rows < written;
        let mut rows_max = PIECE_ROWS_MAX;
        if is_written {
            rows_max = rows_max.min(written - prefix.rows);
        }
        let piece = tokio::select! {
            biased;
            piece = prefix.read(&mut **cursor, rows_max) => piece?,
            () = self.context.runtime.clock.sleep(PIECE_TIME_MAX) => {
                let message = format!("the database has stopped sending the rows of table {}", capture.name);
                return Err(OperatorError::new(ErrorKind::Timeout, message));
            }
        };
        self.snapshots.batch.bytes += piece.rows.iter().map(Row::bytes).sum::<usize>();
        let is_last = piece.last_key.is_none();
        if !is_written {
            if !self.write_piece(index, &piece, prefix).await? {
                return Ok(());
            }
        } else if is_last || prefix.rows == written && prefix.stage() != capture.position.stage {
            let reason =
                format!("its first {written} rows have changed while its copy was interrupted");
            self.give_up(index, &reason);
        }
        let capture = &mut self.captures[index];
        if capture.position.stage == Stage::Done {
            append(&mut capture.records, &pending.later);
        } else {
            self.snapshots.chunk = Some(pending);
        }
        Ok(())
    }

    /// Returns false and writes nothing if a row holds the table back.
    async fn write_piece(
        &mut self,
        index: usize,
        piece: &Chunk,
        prefix: &Prefix,
    ) -> Result<bool, OperatorError> {
        let capture = &mut self.captures[index];
        let marks = capture.marks(&self.context, &piece.rows).await?;
        let changed = std::collections::HashSet::new();
        let written = self.write_rows(index, piece, &marks, &changed).await;
        let now = self.elapsed();
        let capture = &mut self.captures[index];
        if written.is_break() {
            // The log waits while the next query skips the written rows.
            let pauses = 1 + (capture.position.copied / 50_000) as u32;
            capture.probe_at = now + PROBE_PAUSE * pauses;
            return Ok(false);
        }
        let position = &mut capture.position;
        position.hold.take_if(|hold| matches!(hold, Hold::Row(_)));
        position.copied = prefix.rows;
        position.stage = prefix.stage();
        if piece.last_key.is_none() {
            position.finish_rows();
            position.stage = Stage::Done;
        }
        Ok(true)
    }

    fn give_up(&mut self, index: usize, reason: &str) {
        let position = &mut self.captures[index].position;
        position.hold.take_if(|hold| matches!(hold, Hold::Row(_)));
        position.stage = Stage::Done;
        position.doubt(&format!("{UNCOPIED}, because it has no key and {reason}"));
    }
}
