//! Compaction, like Kafka's log cleaner: cleaner tasks compact the dirtiest of the eligible logs,
//! one after another, outside of the I/O threads.

use crate::config::CleanerConfig;
use crate::folders::folder::Folder;
use crate::maintenance::checkpoint_file::{self, CLEANED, Offsets};
use crate::maintenance::{eligibility, history};
use crate::partition::Partition;
use crate::service::Shared;
use crate::{Error, PartitionHandle};
use millstream_runtime::{Clock, Publish, Runtime, Tasks};
use millstream_storage::{Cleaned, CleaningBudget, Dirty, Error as LogError, LastRecord, Pace};
use millstream_telemetry::Metrics;
use millstream_telemetry::catalogue::{
    CLEANER_BUFFER_PERCENT, CLEANER_BYTES_READ, CLEANER_BYTES_WRITTEN, CLEANER_DELAY,
    CLEANER_DIRTY_PERCENT, CLEANER_KEYLESS, CLEANER_RECOPY_PERCENT, CLEANER_TIME,
};
use millstream_types::{ErrorKind, ProducerId, TopicPartition};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;

/// Delay before the next attempt after a failed compaction. A full disk may have room by then.
const RETRY: Duration = Duration::from_secs(60);
/// Poll interval while waiting for a cleaner to finish a log.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// State shared by the cleaners.
pub(crate) struct Cleaners {
    config: watch::Sender<CleanerConfig>,
    /// Numbers of the running cleaners. A cleaner whose number is not below the configured thread
    /// count stops.
    numbers: Mutex<BTreeSet<usize>>,
    pace: Pace,
    /// Logs that are being compacted.
    busy: Mutex<BTreeSet<TopicPartition>>,
    /// Logs that are excluded from compaction.
    paused: Mutex<BTreeSet<TopicPartition>>,
    /// Checkpoint for which no compaction may begin, and the time at which that ends by itself.
    pub(crate) hold: Mutex<Option<(u64, Duration)>>,
    /// Logs whose compaction failed, with the time of the next attempt. `None` means never: their
    /// records are damaged.
    backoffs: Mutex<BTreeMap<TopicPartition, Option<Duration>>>,
    /// Cleaner checkpoints of the last process by data folder. Entries are removed as logs are
    /// opened.
    stored: Mutex<BTreeMap<usize, Offsets>>,
}

/// Guard that excludes a log from compaction until it is dropped.
pub(crate) struct CompactionPause<'a> {
    cleaners: &'a Cleaners,
    partition: TopicPartition,
}

impl Drop for CompactionPause<'_> {
    fn drop(&mut self) {
        self.cleaners.paused.lock().remove(&self.partition);
    }
}

/// A log that is eligible for compaction.
struct Due {
    handle: PartitionHandle,
    dirty: Dirty,
}

impl Cleaners {
    pub(crate) fn new(config: CleanerConfig, runtime: &Runtime, tasks: &Tasks) -> Self {
        Self {
            config: watch::Sender::new(config),
            numbers: Mutex::default(),
            pace: Pace::new(runtime, tasks.shutdown(), config.io_bytes_per_second),
            busy: Mutex::default(),
            paused: Mutex::default(),
            hold: Mutex::default(),
            backoffs: Mutex::default(),
            stored: Mutex::default(),
        }
    }

    /// Replaces the settings. Running compactions keep the old ones, except for the I/O rate.
    pub(crate) fn configure(&self, config: CleanerConfig) {
        self.pace.set(config.io_bytes_per_second);
        self.config
            .publish_if(|before| std::mem::replace(before, config) != config);
    }

    /// Stores the cleaner checkpoint of a data folder until its logs are opened.
    pub(crate) fn load_checkpoint(&self, folder: &Folder, stored: Offsets) {
        self.stored.lock().insert(folder.index, stored);
    }

    /// Restores the cleaner offset of a log that was just opened.
    pub(crate) fn restore_offset(&self, partition: &Partition) {
        let key = (partition.topic.to_string(), partition.id.partition.0);
        let stored = self
            .stored
            .lock()
            .get_mut(&partition.folder.index)
            .and_then(|stored| stored.remove(&key));
        // A log that ends before the stored offset has lost compacted records, so it counts as
        // dirty from its start.
        if let Some(to) = stored.filter(|to| *to <= partition.log.log_end()) {
            partition.log.set_cleaned_to(to);
        }
    }

