//! Upload of closed, stable segments, and their registration in a manifest.

use crate::config::SEGMENTS_PER_COMMIT;
use crate::error::Error;
use crate::manifest::{Manifest, Segment};
use crate::plan;
use crate::source::SegmentSource;
use crate::state::Partition;
use crate::tier::Tier;
use crate::transactions::TransactionChanges;
use futures::{StreamExt, TryStreamExt};
use millstream_types::Offset;

/// Result of an offload.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Offloaded {
    /// Number of uploaded segments.
    pub segments: usize,
    /// Size of their logs.
    pub bytes: u64,
    /// End offset of the data in the store, or `None` if there is none.
    pub end: Option<Offset>,
}

impl Tier {
    /// Uploads every closed and stable segment that is not in the store yet, without waiting for
    /// the retry delay of earlier failures. Local copies stay. Topics with
    /// `remote.log.copy.disable` are skipped.
    ///
    /// # Errors
    /// Errors of the store and the disk; [`Error::Fenced`]; [`Error::Diverged`]; [`Error::Lost`].
    /// Segments that were uploaded before the error stay uploaded.
    pub async fn offload(&self, source: &dyn SegmentSource) -> Result<Offloaded, Error> {
        let partition = self.0.register(&source.topic().name, source.partition());
        let _writer = partition.writer.lock().await;
        let outcome = self.upload_all(&partition, source).await;
        self.0.record_outcome(&partition, &outcome);
        outcome
    }

    /// The caller holds the partition's writer lock.
    pub(crate) async fn upload_all(
        &self,
        partition: &Partition,
        source: &dyn SegmentSource,
    ) -> Result<Offloaded, Error> {
        let shared = &self.0;
        shared.lead(partition, source.leader_epoch()).await?;
        let mut manifest = self.check_continues_store(partition, source).await?;
        shared.describe(&source.topic()).await?;
        let mut done = Offloaded::default();
        // Later records wait for the next round, so that this one ends and retention runs.
        let stable_end = source.stable_end();
        while !source.config().remote_log_copy_disable {
            let closed = source.closed_segments().await?;
            let mut planned = plan::uploads(&closed, &manifest, (source.log_start(), stable_end));
            shared.instruments.waiting(
                &partition.topic,
                planned.iter().map(|segment| segment.size).sum(),
            );
            planned.truncate(SEGMENTS_PER_COMMIT);
            if planned.is_empty() {
                break;
            }
            let mut copies = Vec::with_capacity(planned.len());
            for closed in planned {
                copies.push(shared.upload(partition, source, closed));
            }
            let uploaded: Vec<(Segment, TransactionChanges)> = futures::stream::iter(copies)
                .buffered(shared.config.uploads_max.max(1))
                .try_collect()
                .await?;
            done.segments += uploaded.len();
            done.bytes += uploaded
                .iter()
                .map(|(segment, _)| segment.bytes())
                .sum::<u64>();
            // The manifest of another writer is checked before anything is added: it may have other
            // records.
            let checked = manifest.write_id;
            let change = |now: &Manifest| {
                with_segments(now, &uploaded, source).filter(|_| now.write_id == checked)
            };
            shared
                .commit(partition, source.leader_epoch(), change)
                .await?;
            manifest = self.check_continues_store(partition, source).await?;
        }
        done.end = manifest.end();
        if let Some(end) = done.end {
            source.set_tiered_to(end);
        }
        Ok(done)
    }
}

/// Adds segments to the manifest. Returns `None` if it has all their records already.
fn with_segments(
    current: &Manifest,
    uploaded: &[(Segment, TransactionChanges)],
    source: &dyn SegmentSource,
) -> Option<Manifest> {
    let mut next = plan::started_at(current, source.log_start()).unwrap_or_else(|| current.clone());
    for (segment, transactions) in uploaded {
        match next.end() {
            Some(end) if segment.end <= end => continue,
            // Replicas roll at different offsets, so a segment of a new leader can contain whole
            // earlier ones.
            Some(_) => next.segments.retain(|earlier| earlier.base < segment.base),
            // Only empty segments precede this one.
            None => {
                next.log_start = next.log_start.max(segment.base);
                // Their markers may have been deleted before an upload.
                next.open.clear();
            }
        }
        next.segments.push(segment.clone());
        next.open = transactions.apply(&next.open);
    }
    let end = next.end()?;
    let mut epochs = source.epochs();
    epochs.truncate_end(end);
    let known = epochs.iter().next().map(|(epoch, _)| epoch);
    // The local log may have dropped epochs of segments that are no longer local.
    next.epochs
        .retain(|(epoch, _)| known.is_none_or(|known| *epoch < known));
    next.epochs.extend(epochs.iter());
    (next != *current).then_some(next)
}
