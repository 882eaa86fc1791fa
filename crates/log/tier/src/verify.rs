//! Compares the manifest of a partition with a listing of its objects, without a download. A repair
//! uploads the absent segments that the local log still has, and never makes a hole.

use crate::StoreError;
use crate::entry::{Entry, overlap};
use crate::error::Error;
use crate::layout;
use crate::loss::Sizes;
use crate::manifest::Manifest;
use crate::offload::Offloaded;
use crate::source::SegmentSource;
use crate::tier::Tier;
use crate::turn::Turn;
use millstream_types::{Offset, TimestampMs, TopicPartition};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::time::Duration;

/// Limit of the findings that a result lists, and that a HEAD request confirms.
const LISTED_MAX: usize = 100;
/// Time from a leader's start, or from a failed comparison, to the next comparison.
const FIRST_DELAY: Duration = Duration::from_secs(600);
const INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// Result of a comparison. The counts are segments.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verified {
    pub at: TimestampMs,
    pub equal: usize,
    pub missing: usize,
    /// Segments with an object of another size.
    pub changed: usize,
    pub repaired: usize,
    /// End of the last records that are still absent.
    pub absent_to: Offset,
    /// The first findings.
    pub found: Vec<Absent>,
}

/// Records that the store can't serve.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Absent {
    pub offsets: Range<Offset>,
    /// The object that is missing or has another size.
    pub object: String,
    pub is_changed: bool,
    pub is_repaired: bool,
    /// `None` if the manifest itself is missing or lacks the records.
    #[serde(skip)]
    entry: Option<Entry>,
}

impl Tier {
    /// Compares the manifest of a led partition with the store, and keeps the result.
    ///
    /// # Errors
    /// Errors of the store and the disk; [`Error::Fenced`].
    pub async fn verify(
        &self,
        source: &dyn SegmentSource,
        repair: bool,
    ) -> Result<Verified, Error> {
        let turn = self.turn(source);
        // With this lock, the node itself deletes no object between the manifest and the listing.
        let _writer = turn.partition.writer.lock().await;
        self.0.lead(&turn.partition, turn.epoch).await?;
        let (mut segments, mut found) = turn.find_absent().await?;
        if repair && !found.is_empty() {
            Box::pin(turn.repair(&found)).await?;
            let left;
            (segments, left) = turn.find_absent().await?;
            found.retain(|old| !left.iter().any(|it| overlap(&it.offsets, &old.offsets)));
            for repaired in &mut found {
                repaired.is_repaired = true;
                turn.partition.was_read(&repaired.offsets);
            }
            found.splice(..0, left);
        }
        let clock = &self.0.runtime.clock;
        let verified = Verified::of(clock.now(), segments, found);
        let mut schedule = turn.partition.schedule.lock();
        schedule.next_comparison = Some(clock.elapsed() + INTERVAL);
        schedule.verified = Some(verified.clone());
        Ok(verified)
    }

    /// Runs [`Self::verify`] once a day, without a repair.
    ///
    /// # Errors
    /// As for [`Self::verify`].
    pub async fn verify_if_due(&self, source: &dyn SegmentSource) -> Result<(), Error> {
        let now = self.0.runtime.clock.elapsed();
        let partition = self.0.registered(source.partition())?;
        {
            let due = &mut partition.schedule.lock().next_comparison;
            if *due.get_or_insert(now + FIRST_DELAY) > now {
                return Ok(());
            }
            *due = Some(now + FIRST_DELAY);
        }
        Box::pin(self.verify(source, false)).await.map(drop)
    }

    /// Returns the last result of [`Self::verify`] in this process.
    #[must_use]
    pub fn verified(&self, partition: TopicPartition) -> Option<Verified> {
        self.0
            .partition(partition)?
            .schedule
            .lock()
            .verified
            .clone()
    }
}

impl Verified {
    fn of(at: TimestampMs, segments: usize, mut found: Vec<Absent>) -> Self {
        let mut verified = Self {
            at,
            equal: segments,
            ..Self::default()
        };
        for absent in &found {
            let count = absent.entry.map(|entry| entry.segments);
            verified.equal = verified.equal.saturating_sub(count.unwrap_or(0));
            *match absent {
                _ if absent.is_repaired => &mut verified.repaired,
                _ if absent.is_changed => &mut verified.changed,
                _ => &mut verified.missing,
            } += count.unwrap_or(1);
            if !absent.is_repaired {
                verified.absent_to = verified.absent_to.max(absent.offsets.end);
            }
        }
        found.truncate(LISTED_MAX);
        Self { found, ..verified }
    }
}

