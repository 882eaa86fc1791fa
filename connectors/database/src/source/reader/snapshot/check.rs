//! The reader's part of `verify`: a snapshot that returns its chunks instead of writing them.
//!
//! A chunk is returned when the log has reached its marker and the batches are committed. The topic
//! then has every change that the chunk includes. The position and the phase do not change.

use super::{PendingChunk, Session, Snapshots};
use crate::source::capture::Capture;
use crate::source::position::{Hold, Stage};
use crate::source::verify::{CheckedChunk, ChunkOrder, Listed, Reply, Request};
use crate::source::{Chunk, ChunkRequest, Database, Row, TableName};
use millstream_connect::OperatorError;
use millstream_task::{Check, MISSED_HEADER};
use millstream_types::ErrorKind;
use std::collections::HashSet;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Time after a request in which the reader expects the next one.
const ACTIVE_TIME: Duration = Duration::from_secs(1);
/// Longest time for which the log waits for the keys of a [`Request::Delete`].
const DELETE_WAIT_MAX: Duration = Duration::from_secs(5);

/// The requests of a check to one session.
pub(in crate::source::reader) struct Requests {
    pub sender: Arc<mpsc::Sender<Request>>,
    receiver: mpsc::Receiver<Request>,
    /// Time until which further requests are likely.
    pub active_until: Duration,
    /// The request for the pending chunk, and the time that the database took for it.
    pending: Option<(ChunkOrder, Reply<CheckedChunk>, Duration)>,
    /// A chunk that waits for the commit of the batch with its marker.
    marked: Option<(CheckedChunk, Reply<CheckedChunk>)>,
}

impl Default for Requests {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(1);
        Self {
            sender: Arc::new(sender),
            receiver,
            active_until: Duration::ZERO,
            pending: None,
            marked: None,
        }
    }
}

impl Snapshots {
    /// Makes a check read its chunk again, which may include a change that gets no record.
    pub fn discard_checked(&mut self, capture: usize) {
        if self.requests.pending.is_some() {
            self.discard_chunk(capture);
        }
    }
}

impl<D: Database> Session<D> {
    /// Returns whether a request waits that can be served now.
    pub(in crate::source::reader) fn has_request(&self) -> bool {
        let snapshots = &self.snapshots;
        self.changes == 0 && snapshots.chunk.is_none() && !snapshots.requests.receiver.is_empty()
    }

    /// Serves a request while the batch is empty. Returns `Break` if that has added records.
    pub(in crate::source::reader) async fn serve_check(
        &mut self,
    ) -> Result<ControlFlow<()>, OperatorError> {
        let marked = &mut self.snapshots.requests.marked;
        if let Some((chunk, reply)) = marked.take_if(|_| self.changes == 0) {
            self.context.handle.commit().await?;
            drop(reply.send(Ok(chunk)));
        }
        if !self.has_request() {
            return Ok(Continue(()));
        }
        self.snapshots.requests.active_until = self.elapsed() + ACTIVE_TIME;
        match self.snapshots.requests.receiver.try_recv() {
            Ok(Request::Tables(reply)) => {
                self.check_catalog().await?;
                drop(reply.send(Ok(self.listed())));
            }
            Ok(Request::Chunk(order, reply)) => self.read_checked(order, reply).await?,
            Ok(Request::Delete(table, reply)) => {
                self.delete_extra(&table, reply).await?;
                return Ok(Break(()));
            }
            Err(_) => {}
        }
        Ok(Continue(()))
    }

    /// Ends the pending chunk if it belongs to a check, and writes its rows that need a repair.
    pub(super) async fn mark_checked(&mut self) {
        let Some((order, reply, busy)) = self.snapshots.requests.pending.take() else {
            return;
        };
        let pending = self.snapshots.chunk.take();
        let found = pending.and_then(|pending| {
            let layout = self.captures[pending.capture].catalog.as_ref()?;
            let chunk = pending.chunk?;
            let mut key = Vec::new();
            let is_ordered = |row: &&Row| {
                !order.repairs.is_empty()
                    && layout.key(row, &mut key).is_ok()
                    && order.repairs.contains(&key)
            };
            let repairs = Chunk {
                rows: chunk.rows.iter().filter(is_ordered).cloned().collect(),
                // Debezium's label of a snapshot's last row does not apply.
                last_key: Some(serde_json::Value::Null),
                cursor: None,
            };
            let is_current = Arc::ptr_eq(&layout.table, &pending.table);
            let table = pending.table;
            let checked = CheckedChunk { table, chunk, busy };
            is_current.then_some((pending.capture, checked, repairs, pending.changed))
        });
        let Some((index, checked, repairs, changed)) = found else {
            return drop(reply.send(Err(later("it changes faster than it can be read"))));
        };
        let marks = vec![Some(MISSED_HEADER); repairs.rows.len()];
        // If a row holds the table back, the next request fails with that reason.
        let _ = self.write_rows(index, &repairs, &marks, &changed).await;
        self.snapshots.requests.marked = Some((checked, reply));
    }

