//! Client quotas: measures usage and computes throttle times.
//!
//! As in Kafka, a rate is measured over several seconds. A client above its quota gets its response
//! at once, with the throttle time in `throttle_time_ms`, and the broker does not read from its
//! connection for that time (KIP-219). Without any quota, nothing is measured.

mod mutations;

pub(crate) use mutations::Mutations;

use millstream_metadata::Image;
use millstream_metadata::quotas::{
    CONSUMER_BYTE_RATE, CONTROLLER_MUTATION_RATE, Limit, PRODUCER_BYTE_RATE, REQUEST_PERCENTAGE,
    limit,
};
use millstream_net::Rate;
use millstream_telemetry::Metrics;
use millstream_telemetry::catalogue::{QUOTA_SENSORS_REFUSED, THROTTLED_REQUESTS};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Maximum throttle time of a request quota, as in Kafka.
const REQUEST_THROTTLE_MAX: Duration = Duration::from_secs(1);
/// Maximum number of measured clients. Above it, new clients are not measured until others become
/// idle.
const SENSORS_MAX: usize = 10_000;

/// Resource that a quota limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum QuotaType {
    /// Bytes of produce requests.
    Produced,
    /// Bytes of fetched records.
    Fetched,
    /// Thread time.
    Time,
    /// Created and deleted partitions.
    Mutations,
}

impl QuotaType {
    const fn key(self) -> &'static str {
        match self {
            Self::Produced => PRODUCER_BYTE_RATE,
            Self::Fetched => CONSUMER_BYTE_RATE,
            Self::Time => REQUEST_PERCENTAGE,
            Self::Mutations => CONTROLLER_MUTATION_RATE,
        }
    }
}

/// User and client id of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Client<'a> {
    pub(crate) user: &'a str,
    pub(crate) id: &'a str,
}

impl Client<'_> {
    /// Returns the quota that applies to the client, if any.
    fn limit(self, image: &Image, quota_type: QuotaType) -> Option<Limit> {
        limit(image, self.user, self.id, quota_type.key())
    }

    /// Returns whether a quota of this kind applies to the client.
    pub(crate) fn is_limited(self, image: &Image, quota_type: QuotaType) -> bool {
        self.limit(image, quota_type).is_some()
    }

    /// Returns the largest burst that is not throttled, if a quota applies.
    pub(crate) fn burst(self, image: &Image, quota_type: QuotaType) -> Option<f64> {
        self.limit(image, quota_type)
            .map(|limit| limit.value * Rate::BURST.as_secs_f64())
    }
}

/// Entity whose usage is summed up: a user, a client id or both, depending on the quota.
#[derive(Debug, PartialEq, Eq, Hash)]
struct QuotaEntity {
    quota_type: QuotaType,
    user: Option<String>,
    client: Option<String>,
}

/// Measured clients and muted connections.
#[derive(Debug, Default)]
pub(crate) struct Quotas {
    sensors: Mutex<HashMap<QuotaEntity, Rate>>,
    buckets: Mutex<HashMap<QuotaEntity, mutations::Bucket>>,
    muted: Mutex<HashMap<u64, Duration>>,
    /// Number of entries in `muted`. It is usually 0, so that requests need not take the lock.
    muted_count: AtomicUsize,
}

impl Quotas {
    /// Records usage and returns the resulting throttle time.
    pub(crate) fn charge(
        &self,
        image: &Image,
        client: Client<'_>,
        what: (QuotaType, f64),
        now: Duration,
    ) -> Charge {
        let (quota_type, amount) = what;
        let Some(limit) = client.limit(image, quota_type) else {
            return Charge::None;
        };
        let mut sensors = self.sensors.lock();
        let entity = quota_entity(quota_type, client, limit);
        if !sensors.contains_key(&entity) && sensors.len() >= SENSORS_MAX {
            sensors.retain(|_, sensor| !sensor.is_idle(now));
            if sensors.len() >= SENSORS_MAX {
                return Charge::Unmeasured;
            }
        }
        let sensor = sensors.entry(entity).or_default();
        sensor.add(amount, now);
        let throttle = sensor.throttle(limit.value, now);
        match quota_type {
            QuotaType::Time => Charge::Throttle(throttle.min(REQUEST_THROTTLE_MAX)),
            QuotaType::Produced | QuotaType::Fetched | QuotaType::Mutations => {
                Charge::Throttle(throttle)
            }
        }
    }

