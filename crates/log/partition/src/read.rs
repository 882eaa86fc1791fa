//! Reads and offset lookups, on local disk and in the cold store.

use crate::handle::PartitionHandle;
use crate::partition::Partition;
use crate::{
    Bounds, Chunk, ColdError, ColdReader, Error, Isolation, OffsetAt, Read, ReadRequest, TimeQuery,
};
use millstream_record::{Batch, split};
use millstream_storage::{AbortedTxn, Slice};
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TimestampMs};
use std::ops::Range;
use std::sync::atomic::Ordering;

/// Limit of the verified part of a sampled read.
const SAMPLE_BYTES_MAX: usize = 1 << 20;

impl PartitionHandle {
    /// Reads whole batches, as a range of a segment file or as bytes from the cold store.
    ///
    /// # Errors
    /// `Replica` for epochs, leadership and an offset out of range; `Storage`; `Cold`; `Closed`.
    pub async fn read(&self, request: ReadRequest) -> Result<Read, Error> {
        self.check_leads(request.leader_epoch)?;
        self.read_in_any_role(request).await
    }

    pub(crate) async fn read_in_any_role(&self, request: ReadRequest) -> Result<Read, Error> {
        let mut read = self.read_with_aborted(request).await?;
        if request.isolation == Isolation::ReadUncommitted {
            self.0.keep_own(&mut read.aborted);
        }
        Ok(read)
    }

    async fn read_with_aborted(&self, request: ReadRequest) -> Result<Read, Error> {
        let partition = &*self.0;
        partition
            .replica
            .lock()
            .check_readable(request.from)
            .map_err(|error| partition.refused(error))?;
        partition.meter.fetch_requests.inc();
        let bounds = partition.bounds();
        let below = bounds.end(request.isolation);
        if request.from >= below {
            return Ok(empty_read(bounds));
        }
        match partition.read_local(request, below).await {
            Ok(read) => Ok(from_slice(read, bounds)),
            Err(millstream_storage::Error::NotLocal { local_start, .. }) => {
                let bounds = Bounds {
                    local_start,
                    ..bounds
                };
                match Box::pin(read_cold(partition, request, bounds)).await? {
                    Some(read) => Ok(read),
                    None if local_start >= below && request.isolation != Isolation::LogEnd => {
                        Ok(placeholder_read(&(request.from..below), bounds))
                    }
                    None => {
                        let local = Box::pin(partition.read_local(
                            ReadRequest {
                                from: local_start,
                                ..request
                            },
                            below,
                        ));
                        local
                            .await
                            .map(|read| from_slice(read, bounds))
                            .map_err(|error| partition.failed(error))
                    }
                }
            }
            // Retention or DeleteRecords may have moved the log start offset after the check,
            // without an update of the replica yet.
            Err(millstream_storage::Error::OutOfRange { offset, start, end }) => {
                partition.update_log_start();
                Err(
                    partition.refused(millstream_replica::Error::OffsetOutOfRange {
                        offset,
                        start,
                        end,
                    }),
                )
            }
            Err(error) => {
                let is_damaged = error.kind() == ErrorKind::Corrupt;
                let error = partition.failed(error);
                if is_damaged && partition.count_damage() {
                    tracing::error!(partition = %partition.name, %error, "a reader found damaged records; they are not served from this disk");
                }
                // The object store may have an intact copy of a damaged batch.
                let is_tiered = request.from.0 < partition.tiered_to.load(Ordering::Acquire);
                if is_damaged && partition.cold.is_some() && is_tiered {
                    return Box::pin(read_cold(partition, request, bounds))
                        .await
                        .ok()
                        .flatten()
                        .ok_or(error);
                }
                Err(error)
            }
        }
    }

    /// Looks up an offset. `epoch` is the epoch that the caller considers current; `NONE` skips the
    /// check. Returns `None` if no record matches.
    ///
    /// # Errors
    /// `Replica` for epochs and leadership; `Storage`; `Cold`.
    pub async fn offset_for_time(
        &self,
        query: TimeQuery,
        epoch: LeaderEpoch,
    ) -> Result<Option<OffsetAt>, Error> {
        self.check_leads(epoch)?;
        self.offset_on_replica(query).await
    }