    /// Saves the cleaner offset of a log that will be reopened in `folder`.
    pub(crate) fn save_offset(&self, partition: &Partition, folder: &Folder) {
        if let Some(to) = partition.log.cleaned_to() {
            let key = (partition.topic.to_string(), partition.id.partition.0);
            self.stored
                .lock()
                .entry(folder.index)
                .or_default()
                .insert(key, to);
        }
    }

    /// Returns whether a cleaner is compacting the log.
    pub(crate) fn is_compacting(&self, partition: TopicPartition) -> bool {
        self.busy.lock().contains(&partition)
    }

    /// Excludes a log from compaction until the returned guard is dropped. Waits until no cleaner
    /// is compacting it.
    pub(crate) async fn pause(
        &self,
        clock: &dyn Clock,
        partition: TopicPartition,
    ) -> CompactionPause<'_> {
        self.paused.lock().insert(partition);
        let kept = CompactionPause {
            cleaners: self,
            partition,
        };
        while self.is_compacting(partition) {
            clock.sleep(POLL_INTERVAL).await;
        }
        kept
    }

    /// Claims a log for a cleaner. Returns false if another cleaner has it or if it is excluded.
    fn take(&self, partition: TopicPartition) -> bool {
        let mut busy = self.busy.lock();
        !self.paused.lock().contains(&partition) && busy.insert(partition)
    }

    /// Returns whether the last compaction of a log has failed.
    pub(crate) fn has_failed(&self, partition: TopicPartition) -> bool {
        self.backoffs.lock().contains_key(&partition)
    }

    fn is_backing_off(&self, partition: TopicPartition, now: Duration) -> bool {
        self.backoffs
            .lock()
            .get(&partition)
            .is_some_and(|until| until.is_none_or(|until| now < until))
    }

    fn budget(&self) -> CleaningBudget {
        let config = *self.config.borrow();
        let threads = config.threads.max(1);
        CleaningBudget {
            memory_bytes: config.dedupe_buffer_bytes / threads,
            load: config.load_factor,
            io_bytes: (config.io_buffer_bytes / threads / 2).max(1),
        }
    }

    /// Returns the numbers of the cleaners to start, and marks them as running.
    fn start_missing_cleaners(&self) -> Vec<usize> {
        let config = *self.config.borrow();
        let mut numbers = self.numbers.lock();
        let wanted = 0..if config.enabled { config.threads } else { 0 };
        wanted.filter(|number| numbers.insert(*number)).collect()
    }

    /// Returns whether the cleaner of that number may continue. If not, the cleaner is removed.
    fn keeps_running(&self, number: usize) -> bool {
        let mut numbers = self.numbers.lock();
        let config = *self.config.borrow();
        let keeps_running = config.enabled && number < config.threads;
        if !keeps_running {
            numbers.remove(&number);
        }
        keeps_running
    }
}

/// Starts the cleaners, and starts more when the thread count is raised.
pub(crate) fn spawn(shared: &Arc<Shared>) {
    let owned = shared.clone();
    let shutdown = shared.tasks.shutdown();
    let mut changes = shared.cleaners.config.subscribe();
    shared.tasks.spawn("compaction", async move {
        loop {
            for number in owned.cleaners.start_missing_cleaners() {
                owned
                    .tasks
                    .spawn("compaction", run_cleaner(owned.clone(), number));
            }
            tokio::select! {
                biased;
                () = shutdown.requested() => return,
                changed = changes.changed() => if changed.is_err() { return },
            }
        }
    });
}

/// Runs a cleaner: checks periodically for eligible logs.
async fn run_cleaner(shared: Arc<Shared>, number: usize) {
    let shutdown = shared.tasks.shutdown();
    let mut changes = shared.cleaners.config.subscribe();
    while shared.cleaners.keeps_running(number) {
        // Marking the settings as seen here would hide a change since `keeps_running`.
        let backoff = changes.borrow().backoff;
        tokio::select! {
            biased;
            () = shutdown.requested() => return,
            // The new settings may stop this cleaner or change its interval.
            _ = changes.changed() => continue,
            () = shared.runtime.clock.sleep(backoff) => {}
        }
        clean_all(&shared).await;
    }
}

