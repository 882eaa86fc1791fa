//! Periodic maintenance of partitions: retention, flushes, checkpoints, producer expiration and
//! gauges.

pub(crate) mod checkpoint_file;
pub(crate) mod cleaner;
mod eligibility;
pub(crate) mod high_watermarks;
mod history;
pub(crate) mod scrub;

use crate::after_append::ProducerSnapshots;
use crate::folders::folder::Folder;
use crate::folders::reopen;
use crate::partition::Partition;
use crate::service::{Shared, Slot};
use crate::{Bounds, Error, PartitionHandle, producers, writer};
use bytes::Bytes;
use checkpoint_file::{
    HIGH_WATERMARKS, HIGH_WATERMARKS_BY_ID, LOG_STARTS, Offsets, RECOVERY_POINTS,
};
use millstream_runtime::{refill_reserve, release_for_deletion, restore_reserve};
use millstream_storage::{Cleanup, Error as LogError, Hold, Log, Removal};
use millstream_telemetry::Readings;
use millstream_telemetry::catalogue::{
    LEADER_COUNT, LOG_FLUSH_TIME, OFFLINE_FOLDERS, OFFLINE_REPLICAS, PARTITION_COUNT,
    REFUSING_FOLDERS,
};
use millstream_types::{ErrorKind, Offset, TimestampMs};
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;

/// Number of logs from which one sync of the whole file system is cheaper than a sync per file.
const GROUP_SYNC_LOGS_MIN: usize = 16;

/// Bytes since the last checkpoint from which a sync of the whole file system is also used for
/// fewer logs. The kernel's writeback threads do the work at a lower cost than fsync.
const GROUP_SYNC_BYTES_MIN: u64 = 64 << 20;

/// Bytes since the last checkpoint from which a flush triggers a checkpoint. Recovery after a crash
/// reads these bytes twice.
const UNCHECKED_BYTES_MAX: u64 = 1 << 30;

/// Interval of producer expiration, as in Kafka. Producers that write old timestamps keep their
/// state until the next round.
const PRODUCER_EXPIRY_INTERVAL: Duration = Duration::from_secs(600);

type Round =
    for<'a> fn(&'a Arc<Shared>, &'a Arc<Folder>) -> Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// Starts the periodic tasks. Each data folder has its own, so that no folder waits for the disk of
