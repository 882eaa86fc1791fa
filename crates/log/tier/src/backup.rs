//! Copies of a partition for checkpoints. A copy is an immutable manifest whose segments are ranges
//! of the log, so no local segment has to be closed for it. It shares most of them with the
//! previous copy, and with remote storage. No object is deleted while a copy names it.

mod garbage;
mod range;

pub use garbage::Garbage;
pub(crate) use garbage::is_copy;

use crate::StoreError;
use crate::checkpoint::SavedPartition;
use crate::error::Error;
use crate::layout::{self, Kind};
use crate::manifest::{Manifest, Object, Segment};
use crate::source::SegmentSource;
use crate::state::Partition;
use crate::tier::{Shared, Tier};
use crate::transactions::OpenTransaction;
use millstream_storage::Log;
use millstream_types::{LeaderEpoch, Offset, TimestampMs, TopicPartition};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use uuid::Uuid;

/// Size at which a segment of a copy is complete. Its upload holds it in memory.
const SEGMENT_BYTES: u64 = 16 << 20;
/// Size up to which the last segment is always merged with new records.
const SMALL_SEGMENT_BYTES: u64 = 256 << 10;
/// New segments after which a copy is stored although it has not reached its cut.
const SEGMENTS_PER_STEP: usize = 64;

/// State of a partition at the moment of a checkpoint. An equal cut needs no new copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    pub partition: TopicPartition,
    pub leader_epoch: LeaderEpoch,
    pub log_start: Offset,
    pub end: Offset,
    /// Size on the local disk, which changes with a compaction.
    pub bytes: u64,
    /// See [`Log::swept_at`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub swept_at: Option<TimestampMs>,
    pub has_remote_storage: bool,
    pub open: Vec<OpenTransaction>,
}

impl Tier {
    /// Copies the records of a partition up to `cut`, which must be committed. No compaction may
    /// have begun since the cut. If the result ends earlier, call again with it as `previous`.
    ///
    /// # Errors
    /// Errors of the store and of the log.
    pub async fn back_up(
        &self,
        source: &dyn SegmentSource,
        cut: &Cut,
        previous: Option<&Object>,
    ) -> Result<SavedPartition, Error> {
        let shared = &self.0;
        let log = source.log();
        let partition = Partition::new(&log.id().topic, cut.partition);
        let start = self.end_of_remote_storage(source, cut).await?;
        let before = match previous {
            Some(object) => shared.copy_if_intact(&partition, object).await?,
            None => None,
        };
        let mut copy = Manifest::empty(&partition.topic, cut.partition);
        if let Some(before) = &before {
            copy.segments = reusable(before, log, start..cut.end);
        }
        copy.vacant_to = shared
            .extend(&partition, source, &mut copy.segments, start..cut.end)
            .await?;
        let remote = cut
            .has_remote_storage
            .then(|| shared.register(&partition.topic, cut.partition));
        let _pins = match &remote {
            Some(remote) => Some(remote.pins.lock().await),
            None => None,
        };
        copy.log_start = log.log_start().min(copy.vacant_to);
        if let Some(remote) = &remote {
            shared.add_remote(remote, log, &mut copy).await?;
        }
        copy.epochs = log.epochs().iter().collect();
        copy.epochs.retain(|(_, first)| *first < copy.vacant_to);
        let manifest = match previous {
            Some(object) if before.as_ref() == Some(&copy) => object.clone(),
            _ => {
                let unique = Uuid::from_u128(shared.runtime.random.next_u128());
                let name = layout::backup_object(copy.vacant_to, unique, "json");
                shared.put_object(&partition, name, copy.encode()).await?
            }
        };
        Ok(SavedPartition {
            topic: partition.topic,
            cut: Cut {
                end: copy.vacant_to,
                ..cut.clone()
            },
            manifest,
        })
    }

    /// Checks that this node finds a copy that another node has written.
    ///
    /// # Errors
    /// Errors of the store; [`Error::Settings`] if the nodes have different stores.
    pub async fn check_shared(&self, saved: &SavedPartition) -> Result<(), Error> {
        let partition = Partition::new(&saved.topic, saved.cut.partition);
        let object = self.0.object_path(&partition, &saved.manifest.name);
        match self.0.store.size(&object).await {
            Err(StoreError::Missing { object, store }) => Err(Error::Settings {
                name: "tier.url".to_owned(),
                problem: format!(
                    "another node has written {object}, but {store} does not have it; give all nodes one store that they all reach"
                ),
            }),
            found => Ok(found.map(drop)?),
        }
    }

    /// Returns the first offset that a copy needs.
    async fn end_of_remote_storage(
        &self,
        source: &dyn SegmentSource,
        cut: &Cut,
    ) -> Result<Offset, Error> {
        let mut start = source.log().local_start();
        if cut.has_remote_storage {
            let partition = self.0.register(&source.log().id().topic, cut.partition);
            let manifest = self.checked_manifest(&partition, source).await?;
            start = start.max(manifest.end().unwrap_or(start));
        }
        Ok(start.min(cut.end))
    }

    /// Returns a manifest that the local log continues. Uploads hold the writer lock for their
    /// whole backlog, which must not delay a checkpoint; it then relies on their check.
    async fn checked_manifest(
        &self,
        partition: &Partition,
        source: &dyn SegmentSource,
    ) -> Result<Arc<Manifest>, Error> {
        loop {
            if let Ok(_writer) = partition.writer.try_lock() {
                self.0.lead(partition, source.leader_epoch()).await?;
                return self.check_continues_store(partition, source).await;
            }
            let remote = source.log_start()..source.log().local_start();
            if partition.is_loaded_in(source.leader_epoch())
                && let Some(manifest) = partition.manifest()
                && partition.matches_local_log.load(Ordering::Acquire)
                && manifest.lacks(&remote).is_none()
            {
                return Ok(manifest);
            }
            self.0
                .runtime
                .clock
                .sleep(self.0.config.backoff.delay(0))
                .await;
        }
    }
}

