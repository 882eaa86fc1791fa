//! State of a partition's idempotent producers: loads it from snapshots and the log, and writes
//! snapshots.

use crate::partition::Partition;
use crate::producer_checkpoint;
use bytes::Bytes;
use millstream_record::{Batch, Limits, split};
use millstream_storage::{
    AbortedTxn, EncodedProducerState, Error, Log, ProducerSnapshotEntry, decode_producer_snapshot,
    encode_producer_snapshot,
};
use millstream_txn::{Completed, Marker, Outcome, Producers, Sequenced, SnapshotEntry};
use millstream_types::{Offset, ProducerId, TimestampMs};
use std::sync::atomic::Ordering;

/// Bytes per read while the end of the log is replayed.
const SCAN_BYTES: usize = 4 << 20;

/// Producer fields of a batch header. Returns `None` for markers and for batches without an
/// idempotent producer.
pub(crate) fn sequenced(batch: &Batch) -> Option<Sequenced> {
    if batch.producer_id() == ProducerId::NONE || batch.is_control() {
        return None;
    }
    Some(Sequenced {
        producer: batch.producer_id(),
        epoch: batch.producer_epoch(),
        first_sequence: batch.base_sequence(),
        records: batch.last_offset_delta().saturating_add(1),
        is_transactional: batch.is_transactional(),
    })
}

/// Transaction marker in a control batch. Returns `None` for other control records and for a marker
/// that compaction has emptied.
pub(crate) fn marker(batch: &Batch) -> Option<Marker> {
    if !batch.is_control() || batch.producer_id() == ProducerId::NONE {
        return None;
    }
    let producer = batch.producer_id();
    let epoch = batch.producer_epoch();
    let mut marker = None;
    let read = batch.for_each_record(&Limits::default(), |record| {
        let key = record.key.unwrap_or_default();
        let value = record.value.unwrap_or_default();
        marker = Marker::read(producer, epoch, key, value);
    });
    read.ok().and(marker)
}

/// Entry for the log's index of aborted transactions.
pub(crate) fn aborted(completed: &Completed) -> Option<AbortedTxn> {
    let Completed {
        producer,
        first_offset,
        last_offset,
        last_stable,
        outcome,
    } = *completed;
    (outcome == Outcome::Abort).then_some(AbortedTxn {
        producer,
        first_offset,
        last_offset,
        last_stable,
    })
}

/// Loads the producer state at the log end: the newest checkpoint or snapshot, and the batches
/// after it. Deleted batches that are still on disk count, because a producer may retry its last
/// one. Rebuilds the index of aborted transactions on the way. Also returns the offset of the
/// checkpoint.
pub(crate) async fn load(log: &Log) -> Result<(Producers, Offset), Error> {
    let end = log.log_end();
    let first = first_on_disk(log);
    let (mut producers, mut producer_checkpoint_offset) = load_newest(log, end).await?;
    let mut from = producer_checkpoint_offset.max(first);
    if !log.forget_aborted_from(from).await? {
        tracing::warn!(folder = %log.folder().display(), "an index of aborted transactions is damaged; the whole log is read again for it");
        log.remove_producer_state().await?;
        log.remove_producer_snapshots(|_| true).await?;
        // The damaged index may have lost any marker. Markers in deleted segments cannot be read
        // again.
        (producers, from, producer_checkpoint_offset) = (Producers::new(), first, Offset::NONE);
        log.forget_aborted_from(first).await?;
    }
    let mut found = Vec::new();
    while from < end {
        let slice = log.read_with_deleted(from, end, SCAN_BYTES).await?;
        let Some(range) = &slice.records else { break };
        let io = |source| Error::Io {
            action: "read",
            path: log.folder().to_owned(),
            source,
        };
        found.extend(apply(&mut producers, range.read().await.map_err(io)?, from));
        from = slice.next_offset;
    }
    if !found.is_empty() {
        log.add_aborted(&found).await?;
    }
    Ok((producers, producer_checkpoint_offset))
}

/// First offset on disk, including records below the log start offset.
fn first_on_disk(log: &Log) -> Offset {
    log.segment_bases(Offset::ZERO)
        .first()
        .copied()
        .unwrap_or_else(|| log.local_start())
}

/// Loads the producer state of the last checkpoint, or Kafka's newest snapshot if the checkpoint is
/// missing or too old. The snapshot may be newer, but has only the last batch of each producer: the
/// retry of an earlier batch would look like a gap.
async fn load_newest(log: &Log, end: Offset) -> Result<(Producers, Offset), Error> {
    let kept = log.take_producer_state().and_then(|(at, content)| {
        Some((
            Producers::recall(&producer_checkpoint::decode(content)?),
            at,
        ))
    });
    let Some((producers, at)) = kept else {
        return newest_snapshot(log, end).await;
    };
    // The records between the checkpoint and the first offset on disk are gone.
    let is_cut_off = at < first_on_disk(log);
    if is_cut_off
        && log
            .producer_snapshot(end)
            .await?
            .is_some_and(|(snapshot, _)| snapshot > at)
    {
        return newest_snapshot(log, end).await;
    }
    Ok((producers, at))
}