/// another.
pub(crate) fn spawn(shared: &Arc<Shared>) {
    let config = &shared.config;
    let rounds: [(&'static str, Duration, Round); 5] = [
        ("retention", config.retention_interval, |shared, folder| {
            Box::pin(apply_retention(shared, folder))
        }),
        (
            "producer expiry",
            PRODUCER_EXPIRY_INTERVAL,
            |shared, folder| Box::pin(async move { expire_producers(shared, folder) }),
        ),
        ("flusher", config.flush_interval, |shared, folder| {
            Box::pin(flush(shared, folder))
        }),
        ("revival", config.reopen_interval, |shared, folder| {
            Box::pin(async move {
                reopen::reopen(shared, folder).await;
            })
        }),
        (
            "checkpoints",
            config.checkpoint_interval,
            |shared, folder| Box::pin(checkpoint_now(shared, folder)),
        ),
    ];
    for folder in shared.folders.all() {
        spawn_flush_ms_timer(shared, folder);
        shared.tasks.spawn_until_stopped(
            "high watermarks",
            high_watermarks::write_on_change(shared.clone(), folder.clone()),
        );
        for (name, interval, round) in rounds {
            let owned = shared.clone();
            let folder = folder.clone();
            let shutdown = shared.tasks.shutdown();
            // Shutdown interrupts the wait between two rounds, but not a round.
            shared.tasks.spawn(name, async move {
                loop {
                    tokio::select! {
                        biased;
                        () = shutdown.requested() => return,
                        () = owned.runtime.clock.sleep(interval) => {}
                    }
                    round(&owned, &folder).await;
                }
            });
        }
    }
}

/// Minimum interval of the check for logs whose `flush.ms` has passed.
const FLUSH_CHECK_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// Syncs logs whose `flush.ms` is shorter than the interval of the flusher.
fn spawn_flush_ms_timer(shared: &Arc<Shared>, folder: &Arc<Folder>) {
    let owned = shared.clone();
    let folder = folder.clone();
    let shutdown = shared.tasks.shutdown();
    shared.tasks.spawn("prompt flusher", async move {
        loop {
            let all = owned.open_in(&folder);
            let shortest = all.iter().filter_map(|handle| u64::try_from(handle.0.log.config().flush_ms).ok()).min();
            let interval = Duration::from_millis(shortest.unwrap_or(u64::MAX));
            tokio::select! {
                biased;
                () = shutdown.requested() => return,
                () = owned.runtime.clock.sleep(interval.clamp(FLUSH_CHECK_INTERVAL_MIN, owned.config.flush_interval)) => {}
            }
            let due = all.iter().map(|handle| &handle.0.log).filter(|log| log.config().flush_messages > 1 && log.flush_due());
            for log in due {
                log_flush_error(log.flush().await);
            }
        }
    });
}

/// Logs a failed flush, unless the topic was deleted meanwhile.
fn log_flush_error(outcome: Result<(), LogError>) {
    match outcome {
        Ok(()) | Err(LogError::Deleted { .. }) => {}
        Err(error) => tracing::warn!(%error, "a log was not flushed"),
    }
}

/// Deletes records according to the retention settings of their topics.
pub(crate) async fn apply_retention(shared: &Arc<Shared>, folder: &Arc<Folder>) {
    if !folder.is_online() {
        return;
    }
    // At time zero nothing is old, and only the limits of size apply.
    let now = shared.runtime.clock.trusted_now().unwrap_or(TimestampMs(0));
    for handle in shared.open_in(folder) {
        let partition = &handle.0;
        if shared.cleaners.is_compacting(partition.id) || shared.is_restoring(partition.id) {
            // The next round handles this log.
            continue;
        }
        if partition.log.is_active_overdue(now)
            && let Err(error) = roll(partition).await
        {
            tracing::warn!(partition = %partition.name, %error, "could not close a segment; the next round tries again");
        }
        if let Err(error) = expire(&handle, now).await {
            tracing::warn!(partition = %partition.name, %error, "retention did not finish; the next round tries again");
        }
    }
    refill(shared, folder).await;
}

/// Followers delete only what their leader has deleted. They note the holds too, so that an election
/// does not prolong these.
async fn expire(handle: &PartitionHandle, now: TimestampMs) -> Result<(), LogError> {
    let partition = &handle.0;
    let log = &partition.log;
    let committed = handle.bounds().high_watermark;
    if handle.bounds().is_leader && log.is_active_expired(now, committed).await? {
        roll(partition).await?;
    }
    let mut start = log.retained_from(now, committed).await?;
    if !log.is_tiered() {
        // After a restart, held records are not due until the high watermark has passed them again.
        let is_above = |hold: &Hold| committed < hold.end && hold.end <= log.log_end();
        let is_starting = log.holds(Cleanup::Retention).iter().any(is_above);
        let removal = Removal {
            now: Some(now).filter(|now| now.0 > 0 && !is_starting),
            cleanup: Cleanup::Retention,
            due: start,
            // No record is old at the time zero, so only the size counts.
            forced: log.retained_from(TimestampMs(0), committed).await?,
        };
        start = handle.release(removal).await;
    }
    if !handle.bounds().is_leader {
        return Ok(());
    }
    let deleted = delete_before(partition, start).await;
    partition.update_log_start();
    deleted
}

/// Closes the active segment. The producer state is stored first, so that no upload finds the
/// closed segment without it: a new replica can skip only segments that have a snapshot.
pub(crate) async fn roll(partition: &Arc<Partition>) -> Result<(), LogError> {
    let log = &partition.log;
    let turn = writer::pause(partition).await;
    if !partition.has_unindexed_aborts.load(Ordering::Acquire) {
        let producers = ProducerSnapshots::of(&partition.producers.lock());
        producers.write(log, log.log_end()).await;
    }
    let rolled = log.roll().await;
    turn.drain();
    rolled.map(drop)
}

/// Fills the reserve of a data folder again if its disk has room.
pub(crate) async fn refill(shared: &Shared, folder: &Folder) {
    if let Err(error) = refill_reserve(&*shared.runtime.disk, &folder.path).await {
        tracing::debug!(folder = %folder.path.display(), %error, "could not refill the reserve");
    }
}

/// Expires inactive producers.
fn expire_producers(shared: &Shared, folder: &Arc<Folder>) {
    let Some(now) = shared.runtime.clock.trusted_now() else {
        return;
    };
    let expiry_ms = shared.producer_expiry_ms.load(Ordering::Relaxed);
    for handle in shared.open_in(folder) {
        handle.0.producers.lock().expire(now, expiry_ms);
    }
}

/// Deletes the records before `start`. A log stores its producer state and its new offsets before
/// it deletes segments, so a full disk gets reserved space for that.
pub(crate) async fn delete_before(partition: &Partition, start: Offset) -> Result<(), LogError> {
    let log = &partition.log;
    let disk = &*partition.runtime.disk;
    let folder = &partition.folder.path;
    let delete = async || {
        producers::checkpoint_before_deletion(partition, start).await?;
        log.delete_before(start).await.map(drop)
    };
    let mut deleted = delete().await;
    let mut released = 0;
    while deleted
        .as_ref()
        .is_err_and(|error| error.kind() == ErrorKind::Exhausted)
    {
        let freed = freed_bytes(log, start);
        if freed == 0 || !release_for_deletion(disk, folder, freed).await {
            break;
        }
        (deleted, released) = (delete().await, released + 1);
    }
    restore_reserve(disk, folder, released).await;
    deleted
}

/// Returns the size of the segments that end at or before `start`.
fn freed_bytes(log: &Log, start: Offset) -> u64 {
    if start >= log.log_end() {
        return log.size();
    }
    let kept = log
        .segment_bases(Offset::ZERO)
        .into_iter()
        .rfind(|base| *base <= start);
    kept.map_or(0, |kept| log.size().saturating_sub(log.size_from(kept)))
}

/// Syncs all appended records of a data folder.
pub(crate) async fn flush(shared: &Arc<Shared>, folder: &Arc<Folder>) {
    if !folder.is_online() {
        return;
    }
    let time = shared.metrics.histogram(&LOG_FLUSH_TIME, &[]);
    let all = shared.open_in(folder);
    let begun = shared.runtime.clock.elapsed();
    for handle in &all {
        if let Err(error) = handle.0.log.trim_preallocation().await {
            tracing::warn!(partition = %handle.0.name, %error, "could not remove the preallocated zeros after the last record of a log");
        }
    }
    let unflushed = all
        .iter()
        .map(|handle| &handle.0.log)
        .filter(|log| needs_flush(log))
        .cloned();
    // Logs whose writes can wait for a sync are flushed one by one, so that they do not wait for a
    // sync of the whole file system.
    let (mut individual, grouped): (Vec<Log>, Vec<Log>) =
        unflushed.partition(|log| log.config().flush_messages < i64::MAX);
    let is_large = !grouped.is_empty() && unchecked_bytes(&all) >= GROUP_SYNC_BYTES_MIN;
    if grouped.len() >= GROUP_SYNC_LOGS_MIN || is_large {
        let outcomes =
            run_on_disk_pool(shared, async move { Log::flush_all(&grouped).await }).await;
        outcomes.into_iter().flatten().for_each(log_flush_error);
        time.observe(shared.runtime.clock.elapsed().saturating_sub(begun));
    } else {
        individual.extend(grouped);
    }
    for log in individual {
        let begun = shared.runtime.clock.elapsed();
        log_flush_error(log.flush().await);
        time.observe(shared.runtime.clock.elapsed().saturating_sub(begun));
    }
    if unchecked_bytes(&all) >= UNCHECKED_BYTES_MAX {
        checkpoint_now(shared, folder).await;
    }
}

/// A log that syncs every write needs a flush only to store a new leader epoch.
fn needs_flush(log: &Log) -> bool {
    let end = match log.config().flush_messages {
        1 => log.synced_end(),
        _ => log.log_end(),
    };
    log.recovery_point() < end
}

/// Runs `work` as one job on the disk pool. Returns `None` after a panic, which is logged.
pub(crate) async fn run_on_disk_pool<T: Send + 'static>(
    shared: &Shared,
    work: impl Future<Output = T> + Send + 'static,
) -> Option<T> {
    let (done, outcome) = oneshot::channel();
    let work = async move {
        // The receiver may be gone.
        let _ = done.send(work.await);
    };
    if let Err(error) = shared.runtime.disk.run(Box::pin(work)).await {
        tracing::error!(%error, "a job on several logs panicked; this is a bug in Millstream");
    }
    outcome.await.ok()
}

