//! Maintenance of a table by its writer: merges, retention of rows, and expiry of snapshots.

use crate::folder::{Folder, version_in};
use crate::manifests::Live;
use crate::name::Name;
use crate::plan::{self, FileSize, SnapshotAge};
use crate::publish::Change;
use crate::rewrite::{Keep, Row};
use crate::sweep::Sweep;
use crate::time_spec::is_ordered;
use crate::{Error, Table};
use millstream_schema::layout::{OFFSET, TIMESTAMP};
use millstream_types::{Offset, PartitionIndex};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Commits of merges in one call of [`Table::maintain`], and files that it writes for retention.
const REWRITES_PER_CALL: usize = 4;
const MERGES_PER_COMMIT: usize = 128;
/// A period whose newest row has this age expects no more rows.
const FINISHED_AGE_MS: i64 = 3_600_000;
/// Time after which a damaged file is read again, because it may have been restored.
const DAMAGE_RECHECK: Duration = Duration::from_secs(300);
/// Least time between two searches for old rows while the log starts stay.
const SEARCH_INTERVAL_MIN: Duration = Duration::from_secs(60);
/// A file is rewritten when its oldest row has outlived the retention by one part in this many.
const RETENTION_SLACK: u32 = 4;
/// Longest time for which a deleted row stays in its data file.
const DELETES_AGE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

#[derive(Debug, Clone, Default)]
pub struct Retention {
    /// Time for which a snapshot stays readable after the next one has replaced it.
    pub snapshots: Duration,
    /// Age at which rows are removed, or `None` to keep them.
    pub rows: Option<Duration>,
    /// Time after which a deleted row leaves its data file, if that is less than a week.
    pub deletes: Option<Duration>,
    /// Rows that the log still has stay at any age, because queries read them from the files.
    pub log_starts: BTreeMap<PartitionIndex, Offset>,
    /// URL of a metadata file that another catalog refers to. It and its successors stay readable.
    pub pinned: Option<String>,
    /// Set if another catalog can refer to any version that still exists.
    pub pins_all: bool,
    /// Ids of snapshots that never expire.
    pub kept: BTreeSet<i64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Maintained {
    /// Set if the next call has work to do.
    pub has_more: bool,
    /// Messages about damaged files.
    pub problems: Vec<String>,
}

/// State of maintenance, which saves requests.
#[derive(Default)]
pub(crate) struct Upkeep {
    pub sweep: Sweep,
    /// Time and message of the damage, by the order of the data file.
    damaged: BTreeMap<u64, (Duration, String)>,
    /// Time and log starts of the last search that left no old rows.
    searched: Option<(Duration, BTreeMap<PartitionIndex, Offset>)>,
    pin: Option<Pin>,
}

#[derive(Clone, Copy)]
struct Pin {
    version: u64,
    sequence_number: i64,
}

impl Table {
    /// Does a bounded part of the maintenance. It has no effect on an outside table, or while files
    /// are staged.
    ///
    /// # Errors
    /// Those of a commit.
    pub async fn maintain(&mut self, retention: &Retention) -> Result<Maintained, Error> {
        let Some(folder) = self.folder.clone().filter(|_| self.staged.files.is_empty()) else {
            return Ok(Maintained::default());
        };
        self.require_writable()?;
        let now = self.runtime.clock.elapsed();
        let damaged = &mut self.upkeep.damaged;
        damaged.retain(|_, (found, _)| now < *found + DAMAGE_RECHECK);
        let has_old_rows = self.remove_old_rows(&folder, retention).await?;
        let has_small_files = self.merge(&folder, retention).await?;
        self.read_pin(&folder, retention).await?;
        self.expire(retention.snapshots, &retention.kept).await?;
        let orders: BTreeSet<u64> = self.files().iter().map(|one| one.data.name.order).collect();
        let damaged = &mut self.upkeep.damaged;
        damaged.retain(|order, _| orders.contains(order));
        let mut problems: Vec<String> = damaged.values().map(|(_, text)| text.clone()).collect();
        let pinned = self.upkeep.pin.map(|pin| pin.version);
        match self.sweep(&folder, pinned).await {
            Err(error @ Error::Damaged { .. }) => problems.push(error.to_string()),
            outcome => outcome?,
        }
        Ok(Maintained {
            has_more: has_old_rows || has_small_files,
            problems,
        })
    }