impl Turn<'_> {
    /// Returns the number of segments in the manifest, and all that the store lacks.
    async fn find_absent(&self) -> Result<(usize, Vec<Absent>), Error> {
        let (shared, partition) = (self.shared, &self.partition);
        let remote = self.remote_only();
        let stored = shared.fetch_highest(partition).await?.number;
        let manifest = shared.manifest(partition).await?;
        let mut found = Vec::new();
        let whole = manifest.log_start..manifest.end().unwrap_or(manifest.log_start);
        let lost = (stored < manifest.number).then_some(whole);
        if let Some(offsets) = lost.or_else(|| manifest.lacks(&remote)) {
            let object = layout::numbered(&shared.manifests(partition), manifest.number);
            found.push(Absent::new(offsets, object.to_string(), None));
        }
        for (entry, mut error) in shared.absent(partition, &manifest).await? {
            if found.len() < LISTED_MAX {
                let sizes = self.head(&entry).await?;
                let Err(confirmed) = shared.check_listed(partition, &entry, &sizes) else {
                    continue;
                };
                error = confirmed;
            }
            let (object, is_changed) = match error {
                Error::Store(StoreError::Missing { object, .. }) => (object, false),
                Error::Corrupt { object, .. } => (object, true),
                error => return Err(error),
            };
            found.push(Absent {
                is_changed,
                ..Absent::new(entry.offsets(), object, Some(entry))
            });
        }
        if !found.is_empty() {
            // Another leader may have deleted them, after a manifest of its own.
            self.require_leadership().await?;
            if shared.reload(partition).await?.write_id != manifest.write_id {
                let partition = partition.name.clone();
                return Err(Error::Contended { partition });
            }
        }
        Ok((manifest.live.segments, found))
    }

    async fn head(&self, entry: &Entry) -> Result<Sizes, Error> {
        let mut sizes = Sizes::new();
        for (kind, _) in entry.objects() {
            let path = self
                .shared
                .object_path(&self.partition, &entry.object(kind));
            match self.shared.store.size(&path).await {
                Ok(size) => drop(sizes.insert(path, size)),
                Err(StoreError::Missing { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(sizes)
    }

    async fn repair(&self, found: &[Absent]) -> Result<(), Error> {
        let (shared, partition) = (self.shared, &self.partition);
        let pins = partition.pins.lock().await;
        let known = shared.manifest(partition).await?;
        if shared.fetch_highest(partition).await?.number < known.number {
            self.commit_as_leader(Manifest::clone(&known)).await?;
        }
        // Only the writer, or the holder of the pins, drops local segments.
        let mut next = Manifest::clone(&*self.checked_manifest().await?);
        let remote = self.remote_only();
        for entry in found.iter().filter_map(|absent| absent.entry) {
            let start = entry.base.max(next.log_start);
            if start < remote.end || self.upload_again(&entry).await? {
                continue;
            }
            if self.source.config().remote_log_copy_disable {
                continue;
            }
            // A page, or a segment that this replica would describe in another way, gets new
            // objects. Pages never change, so all later segments do too.
            self.truncate_local(&mut next, start, &remote).await?;
            self.commit_as_leader(next).await?;
            drop(pins);
            let stable_end = self.source.stable_end();
            while self.upload(stable_end, &mut Offloaded::default()).await? {}
            break;
        }
        Ok(())
    }

    /// Writes the objects of a segment under their old names, so that the backup's copies get them
    /// back too. Returns false if the local log does not give objects that fit the entry.
    async fn upload_again(&self, segment: &Entry) -> Result<bool, Error> {
        let log = self.source.log();
        let has_other_objects = segment.name_end.is_some() || segment.flat.is_some();
        if segment.is_page() || has_other_objects || segment.base < log.local_start() {
            return Ok(false);
        }
        let closed = self.source.closed_segments().await?;
        let snapshot = match closed.iter().find(|it| it.next == segment.end) {
            Some(closed) if segment.has_snapshot => {
                let read = self.shared.runtime.disk.read(&closed.producer_snapshot);
                read.await.unwrap_or_default()
            }
            _ => bytes::Bytes::new(),
        };
        let uploader = || {
            let mut uploader = self
                .shared
                .uploader(&self.partition, log, segment.offsets());
            uploader.entry.id = segment.id;
            uploader.entry.is_backup = segment.is_backup;
            uploader.meta.snapshot = snapshot.clone();
            uploader
        };
        let _permit = self.shared.upload_permit(segment.bytes).await;
        Ok(uploader().matches(segment).await? && uploader().upload().await?.is_some())
    }
}

impl Absent {
    const fn new(offsets: Range<Offset>, object: String, entry: Option<Entry>) -> Self {
        Self {
            offsets,
            object,
            is_changed: false,
            is_repaired: false,
            entry,
        }
    }
}