/// Writes recovery points and producer state. A recovery starts from there.
pub(crate) async fn checkpoint_now(shared: &Arc<Shared>, folder: &Arc<Folder>) {
    let _checkpointing = folder.checkpointing.lock().await;
    if !folder.is_online() {
        return;
    }
    let handles = shared.open_in(folder);
    let truncation_guard: Vec<_> = handles
        .iter()
        .map(|handle| handle.0.producer_files.clone().try_read_owned().ok())
        .collect();
    let state_to_checkpoint: Vec<_> = handles
        .iter()
        .zip(&truncation_guard)
        .map(|(handle, truncation_guard)| {
            truncation_guard
                .as_ref()
                .and_then(|_| producers::state_to_checkpoint(&handle.0))
        })
        .collect();
    let sizes: Vec<u64> = handles.iter().map(|handle| handle.0.log.size()).collect();
    let places: Vec<Option<Offset>> = state_to_checkpoint
        .iter()
        .map(|kept| kept.as_ref().map(|(at, _)| *at))
        .collect();
    let logs: Vec<Log> = handles.iter().map(|handle| handle.0.log.clone()).collect();
    let outcomes = run_on_disk_pool(shared, async move {
        if logs.len() >= GROUP_SYNC_LOGS_MIN {
            return Log::checkpoint_all(&logs, state_to_checkpoint).await;
        }
        let mut outcomes = Vec::new();
        for (log, kept) in logs.iter().zip(state_to_checkpoint) {
            outcomes.push(checkpoint_one(log, kept).await);
        }
        outcomes
    });
    let outcomes = outcomes.await.into_iter().flatten();
    drop(truncation_guard);
    for (((handle, at), size), outcome) in handles.iter().zip(places).zip(sizes).zip(outcomes) {
        match outcome {
            Ok(()) => {
                let partition = &handle.0;
                partition.checkpointed_bytes.store(size, Ordering::Release);
                partition.producer_checkpoint_offset.store(
                    at.map_or(
                        partition.producer_checkpoint_offset.load(Ordering::Acquire),
                        |at| at.0,
                    ),
                    Ordering::Release,
                );
            }
            Err(LogError::Deleted { .. }) => {}
            Err(error) => {
                tracing::warn!(%error, "could not write a recovery point; recovery will take longer")
            }
        }
    }
    if let Err(error) = write_checkpoints(shared, folder).await {
        folder.is_suspect.store(true, Ordering::Release);
        tracing::warn!(%error, "could not write the checkpoint files; the next round tries again");
    }
}

