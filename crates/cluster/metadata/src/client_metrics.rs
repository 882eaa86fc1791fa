//! Subscriptions to client metrics by Kafka's rules (KIP-714): the metrics, the clients and the
//! push interval.

use crate::configs::{Alter, Operation};
use crate::record::ClientMetricsRecord;
use crate::{Decision, Error, Image, Record};
use millstream_types::{ConfigDef, ConfigType};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Push interval of the clients in milliseconds.
pub const INTERVAL: &str = "interval.ms";
/// Selectors of clients: `label=pattern`. A client must match all of them.
pub const MATCH: &str = "match";
/// Prefixes of metric names. `*` selects all metrics.
pub const METRICS: &str = "metrics";

/// Options of a subscription, sorted by name.
pub static OPTIONS: [ConfigDef; 3] = [
    ConfigDef::new(
        INTERVAL,
        ConfigType::Int,
        "300000",
        "Milliseconds between two pushes of a client.",
    )
    .min(100)
    .max(3_600_000),
    ConfigDef::new(
        MATCH,
        ConfigType::List,
        "",
        "Patterns that a client must match, as label=pattern. Without patterns, every client matches.",
    ),
    ConfigDef::new(
        METRICS,
        ConfigType::List,
        "",
        "Prefixes of the metric names to push. * selects all metrics.",
    ),
];

/// Request to change options of a subscription.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterSubscription {
    pub name: String,
    pub changes: Vec<Alter>,
    /// Checks the request without changing options.
    pub validate_only: bool,
}

/// Changes options of a subscription. A subscription exists while at least one option is set.
///
/// # Errors
/// The name is empty, an option is unknown or occurs twice, or a value is invalid.
pub fn alter(
    image: &Image,
    name: &str,
    changes: &[Alter],
    validate_only: bool,
) -> Result<Decision<()>, Error> {
    let values = values(changes)?;
    if name.is_empty() {
        return Err(Error::InvalidRequest {
            reason: "subscription name can't be empty".to_owned(),
        });
    }
    let mut records = Vec::new();
    for (option, value) in values {
        records.push(Record::ClientMetrics(ClientMetricsRecord {
            name: name.to_owned(),
            option: option.to_owned(),
            value: value.map(|value| normal(option, value)).transpose()?,
        }));
    }
    let before = image.client_metrics().get(name);
    let is_so = |change: &Record| match change {
        Record::ClientMetrics(change) => {
            before.and_then(|options| options.get(&change.option)) == change.value.as_ref()
        }
        _ => false,
    };
    records.retain(|change| !is_so(change));
    Ok(if validate_only {
        Decision::unchanged(())
    } else {
        Decision::new(records, ())
    })
}

/// Value of an option, or its default if it is not set.
#[must_use]
pub fn value<'a>(set: Option<&'a BTreeMap<String, String>>, option: &ConfigDef) -> &'a str {
    set.and_then(|set| set.get(option.name))
        .map_or(option.default, String::as_str)
}

/// Options with their new values, or `None` for options to unset. Like Kafka, this reports invalid
/// operations before any other error.
fn values(changes: &[Alter]) -> Result<Vec<(&str, Option<&str>)>, Error> {
    let mut seen = BTreeSet::new();
    if let Some(twice) = changes.iter().find(|change| !seen.insert(&change.name)) {
        return Err(Error::InvalidRequest {
            reason: format!("the option {:?} appears twice", twice.name),
        });
    }
    let values = changes
        .iter()
        .map(|Alter { name, operation }| match operation {
            Operation::Set(value) => Ok((name.as_str(), Some(value.as_str()))),
            Operation::Delete => Ok((name.as_str(), None)),
            Operation::Append(_) | Operation::Subtract(_) => Err(Error::ConfigRefused {
                reason: format!(
                    "can't append to key {name} because its type is not LIST: set it instead"
                ),
            }),
        });
    values.collect()
}

fn normal(option: &str, value: &str) -> Result<String, Error> {
    let names = OPTIONS.each_ref().map(|known| known.name).join(", ");
    let Some(known) = OPTIONS.iter().find(|known| known.name == option) else {
        let reason =
            format!("unknown client metrics configuration: {option}; expected one of {names}");
        return Err(Error::InvalidRequest { reason });
    };
    match (known.normalize(value), value.trim().parse::<i32>()) {
        (Ok(value), _) => Ok(value),
        // Like Kafka, return INVALID_REQUEST for a number out of range and INVALID_CONFIG for text
        // that is not a number.
        (Err(error), Ok(_)) => Err(Error::InvalidRequest {
            reason: error.to_string(),
        }),
        (Err(error), Err(_)) => Err(Error::InvalidConfig(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(option: &str, value: &str) -> Alter {
        Alter {
            name: option.into(),
            operation: Operation::Set(value.into()),
        }
    }

    #[test]
    fn a_subscription_exists_while_it_has_an_option() {
        let mut image = Image::default();
        let made = alter(
            &image,
            "s",
            &[set(INTERVAL, "5000"), set(METRICS, "*")],
            false,
        )
        .unwrap();
        image.replay_all(&made.records).unwrap();
        assert_eq!(image.client_metrics().get("s").unwrap()[INTERVAL], "5000");
        let mut restored = Image::default();
        restored
            .replay_all(&image.records().collect::<Vec<_>>())
            .unwrap();
        assert_eq!(
            restored.client_metrics(),
            image.client_metrics(),
            "a snapshot keeps it"
        );
        let unset = |option: &str| Alter {
            name: option.into(),
            operation: Operation::Delete,
        };
        let gone = alter(&image, "s", &[unset(INTERVAL), unset(METRICS)], false).unwrap();
        image.replay_all(&gone.records).unwrap();
        assert!(image.client_metrics().is_empty());
    }

    #[test]
    fn invalid_subscriptions_are_refused() {
        let image = Image::default();
        let table = [
            ("", set(INTERVAL, "5000"), "can't be empty"),
            (
                "s",
                set("nope", "1"),
                "unknown client metrics configuration: nope",
            ),
            ("s", set(INTERVAL, "5"), "from 100 to 3600000"),
            ("s", set(INTERVAL, "x"), "from 100 to 3600000"),
            (
                "s",
                Alter {
                    name: METRICS.into(),
                    operation: Operation::Append("x".into()),
                },
                "not LIST",
            ),
            (
                "",
                Alter {
                    name: "nope".into(),
                    operation: Operation::Subtract("x".into()),
                },
                "not LIST",
            ),
        ];
        for (name, change, words) in table {
            let refused = alter(&image, name, std::slice::from_ref(&change), false)
                .unwrap_err()
                .to_string();
            assert!(refused.contains(words), "{change:?}: {refused}");
        }
        assert!(matches!(
            alter(&image, "s", &[set(INTERVAL, "x")], false),
            Err(Error::InvalidConfig(_))
        ));
        assert!(matches!(
            alter(&image, "s", &[set(INTERVAL, "5")], false),
            Err(Error::InvalidRequest { .. })
        ));
    }
}
