//! Applies the answer of a leader to the log of one partition.

use super::truncation::end_after;
use crate::after_append::Written;
use crate::folders::health;
use crate::partition::Partition;
use crate::port::{FetchPosition, ReplicaRecords, ReplicaRefused};
use crate::{ColdPrefix, Error, maintenance, producers, writer};
use millstream_record::{Batch, check_stored};
use millstream_runtime::{release_for_deletion, restore_reserve};
use millstream_storage::{EpochEnd, Error as LogError};
use millstream_types::{LeaderEpoch, Offset};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Longest wait for the object store before a follower copies uploaded records from its leader.
const SKIP_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which it then copies them, before it asks the store again.
const SKIP_PAUSE: Duration = Duration::from_secs(30);

/// Reason why an answer was not applied.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// The role or the log has changed since the fetch.
    #[error("the replica has changed since the fetch")]
    Outdated,
    #[error("the leader refused the fetch: {0}")]
    Refused(ReplicaRefused),
    #[error("the leader sent damaged records, which are fetched again: {0}")]
    Damaged(millstream_record::Error),
    #[error("the leader of epoch {leader} sent a batch of epoch {batch}")]
    Epoch {
        leader: LeaderEpoch,
        batch: LeaderEpoch,
    },
    #[error(transparent)]
    Log(#[from] Error),
}

/// Applies what the leader answered to a fetch from `position`.
pub(super) async fn apply(
    partition: &Arc<Partition>,
    position: FetchPosition,
    answer: Result<ReplicaRecords, ReplicaRefused>,
) -> Result<(), Failure> {
    match answer {
        Ok(fetched) => write(partition, position, fetched).await,
        Err(ReplicaRefused::Tiered {
            log_start,
            tiered_to,
        }) => Box::pin(skip_tiered(partition, position, log_start..tiered_to)).await,
        Err(ReplicaRefused::Diverged { epoch, end_offset }) if end_offset != Offset::NONE => {
            truncate(partition, position, EpochEnd { epoch, end_offset }).await
        }
        Err(ReplicaRefused::OutOfRange { log_start }) if log_start != position.offset => {
            restart(
                partition,
                position,
                log_start,
                "the leader has deleted the next records of this replica",
            )
            .await
        }
        Err(refused) => {
            // If the store fails for the leader too, the skip comes first when it is back.
            *partition.next_skip.lock() = None;
            Err(Failure::Refused(refused))
        }
    }
}

/// Skips the `offsets` that this node finds in the object store (KIP-405). If it finds none, the
/// next fetches copy them.
async fn skip_tiered(
    partition: &Arc<Partition>,
    position: FetchPosition,
    offsets: Range<Offset>,
) -> Result<(), Failure> {
    let clock = &partition.runtime.clock;
    let log_start = offsets.start;
    let found = match &partition.cold {
        Some(cold) if partition.log.config().remote_storage_enable => tokio::select! {
            biased;
            found = cold.prefix(&partition.topic, partition.id, offsets) => found.map_err(|error| error.message),
            () = clock.sleep(SKIP_TIMEOUT) => Err(format!("no answer within {SKIP_TIMEOUT:?}")),
        },
        _ => Ok(None),
    };
    match found {
        Ok(Some(prefix)) if prefix.end > position.offset => {
            return start_after(partition, position, log_start, prefix).await;
        }
        Ok(_) => {}
        Err(error) => {
            tracing::warn!(partition = %partition.name, error, "the object store fails, so this replica copies uploaded records from its leader");
        }
    }
    *partition.next_skip.lock() = Some(clock.elapsed() + SKIP_PAUSE);
    Ok(())
}

/// Deletes the local records, and continues after the records that stay in the object store.
async fn start_after(
    partition: &Arc<Partition>,
    position: FetchPosition,
    log_start: Offset,
    prefix: ColdPrefix,
) -> Result<(), Failure> {
    let turn = writer::pause(partition).await;
    let started = async {
        check_position(partition, position)?;
        tracing::info!(partition = %partition.name, from = %prefix.end, "a replica skips the records that are in the object store");
        let _files = partition.producer_files.write().await;
        let log = &partition.log;
        let started = async {
            reset(partition, log_start).await?;
            log.skip_to(prefix.end, &prefix.epochs, prefix.producer_snapshot)
                .await?;
            reload(partition).await
        };
        started.await.map_err(|error| failed(partition, error, 0))
    };
    let started = started.await;
    turn.drain();
    started
}

