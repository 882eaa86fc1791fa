//! The progress of an index, from which a waiting query decides whether to wait on.

use crate::both::index::request::Request;
use std::ops::Range;
use std::time::Duration;

/// An index that lacks more offsets than this keeps a query waiting for long.
const LAG_OFFSETS_MAX: i64 = 10_000;
/// An optional read lets an index catch up if it has read this share of the log.
const CURRENT_PERCENT_MIN: i64 = 75;

/// All offsets are sums over the partitions.
#[derive(Clone, Copy, Default)]
pub(crate) struct Progress {
    pub(crate) reached: i64,
    /// Time and offset at which the running update began.
    began: Option<(Duration, i64)>,
    /// Set from a failed update until the next one that succeeds.
    has_failed: bool,
}

impl Progress {
    pub(crate) const fn begin(&mut self, now: Duration) {
        self.began = Some((now, self.reached));
    }

    /// Notes that the running update has dropped its entries.
    pub(crate) const fn begin_again(&mut self, now: Duration) {
        self.reached = 0;
        self.begin(now);
    }

    pub(crate) const fn end(&mut self, has_failed: bool) {
        self.began = None;
        self.has_failed = has_failed;
    }

    pub(crate) fn is_far_behind(&self, request: &Request) -> bool {
        self.lacking(request) > LAG_OFFSETS_MAX
    }

    /// Returns whether a query should rather wait for a declared index than read all rows.
    pub(crate) fn is_worth_a_wait(&self, request: &Request) -> bool {
        !self.has_failed && (!self.is_far_behind(request) || self.is_nearly_current(request))
    }

    pub(crate) fn is_nearly_current(&self, request: &Request) -> bool {
        self.percent(request) >= CURRENT_PERCENT_MIN
    }

    pub(crate) fn percent(&self, request: &Request) -> i64 {
        let Range { start, end } = offsets(request);
        100 - self.lacking(request).saturating_mul(100) / (end - start).max(1)
    }

    /// Returns whether the update will probably fail again, or is too slow to end within `time`.
    /// Its rate counts once it has run for `sample_time`.
    pub(crate) fn will_miss(
        &self,
        request: &Request,
        time: Range<Duration>,
        sample_time: Duration,
    ) -> bool {
        let is_too_slow = |(began_at, began_from): (Duration, i64)| {
            let spent = time.start.saturating_sub(began_at);
            let left = time.end.saturating_sub(time.start);
            let read = (self.reached - began_from.max(offsets(request).start)).max(0);
            spent >= sample_time
                && self.lacking(request) as u128 * spent.as_millis()
                    > read as u128 * left.as_millis()
        };
        self.has_failed || (self.is_far_behind(request) && self.began.is_some_and(is_too_slow))
    }

    fn lacking(&self, request: &Request) -> i64 {
        let Range { start, end } = offsets(request);
        (end - self.reached.max(start)).max(0)
    }
}

fn offsets(request: &Request) -> Range<i64> {
    let bounds = &request.bounds;
    let start = bounds.iter().map(|one| one.log_start.0).sum();
    start..bounds.iter().map(|one| one.high_watermark.0).sum()
}