    /// Charges as many bytes as may pass now, and returns their number: none above the quota, and
    /// otherwise at most those of one second. This serves clients that would evade a muted
    /// connection with a new one, such as those of HTTP.
    #[expect(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "byte rates are positive whole numbers, and sizes are far below 2^52"
    )]
    pub(crate) fn admit(
        &self,
        image: &Image,
        client: Client<'_>,
        (quota_type, bytes): (QuotaType, usize),
        now: Duration,
    ) -> (usize, Charge) {
        let Some(limit) = client.limit(image, quota_type) else {
            return (bytes, Charge::None);
        };
        let charge = |bytes: usize| self.charge(image, client, (quota_type, bytes as f64), now);
        if matches!(charge(0), Charge::Throttle(time) if !time.is_zero()) {
            return (0, Charge::None);
        }
        let admitted = bytes.min(limit.value.ceil() as usize);
        (admitted, charge(admitted))
    }

    /// Delays the connection's next request until this time.
    pub(crate) fn mute(&self, connection: u64, until: Duration) {
        let mut muted = self.muted.lock();
        muted.insert(connection, until);
        self.muted_count.store(muted.len(), Ordering::Release);
    }

    /// Removes and returns the time until which a connection is muted.
    pub(crate) fn take_muted(&self, connection: u64) -> Option<Duration> {
        if self.muted_count.load(Ordering::Acquire) == 0 {
            return None;
        }
        let mut muted = self.muted.lock();
        let until = muted.remove(&connection);
        self.muted_count.store(muted.len(), Ordering::Release);
        until
    }
}

/// Result of recording usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Charge {
    /// No quota applies.
    None,
    /// The client is not measured, because the limit on measured clients is reached.
    Unmeasured,
    /// Throttle time, which is zero within the quota.
    Throttle(Duration),
}

impl Charge {
    /// Returns the throttle time and updates the metrics.
    pub(crate) fn record_metrics(self, metrics: &Metrics, quota_type: QuotaType) -> Duration {
        match self {
            Self::None | Self::Throttle(Duration::ZERO) => Duration::ZERO,
            Self::Unmeasured => {
                metrics.counter(&QUOTA_SENSORS_REFUSED, &[]).inc();
                Duration::ZERO
            }
            Self::Throttle(time) => {
                metrics
                    .counter(&THROTTLED_REQUESTS, &[quota_type.key()])
                    .inc();
                time
            }
        }
    }
}