/// Appends records, and adopts the leader's high watermark and log start offset.
async fn write(
    partition: &Arc<Partition>,
    position: FetchPosition,
    fetched: ReplicaRecords,
) -> Result<(), Failure> {
    let ReplicaRecords {
        records,
        high_watermark,
        log_start,
        local_start,
    } = fetched;
    // The leader may have truncated its log while it sent this range, so the bytes can be anything.
    let (batches, damage) = if records.is_empty() {
        (Vec::new(), None)
    } else {
        check_stored(records)
    };
    if let Some(batch) = batches
        .iter()
        .find(|batch| batch.partition_leader_epoch() > position.leader_epoch)
    {
        return Err(Failure::Epoch {
            leader: position.leader_epoch,
            batch: batch.partition_leader_epoch(),
        });
    }
    if may_lack_tombstones(partition, position, &batches)
        .await
        .map_err(|error| failed(partition, error, 0))?
    {
        let reason = "the leader may have removed tombstones that this old replica lacks";
        return restart(partition, position, log_start, reason).await;
    }
    if !batches.is_empty() {
        let turn = writer::pause(partition).await;
        let appended = match check_position(partition, position) {
            Ok(()) => append(partition, position, &batches, high_watermark).await,
            Err(outdated) => Err(outdated),
        };
        turn.drain();
        if let Err(Failure::Log(_)) = appended {
            // Retention may be what makes room. The error of the append matters more.
            let _ = advance_log_start(partition, log_start, local_start).await;
        }
        appended?;
    }
    learn_high_watermark(partition, position, high_watermark);
    let deleted = advance_log_start(partition, log_start, local_start).await;
    deleted.map_err(|error| failed(partition, error, 0))?;
    match damage {
        // The answer may end within a batch.
        Some(millstream_record::Error::Truncated { .. }) if !batches.is_empty() => Ok(()),
        Some(damage) => Err(Failure::Damaged(damage)),
        None => Ok(()),
    }
}

/// Returns whether compaction has removed some of the records that follow a log that may be older
/// than `delete.retention.ms`.
///
/// Compaction keeps tombstones and transaction markers while a replica is out of sync. A replica
/// can therefore lack them only if it was in sync, and was restored from an old copy afterwards.
async fn may_lack_tombstones(
    partition: &Partition,
    position: FetchPosition,
    batches: &[Batch],
) -> Result<bool, LogError> {
    let Some(last) = batches
        .last()
        .filter(|_| partition.has_earlier_records.load(Ordering::Acquire))
    else {
        return Ok(false);
    };
    let records: i64 = batches
        .iter()
        .map(|batch| i64::from(batch.record_count()))
        .sum();
    if records >= last.next_offset() - position.offset {
        return Ok(false);
    }
    let config = partition.log.config();
    let expired_until = partition
        .runtime
        .clock
        .now()
        .0
        .saturating_sub(config.delete_retention_ms);
    // A producer's timestamp can be ahead of the time of its append.
    let is_old = |timestamp: i64| {
        timestamp.saturating_sub(config.message_timestamp_after_max_ms) <= expired_until
    };
    Ok(config.compact
        && partition
            .log
            .offset_of_max_timestamp()
            .await?
            .is_none_or(|(_, newest)| is_old(newest.0)))
}

/// Checks that the replica still follows in the same epoch and that its log still ends at the
/// position. The caller holds the writer's `Turn`.
fn check_position(partition: &Partition, position: FetchPosition) -> Result<(), Failure> {
    partition.check_open()?;
    let replica = partition.replica.lock();
    let follows = !replica.is_leader() && replica.leader_epoch() == position.leader_epoch;
    if follows && partition.log.log_end() == position.offset {
        Ok(())
    } else {
        Err(Failure::Outdated)
    }
}

async fn append(
    partition: &Arc<Partition>,
    position: FetchPosition,
    batches: &[Batch],
    high_watermark: Offset,
) -> Result<(), Failure> {
    let appended = async {
        if let Some(first) = batches.first()
            && (first.base_offset()..first.next_offset()).contains(&position.offset)
            && first.base_offset() < position.offset
            && partition.log.size() == 0
        {
            // The leader's log start offset is within this batch.
            partition.log.reset(first.base_offset()).await?;
        }
        partition
            .log
            .inherit_compaction(batches, high_watermark)
            .await?;
        let placed = partition.log.append_replicated(batches).await?;
        Written {
            batches,
            placed,
            are_replicated: true,
        }
        .apply(partition)
        .await?;
        // The next fetch tells the leader that these records are on disk.
        partition.sync_if_due().await
    };
    appended
        .await
        .map_err(|error| failed(partition, error, batches.iter().map(Batch::size).sum()))
}

fn failed(partition: &Partition, error: LogError, bytes: usize) -> Failure {
    health::note_failed_write(partition, &error, bytes);
    partition.failed(error).into()
}

/// Takes over the high watermark of the leader.
fn learn_high_watermark(partition: &Partition, position: FetchPosition, high_watermark: Offset) {
    let mut replica = partition.replica.lock();
    if replica.leader_epoch() == position.leader_epoch {
        replica.learn_high_watermark(high_watermark);
        partition.publish_high_watermark(&replica);
    }
}