async fn checkpoint_one(log: &Log, kept: Option<(Offset, Bytes)>) -> Result<(), LogError> {
    if let Some((at, producers)) = kept {
        log.store_producer_state(at, producers).await?;
    }
    log.checkpoint().await
}

/// Bytes appended since the last checkpoints of the logs.
fn unchecked_bytes(handles: &[PartitionHandle]) -> u64 {
    let since = |handle: &PartitionHandle| {
        handle
            .0
            .log
            .size()
            .saturating_sub(handle.0.checkpointed_bytes.load(Ordering::Acquire))
    };
    handles.iter().map(since).sum()
}

/// Rewrites Kafka's checkpoint files of a data folder after a partition was added or removed.
pub(crate) async fn rewrite_checkpoints(shared: &Arc<Shared>, folder: &Arc<Folder>) {
    let _checkpointing = folder.checkpointing.lock().await;
    if folder.is_online()
        && let Err(error) = write_checkpoints(shared, folder).await
    {
        folder.is_suspect.store(true, Ordering::Release);
        tracing::warn!(%error, "could not write the checkpoint files; the next round tries again");
    }
}

/// Writes Kafka's checkpoint files of a data folder.
async fn write_checkpoints(shared: &Arc<Shared>, folder: &Arc<Folder>) -> Result<(), Error> {
    let mut recovery = Offsets::new();
    let mut high = Offsets::new();
    let mut starts = Offsets::new();
    let mut high_by_id = Offsets::new();
    for handle in shared.open_in(folder) {
        let partition = &handle.0;
        let key = (partition.topic.to_string(), partition.id.partition.0);
        let Bounds {
            log_start,
            local_start,
            high_watermark,
            ..
        } = partition.bounds();
        recovery.insert(key.clone(), partition.log.recovery_point());
        high.insert(key.clone(), high_watermark);
        high_by_id.insert(
            (partition.id.topic.to_string(), partition.id.partition.0),
            high_watermark,
        );
        if log_start > Offset::ZERO && log_start >= local_start {
            starts.insert(key, log_start);
        }
    }
    for (name, offsets) in [
        (RECOVERY_POINTS, recovery),
        (HIGH_WATERMARKS, high),
        (HIGH_WATERMARKS_BY_ID, high_by_id),
        (LOG_STARTS, starts),
    ] {
        checkpoint_file::write(&*shared.runtime.disk, &folder.path.join(name), &offsets).await?;
    }
    cleaner::write_checkpoint(shared, folder).await
}

