//! Metrics subscription of a client: the union of all configured subscriptions that match it.

use millstream_metadata::Image;
use millstream_metadata::client_metrics::{INTERVAL, MATCH, METRICS, OPTIONS, value};
use millstream_types::ConfigDef;
use regex::Regex;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;
use std::time::Duration;
use uuid::Uuid;

/// Client labels that patterns can match, under their names in the protocol.
const LABELS: [&str; 6] = [
    "client_id",
    "client_instance_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];
/// Subscribes to every metric.
const ALL: &str = "*";
/// Interval in milliseconds after which a client without a subscription asks again.
const IDLE_INTERVAL_MS: i32 = 300_000;

/// Properties of a client that patterns match.
#[derive(Debug, Clone)]
pub(crate) struct Client<'a> {
    pub(crate) id: &'a str,
    pub(crate) instance: Uuid,
    pub(crate) software_name: &'a str,
    pub(crate) software_version: &'a str,
    pub(crate) source: SocketAddr,
}

/// Subscription of one client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClientSubscription {
    /// Subscription id. A push with another id belongs to an outdated subscription.
    pub(crate) id: i32,
    /// Metric name prefixes. A single `*` selects all metrics.
    pub(crate) metrics: Vec<String>,
    pub(crate) interval_ms: i32,
}

impl ClientSubscription {
    /// Push interval.
    pub(crate) fn interval(&self) -> Duration {
        Duration::from_millis(u64::try_from(self.interval_ms).unwrap_or(0))
    }
}

/// Returns a value that changes whenever any subscription changes.
pub(crate) fn version(image: &Image) -> u64 {
    let mut hasher = DefaultHasher::new();
    for options in image.client_metrics().values() {
        options.hash(&mut hasher);
    }
    hasher.finish()
}

/// Computes the subscription of a client from the current metadata.
pub(crate) fn subscription_for(image: &Image, client: &Client<'_>) -> ClientSubscription {
    let mut metrics = BTreeSet::new();
    let mut interval_ms = None;
    for options in image.client_metrics().values() {
        if !matches_client(option_value(options, MATCH), client) {
            continue;
        }
        metrics.extend(items(option_value(options, METRICS)).map(str::to_owned));
        let wanted = option_value(options, INTERVAL)
            .trim()
            .parse()
            .unwrap_or(IDLE_INTERVAL_MS);
        interval_ms = Some(interval_ms.map_or(wanted, |known: i32| known.min(wanted)));
    }
    let metrics: Vec<String> = if metrics.contains(ALL) {
        vec![ALL.to_owned()]
    } else {
        metrics.into_iter().collect()
    };
    let interval_ms = interval_ms.unwrap_or(IDLE_INTERVAL_MS);
    let mut hasher = DefaultHasher::new();
    (&metrics, interval_ms, client.instance).hash(&mut hasher);
    let folded = hasher.finish().to_be_bytes();
    let id = i32::from_be_bytes([folded[0], folded[1], folded[2], folded[3]]);
    ClientSubscription {
        id,
        metrics,
        interval_ms,
    }
}

/// Validates a list of match patterns. The error describes the invalid pattern.
pub(crate) fn check_patterns(text: &str) -> Result<(), String> {
    patterns(text).map(drop)
}

fn option_value<'a>(options: &'a BTreeMap<String, String>, name: &str) -> &'a str {
    let known: Option<&ConfigDef> = OPTIONS.iter().find(|known| known.name == name);
    known.map_or("", |known| value(Some(options), known))
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
}

fn patterns(text: &str) -> Result<Vec<(&str, Regex)>, String> {
    let pattern = |item| {
        // Kafka splits at each `=` and ignores trailing ones.
        let split = str::trim_end_matches(item, '=')
            .split_once('=')
            .filter(|(_, pattern)| !pattern.contains('='));
        let (label, pattern) = split.ok_or_else(|| format!("{item:?} is not label=pattern"))?;
        let label = label.trim();
        let pattern = pattern.trim();
        if !LABELS.contains(&label) {
            return Err(format!(
                "{label:?} is not a label of clients; expected one of {}",
                LABELS.join(", ")
            ));
        }
        // A pattern must match the whole value.
        let whole = Regex::new(&format!("^(?:{pattern})$")).map_err(|error| error.to_string())?;
        Ok((label, whole))
    };
    items(text).map(pattern).collect()
}

