//! Transactions in a partition: verification of their first batch, markers, and reads that skip
//! aborted transactions.

use crate::partition::Partition;
use crate::request::INTERNAL_TIMEOUT;
use crate::{
    AbortedTxn, AppendOptions, Appended, Appending, Bounds, Chunk, Error, Isolation, Origin,
    PartitionHandle, Read, ReadRequest,
};
use bytes::Bytes;
use millstream_record::{Batch, BatchBuilder, Codec, check_stored};
use millstream_storage::Error as LogError;
use millstream_txn::{
    Guard, Identity, Marker, Outcome, SnapshotEntry, VerificationRequest, Version,
};
use millstream_types::{LeaderEpoch, Offset, TimestampMs};

impl PartitionHandle {
    /// Creates the append guard for a batch that starts a transaction in this partition. Call it
    /// before the request to the transaction coordinator. Returns `None` if the transaction is
    /// already open here.
    ///
    /// # Errors
    /// `InvalidProducerEpoch`.
    pub fn verify(
        &self,
        request: &VerificationRequest,
    ) -> Result<Option<Guard>, millstream_txn::Error> {
        let now = self.0.runtime.clock.now();
        self.0.producers.lock().verify(request, now)
    }

    /// Ends the transaction of a producer in this partition. Repeating a marker is allowed.
    ///
    /// # Errors
    /// As [`PartitionHandle::append`].
    pub async fn end_transaction(
        &self,
        marker: &Marker,
        version: Version,
    ) -> Result<Appended, Error> {
        self.begin_marker(marker, version, LeaderEpoch::NONE)?
            .done()
            .await
    }

    /// Queues the marker of [`PartitionHandle::end_transaction`] for a leader in `leader_epoch`.
    ///
    /// # Errors
    /// As [`PartitionHandle::begin_append`].
    pub fn begin_marker(
        &self,
        marker: &Marker,
        version: Version,
        leader_epoch: LeaderEpoch,
    ) -> Result<Appending, Error> {
        let batch = marker_batch(marker, self.0.runtime.clock.now());
        let options = AppendOptions {
            leader_epoch,
            version,
            ..AppendOptions::new(Origin::Coordinator)
        };
        self.begin_append(vec![batch], options)
    }

    /// Producers with state in this partition, by id (DescribeProducers).
    #[must_use]
    pub fn active_producers(&self) -> Vec<SnapshotEntry> {
        self.0.producers.lock().snapshot()
    }

    /// Reads committed batches from `from` for internal readers: at least one, and otherwise at
    /// most `max_bytes`. Batches of aborted transactions are returned without their records, so
    /// that the reader can advance past them.
    ///
    /// # Errors
    /// As [`PartitionHandle::read_batches`].
    pub async fn read_committed(
        &self,
        from: Offset,
        max_bytes: usize,
    ) -> Result<(Vec<Batch>, Bounds), Error> {
        let request = ReadRequest {
            isolation: Isolation::ReadCommitted,
            ..ReadRequest::new(from, max_bytes)
        };
        let (mut batches, read) = self.read_verified(request).await?;
        remove_aborted(&mut batches, &read.aborted);
        Ok((batches, read.bounds))
    }

    /// Leaves out the batches of a read's aborted transactions, for a consumer that ignores their
    /// list. A marker stands in for the last batch, so that the consumer advances. kafkajs would
    /// stall on an empty batch.
    ///
    /// # Errors
    /// `Storage`.
    pub async fn without_aborted(&self, read: Read) -> Result<Read, Error> {
        let (mut batches, damage) = check_stored(self.bytes_of(&read).await?);
        if let Some(damage) = damage.filter(|_| batches.is_empty()) {
            return Err(self.0.failed(LogError::Corrupt {
                path: self.folder().to_owned(),
                position: 0,
                offsets: None,
                problem: damage.to_string(),
            }));
        }
        let last = batches
            .last()
            .filter(|last| is_aborted(last, &read.aborted));
        let stand_in = last.map(|last| {
            let marker = Marker {
                producer: last.producer_id(),
                epoch: last.producer_epoch(),
                coordinator_epoch: 0,
                outcome: Outcome::Abort,
            };
            let offset = Offset(last.next_offset().0 - 1);
            marker_batch_at(
                &marker,
                last.max_timestamp(),
                offset,
                last.partition_leader_epoch(),
            )
        });
        batches.retain(|batch| !is_aborted(batch, &read.aborted));
        batches.extend(stand_in);
        let parts = Vec::from_iter(batches.into_iter().map(Batch::into_bytes));
        let bytes = Bytes::from(parts.concat());
        Ok(Read {
            len: bytes.len(),
            records: vec![Chunk::Bytes(bytes)],
            aborted: Vec::new(),
            bounds: read.bounds,
        })
    }

