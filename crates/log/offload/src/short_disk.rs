//! Frees a disk that is short of space, without deleting a record: first the cache goes, and then
//! the local copies of uploaded segments, whatever their local retention is.

use crate::status::active_base;
use crate::{ColdStorage, PartitionSource};
use millstream_partition::{PartitionHandle, Partitions};
use millstream_quorum::Handle as Quorum;
use millstream_types::TimestampMs;
use std::collections::BTreeSet;
use std::path::Path;

/// A disk is short below both of these limits of its free space.
const FREE_PERCENT_MIN: u64 = 15;
const FREE_BYTES_MIN: u64 = 15 << 30;
/// Size from which a short disk closes an active segment, unless 1 % of the disk is less.
const ROLLED_BYTES_MIN: u64 = 16 << 20;
/// A cached object goes after one to two of these intervals without a read.
const CACHE_IDLE_MS: u64 = 3_600_000;

impl ColdStorage {
    pub(crate) async fn watch_disks(self, quorum: Quorum, partitions: Partitions) {
        let mut swept = self.runtime.clock.now();
        loop {
            let folders = partitions.folders();
            // The cache is in the first data folder.
            if let Some(first) = folders.first() {
                let is_short = self.size_if_short(&first.path).await.is_some();
                self.tier.cache().set_paused(is_short).await;
            }
            for folder in folders {
                if !folder.is_broken && !quorum.image().is_rehearsal() {
                    self.free(&folder.path, &quorum, &partitions).await;
                }
            }
            let now = self.runtime.clock.now();
            if now.0.abs_diff(swept.0) >= CACHE_IDLE_MS {
                self.tier.cache().forget_idle().await;
                swept = now;
            }
            self.runtime.clock.sleep(self.interval).await;
        }
    }

    /// Drops uploaded segments, oldest first. If that is not enough, it closes active ones, which
    /// can go after their upload.
    async fn free(&self, folder: &Path, quorum: &Quorum, partitions: &Partitions) {
        let Some(total) = self.size_if_short(folder).await else {
            return;
        };
        let mut logs = partitions.all();
        logs.retain(|log| {
            let config = log.config();
            log.data_folder() == folder
                && config.remote_storage_enable
                && !config.remote_log_copy_disable
        });
        let mut oldest = BTreeSet::new();
        for (index, log) in logs.iter().enumerate() {
            oldest.extend(oldest_closed(log).await.map(|time| (time, index)));
        }
        while let Some((_, index)) = oldest.pop_first() {
            let log = &logs[index];
            match self
                .tier
                .drop_uploaded(&PartitionSource::new(quorum, log), 1)
                .await
            {
                Ok(0) => {}
                Ok(bytes) => {
                    tracing::info!(partition = %log.folder().display(), bytes, "the disk is short of space: dropped the local copy of an uploaded segment");
                    oldest.extend(oldest_closed(log).await.map(|time| (time, index)));
                }
                Err(error) => {
                    tracing::warn!(partition = %log.folder().display(), %error, "the disk is short of space, but a local copy could not be dropped; retrying");
                }
            }
            if self.size_if_short(folder).await.is_none() {
                return;
            }
        }
        for log in logs {
            if log.log().size_from(active_base(&log)) >= ROLLED_BYTES_MIN.min(total / 100)
                && let Err(error) = log.roll().await
            {
                tracing::warn!(%error, "could not close a segment; the next round tries again");
            }
        }
    }

    /// Returns the size of the disk of `folder` if it is short of space.
    async fn size_if_short(&self, folder: &Path) -> Option<u64> {
        let (free, total) = self.runtime.disk.space(folder).await.ok()?;
        (free < FREE_BYTES_MIN.min(total / 100 * FREE_PERCENT_MIN)).then_some(total)
    }
}

/// Returns the largest timestamp in the first closed segment.
async fn oldest_closed(log: &PartitionHandle) -> Option<TimestampMs> {
    match log.log().local_segments().await.ok()?.as_slice() {
        [first, _, ..] => Some(first.max_timestamp),
        _ => None,
    }
}
