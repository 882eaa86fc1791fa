//! Copies of a partition for checkpoints. A copy is an immutable root of a manifest. It shares the
//! pages and segments of remote storage, and adds its own segments. Those are ranges of the log, so
//! no local segment has to be closed for them, and it shares most of them with the previous copy.
//! The name of a copy has its log start, above which nothing is deleted while it exists.

mod garbage;

pub use garbage::Garbage;

use crate::StoreError;
use crate::checkpoint::SavedPartition;
use crate::entry::Entry;
use crate::error::Error;
use crate::layout::{self, Kind, Name};
use crate::manifest::{Manifest, Object};
use crate::source::SegmentSource;
use crate::state::Partition;
use crate::tier::{Shared, Tier};
use crate::transactions::OpenTransaction;
use crate::turn::Turn;
use millstream_storage::Log;
use millstream_types::{LeaderEpoch, Offset, TimestampMs, TopicPartition};
use object_store::path::Path;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;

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
        let remote = cut.has_remote_storage.then(|| self.turn(source));
        let cold_end = match &remote {
            Some(remote) => remote.manifest_for_copy().await?.end(),
            None => None,
        };
        let start = log
            .local_start()
            .max(cold_end.unwrap_or_default())
            .min(cut.end);
        let before = match previous.map(|copy| shared.object_path(&partition, &copy.name)) {
            Some(object) => shared.copy_if_intact(&object).await?,
            None => None,
        };
        let reused = before
            .as_ref()
            .map(|before| reusable(before, log, start..cut.end));
        let mut own = reused.unwrap_or_default();
        let end = Box::pin(shared.extend(&partition, source, &mut own, start..cut.end)).await?;
        let _pins = match &remote {
            Some(remote) => Some(remote.partition.pins.lock().await),
            None => None,
        };
        let mut copy = Manifest::empty(&partition.topic, cut.partition);
        copy.log_start = log.log_start().min(end);
        copy.vacant_to = end;
        if let Some(remote) = &remote {
            let border = own.first().map_or(end, |first| first.base);
            remote.share_with(&mut copy, border).await?;
        }
        let shares = !copy.entries.is_empty();
        own.retain(|segment| segment.end > copy.log_start);
        own.into_iter().for_each(|segment| copy.push(segment));
        copy.epochs = log.epochs().iter().collect();
        copy.epochs.retain(|(_, first)| *first < end);
        let manifest = match previous {
            Some(object) if before.as_ref() == Some(&copy) && !object.is_flat() => object.clone(),
            _ => shared.put_copy(&partition, &copy).await?,
        };
        // A newer leader may have listed the copies before this one existed, and deleted segments.
        if let Some(remote) = remote.as_ref().filter(|_| shares) {
            remote.require_leadership().await?;
        }
        Ok(SavedPartition {
            topic: partition.topic,
            cut: Cut { end, ..cut.clone() },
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
}

impl Turn<'_> {
    /// Returns a manifest that the local log continues. Uploads hold the writer lock for long, which
    /// must not delay a checkpoint; it then relies on their check.
    async fn manifest_for_copy(&self) -> Result<Arc<Manifest>, Error> {
        loop {
            if let Ok(_writer) = self.partition.writer.try_lock() {
                return self.checked_manifest().await;
            }
            if let Some(manifest) = self.verified_manifest() {
                return Ok(manifest);
            }
            let delay = self.shared.config.backoff.delay(0);
            self.shared.runtime.clock.sleep(delay).await;
        }
    }

    /// Gives an empty copy the entries of remote storage below `border`.
    async fn share_with(&self, copy: &mut Manifest, border: Offset) -> Result<(), Error> {
        let Self {
            shared, partition, ..
        } = self;
        let local_start = self.source.log().local_start();
        let mut remote = Arc::unwrap_or_clone(shared.manifest(partition).await?);
        copy.log_start = copy.log_start.max(remote.log_start).min(copy.vacant_to);
        if let Some(lost) = remote.lacks(&(copy.log_start..border.min(local_start))) {
            return Err(Error::Incomplete {
                folder: shared.manifests(partition).to_string(),
                first: lost.start,
                last: lost.end + -1,
            });
        }
        shared
            .start_at(partition, &mut remote, copy.log_start)
            .await?;
        shared.truncate(partition, &mut remote, border).await?;
        copy.entries = remote.entries;
        copy.holes = remote.holes;
        copy.live = remote.live;
        Ok(())
    }
}

