//! Transactions in a partition: verification of their first batch, markers, and reads that skip
//! aborted transactions.

use crate::{
    AbortedTxn, AppendOptions, Appended, Appending, Bounds, Error, Isolation, Origin,
    PartitionHandle, ReadRequest,
};
use millstream_record::{Batch, BatchBuilder, Codec};
use millstream_txn::{Guard, Marker, SnapshotEntry, VerificationRequest, Version};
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