/// Compacts logs until none is eligible.
pub(crate) async fn clean_all(shared: &Arc<Shared>) {
    while !shared.tasks.shutdown().is_requested()
        && let Some(due) = take_dirtiest(shared).await
    {
        let id = due.handle.0.id;
        let keeps_running = clean(shared, &due).await;
        shared.cleaners.busy.lock().remove(&id);
        if !keeps_running {
            return;
        }
    }
}

/// Claims the eligible log with the highest dirty ratio.
async fn take_dirtiest(shared: &Arc<Shared>) -> Option<Due> {
    let cleaners = &shared.cleaners;
    let now = shared.runtime.clock.elapsed();
    let mut due: Vec<Due> = Vec::new();
    let mut delay_ms: i64 = 0;
    let mut dirtiest: f64 = 0.0;
    let caps = history::caps(shared).await;
    for handle in shared.open() {
        let partition = &handle.0;
        let config = partition.log.config();
        if !config.compact
            || !partition.folder.is_online()
            || cleaners.is_compacting(partition.id)
            || cleaners.is_backing_off(partition.id, now)
            || shared.is_restoring(partition.id)
        {
            continue;
        }
        match eligibility::assess(shared, &handle, &caps).await {
            Ok((dirty, is_due)) => {
                dirtiest = dirtiest.max(dirty.ratio());
                if dirty.cleanable_bytes > 0 {
                    delay_ms = delay_ms.max(dirty.overdue_ms);
                }
                if is_due {
                    due.push(Due { handle, dirty });
                }
            }
            Err(error) => back_off(shared, partition, &error).await,
        }
    }
    shared
        .metrics
        .gauge(&CLEANER_DIRTY_PERCENT, &[])
        .set(percent(dirtiest));
    shared
        .metrics
        .gauge(&CLEANER_DELAY, &[])
        .set(delay_ms / 1000);
    // This check follows the reads of the last stable offsets, so these are older than the cuts of
    // a checkpoint whose hold begins later.
    if cleaners.hold.lock().is_some_and(|(_, until)| now < until) {
        return None;
    }
    due.sort_by(|a, b| b.dirty.ratio().total_cmp(&a.dirty.ratio()));
    // Another cleaner may have claimed the log meanwhile.
    due.into_iter().find(|due| cleaners.take(due.handle.0.id))
}

/// Compacts a log. Returns whether to look for another one immediately.
async fn clean(shared: &Arc<Shared>, due: &Due) -> bool {
    let partition = due.handle.0.clone();
    // A replica that missed a tombstone would keep the deleted key, and one that missed a marker
    // would end its transaction with the producer's next marker.
    let owned = shared.clone();
    let dirty = Dirty {
        keeps_expired: has_out_of_sync_replica(&partition),
        ..due.dirty
    };
    let work = {
        let partition = partition.clone();
        async move {
            let producers = last_records(&partition);
            partition
                .log
                .clean(
                    &dirty,
                    &producers,
                    owned.cleaners.budget(),
                    &owned.cleaners.pace,
                )
                .await
        }
    };
    match shared.runtime.compute.run(work).await {
        Ok(Ok(Some(cleaned))) => {
            record_metrics(&shared.metrics, &partition, &dirty, &cleaned);
            shared.cleaners.backoffs.lock().remove(&partition.id);
            store(shared, &partition.folder).await;
            true
        }
        Ok(Ok(None)) => false,
        Ok(Err(error)) => {
            back_off(shared, &partition, &error).await;
            true
        }
        Err(lost) => {
            tracing::error!(partition = %partition.name, %lost, "a compaction panicked");
            shared.cleaners.backoffs.lock().insert(partition.id, None);
            true
        }
    }
}

fn has_out_of_sync_replica(partition: &Partition) -> bool {
    let replica = partition.replica.lock();
    let assignment = replica.assignment();
    assignment.isr.len() < assignment.replicas.len()
}

