//! The task that writes the metadata log. It combines the waiting entries into one frame (group
//! commit) and acknowledges them after the sync.

use crate::Error;
use crate::error::DiskContext;
use crate::log::entry_codec::{encode_entries, encode_entry, encode_truncate};
use crate::log::frame::{HEADER_LEN, frame, header};
use crate::log::hard_state::{CleanEnd, HardState};
use crate::log::recovery::{MAGIC, Segment, segment_path};
use crate::raft_types::{Entry, LogId, TypeConfig};
use bytes::BytesMut;
use millstream_runtime::{Disk, DiskFile, OpenMode};
use openraft::storage::IOFlushed;
use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// Capacity of the command queue. The Raft library waits if it is full.
pub(crate) const QUEUE_LEN: usize = 1024;
/// Size of the entries at which a frame is closed and synced.
const GROUP_BYTES_MAX: usize = 8 << 20;

/// Commands to the writer, executed in order.
pub(crate) enum Command {
    /// Stores entries.
    Append {
        entries: Vec<Entry>,
        /// Last entry that was known to be committed before these entries came. It is always in the
        /// log already: an index that is read later can belong to an entry that has not been
        /// written, and a member that is killed then would find its log too short.
        committed: Option<LogId>,
        done: IOFlushed<TypeConfig>,
    },
    /// Truncates the log after index `kept`.
    Truncate {
        kept: Option<u64>,
        done: oneshot::Sender<io::Result<()>>,
    },
    /// Deletes the entries up to this one.
    Purge {
        upto: LogId,
        done: oneshot::Sender<io::Result<()>>,
    },
    /// Writes the clean end of the log and stops the writer.
    Close {
        done: oneshot::Sender<io::Result<()>>,
    },
}

/// Entries that wait for the next write.
struct Batch {
    entries: Vec<Entry>,
    committed: Option<LogId>,
    done: IOFlushed<TypeConfig>,
}

/// State of the writer.
pub(crate) struct Writer {
    pub disk: Arc<dyn Disk>,
    pub dir: PathBuf,
    pub hard_state: Arc<HardState>,
    pub segments: VecDeque<Segment>,
    pub active: Arc<dyn DiskFile>,
    pub segment_bytes_max: u64,
    /// Error after which nothing can be written. The effect of a failed write is unknown until the
    /// next start.
    pub failed: Option<String>,
}

/// Creates log file `number` and syncs it.
pub(crate) async fn create_segment(
    disk: &dyn Disk,
    dir: &std::path::Path,
    number: u64,
) -> Result<Arc<dyn DiskFile>, Error> {
    let path = segment_path(dir, number);
    let file = disk
        .open(&path, OpenMode::CreateNew)
        .await
        .disk_context("create", &path)?;
    file.append(&[header(MAGIC, number)])
        .await
        .disk_context("write", &path)?;
    file.sync().await.disk_context("sync", &path)?;
    disk.sync_dir(dir).await.disk_context("sync", dir)?;
    Ok(file)
}

impl Writer {
    /// Runs until a close command arrives or all senders are dropped.
    pub(crate) async fn run(mut self, mut commands: mpsc::Receiver<Command>) {
        let mut batch = Vec::new();
        while commands.recv_many(&mut batch, QUEUE_LEN).await > 0 {
            let mut waiting = Vec::new();
            for command in batch.drain(..) {
                if let Command::Append {
                    entries,
                    committed,
                    done,
                } = command
                {
                    waiting.push(Batch {
                        entries,
                        committed,
                        done,
                    });
                    continue;
                }
                self.append(std::mem::take(&mut waiting)).await;
                if self.handle(command).await {
                    return;
                }
            }
            self.append(waiting).await;
        }
    }