    /// Waits until every in-sync replica has the batches of an open transaction before `sequence`.
    /// Returns false if the log lacks some, because they were lost with a leader or a disk.
    ///
    /// # Errors
    /// As [`PartitionHandle::append`].
    pub async fn settle(&self, identity: Identity, sequence: i32) -> Result<bool, Error> {
        let partition = &self.0;
        let epoch = self.bounds().leader_epoch;
        self.check_leads(epoch)?;
        let end = partition.producers.lock().end_of(identity, sequence);
        let end = end.map_err(|source| Error::Producer {
            name: partition.name.clone(),
            source,
        })?;
        let Some(end) = end else { return Ok(false) };
        let now = partition.runtime.clock.elapsed();
        let committed = self.wait_until_committed((epoch, end), now, INTERNAL_TIMEOUT);
        committed.await.map(|()| true)
    }
}

impl Partition {
    /// Keeps the aborted transactions that the cluster itself has written. Their producer ids show
    /// that from release 0.5 on; before, only the topic does.
    pub(crate) fn keep_own(&self, aborted: &mut Vec<AbortedTxn>) {
        let is_output = || {
            let readers = self.readers.as_ref().and_then(|port| port.borrow().clone());
            readers.is_some_and(|readers| readers.is_output(&self.topic))
        };
        if aborted.iter().any(|txn| !txn.producer.is_own()) && !is_output() {
            aborted.retain(|txn| txn.producer.is_own());
        }
    }
}

/// Removes the records from the batches of aborted transactions. A committed batch that compaction
/// has emptied would look the same, and hide its gap from the reader, so it loses its producer.
pub(crate) fn remove_aborted(batches: &mut [Batch], aborted: &[AbortedTxn]) {
    for batch in batches {
        if is_aborted(batch, aborted) {
            *batch = batch.without_records();
        } else if batch.is_transactional() && !batch.is_control() && batch.record_count() == 0 {
            let offsets = batch.base_offset()..batch.next_offset();
            *batch = Batch::placeholder(&offsets, batch.partition_leader_epoch());
        }
    }
}

fn is_aborted(batch: &Batch, aborted: &[AbortedTxn]) -> bool {
    let within =
        |txn: &AbortedTxn| (txn.first_offset..txn.last_offset).contains(&batch.base_offset());
    batch.is_transactional()
        && !batch.is_control()
        && aborted
            .iter()
            .any(|txn| txn.producer == batch.producer_id() && within(txn))
}

/// Creates the control batch of a transaction marker.
#[must_use]
pub fn marker_batch(marker: &Marker, now: TimestampMs) -> Batch {
    marker_batch_at(marker, now, Offset::ZERO, LeaderEpoch::NONE)
}

pub(crate) fn marker_batch_at(
    marker: &Marker,
    now: TimestampMs,
    offset: Offset,
    epoch: LeaderEpoch,
) -> Batch {
    let mut builder = BatchBuilder::new(Codec::None)
        .producer(marker.producer, marker.epoch, millstream_txn::NO_SEQUENCE)
        .transactional()
        .control();
    builder.push(now, Some(&marker.key()), Some(&marker.value()), []);
    builder
        .build(offset, epoch)
        .expect("one record of ten bytes fits in a batch")
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_types::{ProducerEpoch, ProducerId};

    #[test]
    fn only_an_aborted_batch_is_both_empty_and_transactional() {
        let producer = ProducerId(1);
        let batch = |offset| {
            let builder = BatchBuilder::new(Codec::None).producer(producer, ProducerEpoch(0), 0);
            let mut builder = builder.transactional();
            builder.push(TimestampMs(0), Some(b"k"), None, []);
            builder.build(Offset(offset), LeaderEpoch(0)).unwrap()
        };
        let mut batches = [batch(0), batch(2).without_records(), batch(3)];
        let aborted = AbortedTxn {
            producer,
            first_offset: Offset(0),
            last_offset: Offset(1),
            last_stable: Offset(2),
        };
        remove_aborted(&mut batches, &[aborted]);
        let found =
            batches.map(|it| (it.next_offset().0, it.record_count(), it.is_transactional()));
        assert_eq!(found, [(1, 0, true), (3, 0, false), (4, 1, true)]);
    }
}
