//! Verified reads for internal readers: returns batches in memory after a check of each one.
//! Coordinators, tasks and queries rely on this module. For fetches of Kafka clients, the log
//! itself checks only the records that an earlier process wrote.

use crate::handle::PartitionHandle;
use crate::partition::Partition;
use crate::{Bounds, Chunk, ColdError, Error, Read, ReadRequest};
use bytes::Bytes;
use millstream_record::{Batch, check_stored};
use millstream_storage::Error as LogError;
use millstream_types::{ErrorKind, Offset};
use std::sync::atomic::Ordering;

impl PartitionHandle {
    /// Reads whole batches and verifies their CRC, header and order. A read ends before a damaged
    /// batch, and the next read, which starts with that batch, fails. An offset below the log start
    /// offset is raised to it, because retention and DeleteRecords can move it at any time.
    ///
    /// # Errors
    /// As [`PartitionHandle::read`]. [`Error::damaged_offsets`] returns the range that a reader
    /// must skip to get past the damage.
    pub async fn read_batches(&self, request: ReadRequest) -> Result<(Vec<Batch>, Bounds), Error> {
        let (batches, read) = self.read_verified(request).await?;
        Ok((batches, read.bounds))
    }

    pub(crate) async fn read_verified(
        &self,
        mut request: ReadRequest,
    ) -> Result<(Vec<Batch>, Read), Error> {
        let partition = &*self.0;
        let mut is_searched = false;
        loop {
            request.from = request.from.max(partition.bounds().log_start);
            let read = match self.read(request).await {
                Err(_) if request.from < partition.bounds().log_start => continue,
                read => read?,
            };
            let (batches, problem) = check_stored(self.bytes_of(&read).await?);
            let Some(problem) = problem.filter(|_| batches.is_empty()) else {
                return Ok((batches, read));
            };
            if read
                .records
                .iter()
                .any(|chunk| matches!(chunk, Chunk::Bytes(_)))
            {
                let message = format!(
                    "the batch at offset {} in the object store is damaged: {problem}",
                    request.from
                );
                let source = ColdError {
                    kind: ErrorKind::Corrupt,
                    message,
                };
                return Err(Error::Cold {
                    name: partition.name.clone(),
                    source,
                });
            }
            if is_searched {
                let path = self.folder().to_owned();
                let offsets = Some(request.from..request.from + 1);
                let problem = problem.to_string();
                return Err(partition.failed(LogError::Corrupt {
                    path,
                    position: 0,
                    offsets,
                    problem,
                }));
            }
            // From now on the log rejects reads of the damaged batch, or the object store serves an
            // intact copy.
            partition
                .find_damage(request.from, request.max_bytes)
                .await
                .map_err(|error| partition.failed(error))?;
            is_searched = true;
        }
    }

    pub(crate) async fn bytes_of(&self, read: &Read) -> Result<Bytes, Error> {
        let mut parts = Vec::with_capacity(read.records.len());
        for chunk in &read.records {
            let io = |source| LogError::Io {
                action: "read",
                path: self.folder().to_owned(),
                source,
            };
            parts.push(
                chunk
                    .read()
                    .await
                    .map_err(|source| self.0.failed(io(source)))?,
            );
        }
        Ok(match parts.as_mut_slice() {
            [only] => std::mem::take(only),
            several => several.concat().into(),
        })
    }
}

impl Partition {
    /// Returns whether the log has found damage since the last call.
    pub(crate) fn count_damage(&self) -> bool {
        let known = i64::try_from(self.log.damage_count()).unwrap_or(i64::MAX);
        known > self.counted_damage.swap(known, Ordering::Relaxed)
    }

    /// Checks the batches starting at offset `from` after a reader found a damaged one. New damage
    /// is logged and counted.
    pub(crate) async fn find_damage(&self, from: Offset, max_bytes: usize) -> Result<(), LogError> {
        let found = self.log.check_near(from, max_bytes).await?;
        self.count_damage();
        for damage in found {
            tracing::error!(partition = %self.name, error = %damage.error(), "a reader found damaged records; they are not served from this disk");
        }
        Ok(())
    }
}
