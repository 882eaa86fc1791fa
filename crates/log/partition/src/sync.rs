//! Syncs the records of a log before they count for the high watermark.
//!
//! A log with unsynced records has one sync under way, on a thread of the disk pool. Appends go on
//! meanwhile and share the next sync, and followers fetch them at once. No timer starts a sync, and
//! no log waits for another's unless their data folder has no thread left.

use crate::folders::health;
use crate::partition::Partition;
use crate::{Error, writer};
use millstream_replica::Replica;
use millstream_runtime::waiting_for_files;
use millstream_storage::Error as LogError;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Limit of the concurrent syncs in one data folder, so that a hanging disk leaves threads for others.
const THREADS_MAX: usize = 32;
/// Number of recent syncs whose median shows the speed of a disk. Half of them must be younger than
/// [`TIME_AGE_MAX`].
const TIMES_KEPT: usize = 32;
const TIME_AGE_MAX: Duration = Duration::from_secs(300);

/// The syncs of the logs in one data folder.
pub(crate) struct FolderSyncs {
    threads: Semaphore,
    /// End and duration of the last syncs.
    times: Mutex<VecDeque<(Duration, Duration)>>,
}

impl FolderSyncs {
    pub(crate) fn new() -> Self {
        Self {
            threads: Semaphore::new(THREADS_MAX),
            times: Mutex::default(),
        }
    }

    /// Returns the median duration of the recent syncs, or `None` if there were too few.
    pub(crate) fn median_time(&self, now: Duration) -> Option<Duration> {
        let times = self.times.lock();
        let recent = times.iter().filter(|(end, _)| now <= *end + TIME_AGE_MAX);
        let mut durations = Vec::from_iter(recent.map(|(_, duration)| *duration));
        durations.sort_unstable();
        (durations.len() >= TIMES_KEPT / 2).then(|| durations[durations.len() / 2])
    }

    fn note(&self, end: Duration, duration: Duration) {
        let mut times = self.times.lock();
        times.truncate(TIMES_KEPT - 1);
        times.push_front((end, duration));
    }
}

/// Starts to sync in the background, unless no sync is due or one is under way.
pub(crate) fn start(partition: &Arc<Partition>) {
    if partition.claim_sync() {
        writer::run_eagerly(partition, "sync", run(partition.clone()));
    }
}

async fn run(partition: Arc<Partition>) {
    let _thread = partition.folder.syncs.threads.acquire().await;
    let owned = partition.clone();
    let work = async move {
        loop {
            let is_synced = owned.sync_once().await.is_ok();
            owned.is_syncing.swap(false, Ordering::AcqRel);
            if !is_synced {
                return;
            }
            if owned.folder.syncs.threads.available_permits() == 0 {
                // This log goes behind those that wait for a thread.
                return start(&owned);
            }
            if !owned.claim_sync() {
                return;
            }
        }
    };
    if let Err(error) = partition.runtime.disk.run(Box::pin(work)).await {
        partition.log.take_offline(&error.to_string());
    }
}

impl Partition {
    /// Returns whether the topic's `flush.messages` asks for a sync.
    pub(crate) fn is_sync_due(&self) -> bool {
        self.log.unflushed_records() >= self.log.config().flush_messages
    }

    /// Syncs the log if that is due, for a caller that waits.
    pub(crate) async fn sync_if_due(&self) -> Result<(), LogError> {
        if !self.is_sync_due() {
            return Ok(());
        }
        let _thread = self.folder.syncs.threads.acquire().await;
        self.sync_once().await
    }

    /// Lets the replica count the records that need no further sync. Its lock keeps a truncation from
    /// coming in between.
    pub(crate) fn count_synced(&self, replica: &mut Replica) {
        let end = if self.is_sync_due() {
            self.log.synced_end()
        } else {
            replica.log_end()
        };
        if replica.synced(end) {
            self.publish_high_watermark(replica);
        }
    }

    /// Fails if the log has records that no sync will reach, because its disk has failed.
    pub(crate) fn check_can_sync(&self) -> Result<(), Error> {
        match self.log.failure() {
            Some(cause) if self.is_sync_due() => {
                let path = self.log.folder().to_owned();
                Err(self.failed(LogError::Failed { path, cause }))
            }
            _ => Ok(()),
        }
    }

    /// Returns whether a sync is due, and the caller is the one to make it.
    fn claim_sync(&self) -> bool {
        if self.is_sync_due() {
            return !self.is_syncing.swap(true, Ordering::AcqRel);
        }
        // Another flush, such as that after a roll, may just have synced the last records.
        self.count_synced(&mut self.replica.lock());
        false
    }

    /// A failed sync is never repeated, because the operating system then takes the pages for
    /// written. The log goes offline, and writes them again when it is reopened.
    async fn sync_once(&self) -> Result<(), LogError> {
        let clock = &self.runtime.clock;
        let begun = clock.elapsed();
        if let Err(error) = waiting_for_files(clock, self.log.sync()).await {
            if self.log.failure().is_none() {
                self.log.take_offline(&error.to_string());
            }
            if self.check_open().is_ok() {
                health::note_failed_write(self, &error, 0);
            }
            self.waiting_appends.wake_all();
            return Err(error);
        }
        self.count_synced(&mut self.replica.lock());
        let now = clock.elapsed();
        self.meter.sync_time.observe(now.saturating_sub(begun));
        self.folder.syncs.note(now, now.saturating_sub(begun));
        Ok(())
    }
}