    /// Returns whether more merges are due.
    async fn merge(&mut self, folder: &Folder, retention: &Retention) -> Result<bool, Error> {
        for _ in 0..REWRITES_PER_CALL {
            let merges = self.due_merges(retention);
            if merges.is_empty() {
                return Ok(false);
            }
            let mut change = self.change();
            change.is_merge = true;
            for files in merges {
                if let Err(error) = self.rewrite(folder, &files, None, &mut change.files).await {
                    self.note_damage(error)?;
                }
            }
            if !change.files.is_empty() {
                self.publish(change).await?;
            }
        }
        Ok(!self.due_merges(retention).is_empty())
    }

    /// Returns the merges of the next commit: at most one for each partition value.
    fn due_merges(&self, retention: &Retention) -> Vec<Vec<Live>> {
        let mut files = self.files();
        files.sort_by_cached_key(Live::period);
        let finished_micros = (self.runtime.clock.now().0 - FINISHED_AGE_MS).saturating_mul(1000);
        let is_finished = |file: &Live| {
            file.period().is_some() && self.bounds(file, TIMESTAMP).1 < finished_micros
        };
        let mut merges = Vec::new();
        let mut bytes = 0;
        for files in files.chunk_by(|a, b| a.period() == b.period()) {
            let sizes = Vec::from_iter(files.iter().map(|file| self.size_of(file, retention)));
            let last = || plan::last_merge(&sizes).filter(|_| files.iter().all(is_finished));
            if let Some(range) = plan::merge(&sizes).or_else(last) {
                bytes += sizes[range.clone()]
                    .iter()
                    .map(|size| size.bytes)
                    .sum::<u64>();
                merges.push(files[range].to_vec());
            }
            if merges.len() == MERGES_PER_COMMIT || bytes >= plan::MERGED_BYTES {
                break;
            }
        }
        merges
    }

    fn size_of(&self, file: &Live, retention: &Retention) -> FileSize {
        let since = self.progress.deleted_since.get(&file.data.name.order);
        let age_ms = self
            .runtime
            .clock
            .now()
            .0
            .abs_diff(since.map_or(0, |since| since.0));
        let age_max = DELETES_AGE_MAX.min(retention.deletes.unwrap_or(Duration::MAX));
        FileSize {
            is_overdue: file.deletes.is_some() && Duration::from_millis(age_ms) >= age_max,
            bytes: file.data.file.file_size_in_bytes(),
            rows: file.data.file.record_count(),
            deleted_rows: file.deleted_rows(),
            is_damaged: self.upkeep.damaged.contains_key(&file.data.name.order),
        }
    }

    /// Keeps a damaged file out of maintenance for a while. Returns all other errors.
    fn note_damage(&mut self, error: Error) -> Result<(), Error> {
        let name = match &error {
            Error::Damaged { object, .. } => Name::parse(object),
            _ => None,
        };
        let Some(name) = name else {
            return Err(error);
        };
        let found = (self.runtime.clock.elapsed(), error.to_string());
        self.upkeep.damaged.insert(name.order, found);
        Ok(())
    }

    /// Returns whether more files have rows to remove.
    async fn remove_old_rows(
        &mut self,
        folder: &Folder,
        retention: &Retention,
    ) -> Result<bool, Error> {
        let Some(age) = retention.rows else {
            return Ok(false);
        };
        let now = self.runtime.clock.elapsed();
        let slack = age / RETENTION_SLACK;
        let starts = &retention.log_starts;
        let searched = self.upkeep.searched.as_ref();
        if searched.is_some_and(|(at, known)| {
            known == starts && now - *at < slack.clamp(SEARCH_INTERVAL_MIN, DAMAGE_RECHECK)
        }) {
            return Ok(false);
        }
        let micros = |age: Duration| i64::try_from(age.as_micros()).unwrap_or(i64::MAX);
        let now_ms = self.runtime.clock.trusted_now().map_or(0, |now| now.0);
        let now_micros = now_ms.saturating_mul(1000);
        let cutoff = now_micros.saturating_sub(micros(age));
        let overdue = cutoff.saturating_sub(micros(slack));
        let highest = starts.values().max().map_or(i64::MIN, |start| start.0);
        let mut change = self.change();
        let mut has_more = false;
        for file in self.files() {
            let (oldest, newest) = self.bounds(&file, TIMESTAMP);
            let is_due = (newest < cutoff || oldest < overdue)
                && self.bounds(&file, OFFSET).0 < highest
                && !self.size_of(&file, retention).is_damaged;
            if !is_due {
                continue;
            }
            has_more = change.files.added.len() == REWRITES_PER_CALL;
            if has_more {
                break;
            }
            match self
                .remove_rows_of(folder, &file, (starts, cutoff), &mut change)
                .await
            {
                Ok(false) if is_ordered(self.metadata()) => break,
                Ok(_) => {}
                Err(error) => self.note_damage(error)?,
            }
        }
        if !change.files.is_empty() {
            // A restore can move a log start back.
            for (partition, position) in &mut change.progress.partitions {
                let start = starts.get(partition).copied().unwrap_or_default();
                position.exact_from = position.exact_from.max(start.min(position.next));
            }
            self.publish(change).await?;
        }
        self.upkeep.searched = (!has_more).then(|| (now, starts.clone()));
        Ok(has_more)
    }

