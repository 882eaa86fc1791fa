//! Client instances that push metrics: their push intervals and last values.

use super::subscription::ClientSubscription;
use super::{INSTANCES_MAX, SERIES_PER_INSTANCE_MAX};
use millstream_protocol::telemetry::Point;
use millstream_telemetry::Metrics;
use millstream_telemetry::catalogue::{CLIENT_METRIC, CLIENT_METRICS_DROPPED};
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;
use uuid::Uuid;

/// Reason to refuse a telemetry request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refused {
    /// The request arrived before the push interval was over.
    Throttled,
    /// The client already sent its terminating push.
    Terminated,
}

/// State of one client instance.
#[derive(Debug)]
pub(crate) struct Instance {
    id: Uuid,
    client_id: String,
    /// Version of the subscriptions for which this client's subscription was computed.
    version: u64,
    subscription: ClientSubscription,
    requested_at: Option<Duration>,
    pushed_at: Option<Duration>,
    terminated: bool,
    /// Set after a push with an outdated or unknown subscription.
    has_stale_subscription: bool,
    series: BTreeMap<String, f64>,
}

impl Instance {
    fn new(id: Uuid, version: u64, subscription: ClientSubscription) -> Self {
        Self {
            id,
            client_id: String::new(),
            version,
            subscription,
            requested_at: None,
            pushed_at: None,
            terminated: false,
            has_stale_subscription: false,
            series: BTreeMap::new(),
        }
    }

    pub(crate) const fn subscription(&self) -> &ClientSubscription {
        &self.subscription
    }

    /// Registers a request for the subscription. It is allowed if the interval is over, if the
    /// subscriptions changed, or after a push with an outdated subscription was refused.
    pub(crate) fn request_subscription(&mut self, now: Duration) -> Result<(), Refused> {
        if !self.is_within_interval(now) {
            self.requested_at = Some(now);
        } else if !self.has_stale_subscription {
            return Err(Refused::Throttled);
        }
        self.has_stale_subscription = false;
        Ok(())
    }

    /// Records that a push was refused because it did not match the client's current subscription.
    pub(crate) const fn mark_stale(&mut self) {
        self.has_stale_subscription = true;
    }

    /// Checks whether the client may push now: for the first time after it requested its
    /// subscription, when its interval is over, or for the terminating push. This check precedes
    /// decoding, so that a refused push costs nothing. A push after the terminating push is refused
    /// once, as in Kafka.
    pub(crate) fn may_push(&mut self, terminating: bool, now: Duration) -> Result<(), Refused> {
        self.has_stale_subscription = false;
        if std::mem::replace(&mut self.terminated, terminating) {
            return Err(Refused::Terminated);
        }
        let has_requested = self.requested_at > self.pushed_at;
        if has_requested || !self.is_within_interval(now) {
            self.pushed_at = Some(now);
        } else if !terminating {
            return Err(Refused::Throttled);
        }
        Ok(())
    }

    /// Stores the pushed values and exports them.
    pub(crate) fn export(&mut self, metrics: &Metrics, client_id: &str, points: Vec<Point>) {
        if self.client_id != client_id {
            self.forget_series(metrics);
            client_id.clone_into(&mut self.client_id);
        }
        let label = self.id.to_string();
        for point in points {
            if !self.series.contains_key(&point.name)
                && self.series.len() >= SERIES_PER_INSTANCE_MAX
            {
                metrics.counter(&CLIENT_METRICS_DROPPED, &[]).inc();
                continue;
            }
            let exported = metrics.value(&CLIENT_METRIC, &[client_id, &label, &point.name]);
            let value = self.series.entry(point.name).or_default();
            *value = if point.is_delta {
                *value + point.value
            } else {
                point.value
            };
            exported.set(*value);
        }
        if self.terminated {
            self.forget_series(metrics);
        }
    }

    fn seen_at(&self) -> Option<Duration> {
        self.requested_at.max(self.pushed_at)
    }

    fn is_within_interval(&self, now: Duration) -> bool {
        self.seen_at()
            .is_some_and(|at| now < at + self.subscription.interval())
    }

    fn forget_series(&mut self, metrics: &Metrics) {
        let id = self.id.to_string();
        for name in std::mem::take(&mut self.series).into_keys() {
            metrics.forget(CLIENT_METRIC.definition(), &[&self.client_id, &id, &name]);
        }
    }
}

/// All known client instances.
#[derive(Debug, Default)]
pub(crate) struct Instances(HashMap<Uuid, Instance>);