/// Deletes the records that the leader has deleted from its log. Followers apply no retention of
/// their own. Records that the leader has only moved to its object store stay until cold storage
/// has found them there.
async fn advance_log_start(
    partition: &Partition,
    log_start: Offset,
    local_start: Offset,
) -> Result<(), LogError> {
    let log = &partition.log;
    let start = log_start.min(log.log_end());
    // After a failed deletion, the log has the new offset but still has its segments.
    let deleted_to = partition.replica.lock().log_start();
    if start > deleted_to {
        maintenance::delete_before(partition, start).await?;
        partition.update_log_start();
    }
    partition
        .leader_local_start
        .store(local_start.0, Ordering::Release);
    Ok(())
}

/// Removes the records that the leader does not have.
async fn truncate(
    partition: &Arc<Partition>,
    position: FetchPosition,
    leader_end: EpochEnd,
) -> Result<(), Failure> {
    let turn = writer::pause(partition).await;
    let truncated = async {
        check_position(partition, position)?;
        let epochs = partition.log.epochs();
        let high_watermark = partition.bounds().high_watermark;
        let end = end_after(&epochs, position.offset, leader_end);
        if end < high_watermark {
            tracing::warn!(partition = %partition.name, %end, %high_watermark, leader_epoch = %position.leader_epoch, "the new leader does not have records that were committed; they are removed here too");
        }
        let _files = partition.producer_files.write().await;
        let truncated = async {
            partition.log.truncate_to(end).await?;
            reload(partition).await
        };
        truncated
            .await
            .map_err(|error| failed(partition, error, 0))?;
        let log_end = partition.log.log_end();
        if log_end < position.offset {
            tracing::info!(partition = %partition.name, from = %position.offset, to = %log_end, leader_epoch = %position.leader_epoch, "removed records that the new leader does not have");
        }
        Ok(())
    };
    let truncated = truncated.await;
    turn.drain();
    truncated
}

/// Removes everything after the first missing record, because files of the log were deleted while
/// the node was down.
pub(super) async fn remove_after_missing(partition: &Arc<Partition>) -> Result<(), Failure> {
    let turn = writer::pause(partition).await;
    let removed = async {
        if partition.replica.lock().is_leader() {
            return Err(Failure::Outdated);
        }
        let _files = partition.producer_files.write().await;
        let removed = async {
            let end = partition.log.truncate_before_missing().await?;
            tracing::warn!(partition = %partition.name, from = %end, "records of this replica are missing; copying them from the leader again");
            reload(partition).await
        };
        removed.await.map_err(|error| failed(partition, error, 0))
    };
    let removed = removed.await;
    turn.drain();
    removed
}

/// Deletes all records and restarts the log at the leader's log start offset.
async fn restart(
    partition: &Arc<Partition>,
    position: FetchPosition,
    log_start: Offset,
    reason: &str,
) -> Result<(), Failure> {
    let turn = writer::pause(partition).await;
    let restarted = async {
        check_position(partition, position)?;
        tracing::info!(partition = %partition.name, log_end = %position.offset, %log_start, "{reason}; copying its log from the start");
        let _files = partition.producer_files.write().await;
        let restarted = async {
            reset(partition, log_start).await?;
            partition
                .has_earlier_records
                .store(false, Ordering::Release);
            reload(partition).await
        };
        restarted.await.map_err(|error| failed(partition, error, 0))
    };
    let restarted = restarted.await;
    turn.drain();
    restarted
}

/// Deletes all records. A failed attempt takes the log offline, so a full disk gets reserved space
/// beforehand.
async fn reset(partition: &Partition, log_start: Offset) -> Result<(), LogError> {
    let disk = &*partition.runtime.disk;
    let folder = &partition.folder;
    let is_released = folder.refusal().is_some()
        && release_for_deletion(disk, &folder.path, partition.log.size()).await;
    let outcome = partition.log.reset(log_start).await;
    restore_reserve(disk, &folder.path, is_released.into()).await;
    outcome
}

/// Loads the offsets and the producer state again after records were removed.
async fn reload(partition: &Partition) -> Result<(), LogError> {
    let (loaded, producer_checkpoint_offset) = producers::load(&partition.log).await?;
    {
        let mut producers = partition.producers.lock();
        *producers = loaded;
        partition
            .producer_state_end
            .store(partition.log.log_end().0, Ordering::Release);
        partition
            .producer_checkpoint_offset
            .store(producer_checkpoint_offset.0, Ordering::Release);
        partition
            .has_unindexed_aborts
            .store(false, Ordering::Release);
        partition.update_first_unstable(&producers);
    }
    let mut replica = partition.replica.lock();
    replica.truncated(partition.log.log_end());
    replica.start_at(partition.log.log_start());
    partition.count_synced(&mut replica);
    partition.publish_high_watermark(&replica);
    Ok(())
}