/// Reads the gauges of the broker.
pub(crate) fn read_gauges(shared: &Shared, readings: &mut Readings) {
    let partitions = shared.partitions.read();
    let mut leaders = 0;
    let mut failed = 0;
    let folders_offline = shared
        .folders
        .all()
        .iter()
        .filter(|folder| !folder.is_online())
        .count();
    let folders_refusing = shared
        .folders
        .all()
        .iter()
        .filter(|folder| folder.refusal().is_some())
        .count();
    for slot in partitions.values() {
        let Slot::Open(handle) = slot else {
            failed += 1;
            continue;
        };
        failed += i64::from(handle.0.log.failure().is_some());
        leaders += i64::from(handle.0.replica.lock().is_leader());
    }
    let all = i64::try_from(partitions.len()).unwrap_or(i64::MAX);
    for (gauge, value) in [
        (&PARTITION_COUNT, all),
        (&LEADER_COUNT, leaders),
        (&OFFLINE_REPLICAS, failed),
        (
            &OFFLINE_FOLDERS,
            i64::try_from(folders_offline).unwrap_or(i64::MAX),
        ),
        (
            &REFUSING_FOLDERS,
            i64::try_from(folders_refusing).unwrap_or(i64::MAX),
        ),
    ] {
        readings.gauge(gauge, &[], value);
    }
}

/// Closes a data folder cleanly and releases its lock. `is_quiet` is set if no background task uses
/// the folder any more.
pub(crate) async fn close_folder(
    shared: &Arc<Shared>,
    folder: &Arc<Folder>,
    is_quiet: bool,
) -> Result<(), Error> {
    let handles = shared.open_in(folder);
    if !folder.is_online() {
        handles.iter().for_each(|handle| handle.0.close());
        folder.unlock();
        return Ok(());
    }
    if is_quiet {
        // Kafka's snapshot has only the last batch of each producer, but a producer can retry five
        // after the restart.
        checkpoint_now(shared, folder).await;
    }
    let closed = close(shared, folder, &handles).await;
    write_checkpoints(shared, folder).await?;
    closed?;
    if is_quiet && handles.len() == shared.folders.replicas_in(folder).len() {
        folder.mark_clean().await?;
    }
    folder.unlock();
    Ok(())
}

/// Closes partitions cleanly: finishes queued appends, syncs the logs, and saves the producer state
/// for the next start.
async fn close(shared: &Shared, folder: &Folder, handles: &[PartitionHandle]) -> Result<(), Error> {
    let producers: Vec<Bytes> = handles
        .iter()
        .map(|handle| producers::snapshot(&handle.0.producers.lock()))
        .collect();
    handles.iter().for_each(|handle| handle.0.close());
    let logs: Vec<Log> = handles.iter().map(|handle| handle.0.log.clone()).collect();
    let closed = run_on_disk_pool(shared, async move {
        if logs.len() >= GROUP_SYNC_LOGS_MIN {
            return Log::close_all(&logs, producers).await;
        }
        let mut outcomes = Vec::new();
        for (log, producers) in logs.iter().zip(producers) {
            outcomes.push(log.close(Some(producers)).await);
        }
        outcomes
    });
    let panicked = || {
        Error::io(
            &folder.path,
            io::Error::other("closing the logs did not end"),
        )
    };
    let outcomes = closed.await.ok_or_else(panicked)?;
    handles
        .iter()
        .zip(outcomes)
        .try_for_each(|(handle, outcome)| outcome.map_err(|error| handle.0.failed(error)))
}
