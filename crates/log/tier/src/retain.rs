//! Retention of a tiered log. It only moves the log start, also over records that were never
//! uploaded, so it frees the disk while the store is down. A later turn deletes the objects.

use crate::error::Error;
use crate::manifest::Manifest;
use crate::plan::{Expiry, Span};
use crate::source::SegmentSource;
use crate::tier::Tier;
use crate::turn::Turn;
use crate::walk::ALL;
use millstream_storage::{Cleanup, ClosedSegment, Hold, Removal};
use millstream_types::{Offset, TimestampMs};
use std::time::Duration;

/// Longest wait for pages of the manifest.
const PAGES_WAIT_MAX: Duration = Duration::from_secs(2);

impl Tier {
    /// Applies `retention.ms` and `retention.bytes` to a led partition. It does not wait for a turn
    /// in progress.
    ///
    /// # Errors
    /// Errors of the disk.
    pub async fn retain(&self, source: &dyn SegmentSource) -> Result<(), Error> {
        let turn = self.turn(source);
        let Ok(_retention) = turn.partition.retention.try_lock() else {
            return Ok(());
        };
        let stable_end = source.stable_end();
        let mut closed = source.closed_segments().await?;
        closed.retain(|segment| segment.next <= stable_end);
        let now = self.0.runtime.clock.trusted_now();
        // No record is old at the time zero, so only the size counts.
        let (forced, _) = turn.expired_to(&closed, TimestampMs(0)).await;
        let (due, is_exact) = turn
            .expired_to(&closed, now.unwrap_or(TimestampMs(0)))
            .await;
        // A hold would begin again if its records did not look due for a while after a restart.
        let is_above = |hold: &Hold| stable_end < hold.end && hold.end <= source.log_end();
        let is_starting = source.log().holds(Cleanup::Retention).iter().any(is_above);
        let removal = Removal {
            cleanup: Cleanup::Retention,
            due: due.max(forced),
            now: now.filter(|_| is_exact && !is_starting),
            forced,
        };
        let start = source.release(removal).await;
        if start > source.log_start() && turn.still_leads().await {
            source.start_at(start).await?;
        }
        Ok(())
    }
}

impl Turn<'_> {
    /// Returns the end of the records that have expired at `now`, and false if the manifest might
    /// show more of them.
    async fn expired_to(&self, closed: &[ClosedSegment], now: TimestampMs) -> (Offset, bool) {
        let log = self.source.log();
        let config = self.source.config();
        let local_start = log.local_start();
        let start = log.log_start();
        let is_local = start >= local_start;
        // Cold records only add to the size, but they can be younger than the local ones.
        let local_now = if is_local { now } else { TimestampMs(0) };
        let mut local = Expiry::of_log(&config, local_now);
        local.set_size(log.size());
        local.take_all(waiting(closed, local_start));
        let verified = self.verified_manifest();
        if !is_local && verified.iter().any(|it| it.log_start >= local_start) {
            // A former leader has deleted all cold records, but this replica has missed its log
            // start. Readers and new replicas would wait for these records forever.
            return (local_start.max(local.end), false);
        }
        // A manifest that may be that of another log says nothing about local records.
        let cold_end = verified.as_ref().and_then(|manifest| manifest.end());
        let border = cold_end.unwrap_or(local_start).max(local_start);
        let manifest = verified.or_else(|| self.partition.manifest());
        let Some(manifest) = manifest.filter(|one| one.lacks(&(start..border)).is_none()) else {
            return (start.max(local.end), is_local);
        };
        let mut all = Expiry::of_log(&config, now);
        let takes_all = tokio::select! {
            biased;
            taken = self.take_cold(&manifest, border, &mut all) => {
                taken.inspect_err(|error| self.shared.read_failed(&self.partition, error)).ok()
            }
            () = self.shared.runtime.clock.sleep(PAGES_WAIT_MAX) => None,
        };
        if takes_all == Some(true) {
            all.take_all(waiting(closed, border));
        }
        (start.max(local.end).max(all.end), takes_all.is_some())
    }

    /// Offers the segments below `border` to `expiry`. Returns whether it has taken all.
    async fn take_cold(
        &self,
        manifest: &Manifest,
        border: Offset,
        expiry: &mut Expiry,
    ) -> Result<bool, Error> {
        let start = self.source.log().log_start();
        if expiry.limits_size() {
            let mut cold = 0;
            if start < border {
                let later = self.bytes_from(manifest, border).await?;
                cold = self
                    .bytes_from(manifest, start)
                    .await?
                    .saturating_sub(later);
            }
            expiry.set_size(cold + self.source.log().size_from(border));
        }
        let oldest = manifest
            .live
            .oldest
            .filter(|one| start < one.end.min(border));
        if oldest.is_some_and(|oldest| !expiry.clone().take(Span::from(&oldest))) {
            return Ok(false);
        }
        let mut walk = self.shared.walk(&self.partition, manifest, start..border);
        while let Some(entry) = walk.pop() {
            let span = Span {
                end: entry.end.min(border),
                ..Span::from(&entry)
            };
            // The size of a page includes its deleted segments.
            let is_excess = walk.has_all_of(&entry) && expiry.is_excess(span);
            if entry.is_page() && !expiry.is_old(span) && !is_excess {
                walk.open(&entry).await?;
            } else if !expiry.take(span) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Size of the cold segments that end after `from`.
    async fn bytes_from(&self, manifest: &Manifest, from: Offset) -> Result<u64, Error> {
        if manifest.live.oldest.is_none_or(|oldest| from < oldest.end) {
            return Ok(manifest.bytes());
        }
        let walk = self.shared.walk(&self.partition, manifest, from..ALL.end);
        Ok(walk.total().await?.bytes)
    }
}

/// The local segments that end after `from`. One without timestamps gets an age only by its upload.
fn waiting(closed: &[ClosedSegment], from: Offset) -> impl Iterator<Item = Span> {
    let later = closed.iter().filter(move |segment| segment.next > from);
    later.map(|segment| {
        let mut span = Span::from(segment);
        if span.time.0 < 0 && span.bytes > 0 {
            span.time = TimestampMs(i64::MAX);
        }
        span
    })
}