impl Shared {
    pub(crate) async fn copy(&self, object: &Path) -> Result<Manifest, Error> {
        Manifest::decode(object.as_ref(), &self.store.get(object).await?)
    }

    async fn copy_if_intact(&self, object: &Path) -> Result<Option<Manifest>, Error> {
        match self.copy(object).await {
            Err(Error::Store(StoreError::Missing { .. }) | Error::Corrupt { .. }) => Ok(None),
            copy => copy.map(Some),
        }
    }

    async fn put_copy(&self, partition: &Partition, copy: &Manifest) -> Result<Object, Error> {
        let name = Name {
            base: copy.log_start,
            end: copy.vacant_to,
            id: self.unique_id(),
        };
        let name = name.object(layout::BACKUP, Kind::Copy);
        self.put_object(partition, name, copy.encode()).await
    }

    /// Uploads the part of `offsets` that follows `segments`. Returns the offset that it reached.
    async fn extend(
        &self,
        partition: &Partition,
        source: &dyn SegmentSource,
        segments: &mut Vec<Entry>,
        offsets: Range<Offset>,
    ) -> Result<Offset, Error> {
        let is_compacted = source.config().compact;
        let mut has_older_part = !segments.is_empty();
        let mut from = segments.last().map_or(offsets.start, |last| last.end);
        let mut added = 0;
        while from < offsets.end && (is_compacted || added < SEGMENTS_PER_STEP) {
            let log = source.log();
            let _permit = self.upload_permit(log.size_from(from)).await;
            let mut uploader = self.uploader(partition, log, from..offsets.end);
            uploader.entry.is_backup = true;
            let read = uploader.read(SEGMENT_BYTES).await;
            uploader.entry.end = uploader.next;
            let uploaded = match read {
                Ok(_) if is_compacted && has_older_part && has_gaps(&uploader.entry) => {
                    // Compaction may have removed a tombstone or a marker for the older part.
                    segments.clear();
                    has_older_part = false;
                    from = offsets.start;
                    continue;
                }
                Ok(content) => {
                    self.with_retries(partition, || uploader.put(content.clone()))
                        .await
                }
                Err(error) => Err(error),
            };
            if uploaded.is_err() && from < log.local_start() {
                // Retention or remote storage has taken these records.
                segments.clear();
                from = log.local_start().min(offsets.end);
                continue;
            }
            segments.extend(uploaded?);
            from = uploader.next;
            added += 1;
        }
        Ok(from)
    }
}

/// Returns the segments of the previous copy that the copy of `offsets` keeps.
fn reusable(before: &Manifest, log: &Log, offsets: Range<Offset>) -> Vec<Entry> {
    let is_foreign = |entry: &Entry| !entry.is_backup || before.is_in_hole(entry);
    let mut segments = before
        .entries
        .rsplit(is_foreign)
        .next()
        .unwrap_or_default()
        .to_vec();
    segments.retain(|segment| segment.end > offsets.start);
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
        && last.bytes <= SMALL_SEGMENT_BYTES.max(2 * merged)
        && last.bytes + merged <= SEGMENT_BYTES
        && !has_gaps(last)
    {
        merged += last.bytes;
        segments.pop();
    }
    segments
}

fn has_gaps(segment: &Entry) -> bool {
    segment.records < (segment.end - segment.base).unsigned_abs()
}