    /// Like [`PartitionHandle::offset_for_time`], also on a follower.
    ///
    /// # Errors
    /// `Storage`; `Cold`.
    pub async fn offset_on_replica(&self, query: TimeQuery) -> Result<Option<OffsetAt>, Error> {
        let partition = &*self.0;
        let bounds = partition.bounds();
        let at = |offset: Offset| OffsetAt {
            offset,
            timestamp: TimestampMs::NONE,
            leader_epoch: self.epoch_at(offset),
        };
        Ok(match query {
            TimeQuery::Earliest => Some(at(bounds.log_start)),
            TimeQuery::EarliestLocal => Some(at(bounds.local_start)),
            TimeQuery::Latest(isolation) => {
                let offset = bounds.end(isolation);
                Some(OffsetAt {
                    offset,
                    timestamp: TimestampMs::NONE,
                    leader_epoch: bounds.leader_epoch,
                })
            }
            TimeQuery::LatestTiered => {
                let tiered_to = Offset(partition.tiered_to.load(Ordering::Acquire));
                (tiered_to > Offset::ZERO).then(|| at(Offset(tiered_to.0 - 1)))
            }
            TimeQuery::MaxTimestamp => {
                let found = partition
                    .log
                    .offset_of_max_timestamp()
                    .await
                    .map_err(|error| partition.failed(error))?;
                let local = found.map(|(offset, timestamp)| OffsetAt {
                    timestamp,
                    ..at(offset)
                });
                // Of equal timestamps, the last of these wins, which is the earlier record.
                let cold = self.first_cold(None, partition.bounds()).await?;
                local
                    .into_iter()
                    .chain(cold)
                    .max_by_key(|one| one.timestamp)
            }
            TimeQuery::At(time) => self.first_at(time, bounds).await?,
        })
    }

    /// See [`ColdReader::offset_for_time`]. It leaves records that are also local to the local log.
    async fn first_cold(
        &self,
        time: Option<TimestampMs>,
        bounds: Bounds,
    ) -> Result<Option<OffsetAt>, Error> {
        let partition = &*self.0;
        let offsets = bounds.log_start..bounds.local_start;
        let Some(cold) = partition.cold.as_ref().filter(|_| !offsets.is_empty()) else {
            return Ok(None);
        };
        let failed = |error| failed_cold(partition, error);
        let covered = cold.check_coverage(partition.id, offsets.clone(), offsets.end);
        covered.await.map_err(failed)?;
        let found = cold.offset_for_time(partition.id, offsets.start, time);
        let found = found.await.map_err(failed)?;
        Ok(found.filter(|found| offsets.contains(&found.offset)))
    }

    async fn first_at(&self, time: TimestampMs, bounds: Bounds) -> Result<Option<OffsetAt>, Error> {
        let partition = &*self.0;
        if let Some(found) = self.first_cold(Some(time), bounds).await? {
            return Ok(Some(found));
        }
        let found = partition
            .log
            .offset_for_time(time)
            .await
            .map_err(|error| partition.failed(error))?;
        let found = found.filter(|(offset, _)| *offset < bounds.high_watermark);
        Ok(found.map(|(offset, timestamp)| OffsetAt {
            offset,
            timestamp,
            leader_epoch: self.epoch_at(offset),
        }))
    }

    fn epoch_at(&self, offset: Offset) -> LeaderEpoch {
        let epochs = self.0.log.epochs();
        epochs
            .at(offset)
            .or_else(|| epochs.iter().next().map(|(epoch, _)| epoch))
            .unwrap_or(LeaderEpoch::NONE)
    }
}

fn from_slice((slice, aborted): (Slice, Vec<AbortedTxn>), bounds: Bounds) -> Read {
    let len = slice.len();
    let records = slice
        .records
        .filter(|range| range.len > 0)
        .map(Chunk::File)
        .into_iter()
        .collect();
    Read {
        records,
        len,
        bounds,
        aborted,
    }
}

pub(crate) const fn empty_read(bounds: Bounds) -> Read {
    Read {
        records: Vec::new(),
        len: 0,
        bounds,
        aborted: Vec::new(),
    }
}

/// Moves a consumer past the last offsets of a log, whose loss was accepted. Without a batch, it
/// would not reach the end before the next record.
fn placeholder_read(offsets: &Range<Offset>, bounds: Bounds) -> Read {
    let batch = Batch::placeholder(offsets, LeaderEpoch::NONE);
    Read {
        len: batch.size(),
        records: vec![Chunk::Bytes(batch.into_bytes())],
        ..empty_read(bounds)
    }
}