    /// Removes the rows of a file that are below the log starts and older than `cutoff`. Returns
    /// false if the log has all of its rows, which ends the search in an ordered table.
    async fn remove_rows_of(
        &self,
        folder: &Folder,
        file: &Live,
        (starts, cutoff): (&BTreeMap<PartitionIndex, Offset>, i64),
        change: &mut Change,
    ) -> Result<bool, Error> {
        let unless_older = |cutoff: i64| -> Keep {
            let starts = starts.clone();
            Arc::new(move |row: &Row| row.timestamp_micros >= cutoff || !row.is_below(&starts))
        };
        let ends = Arc::new(parking_lot::Mutex::new(BTreeMap::new()));
        let noted = ends.clone();
        let is_kept = unless_older(cutoff);
        let keep: Keep = Arc::new(move |row: &Row| {
            let stays = is_kept(row);
            if !stays {
                let mut ends = noted.lock();
                let end: &mut Offset = ends.entry(row.partition).or_default();
                *end = (row.offset + 1).max(*end);
            }
            stays
        });
        let dropped = self.count_dropped(folder, file, &keep).await?;
        if dropped == 0 {
            let in_log = unless_older(i64::MAX);
            return Ok(self.count_dropped(folder, file, &in_log).await? > 0);
        }
        if dropped as u64 == file.data.file.record_count() {
            change.files.remove_with_deletes(file);
        } else {
            let files = std::slice::from_ref(file);
            self.rewrite(folder, files, Some(&keep), &mut change.files)
                .await?;
        }
        for (partition, position) in &mut change.progress.partitions {
            let end = ends.lock().get(partition).copied().unwrap_or_default();
            position.whole_from = position.whole_from.max(end);
        }
        Ok(true)
    }

    async fn read_pin(&mut self, folder: &Folder, retention: &Retention) -> Result<(), Error> {
        if retention.pins_all {
            self.upkeep.pin = Some(Pin {
                version: 0,
                sequence_number: 0,
            });
            return Ok(());
        }
        let pinned = retention.pinned.as_deref();
        let own = pinned.filter(|url| url.starts_with(&folder.url));
        let Some(version) = own.and_then(version_in) else {
            self.upkeep.pin = None;
            return Ok(());
        };
        if self.upkeep.pin.is_some_and(|pin| pin.version == version) {
            return Ok(());
        }
        self.upkeep.pin = match folder.read_version(version).await {
            Ok(loaded) => Some(Pin {
                version,
                sequence_number: loaded.metadata.last_sequence_number(),
            }),
            // No reader can use that version.
            Err(Error::Damaged { .. }) => None,
            Err(error) => return Err(error),
        };
        Ok(())
    }

    async fn expire(&mut self, retention: Duration, kept: &BTreeSet<i64>) -> Result<(), Error> {
        let metadata = self.metadata();
        let mut snapshots: Vec<_> = metadata.snapshots().collect();
        snapshots.retain(|snapshot| !kept.contains(&snapshot.snapshot_id()));
        snapshots.sort_by_key(|snapshot| snapshot.sequence_number());
        let ages = snapshots.iter().map(|snapshot| SnapshotAge {
            sequence_number: snapshot.sequence_number(),
            timestamp_ms: snapshot.timestamp_ms(),
        });
        let now = self.runtime.clock.trusted_now();
        let now = now.map_or(0, |now| now.0.max(metadata.last_updated_ms()));
        let cutoff = now.saturating_sub(i64::try_from(retention.as_millis()).unwrap_or(i64::MAX));
        let pinned = self.upkeep.pin.map_or(i64::MAX, |pin| pin.sequence_number);
        let count = plan::expired(&ages.collect::<Vec<_>>(), cutoff, pinned);
        if count == 0 {
            return Ok(());
        }
        let mut change = self.change();
        change.expired = snapshots[..count]
            .iter()
            .map(|one| one.snapshot_id())
            .collect();
        self.publish(change).await
    }
}