impl Shared {
    pub(crate) async fn copy(
        &self,
        partition: &Partition,
        object: &Object,
    ) -> Result<Manifest, Error> {
        let path = self.object_path(partition, &object.name);
        Manifest::decode(path.as_ref(), &self.store.get(&path).await?)
    }

    async fn copy_if_intact(
        &self,
        partition: &Partition,
        object: &Object,
    ) -> Result<Option<Manifest>, Error> {
        match self.copy(partition, object).await {
            Err(Error::Store(StoreError::Missing { .. }) | Error::Corrupt { .. }) => Ok(None),
            copy => copy.map(Some),
        }
    }

    /// Adds the segments of remote storage that precede those of `copy`.
    async fn add_remote(
        &self,
        partition: &Partition,
        log: &Log,
        copy: &mut Manifest,
    ) -> Result<(), Error> {
        let local_start = log.local_start();
        let remote = self.manifest(partition).await?;
        copy.log_start = copy.log_start.max(remote.log_start).min(copy.vacant_to);
        let first = copy.segments.first();
        let border = first.map_or(copy.vacant_to, |first| first.base);
        if let Some(lost) = remote.lacks(&(copy.log_start..border.min(local_start))) {
            return Err(Error::Incomplete {
                folder: self.manifests(partition).to_string(),
                first: lost.start,
                last: lost.end + -1,
            });
        }
        let mut segments = segments_before(&remote, border);
        segments.append(&mut copy.segments);
        segments.retain(|segment| segment.end > copy.log_start);
        copy.segments = segments;
        Ok(())
    }

    /// Uploads the part of `offsets` that follows `segments`. Returns the offset that it reached.
    async fn extend(
        &self,
        partition: &Partition,
        source: &dyn SegmentSource,
        segments: &mut Vec<Segment>,
        offsets: Range<Offset>,
    ) -> Result<Offset, Error> {
        let is_compacted = source.config().compact;
        let mut has_older_part = !segments.is_empty();
        let mut from = segments.last().map_or(offsets.start, |last| last.end);
        let mut added = 0;
        while from < offsets.end && (is_compacted || added < SEGMENTS_PER_STEP) {
            let _permit = self.uploads.acquire().await;
            let read = self
                .read_range(partition, source.log(), from..offsets.end)
                .await;
            let local_start = source.log().local_start();
            if read.is_err() && from < local_start {
                // Retention or remote storage has taken these records.
                segments.clear();
                from = local_start.min(offsets.end);
                continue;
            }
            let range = read?;
            if is_compacted && has_older_part && range.has_gaps() {
                // Compaction may have removed a tombstone or a marker for the older part.
                segments.clear();
                has_older_part = false;
                from = offsets.start;
                continue;
            }
            from = range.offsets.end;
            segments.extend(self.upload_range(partition, source, range).await?);
            added += 1;
        }
        Ok(from)
    }
}

/// Returns the segments of the previous copy that the copy of `offsets` keeps.
fn reusable(before: &Manifest, log: &Log, offsets: Range<Offset>) -> Vec<Segment> {
    let mut segments = before.segments.clone();
    segments.retain(|segment| segment.end > offsets.start && !is_offloaded(segment));
    let (Some(first), Some(last)) = (segments.first(), segments.last()) else {
        return segments;
    };
    let end = last.end;
    // An unclean election replaces records.
    let is_prefix = first.base <= offsets.start
        && end <= offsets.end
        && before.epoch_at(end + -1) == log.epochs().at(end + -1);
    let is_outdated = log.config().compact && before.bytes() > 2 * log.size();
    let is_equal = end == log.log_end() && before.bytes() == log.size();
    let has_deleted_rows = Some(first.uploaded) < log.swept_at() && !is_equal;
    if !is_prefix || is_outdated || has_deleted_rows {
        return Vec::new();
    }
    // As in a binary counter, small segments are uploaded again with the new records. Their number
    // and the uploads of each record then grow only with the logarithm of the size.
    let mut merged = log.size_from(end);
    while let Some(last) = segments.last()
        && end < offsets.end
        && last.bytes() <= SMALL_SEGMENT_BYTES.max(2 * merged)
        && last.bytes() + merged <= SEGMENT_BYTES
        && !has_gaps(last.records, &(last.base..last.end))
    {
        merged += last.bytes();
        segments.pop();
    }
    segments
}

/// Returns the segments with the records below `end`. The object of the last one can have more.
pub(crate) fn segments_before(manifest: &Manifest, end: Offset) -> Vec<Segment> {
    let (whole, rest) = manifest.segments.split_at(manifest.ordinal_of(end));
    let mut segments = whole.to_vec();
    if let Some(next) = rest.first().filter(|next| next.base < end)
        && whole.last().is_none_or(|last| last.end < end)
    {
        let mut part = next.clone();
        part.end = end;
        part.records = part.records.min((end - part.base).unsigned_abs());
        part.min_timestamps.retain(|(first, _)| *first < end);
        part.objects.remove(Kind::Snapshot.text());
        segments.push(part);
    }
    segments
}

/// Returns whether remote storage has uploaded a segment.
fn is_offloaded(segment: &Segment) -> bool {
    let log = segment.object(Kind::Log);
    log.is_some_and(|log| !log.name.starts_with(layout::BACKUP))
}

fn has_gaps(records: u64, offsets: &Range<Offset>) -> bool {
    records < (offsets.end - offsets.start).unsigned_abs()
}
