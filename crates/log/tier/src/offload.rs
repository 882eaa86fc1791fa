//! Upload of closed, stable segments, and their registration in a manifest.

use crate::config::{COMMIT_ATTEMPTS, SEGMENTS_PER_COMMIT};
use crate::entry::Entry;
use crate::error::Error;
use crate::manifest::Manifest;
use crate::plan;
use crate::source::SegmentSource;
use crate::state::Work;
use crate::tier::Tier;
use crate::transactions::TransactionChanges;
use crate::turn::Turn;
use futures::StreamExt;
use millstream_storage::ClosedSegment;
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

type Uploaded = (Entry, TransactionChanges);

impl Tier {
    /// Uploads every closed and stable segment that is not in the store yet, without waiting for
    /// the retry delay of earlier failures. Local copies stay. Topics with
    /// `remote.log.copy.disable` are skipped.
    ///
    /// # Errors
    /// Errors of the store and the disk; [`Error::Fenced`]; [`Error::Diverged`]; [`Error::Lost`].
    /// Segments that were uploaded before the error stay uploaded.
    pub async fn offload(&self, source: &dyn SegmentSource) -> Result<Offloaded, Error> {
        let turn = self.turn(source);
        let _writer = turn.partition.writer.lock().await;
        // Later records wait, so that this call ends.
        let stable_end = source.stable_end();
        let all = async {
            let mut done = Offloaded::default();
            while turn.upload(stable_end, &mut done).await? {}
            Ok(done)
        };
        turn.record(Work::Upload, all.await)
    }
}

impl Turn<'_> {
    /// Uploads the segments of one commit, and adds them to `done`. Returns whether more wait. The
    /// caller holds the writer lock.
    pub async fn upload(&self, stable_end: Offset, done: &mut Offloaded) -> Result<bool, Error> {
        for _ in 0..COMMIT_ATTEMPTS {
            match Box::pin(self.try_upload(stable_end, done)).await {
                // The other writer's manifest is checked first: it may have other records.
                Err(Error::Contended { .. }) => {}
                outcome => return outcome,
            }
        }
        Err(Error::Contended {
            partition: self.partition.name.clone(),
        })
    }

    async fn try_upload(&self, stable_end: Offset, done: &mut Offloaded) -> Result<bool, Error> {
        let manifest = self.checked_manifest().await?;
        self.report_end(&manifest, done);
        self.shared.describe(&self.source.topic()).await?;
        if self.source.config().remote_log_copy_disable {
            return Ok(false);
        }
        let closed = self.source.closed_segments().await?;
        let cold_end = manifest.end().unwrap_or(Offset::ZERO);
        let log_start = self.source.log_start().max(manifest.log_start);
        let planned = plan::uploads(&closed, cold_end.max(log_start)..stable_end);
        let mut copies = Vec::new();
        for closed in planned.iter().take(SEGMENTS_PER_COMMIT) {
            // Replicas roll at different offsets, so the store may have the start of a segment.
            copies.push(self.upload_segment(closed, closed.base.max(cold_end)));
        }
        let mut copies = futures::stream::iter(copies).buffered(self.shared.config.uploads_max);
        let mut uploaded = Vec::new();
        let mut outcome = Ok(planned.len() > SEGMENTS_PER_COMMIT);
        while outcome.is_ok()
            && let Some(copy) = copies.next().await
        {
            match copy {
                Ok(segment) => uploaded.extend(segment),
                Err(error) => outcome = Err(error),
            }
        }
        drop(copies);
        if !uploaded.is_empty() {
            let next = self.with_segments(&manifest, &uploaded).await?;
            self.report_end(&*self.commit(next).await?, done);
            done.segments += uploaded.len();
            done.bytes += uploaded.iter().map(|(one, _)| one.bytes).sum::<u64>();
        }
        outcome
    }

    fn report_end(&self, manifest: &Manifest, done: &mut Offloaded) {
        done.end = manifest.end();
        if let Some(end) = done.end {
            self.source.set_tiered_to(end);
        }
    }

    /// Uploads a segment from the offset `from`. After an error of the store it retries with new
    /// object names. Returns `None` if no batch is left to upload.
    async fn upload_segment(
        &self,
        closed: &ClosedSegment,
        from: Offset,
    ) -> Result<Option<Uploaded>, Error> {
        let _permit = self.shared.upload_permit(closed.size).await;
        let attempt = || self.try_upload_segment(closed, from);
        match self.shared.with_retries(&self.partition, attempt).await {
            // Retention does not wait for an upload.
            Err(_) if closed.next <= self.source.log().log_start() => Ok(None),
            outcome => outcome,
        }
    }

    async fn try_upload_segment(
        &self,
        closed: &ClosedSegment,
        from: Offset,
    ) -> Result<Option<Uploaded>, Error> {
        let shared = self.shared;
        let log = self.source.log();
        let mut uploader = shared.uploader(&self.partition, log, from..closed.next);
        uploader.entry.arrived = self.source.may_store_arrival().then_some(closed.arrived);
        match shared.runtime.disk.read(&closed.producer_snapshot).await {
            Ok(snapshot) => uploader.meta.snapshot = snapshot,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(source) => {
                return Err(Error::Disk {
                    action: "read",
                    path: closed.producer_snapshot.clone(),
                    source,
                });
            }
        }
        let segment = uploader.upload().await?;
        let bytes = uploader.entry.bytes;
        // A read passes over a batch whose offset is damaged.
        if from == closed.base && bytes != closed.size {
            let size = usize::try_from(closed.size).unwrap_or_default();
            let _ = log.check_near(from, size).await;
            return Err(uploader.damaged());
        }
        shared.instruments.uploaded(&self.partition.topic, bytes);
        Ok(segment.map(|segment| (segment, uploader.transactions)))
    }

    async fn with_segments(
        &self,
        current: &Manifest,
        uploaded: &[Uploaded],
    ) -> Result<Manifest, Error> {
        let mut next = current.clone();
        let log_start = self.source.log().log_start();
        for (segment, transactions) in uploaded {
            if next.end().is_none_or(|end| end <= log_start) {
                if next.end() != Some(segment.base) {
                    // Their markers may have been deleted before an upload.
                    next.open.clear();
                }
                // Only deleted records and empty segments precede this one.
                self.shared
                    .start_at(&self.partition, &mut next, segment.base)
                    .await?;
            }
            next.push(*segment);
            next.open = transactions.apply(&next.open);
        }
        let mut epochs = self.source.epochs();
        epochs.truncate_end(next.end().unwrap_or(log_start));
        let known = epochs.iter().next().map(|(epoch, _)| epoch);
        // The local log may have dropped epochs of segments that are no longer local.
        next.epochs
            .retain(|(epoch, _)| known.is_none_or(|known| *epoch < known));
        next.epochs.extend(epochs.iter());
        self.shared.fold(&self.partition, &mut next).await?;
        Ok(next)
    }
}