    fn listed(&self) -> Vec<Listed> {
        let captured = self.captures.iter().map(|capture| Listed {
            name: capture.name.clone(),
            topic: capture.topic.clone(),
            obstacle: obstacle(capture),
        });
        let refused = self.refusals.iter().map(|refused| Listed {
            name: refused.name.clone(),
            topic: self.opening(&refused.name, None).topic,
            obstacle: Some(format!("it is not captured: {}", refused.reason)),
        });
        captured.chain(refused).collect()
    }

    /// Returns the index of a capture that can be compared with its topic now.
    fn checkable(&self, table: &TableName) -> Result<usize, OperatorError> {
        let invalid = |reason: String| OperatorError::new(ErrorKind::Invalid, reason);
        let index = self.by_name.get(table).copied();
        let index = index.ok_or_else(|| invalid("it is no longer captured".to_owned()))?;
        let capture = &self.captures[index];
        match obstacle(capture) {
            Some(reason) => Err(invalid(reason)),
            None if capture.position.stage == Stage::Done => Ok(index),
            None => Err(later("its snapshot is still running")),
        }
    }

    async fn read_checked(
        &mut self,
        order: ChunkOrder,
        reply: Reply<CheckedChunk>,
    ) -> Result<(), OperatorError> {
        let found = self.checkable(&order.table).and_then(|index| {
            let table = self.captures[index].catalog.as_ref().map(|it| &it.table);
            let table = table.filter(|table| {
                let first = order.first.as_ref().unwrap_or(table);
                first.columns == table.columns && first.key == table.key
            });
            let message = format!("the columns of table {} have changed", order.table);
            let table = table.ok_or(OperatorError::new(ErrorKind::Unavailable, message))?;
            Ok((index, table.clone()))
        });
        let (index, table) = match found {
            Ok(found) => found,
            Err(error) => {
                drop(reply.send(Err(error)));
                return Ok(());
            }
        };
        let began = self.elapsed();
        let read = self.database.read_chunk(ChunkRequest {
            table: &table,
            after: order.after.as_ref(),
            rows_max: order.rows_max,
            bytes_max: Check::CHUNK_BYTES,
        });
        match read.await {
            Ok(Some(chunk)) => {
                self.snapshots.requests.pending = Some((order, reply, self.elapsed() - began));
                self.snapshots.chunk = Some(PendingChunk::new(index, table, chunk, Vec::new()));
            }
            Ok(None) => {
                let reason = "a lock or an open transaction keeps it from being read";
                drop(reply.send(Err(later(reason))));
            }
            // The session is unusable after an error, but a check must not stop the source.
            Err(error) => {
                self.snapshots.requests.receiver.close();
                drop(reply.send(Err(error.clone())));
                return Err(OperatorError::new(ErrorKind::Unavailable, error.message));
            }
        }
        Ok(())
    }

    async fn delete_extra(
        &mut self,
        table: &TableName,
        reply: Reply<oneshot::Sender<HashSet<Vec<u8>>>>,
    ) -> Result<(), OperatorError> {
        self.context.handle.commit().await?;
        let index = self.checkable(table);
        let (sender, receiver) = oneshot::channel();
        drop(reply.send(index.clone().map(|_| sender)));
        let keys = tokio::select! {
            biased;
            keys = receiver => keys.unwrap_or_default(),
            () = self.context.runtime.clock.sleep(DELETE_WAIT_MAX) => HashSet::new(),
        };
        if let Ok(index) = index {
            self.advance_time();
            for key in keys {
                let records = &mut self.captures[index].records;
                self.encoder.tombstone(records, &key, self.time);
            }
        }
        Ok(())
    }
}

/// Returns the reason why a table cannot be compared with its topic. It quotes no row.
fn obstacle(capture: &Capture) -> Option<String> {
    let position = &capture.position;
    Some(match &position.hold {
        Some(Hold::Missing) => {
            "it no longer exists, or the user has lost the privilege SELECT on it".to_owned()
        }
        Some(Hold::Definition(reason)) => format!("it is held back: {reason}"),
        Some(Hold::Row(_)) => {
            "it is held back by a row, which `millstream connector describe` names".to_owned()
        }
        None if position.is_keyless => "it has no key".to_owned(),
        None if position.is_partial => "it was captured with snapshot=false".to_owned(),
        None => return None,
    })
}

fn later(reason: &str) -> OperatorError {
    OperatorError::new(ErrorKind::Throttled, reason)
}