fn last_records(partition: &Partition) -> BTreeMap<ProducerId, LastRecord> {
    let producers = partition.producers.lock();
    let last = |(id, state): (ProducerId, &millstream_txn::ProducerState)| {
        (
            id,
            LastRecord {
                offset: state.last_offset(),
                epoch: state.epoch(),
            },
        )
    };
    producers.iter().map(last).collect()
}

/// Excludes a log for a while after a failed compaction.
async fn back_off(shared: &Shared, partition: &Partition, error: &LogError) {
    if partition.check_open().is_err() {
        return;
    }
    if error.kind() == ErrorKind::Corrupt && partition.log.damage_count() == 0 {
        // Only damage that the log knows is repaired. The error of the compaction is logged below.
        let _ = partition.log.scrub(&shared.cleaners.pace).await;
        partition.count_damage();
    }
    let is_alone = partition.replica.lock().assignment().replicas.len() == 1;
    let until = match error.kind() {
        ErrorKind::Corrupt if is_alone => None,
        _ => Some(shared.runtime.clock.elapsed() + RETRY),
    };
    let next = if until.is_some() {
        "retrying in a minute"
    } else {
        "no retry before a restart"
    };
    tracing::error!(partition = %partition.name, %error, "could not compact the log; {next}");
    shared.cleaners.backoffs.lock().insert(partition.id, until);
}

fn record_metrics(metrics: &Metrics, partition: &Partition, dirty: &Dirty, cleaned: &Cleaned) {
    let Cleaned {
        bytes_read,
        bytes_written,
        records_read,
        records_kept,
        records_without_key,
        ..
    } = *cleaned;
    tracing::info!(
        partition = %partition.name,
        from = dirty.first_dirty.0,
        to = cleaned.to.0,
        bytes_read,
        bytes_written,
        records_read,
        records_kept,
        took_ms = u64::try_from(cleaned.took.as_millis()).unwrap_or(u64::MAX),
        "compacted a log"
    );
    if records_without_key > 0 {
        tracing::warn!(partition = %partition.name, records_without_key, "compaction dropped records without a key; they were written before the topic was compacted");
    }
    metrics.counter(&CLEANER_BYTES_READ, &[]).add(bytes_read);
    metrics
        .counter(&CLEANER_BYTES_WRITTEN, &[])
        .add(bytes_written);
    metrics
        .counter(&CLEANER_KEYLESS, &[])
        .add(records_without_key);
    metrics
        .gauge(&CLEANER_TIME, &[])
        .set(i64::try_from(cleaned.took.as_secs()).unwrap_or(i64::MAX));
    metrics
        .gauge(&CLEANER_BUFFER_PERCENT, &[])
        .set(percent(cleaned.memory_used));
    let recopied =
        i64::try_from(bytes_written.saturating_mul(100) / bytes_read.max(1)).unwrap_or(i64::MAX);
    metrics.gauge(&CLEANER_RECOPY_PERCENT, &[]).set(recopied);
}

#[expect(clippy::cast_possible_truncation, reason = "a share of 1")]
fn percent(share: f64) -> i64 {
    (share * 100.0) as i64
}

async fn store(shared: &Arc<Shared>, folder: &Arc<Folder>) {
    if let Err(error) = write_checkpoint(shared, folder).await {
        folder.is_suspect.store(true, Ordering::Release);
        tracing::warn!(%error, "could not write the cleaner checkpoint; after a crash the logs are compacted again");
    }
}

/// Writes Kafka's cleaner checkpoint file of a data folder.
pub(crate) async fn write_checkpoint(
    shared: &Arc<Shared>,
    folder: &Arc<Folder>,
) -> Result<(), Error> {
    let _writing = folder.cleaner_checkpointing.lock().await;
    let mut offsets = shared
        .cleaners
        .stored
        .lock()
        .get(&folder.index)
        .cloned()
        .unwrap_or_default();
    for handle in shared.open_in(folder) {
        let partition = &handle.0;
        let key = (partition.topic.to_string(), partition.id.partition.0);
        offsets.remove(&key);
        if let Some(to) = partition
            .log
            .cleaned_to()
            .filter(|_| partition.log.config().compact)
        {
            offsets.insert(key, to);
        }
    }
    checkpoint_file::write(&*shared.runtime.disk, &folder.path.join(CLEANED), &offsets).await
}