fn quota_entity(quota_type: QuotaType, client: Client<'_>, limit: Limit) -> QuotaEntity {
    let user = limit.per_user.then(|| client.user.to_owned());
    let client = limit.per_client.then(|| client.id.to_owned());
    QuotaEntity {
        quota_type,
        user,
        client,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_metadata::quotas::alter;
    use std::collections::BTreeMap;

    /// Entity, quota name and value.
    pub(super) type Set<'a> = (&'a [(&'a str, Option<&'a str>)], &'a str, f64);

    pub(super) fn image(quotas: &[Set<'_>]) -> Image {
        let mut image = Image::default();
        for (parts, key, value) in quotas {
            let parts: BTreeMap<String, Option<String>> = parts
                .iter()
                .map(|(kind, name)| ((*kind).to_owned(), name.map(str::to_owned)))
                .collect();
            let decision =
                alter(&image, &parts, &[((*key).to_owned(), Some(*value))], false).unwrap();
            image.replay_all(&decision.records).unwrap();
        }
        image
    }

    pub(super) const fn client<'a>(user: &'a str, id: &'a str) -> Client<'a> {
        Client { user, id }
    }

    pub(super) fn seconds(charge: Charge) -> f64 {
        match charge {
            Charge::Throttle(time) => time.as_secs_f64(),
            other => panic!("{other:?}"),
        }
    }

    pub(super) const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn without_a_quota_nothing_is_measured() {
        let quotas = Quotas::default();
        let charge = quotas.charge(
            &Image::default(),
            client("u", "c"),
            (QuotaType::Produced, 1e9),
            at(1),
        );
        assert_eq!(charge, Charge::None);
        assert!(quotas.sensors.lock().is_empty());
    }

    #[test]
    fn a_client_over_its_quota_is_throttled() {
        let image = image(&[(&[("user", None)], PRODUCER_BYTE_RATE, 1_000.0)]);
        let quotas = Quotas::default();
        let charge = |bytes: f64, now| {
            quotas.charge(&image, client("u", "c"), (QuotaType::Produced, bytes), now)
        };
        // A burst of 10 seconds at 1,000 bytes each is allowed.
        assert_eq!(seconds(charge(10_000.0, at(100))), 0.0);
        // 5,000 more bytes cost 5 seconds.
        assert_eq!(seconds(charge(5_000.0, at(100))), 5.0);
        // The usage expires after 11 seconds.
        assert_eq!(seconds(charge(10_000.0, at(111))), 0.0);
    }

    #[test]
    fn a_steady_use_within_the_limit_is_never_throttled() {
        let image = image(&[(&[("client-id", None)], CONSUMER_BYTE_RATE, 1_000.0)]);
        let quotas = Quotas::default();
        for second in 0..100 {
            let charge = quotas.charge(
                &image,
                client("u", "c"),
                (QuotaType::Fetched, 900.0),
                at(second),
            );
            assert_eq!(seconds(charge), 0.0, "at {second}");
        }
    }

    #[test]
    fn admitted_bytes_follow_the_rate_however_often_a_client_asks() {
        let image = image(&[(&[("user", None)], PRODUCER_BYTE_RATE, 1_000.0)]);
        let quotas = Quotas::default();
        let admit = |tick: u64| {
            let now = Duration::from_millis(10 * tick);
            quotas
                .admit(
                    &image,
                    client("u", "http"),
                    (QuotaType::Produced, 5_000_000),
                    now,
                )
                .0
        };
        let in_100_seconds: usize = (0..10_000).map(admit).sum();
        assert!(
            (95_000..=115_000).contains(&in_100_seconds),
            "{in_100_seconds}"
        );
    }

    #[test]
    fn request_quota_throttles_at_most_a_second() {
        let image = image(&[(&[("user", Some("u"))], REQUEST_PERCENTAGE, 1.0)]);
        let quotas = Quotas::default();
        assert_eq!(
            seconds(quotas.charge(&image, client("u", "c"), (QuotaType::Time, 1e6), at(5))),
            1.0
        );
    }

    #[test]
    fn usage_is_summed_per_quota_entity() {
        let by_user = image(&[(&[("user", None)], PRODUCER_BYTE_RATE, 1_000.0)]);
        let by_client = image(&[(&[("client-id", None)], PRODUCER_BYTE_RATE, 1_000.0)]);
        for (image, is_shared) in [(by_user, true), (by_client, false)] {
            let quotas = Quotas::default();
            quotas.charge(
                &image,
                client("u", "a"),
                (QuotaType::Produced, 20_000.0),
                at(1),
            );
            let other =
                seconds(quotas.charge(&image, client("u", "b"), (QuotaType::Produced, 1.0), at(1)));
            assert_eq!(other > 0.0, is_shared);
        }
    }

    #[test]
    fn idle_sensors_are_evicted_at_the_limit() {
        let image = image(&[(&[("client-id", None)], PRODUCER_BYTE_RATE, 1.0)]);
        let quotas = Quotas::default();
        for number in 0..SENSORS_MAX {
            quotas.charge(
                &image,
                client("u", &number.to_string()),
                (QuotaType::Produced, 1.0),
                at(1),
            );
        }
        assert_eq!(
            quotas.charge(
                &image,
                client("u", "new"),
                (QuotaType::Produced, 1.0),
                at(2)
            ),
            Charge::Unmeasured
        );
        assert!(matches!(
            quotas.charge(
                &image,
                client("u", "new"),
                (QuotaType::Produced, 1.0),
                at(60)
            ),
            Charge::Throttle(_)
        ));
        assert_eq!(quotas.sensors.lock().len(), 1);
    }

    #[test]
    fn mute_deadline_is_taken_once() {
        let quotas = Quotas::default();
        assert_eq!(quotas.take_muted(7), None);
        quotas.mute(7, at(9));
        assert_eq!(
            (
                quotas.take_muted(8),
                quotas.take_muted(7),
                quotas.take_muted(7)
            ),
            (None, Some(at(9)), None)
        );
    }
}