impl Instances {
    /// Returns the state of a client instance. Its subscription is computed once per `version` of
    /// the subscriptions.
    pub(crate) fn client(
        &mut self,
        metrics: &Metrics,
        id: Uuid,
        version: u64,
        subscription: impl FnOnce() -> ClientSubscription,
    ) -> &mut Instance {
        if !self.0.contains_key(&id) && self.0.len() >= INSTANCES_MAX {
            let oldest = self
                .0
                .iter()
                .min_by_key(|(_, instance)| instance.seen_at())
                .map(|(id, _)| *id);
            if let Some(mut gone) = oldest.and_then(|id| self.0.remove(&id)) {
                gone.forget_series(metrics);
            }
        }
        match self.0.entry(id) {
            Entry::Vacant(entry) => entry.insert(Instance::new(id, version, subscription())),
            Entry::Occupied(entry) => {
                let instance = entry.into_mut();
                if instance.version != version {
                    let before =
                        std::mem::replace(instance, Instance::new(id, version, subscription()));
                    (instance.client_id, instance.series) = (before.client_id, before.series);
                }
                instance
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: Uuid = Uuid::from_u128(7);

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// Returns a client with a push interval of ten seconds.
    fn client<'a>(
        instances: &'a mut Instances,
        metrics: &Metrics,
        version: u64,
    ) -> &'a mut Instance {
        instances.client(metrics, ID, version, subscription)
    }

    const fn subscription() -> ClientSubscription {
        ClientSubscription {
            id: 1,
            metrics: Vec::new(),
            interval_ms: 10_000,
        }
    }

    fn point(name: &str, value: f64, is_delta: bool) -> Point {
        Point {
            name: name.into(),
            value,
            is_delta,
        }
    }

    #[test]
    fn push_interval_is_enforced() {
        let metrics = Metrics::new();
        let mut instances = Instances::default();
        assert_eq!(
            client(&mut instances, &metrics, 1).request_subscription(at(100)),
            Ok(())
        );
        assert_eq!(
            client(&mut instances, &metrics, 1).request_subscription(at(101)),
            Err(Refused::Throttled)
        );
        let client = client(&mut instances, &metrics, 2);
        assert_eq!(
            client.request_subscription(at(101)),
            Ok(()),
            "the subscription has changed"
        );
        client.mark_stale();
        assert_eq!(client.request_subscription(at(101)), Ok(()));
        assert_eq!(client.may_push(false, at(102)), Ok(()), "it has just asked");
        assert_eq!(client.may_push(false, at(111)), Err(Refused::Throttled));
        assert_eq!(client.may_push(false, at(112)), Ok(()));
        assert_eq!(
            client.request_subscription(at(113)),
            Err(Refused::Throttled)
        );
    }

    #[test]
    fn subscription_is_computed_once_per_version() {
        let metrics = Metrics::new();
        let mut instances = Instances::default();
        let mut times = 0;
        for version in [1, 1, 2, 2] {
            instances.client(&metrics, ID, version, || {
                times += 1;
                subscription()
            });
        }
        assert_eq!(times, 2);
    }

    #[test]
    fn terminating_push_is_immediate_and_final() {
        let metrics = Metrics::new();
        let mut instances = Instances::default();
        let client = client(&mut instances, &metrics, 1);
        assert_eq!(client.may_push(false, at(1)), Ok(()));
        client.export(&metrics, "c", vec![point("a", 1.0, false)]);
        assert!(metrics.export().contains("kafka_client_metric{"));
        assert_eq!(client.may_push(true, at(1)), Ok(()));
        client.export(&metrics, "c", vec![point("a", 1.0, false)]);
        assert!(
            !metrics.export().contains("kafka_client_metric{"),
            "a terminated client is not reported"
        );
        assert_eq!(client.may_push(true, at(20)), Err(Refused::Terminated));
    }

    #[test]
    fn deltas_are_added_up_and_gauges_are_not() {
        let metrics = Metrics::new();
        let mut instances = Instances::default();
        for version in [1, 2] {
            let client = client(&mut instances, &metrics, version);
            client.export(
                &metrics,
                "c",
                vec![point("sum", 2.5, true), point("gauge", 2.5, false)],
            );
        }
        let text = metrics.export();
        let exported = |name: &str| {
            text.lines()
                .find(|line| line.contains(&format!("metric=\"{name}\"")))
                .unwrap()
                .to_owned()
        };
        assert!(exported("sum").ends_with(" 5"), "{}", exported("sum"));
        assert!(exported("gauge").ends_with(" 2.5"), "{}", exported("gauge"));
    }

    #[test]
    fn clients_and_their_metrics_are_bounded() {
        let metrics = Metrics::new();
        let mut instances = Instances::default();
        for number in 0..INSTANCES_MAX as u128 + 5 {
            let now = Duration::from_millis(u64::try_from(number).unwrap());
            instances
                .client(&metrics, Uuid::from_u128(number), 1, subscription)
                .may_push(false, now)
                .unwrap();
        }
        assert_eq!(instances.0.len(), INSTANCES_MAX);
        assert!(
            !instances.0.contains_key(&Uuid::from_u128(0)),
            "the longest idle client is evicted"
        );
        let points =
            (0..SERIES_PER_INSTANCE_MAX + 3).map(|number| point(&number.to_string(), 1.0, false));
        let client = client(&mut instances, &metrics, 1);
        client.export(&metrics, "c", points.collect());
        assert_eq!(client.series.len(), SERIES_PER_INSTANCE_MAX);
        assert_eq!(metrics.counter(&CLIENT_METRICS_DROPPED, &[]).value(), 3);
    }
}