/// Reads from the object store. Returns `None` if the offsets from there to the local log have no
/// records.
async fn read_cold(
    partition: &Partition,
    request: ReadRequest,
    bounds: Bounds,
) -> Result<Option<Read>, Error> {
    let ReadRequest {
        from,
        max_bytes,
        at_least_one,
        ..
    } = request;
    let Some(cold) = &partition.cold else {
        let start = bounds.local_start;
        let end = bounds.log_end;
        return Err(
            partition.refused(millstream_replica::Error::OffsetOutOfRange {
                offset: from,
                start,
                end,
            }),
        );
    };
    if max_bytes == 0 && !at_least_one {
        return Ok(Some(empty_read(bounds)));
    }
    let failed = |error| failed_cold(partition, error);
    cold.check_coverage(
        partition.id,
        from..bounds.local_start.max(from + 1),
        from + 1,
    )
    .await
    .map_err(failed)?;
    let bytes = cold
        .read(partition.id, from, max_bytes)
        .await
        .map_err(failed)?
        .unwrap_or_default();
    let batches = split(bytes.clone()).map_err(|error| failed(damaged(&error)))?;
    let first = batches
        .first()
        .map_or(bounds.local_start, Batch::base_offset);
    partition
        .log
        .check_not_missing(from..first)
        .map_err(|error| partition.failed(error))?;
    let Some(next) = batches.last().map(Batch::next_offset) else {
        return Ok(None);
    };
    let mut aborted = Vec::new();
    if request.isolation != Isolation::LogEnd && batches.iter().any(Batch::is_transactional) {
        aborted = aborted_in(partition, cold.as_ref(), from..next).await?;
    }
    Ok(Some(Read {
        len: bytes.len(),
        records: vec![Chunk::Bytes(bytes)],
        aborted,
        ..empty_read(bounds)
    }))
}

/// Returns the aborted transactions with cold records in `offsets`. A marker can leave the disk at
/// any time, so the local log answers first, and then a manifest that reaches the local start.
/// Otherwise both could miss it, and a consumer would get aborted records.
async fn aborted_in(
    partition: &Partition,
    cold: &dyn ColdReader,
    offsets: Range<Offset>,
) -> Result<Vec<AbortedTxn>, Error> {
    let failed = |error| failed_cold(partition, error);
    let local = partition.log.aborted(offsets.start, offsets.end).await;
    let mut aborted = local.map_err(|error| partition.failed(error))?;
    let local_start = partition.log.local_start();
    if offsets.end < local_start {
        let covered = cold.check_coverage(partition.id, offsets.end..local_start, local_start);
        covered.await.map_err(failed)?;
    }
    aborted.extend(cold.aborted(partition.id, offsets).await.map_err(failed)?);
    // Transactions whose markers are lost all end at the first lost offset.
    aborted.sort_by_key(|txn| (txn.last_offset, txn.producer));
    aborted.dedup_by_key(|txn| (txn.last_offset, txn.producer));
    Ok(aborted)
}

fn damaged(error: &millstream_record::Error) -> ColdError {
    ColdError {
        kind: ErrorKind::Corrupt,
        message: format!("the copy in the object store is damaged: {error}"),
    }
}

impl Partition {
    async fn read_local(
        &self,
        request: ReadRequest,
        below: Offset,
    ) -> Result<(Slice, Vec<AbortedTxn>), millstream_storage::Error> {
        let ReadRequest {
            from,
            max_bytes,
            at_least_one,
            isolation,
            ..
        } = request;
        if isolation != Isolation::LogEnd && from.0 < self.sample_below.load(Ordering::Relaxed) {
            self.sample_below.store(0, Ordering::Relaxed);
            Box::pin(self.find_damage(from, max_bytes.min(SAMPLE_BYTES_MAX))).await?;
        }
        let read = || async {
            match isolation {
                Isolation::ReadCommitted | Isolation::ReadUncommitted => {
                    self.log
                        .read_committed(from, below, max_bytes, at_least_one)
                        .await
                }
                Isolation::LogEnd => self
                    .log
                    .read(from, below, max_bytes, at_least_one)
                    .await
                    .map(|slice| (slice, Vec::new())),
            }
        };
        match read().await {
            // A batch header is damaged, here or in a later batch. After the log has located the
            // damage, the batches around it are readable.
            Err(millstream_storage::Error::Corrupt { offsets: None, .. }) => {
                // Boxed to keep the future of every fetch small.
                Box::pin(async {
                    self.find_damage(from, max_bytes).await?;
                    read().await
                })
                .await
            }
            read => read,
        }
    }
}

fn failed_cold(partition: &Partition, source: ColdError) -> Error {
    Error::Cold {
        name: partition.name.clone(),
        source,
    }
}
