//! Quota for the creation and deletion of partitions (`controller_mutation_rate`, KIP-599).
//!
//! As in Kafka, each client has a token bucket that refills at the quota's rate and holds the
//! tokens of eleven seconds. A request is admitted while the balance is not negative, however many
//! tokens it takes. While the balance is negative, the next request is refused
//! (THROTTLING_QUOTA_EXCEEDED), or admitted and throttled if its version does not know that error.

use super::{Charge, Client, QuotaType, Quotas, SENSORS_MAX, quota_entity};
use millstream_metadata::quotas::CONTROLLER_MUTATION_RATE;
use millstream_metadata::{Error, Image};
use millstream_runtime::Clock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Capacity of a bucket in seconds of its rate (Kafka's `controller.quota.window.num` times
/// `controller.quota.window.size.seconds`).
const BURST_SECONDS: f64 = 11.0;
/// Maximum throttle time. Without it, a quota close to zero would throttle a client forever.
const WAIT_MAX_SECONDS: f64 = 3_600.0 * 24.0;

/// Token bucket of one client.
#[derive(Debug)]
pub(super) struct Bucket {
    tokens: f64,
    refilled_at: Duration,
}

impl Bucket {
    const fn full(rate: f64, now: Duration) -> Self {
        Self {
            tokens: rate * BURST_SECONDS,
            refilled_at: now,
        }
    }

    fn refill(&mut self, rate: f64, now: Duration) {
        let refill = now.saturating_sub(self.refilled_at).as_secs_f64() * rate;
        self.tokens = (self.tokens + refill).min(rate * BURST_SECONDS);
        self.refilled_at = now;
    }

    /// Returns the time until the balance is no longer negative.
    fn wait(&self, rate: f64) -> Duration {
        if self.tokens >= 0.0 {
            return Duration::ZERO;
        }
        Duration::from_secs_f64((-self.tokens / rate).min(WAIT_MAX_SECONDS))
    }

    /// Returns whether the bucket was unused for long enough to be full.
    pub(super) fn is_full(&self, now: Duration) -> bool {
        // The rate does not matter: the longest throttle time also bounds the time to repay a debt.
        now.saturating_sub(self.refilled_at).as_secs_f64() > WAIT_MAX_SECONDS + BURST_SECONDS
            || (self.tokens >= 0.0
                && now.saturating_sub(self.refilled_at).as_secs_f64() >= BURST_SECONDS)
    }
}

impl Quotas {
    /// Takes one token for each of `partitions` from the client's bucket. If `is_strict`, it takes
    /// none while the balance is negative.
    fn mutate(
        &self,
        image: &Image,
        client: Client<'_>,
        (partitions, is_strict): (f64, bool),
        now: Duration,
    ) -> Charge {
        let Some(limit) = client.limit(image, QuotaType::Mutations) else {
            return Charge::None;
        };
        let entity = quota_entity(QuotaType::Mutations, client, limit);
        let mut buckets = self.buckets.lock();
        if !buckets.contains_key(&entity) && buckets.len() >= SENSORS_MAX {
            buckets.retain(|_, bucket| !bucket.is_full(now));
            if buckets.len() >= SENSORS_MAX {
                return Charge::Unmeasured;
            }
        }
        let bucket = buckets
            .entry(entity)
            .or_insert_with(|| Bucket::full(limit.value, now));
        bucket.refill(limit.value, now);
        let wait = bucket.wait(limit.value);
        if is_strict && !wait.is_zero() {
            return Charge::Throttle(wait);
        }
        bucket.tokens -= partitions;
        if is_strict {
            Charge::Throttle(Duration::ZERO)
        } else {
            Charge::Throttle(bucket.wait(limit.value))
        }
    }
}

/// Partition changes of one request, and the resulting throttle time.
pub(crate) struct Mutations<'a> {
    pub(crate) quotas: &'a Quotas,
    pub(crate) client: Client<'a>,
    pub(crate) clock: &'a dyn Clock,
    /// End of the throttle time in microseconds on the clock, or 0 if the client is not throttled.
    until: AtomicU64,
}

impl<'a> Mutations<'a> {
    pub(crate) const fn new(quotas: &'a Quotas, client: Client<'a>, clock: &'a dyn Clock) -> Self {
        Self {
            quotas,
            client,
            clock,
            until: AtomicU64::new(0),
        }
    }

