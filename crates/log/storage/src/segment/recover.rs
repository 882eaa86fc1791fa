//! Recovery of segments after an unclean stop: checks batches, truncates unfinished ones and
//! rebuilds indexes.

use super::last_batch::LastBatch;
use super::preallocation::{LARGE_PIECE_BYTES, Preallocation};
use super::{Extent, MaxTimestamp, Segment};
use crate::epochs::Epochs;
use crate::error::Error;
use crate::index::{OffsetEntry, TimeEntry};
use crate::scan::{BatchPosition, RECOVERY_CHUNK_BYTES, Scan};
use millstream_record::BATCH_HEADER_BYTES;
use millstream_runtime::Runtime;
use millstream_types::{Offset, TopicConfig};
use std::path::Path;

/// Describes which parts of a segment can be trusted after an unclean stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecoveryScope {
    /// Records below this offset were synced, so damage there was not caused by the stop.
    pub recovery_point: Offset,
    /// Records below this offset were deleted, so they may be missing.
    pub log_start: Offset,
    /// The page cache survived, so only the end of the log can be unfinished.
    pub same_boot: bool,
    /// Set for the last segment of the log.
    pub is_last: bool,
    /// Set after a kill if index files and epochs exist for the records below the recovery point.
    pub is_resumable: bool,
}

/// Result of the check of a segment's batches.
struct Checked {
    valid: u64,
    problem: Option<String>,
    /// Set if a batch ends exactly at the recovery point.
    meets_recovery_point: bool,
    /// Set if a leader epoch is lower than the one before. The CRC does not cover epochs.
    has_wrong_epoch: bool,
    last: Option<LastBatch>,
}

/// Truncated part of a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cut {
    /// Offset after the last valid record.
    pub next: Offset,
    /// Number of truncated bytes.
    pub bytes: u64,
    /// Reason for the truncation.
    pub problem: Option<String>,
    /// Last valid batch.
    pub last: Option<LastBatch>,
}

impl Segment {
    /// Opens the active segment after a clean stop. Reads only the batches after the last index
    /// entry. Returns `None` if the files are not in the state that a clean stop leaves.
    pub async fn open_clean(
        runtime: &Runtime,
        folder: &Path,
        base: Offset,
        jitter_ms: i64,
    ) -> Result<Option<(Self, Option<LastBatch>)>, Error> {
        let segment = Self::open(runtime, folder, base, jitter_ms).await?;
        let size = segment.size();
        let entries = segment.offsets.activate().await?;
        let times = segment.times.activate().await?;
        let ordered = entries
            .is_sorted_by(|a, b| a.relative < b.relative && a.position < b.position)
            && times.is_sorted_by(|a, b| a.timestamp < b.timestamp && a.relative <= b.relative);
        let start = entries.last().map_or(0, |entry| u64::from(entry.position));
        if !ordered || start > size {
            return Ok(None);
        }
        let mut scan = Scan::new(&segment.log, &segment.path, start, size, base);
        let mut first_seen = None;
        let mut last: Option<BatchPosition> = None;
        let mut floor = base;
        while let Ok(place) = scan.next().await {
            let Some(place) = place else { break };
            first_seen.get_or_insert(place);
            // The index confirms the offsets of the batch at which the scan starts.
            let confirmed = if start == 0 { base } else { place.base };
            floor = last.map_or(confirmed, |before| before.next);
            last = Some(place);
        }
        if scan.position() != size || !segment.is_tail_valid(&mut scan, first_seen, last).await? {
            return Ok(None);
        }
        segment.tail.lock().next = last.map_or(base, |place| place.next);
        let first = if start == 0 {
            first_seen
        } else {
            segment.scan(0, size).next().await?
        };
        segment.prepare_for_appends(first).await?;
        Ok(Some((
            segment,
            last.map(|place| LastBatch { place, floor }),
        )))
    }