async fn newest_snapshot(log: &Log, end: Offset) -> Result<(Producers, Offset), Error> {
    while let Some((at, content)) = log.producer_snapshot(end).await? {
        match decode_producer_snapshot(&content, log.folder()) {
            Ok(entries) => {
                return Ok((
                    Producers::restore(&entries.iter().map(entry).collect::<Vec<_>>()),
                    at,
                ));
            }
            Err(error) => {
                tracing::warn!(folder = %log.folder().display(), %at, %error, "a producer snapshot is unusable; an older one and the log are read instead");
                log.remove_producer_snapshots(|offset| offset == at).await?;
            }
        }
    }
    Ok((Producers::new(), Offset::ZERO))
}

fn apply(producers: &mut Producers, records: Bytes, from: Offset) -> Vec<AbortedTxn> {
    let mut found = Vec::new();
    // Opening the log has verified these batches, so a partial batch is one that the log has
    // truncated.
    for batch in split(records)
        .unwrap_or_default()
        .iter()
        .filter(|batch| batch.base_offset() >= from)
    {
        if let Some(sequenced) = sequenced(batch) {
            producers.apply(&sequenced, batch.base_offset(), batch.max_timestamp());
        } else if let Some(marker) = marker(batch) {
            let completed = producers.end(&marker, batch.base_offset(), batch.max_timestamp());
            found.extend(completed.as_ref().and_then(aborted));
        }
    }
    found
}

/// Producer state for the next checkpoint, with its offset. Returns `None` if the last checkpoint
/// has it already, or if an aborted transaction in it is not in the log's index yet.
pub(crate) fn state_to_checkpoint(partition: &Partition) -> Option<(Offset, Bytes)> {
    let producers = partition.producers.lock();
    let at = partition.producer_state_end.load(Ordering::Acquire);
    let is_due = at != partition.producer_checkpoint_offset.load(Ordering::Acquire)
        && !partition.has_unindexed_aborts.load(Ordering::Acquire);
    is_due.then(|| (Offset(at), producer_checkpoint::encode(&producers.memory())))
}

/// Must be called before the log start offset moves to `start`. If that deletes all records, this
/// saves the producer state first, because producers may still retry their last batches.
pub(crate) async fn checkpoint_before_deletion(
    partition: &Partition,
    start: Offset,
) -> Result<(), Error> {
    let _truncation_guard = partition.producer_files.read().await;
    if start == partition.log.log_end()
        && let Some((at, content)) = state_to_checkpoint(partition)
    {
        partition.log.store_producer_state(at, content).await?;
        partition
            .producer_checkpoint_offset
            .store(at.0, Ordering::Release);
    }
    Ok(())
}

/// Complete producer state at the log end.
pub(crate) fn encode_state(partition: &Partition) -> EncodedProducerState {
    let producers = partition.producers.lock();
    EncodedProducerState {
        snapshot: snapshot(&producers),
        kept: producer_checkpoint::encode(&producers.memory()),
    }
}

/// Encodes a snapshot file.
pub(crate) fn snapshot(producers: &Producers) -> Bytes {
    encode_producer_snapshot(&producers.snapshot().iter().map(stored).collect::<Vec<_>>())
}

fn entry(stored: &ProducerSnapshotEntry) -> SnapshotEntry {
    SnapshotEntry {
        producer_id: stored.producer_id,
        epoch: stored.epoch,
        last_sequence: stored.last_sequence,
        last_offset: stored.last_offset,
        offset_delta: stored.offset_delta,
        timestamp: stored.timestamp,
        coordinator_epoch: stored.coordinator_epoch,
        current_txn_first_offset: stored.current_txn_first_offset.unwrap_or(Offset::NONE),
    }
}

fn stored(entry: &SnapshotEntry) -> ProducerSnapshotEntry {
    ProducerSnapshotEntry {
        producer_id: entry.producer_id,
        epoch: entry.epoch,
        last_sequence: entry.last_sequence,
        last_offset: entry.last_offset,
        offset_delta: entry.offset_delta,
        timestamp: entry.timestamp,
        coordinator_epoch: entry.coordinator_epoch,
        current_txn_first_offset: Some(entry.current_txn_first_offset)
            .filter(|offset| *offset != Offset::NONE),
    }
}

/// Timestamp that decides when the producer expires.
pub(crate) fn expiry_timestamp(batch: &Batch, append_time: Option<TimestampMs>) -> TimestampMs {
    append_time.unwrap_or_else(|| batch.max_timestamp())
}
