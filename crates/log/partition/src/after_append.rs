//! Effects of appended batches on everything that depends on the log end: producer state, aborted
//! transactions, snapshots and the replica. Leaders and followers share this path, so that a
//! follower can take over at any time.

use crate::partition::Partition;
use crate::producer_checkpoint;
use crate::producers::{aborted, expiry_timestamp, marker, sequenced, snapshot};
use bytes::Bytes;
use millstream_record::Batch;
use millstream_storage::{AbortedTxn, Appended as Placed, Log};
use millstream_txn::{Completed, Producers};
use millstream_types::{Offset, TimestampMs};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Batches that were appended to the log.
pub(crate) struct Written<'a> {
    pub(crate) batches: &'a [Batch],
    pub(crate) placed: Placed,
    /// Set on a follower. The batches then have their offsets already, with gaps if the leader's
    /// log is compacted.
    pub(crate) are_replicated: bool,
}

impl Written<'_> {
    /// Returns the batches with their base offsets.
    fn iter(&self) -> impl Iterator<Item = (Offset, &Batch)> {
        let mut next = self.placed.base_offset;
        self.batches.iter().map(move |batch| {
            let base = if self.are_replicated {
                batch.base_offset()
            } else {
                next
            };
            next = base + i64::from(batch.last_offset_delta()) + 1;
            (base, batch)
        })
    }

    /// Updates everything that depends on the log end after an append, on leaders and followers:
    /// aborted transactions, snapshots and the replica state. The caller then syncs the log.
    pub(crate) async fn apply(
        &self,
        partition: &Arc<Partition>,
    ) -> Result<(), millstream_storage::Error> {
        let ProducerEffects { aborted, snapshots } = apply_to_producers(partition, self);
        if !aborted.is_empty() {
            // This must happen before the high watermark passes the markers, because readers of
            // committed records advance past them then.
            partition.log.add_aborted(&aborted).await?;
            partition
                .has_unindexed_aborts
                .store(false, Ordering::Release);
        }
        // A snapshot implies that all aborted transactions below it are in the index.
        snapshots
            .into_iter()
            .for_each(|(at, producers)| write_snapshot(partition, at, producers));
        partition.last_write.succeeded();
        {
            let mut replica = partition.replica.lock();
            replica.written(self.placed.next_offset);
            partition.count_synced(&mut replica);
        }
        partition.observers.note(true);
        Ok(())
    }
}

/// Applies a batch to the producer state. Returns the transaction that it completes.
pub(crate) fn apply_batch(
    producers: &mut Producers,
    batch: &Batch,
    base: Offset,
    timestamp: TimestampMs,
) -> Option<Completed> {
    if let Some(sequenced) = sequenced(batch) {
        producers.apply(&sequenced, base, timestamp);
        return None;
    }
    marker(batch).and_then(|marker| producers.end(&marker, base, timestamp))
}

/// Producer state at one offset, as a Kafka snapshot and in full.
pub(crate) struct ProducerSnapshots {
    snapshot: Bytes,
    full_state: Bytes,
}

impl ProducerSnapshots {
    pub(crate) fn of(producers: &Producers) -> Self {
        Self {
            snapshot: snapshot(producers),
            full_state: producer_checkpoint::encode(&producers.memory()),
        }
    }

    /// Writes the full state before Kafka's snapshot, so that a snapshot implies a full state at its
    /// offset or a later one. A failure is only logged.
    pub(crate) async fn write(self, log: &Log, at: Offset) {
        let written = async {
            log.store_producer_state(at, self.full_state).await?;
            log.write_producer_snapshot(at, self.snapshot).await
        };
        if let Err(error) = written.await {
            tracing::warn!(folder = %log.folder().display(), %at, %error, "a producer snapshot was not written; recovery reads more of the log instead");
        }
    }
}

/// Effects of batches on the producer state.
#[derive(Default)]
struct ProducerEffects {
    aborted: Vec<AbortedTxn>,
    /// Producer state at the start of each new segment.
    snapshots: Vec<(Offset, ProducerSnapshots)>,
}

/// Applies batches to the producer state.
fn apply_to_producers(partition: &Partition, written: &Written<'_>) -> ProducerEffects {
    let placed = &written.placed;
    let bases = if placed.rolled {
        partition.log.segment_bases(placed.base_offset)
    } else {
        Vec::new()
    };
    let mut producers = partition.producers.lock();
    let mut effects = ProducerEffects::default();
    let mut is_transactional = false;
    for (base, batch) in written.iter() {
        if bases.contains(&base) {
            let known = ProducerSnapshots::of(&producers);
            effects.snapshots.push((base, known));
        }
        let completed = apply_batch(
            &mut producers,
            batch,
            base,
            expiry_timestamp(batch, placed.append_time),
        );
        effects.aborted.extend(completed.as_ref().and_then(aborted));
        is_transactional |= batch.is_transactional();
    }
    partition
        .producer_state_end
        .store(placed.next_offset.0, Ordering::Release);
    if !effects.aborted.is_empty() {
        partition
            .has_unindexed_aborts
            .store(true, Ordering::Release);
    }
    if is_transactional {
        partition.update_first_unstable(&producers);
    }
    effects
}

/// Writes the producer state in the background.
fn write_snapshot(partition: &Partition, at: Offset, producers: ProducerSnapshots) {
    let log = partition.log.clone();
    // No truncation can be running: it needs the writer's `Turn`, which the caller holds.
    let Ok(truncation_guard) = partition.producer_files.clone().try_read_owned() else {
        return;
    };
    let tasks = &partition.runtime.tasks;
    tasks.spawn("producer snapshot", async move {
        let _truncation_guard = truncation_guard;
        producers.write(&log, at).await;
    });
}