    async fn is_tail_valid(
        &self,
        scan: &mut Scan<'_>,
        first: Option<BatchPosition>,
        last: Option<BatchPosition>,
    ) -> Result<bool, Error> {
        let indexed = self.offsets.last().await?;
        if let Some(entry) = indexed
            && first.map(|place| place.last()) != Some(self.base + i64::from(entry.relative))
        {
            return Ok(false);
        }
        let Some(last) = last else { return Ok(true) };
        match scan.check_crc(&last).await {
            Ok(()) => Ok(true),
            Err(Error::Corrupt { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Opens a segment after an unclean stop: checks batches, truncates unfinished ones, completes
    /// both indexes, and adds leader epochs that the checkpoint lacks. The segment is active
    /// afterwards.
    ///
    /// After a power failure every batch is checked. After a kill all synced records are intact, so
    /// the check starts at the last indexed batch below the recovery point. Earlier batches are
    /// checked before they are read, and by the scrubber. If the recovery point or the index files
    /// do not match the records, every batch is checked.
    pub async fn recover(
        runtime: &Runtime,
        folder: &Path,
        (base, jitter_ms): (Offset, i64),
        (scope, config): (RecoveryScope, &TopicConfig),
        epochs: &mut Epochs,
    ) -> Result<(Self, Cut), Error> {
        let segment = Self::open(runtime, folder, base, jitter_ms).await?;
        segment.tail.lock().preallocation = Preallocation::after_kill(segment.log.len());
        let known = if scope.is_resumable {
            segment.resume(scope.recovery_point).await?
        } else {
            None
        };
        if let Some(known) = known {
            let mut found = epochs.clone();
            let checked = segment
                .check_from(known.size, (scope, config), &mut found)
                .await?;
            if checked.meets_recovery_point {
                *epochs = found;
                segment.set_unchecked(known);
                let cut = segment.truncate_torn_tail(checked, scope).await?;
                if !scope.is_last {
                    segment.complete_files().await?;
                }
                return Ok((segment, cut));
            }
            tracing::warn!(file = %segment.path.display(), recovery_point = scope.recovery_point.0, "no batch ends at the recovery point; the whole segment is checked");
        }
        segment.reset();
        let checked = segment.check_from(0, (scope, config), epochs).await?;
        let cut = segment.truncate_torn_tail(checked, scope).await?;
        // Index files without entries do not speed up the next recovery, so they are not written
        // here. They are written before a recovery point is stored, as for any growing segment.
        if !scope.is_last || segment.offsets.active_len() > 0 {
            segment.complete_files().await?;
        }
        Ok((segment, cut))
    }

    /// Checks the batches from position `valid` on and registers the valid ones.
    async fn check_from(
        &self,
        mut valid: u64,
        (scope, config): (RecoveryScope, &TopicConfig),
        epochs: &mut Epochs,
    ) -> Result<Checked, Error> {
        let interval = u64::try_from(config.index_interval_bytes).unwrap_or(0);
        let mut meets_recovery_point = false;
        let mut has_wrong_epoch = false;
        // Its epoch counts once the next batch has not contradicted it.
        let mut last: Option<BatchPosition> = None;
        let mut floor = self.base;
        let mut scan = self
            .scan(valid, self.log.len())
            .chunks(RECOVERY_CHUNK_BYTES);
        let problem = loop {
            match self.next_checked(&mut scan).await {
                Ok(None) => break None,
                Ok(Some(place)) => {
                    floor = self.extent().next;
                    self.grow([place].into_iter(), interval);
                    match last.replace(place) {
                        Some(before) if before.epoch > place.epoch => has_wrong_epoch = true,
                        Some(before) => epochs.found(before.epoch, before.base),
                        None => {}
                    }
                    valid = place.end();
                    meets_recovery_point |= place.next == scope.recovery_point;
                }
                Err(Error::Corrupt { problem, .. }) => break Some(problem),
                Err(error) => return Err(error),
            }
        };
        if let Some(last) = last {
            epochs.found(last.epoch, last.base);
        }
        Ok(Checked {
            valid,
            problem,
            meets_recovery_point,
            has_wrong_epoch,
            last: last.map(|place| LastBatch { place, floor }),
        })
    }

    async fn truncate_torn_tail(
        &self,
        mut checked: Checked,
        scope: RecoveryScope,
    ) -> Result<Cut, Error> {
        let size = self.log.len();
        let next = self.extent().next;
        if let Some(problem) = &checked.problem {
            if self
                .is_preallocated_tail(checked.valid, size, scope)
                .await?
            {
                // The records are complete. Only the zeros of a fast-growing file follow.
                checked.problem = None;
                self.trim_preallocation().await?;
            } else {
                // A wrong base offset makes the next batch look out of order. Only a power failure
                // can leave a whole batch of an older log there.
                let skips_synced =
                    !checked.meets_recovery_point && self.base < scope.recovery_point;
                if (scope.same_boot || skips_synced) && self.is_whole_batch(checked.valid).await? {
                    return Err(Error::corrupt(&self.path, checked.valid, problem.as_str()));
                }
                self.check_is_torn_write(checked.valid, size, problem, scope)
                    .await?;
                self.truncate_file(checked.valid).await?;
            }
        }
        if checked.has_wrong_epoch {
            self.set_unchecked(self.extent());
        }
        // Reset the bytes since the last index entry, as every other way of opening a segment does.
        self.tail.lock().bytes_since_entry = 0;
        Ok(Cut {
            next,
            bytes: size - checked.valid,
            problem: checked.problem,
            last: checked.last,
        })
    }

    /// Returns whether only the zeros of a preallocated file follow the records, and no synced
    /// record is missing.
    async fn is_preallocated_tail(
        &self,
        valid: u64,
        size: u64,
        scope: RecoveryScope,
    ) -> Result<bool, Error> {
        if size - valid > LARGE_PIECE_BYTES || !(scope.same_boot || self.has_synced(scope)) {
            return Ok(false);
        }
        let len = usize::try_from(size - valid).unwrap_or(usize::MAX);
        let rest = self
            .log
            .read_at(valid, len)
            .await
            .map_err(Error::io("read", &self.path))?;
        Ok(rest.iter().all(|byte| *byte == 0))
    }

    fn has_synced(&self, scope: RecoveryScope) -> bool {
        self.extent().next.max(scope.log_start) >= scope.recovery_point
    }

    /// Restores the state of the segment from the index files, up to the last indexed batch below
    /// the recovery point. Returns the start of that batch, or `None` if the files do not match the
    /// records.
    async fn resume(&self, recovery_point: Offset) -> Result<Option<Extent>, Error> {
        let mut entries = self.offsets.activate().await?;
        let mut times = self.times.activate().await?;
        let is_below = |entry: &OffsetEntry| self.base + i64::from(entry.relative) < recovery_point;
        entries.truncate(entries.iter().take_while(|entry| is_below(entry)).count());
        let Some(last) = entries.last().copied() else {
            return Ok(None);
        };
        times.truncate(
            times
                .iter()
                .take_while(|entry| entry.relative <= last.relative)
                .count(),
        );
        let is_valid = self.offsets.is_whole()
            && self.times.is_whole()
            && entries.is_sorted_by(|a, b| a.relative < b.relative && a.position < b.position)
            && times.is_sorted_by(|a, b| a.timestamp < b.timestamp && a.relative <= b.relative);
        let first = self.header_at(0).await?;
        let indexed = self.header_at(u64::from(last.position)).await?;
        let (Some(first), Some(indexed)) = (first, indexed) else {
            return Ok(None);
        };
        if !is_valid
            || self.relative(indexed.last()) != last.relative
            || !self.matches_batch(times.last(), &entries).await?
        {
            return Ok(None);
        }
        self.offsets.cut(|entry| entry.relative > last.relative);
        self.times.cut(|entry| entry.relative > last.relative);
        let known = Extent {
            size: indexed.position,
            next: indexed.base,
        };
        let mut tail = self.tail.lock();
        (tail.size, tail.next) = (known.size, known.next);
        tail.first_timestamp = Some(first.max_timestamp.0);
        tail.largest = Some(times.last().map_or(
            MaxTimestamp {
                timestamp: -1,
                offset: self.base,
            },
            |entry| MaxTimestamp {
                timestamp: entry.timestamp,
                offset: self.base + i64::from(entry.relative),
            },
        ));
        Ok(Some(known))
    }

    /// Returns whether the batch of a time index entry has that timestamp.
    async fn matches_batch(
        &self,
        time: Option<&TimeEntry>,
        entries: &[OffsetEntry],
    ) -> Result<bool, Error> {
        let Some(time) = time else { return Ok(true) };
        let near = entries
            .partition_point(|entry| entry.relative <= time.relative)
            .checked_sub(1);
        let from = near.map_or(0, |at| u64::from(entries[at].position));
        let mut scan = self.scan(from, self.log.len()).chunks(BATCH_HEADER_BYTES);
        loop {
            match scan.next().await {
                Ok(Some(place)) if self.relative(place.last()) < time.relative => {}
                Ok(Some(place)) => {
                    return Ok(self.relative(place.last()) == time.relative
                        && place.max_timestamp.0 == time.timestamp);
                }
                Ok(None) | Err(Error::Corrupt { .. }) => return Ok(false),
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads the header of the batch at `position`, if there is a valid one.
    async fn header_at(&self, position: u64) -> Result<Option<BatchPosition>, Error> {
        match self
            .scan(position, self.log.len())
            .chunks(BATCH_HEADER_BYTES)
            .next()
            .await
        {
            Err(Error::Corrupt { .. }) => Ok(None),
            place => place,
        }
    }

    /// Adds the leader epochs in the batch headers, up to the first damaged one.
    pub async fn read_epochs(&self, epochs: &mut Epochs) -> Result<(), Error> {
        let mut scan = self.scan(0, self.extent().size).chunks(BATCH_HEADER_BYTES);
        loop {
            match scan.next().await {
                Ok(Some(place)) => epochs.found(place.epoch, place.base),
                Ok(None) => return Ok(()),
                Err(Error::Corrupt { problem, .. }) => {
                    tracing::warn!(file = %self.path.display(), problem, "the leader epochs after a damaged batch are unknown");
                    return Ok(());
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the offset after the last batch before any damage, for a segment whose end is
    /// unknown.
    pub async fn scanned_end(&self) -> Result<Offset, Error> {
        let last = self.last_batch().await?;
        Ok(last.map_or(self.base, |last| last.place.next))
    }

    /// Returns the offset after the last batch if the file has fewer than `size` bytes and ends
    /// with a whole batch. Nothing else reveals such a truncation: it looks like a gap that
    /// compaction has left.
    pub async fn end_if_shorter(&self, size: u64) -> Result<Option<Offset>, Error> {
        if self.size() >= size {
            return Ok(None);
        }
        let mut scan = self.scan(0, self.size()).chunks(BATCH_HEADER_BYTES);
        let mut end = self.base;
        loop {
            match scan.next().await {
                Ok(Some(place)) => end = place.next,
                Ok(None) => return Ok(Some(end)),
                // Readers and checks find this damage by themselves.
                Err(Error::Corrupt { .. }) => return Ok(None),
                Err(error) => return Err(error),
            }
        }
    }

    fn reset(&self) {
        self.offsets.replace(Vec::<OffsetEntry>::new());
        self.times.replace(Vec::<TimeEntry>::new());
        let mut tail = self.tail.lock();
        tail.size = 0;
        tail.next = self.base;
        tail.largest = Some(MaxTimestamp {
            timestamp: -1,
            offset: self.base,
        });
        tail.first_timestamp = None;
        tail.bytes_since_entry = 0;
        tail.recent.clear();
    }

    async fn next_checked(&self, scan: &mut Scan<'_>) -> Result<Option<BatchPosition>, Error> {
        let Some(place) = scan.next().await? else {
            return Ok(None);
        };
        if place.last() - self.base > i64::from(i32::MAX) {
            return Err(Error::corrupt(
                &self.path,
                place.position,
                format!("offset {} is too far from the segment's base", place.last()),
            ));
        }
        scan.check_crc(&place).await?;
        Ok(Some(place))
    }

    /// Returns an error if an unclean stop cannot have caused the damage at `valid`. Truncation
    /// would then remove valid records.
    async fn check_is_torn_write(
        &self,
        valid: u64,
        size: u64,
        problem: &str,
        scope: RecoveryScope,
    ) -> Result<(), Error> {
        if !self.has_synced(scope) {
            let detail = format!(
                "{problem}; records below offset {} had been synced",
                scope.recovery_point
            );
            return Err(Error::corrupt(&self.path, valid, detail));
        }
        if scope.same_boot && (!scope.is_last || self.valid_batch_follows(valid, size).await?) {
            return Err(Error::corrupt(
                &self.path,
                valid,
                format!("{problem}; good records follow"),
            ));
        }
        Ok(())
    }

    /// Returns whether the batch at `position` has a valid CRC.
    async fn is_whole_batch(&self, position: u64) -> Result<bool, Error> {
        let mut scan = Scan::new(&self.log, &self.path, position, self.log.len(), self.base);
        let Ok(Some(place)) = scan.next().await else {
            return Ok(false);
        };
        match scan.check_crc(&place).await {
            Err(Error::Corrupt { .. }) => Ok(false),
            checked => checked.map(|()| true),
        }
    }

    /// Returns whether a valid batch follows the damaged one at `position`, according to the length
    /// in its header.
    async fn valid_batch_follows(&self, position: u64, size: u64) -> Result<bool, Error> {
        let mut scan = Scan::new(&self.log, &self.path, position, size, self.base);
        match scan.next().await {
            Ok(Some(broken)) => self.is_whole_batch(broken.end()).await,
            _ => Ok(false),
        }
    }
}