fn matches_client(text: &str, client: &Client<'_>) -> bool {
    let Ok(patterns) = patterns(text) else {
        return false;
    };
    patterns.iter().all(|(label, pattern)| match *label {
        "client_id" => pattern.is_match(client.id),
        "client_instance_id" => pattern.is_match(&client.instance.to_string()),
        "client_software_name" => pattern.is_match(client.software_name),
        "client_software_version" => pattern.is_match(client.software_version),
        "client_source_address" => pattern.is_match(&client.source.ip().to_string()),
        _ => pattern.is_match(&client.source.port().to_string()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_metadata::client_metrics::alter;
    use millstream_metadata::configs::{Alter, Operation};

    fn image(subscriptions: &[(&str, &str, &str, &str)]) -> Image {
        let mut image = Image::default();
        for (name, metrics, matched, interval) in subscriptions {
            let changes = [(METRICS, metrics), (MATCH, matched), (INTERVAL, interval)].map(
                |(option, value)| Alter {
                    name: option.to_owned(),
                    operation: Operation::Set((*value).to_owned()),
                },
            );
            image
                .replay_all(&alter(&image, name, &changes, false).unwrap().records)
                .unwrap();
        }
        image
    }

    fn client(id: &str) -> Client<'_> {
        let source = "10.0.0.1:5000".parse().unwrap();
        Client {
            id,
            instance: Uuid::from_u128(7),
            software_name: "librdkafka",
            software_version: "2.5",
            source,
        }
    }

    #[test]
    fn matching_subscriptions_are_merged() {
        let image = image(&[
            ("a", "producer.,consumer.", "client_id=shop-.*", "5000"),
            (
                "b",
                "producer.x",
                "client_software_name=librdkafka,client_source_address=10\\..*",
                "1000",
            ),
            ("c", "*", "client_id=other", "100"),
        ]);
        let subscription_of = |id| subscription_for(&image, &client(id));
        let shop = subscription_of("shop-1");
        assert_eq!(
            (shop.metrics, shop.interval_ms),
            (
                vec!["consumer.".into(), "producer.".into(), "producer.x".into()],
                1000
            )
        );
        assert_eq!(subscription_of("shop").metrics, ["producer.x"]);
        assert_eq!(
            (
                subscription_of("other").metrics,
                subscription_of("other").interval_ms
            ),
            (vec!["*".to_owned()], 100)
        );
    }

    #[test]
    fn no_subscription_requests_no_metrics() {
        let subscription = subscription_for(&Image::default(), &client("x"));
        assert_eq!(
            (subscription.metrics, subscription.interval_ms),
            (vec![], IDLE_INTERVAL_MS)
        );
    }

    #[test]
    fn subscription_id_changes_with_its_metrics() {
        let few = image(&[("a", "x", "", "1000")]);
        let many = image(&[("a", "x,y", "", "1000")]);
        assert_eq!(
            subscription_for(&few, &client("c")).id,
            subscription_for(&few, &client("c")).id
        );
        assert_ne!(
            subscription_for(&few, &client("c")).id,
            subscription_for(&many, &client("c")).id
        );
    }

    #[test]
    fn patterns_are_checked() {
        for right in [
            "",
            "client_id=a.*",
            "client_id=a, client_source_port=[0-9]+",
        ] {
            assert_eq!(check_patterns(right), Ok(()), "{right}");
        }
        for wrong in [
            "abc",
            "nope=1",
            "client_id=[",
            "client_id=",
            "client_id=a=b",
        ] {
            assert!(check_patterns(wrong).is_err(), "{wrong}");
        }
    }
}