    /// Handles all commands except appends. Returns whether the command was a close.
    async fn handle(&mut self, command: Command) -> bool {
        let (result, done, end) = match command {
            Command::Append { .. } => return false,
            Command::Truncate { kept, done } => (self.truncate(kept).await, done, false),
            Command::Purge { upto, done } => (self.purge(upto).await, done, false),
            Command::Close { done } => (self.close().await, done, true),
        };
        // The receiver is gone if the Raft library was shut down meanwhile.
        let _ = done.send(result);
        end
    }

    async fn append(&mut self, waiting: Vec<Batch>) {
        let Some(committed) = waiting.first().map(|batch| batch.committed) else {
            return;
        };
        let stored = self
            .store(committed, waiting.iter().flat_map(|batch| &batch.entries))
            .await;
        for Batch { done, .. } in waiting {
            done.io_completed(
                stored
                    .as_ref()
                    .copied()
                    .map_err(|error| io::Error::new(error.kind(), error.to_string())),
            );
        }
    }

    async fn store(
        &mut self,
        committed: Option<LogId>,
        entries: impl Iterator<Item = &Entry>,
    ) -> io::Result<()> {
        let mut group = Vec::new();
        let mut bytes = 0;
        let mut last = None;
        for entry in entries {
            let encoded = encode_entry(entry)?;
            bytes += encoded.len();
            last = last.max(Some(entry.log_id.index));
            group.push(encoded);
            if bytes >= GROUP_BYTES_MAX {
                self.store_group(committed, &std::mem::take(&mut group), last)
                    .await?;
                bytes = 0;
            }
        }
        if group.is_empty() {
            Ok(())
        } else {
            self.store_group(committed, &group, last).await
        }
    }

    async fn store_group(
        &mut self,
        committed: Option<LogId>,
        group: &[BytesMut],
        last: Option<u64>,
    ) -> io::Result<()> {
        let body = encode_entries(committed, group)?;
        self.write(&body).await?;
        if let Some(segment) = self.segments.back_mut() {
            segment.last_index = segment.last_index.max(last);
        }
        Ok(())
    }

    async fn truncate(&mut self, kept: Option<u64>) -> io::Result<()> {
        self.write(&encode_truncate(kept)).await
    }

    /// Writes one frame and syncs it. The next frame is written only after the sync, so at most one
    /// frame can be torn.
    async fn write(&mut self, body: &[u8]) -> io::Result<()> {
        if let Some(reason) = &self.failed {
            return Err(io::Error::other(format!(
                "the metadata log failed before: {reason}"
            )));
        }
        let written = self.try_write(body).await;
        if let Err(error) = &written {
            self.failed = Some(error.to_string());
        }
        written
    }

    async fn try_write(&mut self, body: &[u8]) -> io::Result<()> {
        let frame = frame(body)?;
        let len = self.active.len();
        if len > HEADER_LEN as u64 && len + frame.len() as u64 > self.segment_bytes_max {
            let number = self.segments.back().map_or(0, |segment| segment.number) + 1;
            self.active = create_segment(&*self.disk, &self.dir, number)
                .await
                .map_err(io::Error::other)?;
            self.segments.push_back(Segment {
                number,
                last_index: None,
            });
        }
        self.active.append(&[frame]).await?;
        self.active.sync().await?;
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.hard_state
            .update(|stored| stored.purged = stored.purged.max(Some(upto)))
            .await?;
        // Deletes files only from the front, because a later file may truncate entries of an
        // earlier one.
        while self.segments.len() > 1
            && self.segments[0]
                .last_index
                .is_none_or(|last| last <= upto.index)
        {
            self.disk
                .remove_file(&segment_path(&self.dir, self.segments[0].number))
                .await?;
            self.segments.pop_front();
        }
        self.disk.sync_dir(&self.dir).await
    }

    async fn close(&mut self) -> io::Result<()> {
        if self.failed.is_some() {
            return Ok(());
        }
        let file = self.segments.back().map_or(0, |segment| segment.number);
        let len = self.active.len();
        self.hard_state
            .update(|stored| stored.clean_end = Some(CleanEnd { file, len }))
            .await
    }
}