    /// Charges the partition changes of a command to the quota, before the controller is asked.
    /// `count` returns their number, or `None` if the command will be refused.
    ///
    /// This check uses the local metadata image, because each broker has its own quota and the
    /// controller may be another node.
    ///
    /// # Errors
    /// [`Error::QuotaExceeded`] if the quota is exceeded and `is_strict`.
    pub(crate) fn charge(
        &self,
        image: &Image,
        is_strict: bool,
        count: impl FnOnce(&Image) -> Option<usize>,
    ) -> Result<(), Error> {
        if self.client.limit(image, QuotaType::Mutations).is_none() {
            return Ok(());
        }
        count(image).map_or(Ok(()), |partitions| self.take(image, partitions, is_strict))
    }

    fn take(&self, image: &Image, partitions: usize, is_strict: bool) -> Result<(), Error> {
        #[expect(
            clippy::cast_precision_loss,
            reason = "no request names 2^52 partitions"
        )]
        let partitions = partitions as f64;
        let now = self.clock.elapsed();
        let Charge::Throttle(wait) =
            self.quotas
                .mutate(image, self.client, (partitions, is_strict), now)
        else {
            return Ok(());
        };
        if wait.is_zero() {
            return Ok(());
        }
        let until = u64::try_from((now + wait).as_micros()).unwrap_or(u64::MAX);
        self.until.fetch_max(until, Ordering::AcqRel);
        if is_strict {
            let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
            return Err(Error::QuotaExceeded {
                quota: CONTROLLER_MUTATION_RATE.into(),
                wait_ms,
            });
        }
        Ok(())
    }

    /// Returns the remaining throttle time.
    pub(crate) fn throttle(&self) -> Charge {
        let until = Duration::from_micros(self.until.load(Ordering::Acquire));
        match until.saturating_sub(self.clock.elapsed()) {
            Duration::ZERO => Charge::None,
            wait => Charge::Throttle(wait),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{at, client, image, seconds};
    use super::*;

    #[test]
    fn an_overdrawn_bucket_rejects_until_it_refills() {
        let image = image(&[(&[("user", None)], CONTROLLER_MUTATION_RATE, 2.0)]);
        let quotas = Quotas::default();
        let take = |partitions, now| {
            seconds(quotas.mutate(&image, client("u", "c"), (partitions, true), now))
        };
        // The bucket has 22 tokens. Taking 30 leaves a debt of 8.
        assert_eq!(take(30.0, at(100)), 0.0);
        assert_eq!(take(1.0, at(100)), 4.0);
        assert_eq!(take(1.0, at(103)), 1.0, "what was refused took nothing");
        assert_eq!(take(1.0, at(104)), 0.0);
        assert_eq!(take(1.0, at(104)), 0.5);
        // The bucket holds at most the tokens of eleven seconds.
        assert_eq!(take(23.0, at(100_000)), 0.0);
        assert_eq!(take(1.0, at(100_000)), 0.5);
    }

    #[test]
    fn old_client_is_throttled_instead_of_refused() {
        let image = image(&[(&[("user", None)], CONTROLLER_MUTATION_RATE, 1.0)]);
        let quotas = Quotas::default();
        let take = |partitions| {
            seconds(quotas.mutate(&image, client("u", "c"), (partitions, false), at(100)))
        };
        assert_eq!([take(11.0), take(1.0), take(5.0)], [0.0, 1.0, 6.0]);
    }

    #[test]
    fn buckets_exist_only_with_a_quota_and_are_evicted() {
        let quotas = Quotas::default();
        assert_eq!(
            quotas.mutate(&Image::default(), client("u", "c"), (1e9, true), at(1)),
            Charge::None
        );
        assert!(quotas.buckets.lock().is_empty());
        let image = image(&[(&[("client-id", None)], CONTROLLER_MUTATION_RATE, 1.0)]);
        let take = |id: &str, now| quotas.mutate(&image, client("u", id), (1.0, true), now);
        for number in 0..SENSORS_MAX {
            assert_eq!(
                take(&number.to_string(), at(1)),
                Charge::Throttle(Duration::ZERO)
            );
        }
        assert_eq!(take("new", at(2)), Charge::Unmeasured);
        assert_eq!(take("new", at(60)), Charge::Throttle(Duration::ZERO));
        assert_eq!(quotas.buckets.lock().len(), 1);
    }
}
