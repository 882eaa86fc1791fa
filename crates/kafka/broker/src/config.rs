//! Broker options: validated once at startup and typed for the handlers.

use crate::{Error, Sasl};
use millstream_metadata::AUTOMATIC;
use millstream_metadata::configs::broker_definition;
use millstream_net::Tls;
use millstream_types::{BROKER_CONFIGS, BrokerId, ConfigDef};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub(crate) const REPLICATION_FACTOR: &str = "default.replication.factor";

/// Settings of [`crate::Service`].
#[derive(Debug, Clone)]
pub struct Config {
    /// Id of this broker.
    pub node: BrokerId,
    /// Broker options under Kafka's names, as given. All others have their defaults.
    pub values: BTreeMap<String, String>,
    /// Options of the node outside of the broker. DescribeConfigs returns them, and clients cannot
    /// change them.
    pub node_options: Vec<NodeOption>,
    /// Listeners that require authentication, and the users.
    pub sasl: Sasl,
    /// TLS settings by listener name in lower case.
    pub tls: BTreeMap<String, Arc<Tls>>,
}

/// An option of the node, as DescribeConfigs returns it.
#[derive(Debug, Clone)]
pub struct NodeOption {
    /// Name of the option, with the listener's prefix if it applies to one listener.
    pub name: String,
    pub definition: &'static ConfigDef,
    /// Set if the option was given at startup.
    pub is_given: bool,
    /// Given value, or `None` if the option is secret.
    pub value: Option<String>,
}

/// Parsed options that the handlers use.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) node: BrokerId,
    pub(crate) auto_create_topics: bool,
    pub(crate) deletes_topics: bool,
    pub(crate) num_partitions: i32,
    /// `default.replication.factor`, or [`AUTOMATIC`] if it is not set.
    pub(crate) replication_factor: i16,
    pub(crate) fetch_max_bytes: usize,
    pub(crate) fetch_session_slots: usize,
    pub(crate) share_sessions: usize,
    pub(crate) failed_authentication_delay: Duration,
    /// Options as given, for DescribeConfigs.
    pub(crate) given: BTreeMap<String, String>,
    /// Other options of the node, which cannot change at runtime.
    pub(crate) node_options: Vec<NodeOption>,
    pub(crate) tls: BTreeMap<String, Arc<Tls>>,
}

impl Settings {
    /// Validates and parses the options.
    pub(crate) fn new(config: &Config) -> Result<Self, Error> {
        let normal = |(name, value): (&String, &String)| {
            let definition = broker_definition(name)
                .ok_or_else(|| millstream_types::ConfigError::Unknown { name: name.clone() })?;
            Ok((name.clone(), definition.normalize(value)?))
        };
        let given = config
            .values
            .iter()
            .map(normal)
            .collect::<Result<_, Error>>()?;
        let values = Values(&given);
        Ok(Self {
            node: config.node,
            auto_create_topics: values.read("auto.create.topics.enable")?,
            deletes_topics: values.read("delete.topic.enable")?,
            num_partitions: values.read("num.partitions")?,
            replication_factor: if given.contains_key(REPLICATION_FACTOR) {
                values.read(REPLICATION_FACTOR)?
            } else {
                AUTOMATIC
            },
            fetch_max_bytes: values.read("fetch.max.bytes")?,
            fetch_session_slots: values.read("max.incremental.fetch.session.cache.slots")?,
            share_sessions: values.read("group.share.max.share.sessions")?,
            failed_authentication_delay: Duration::from_millis(
                values.read("connection.failed.authentication.delay.ms")?,
            ),
            node_options: config.node_options.clone(),
            tls: config.tls.clone(),
            given,
        })
    }
}

struct Values<'a>(&'a BTreeMap<String, String>);

impl Values<'_> {
    fn read<T: std::str::FromStr>(&self, name: &'static str) -> Result<T, Error> {
        let definition = BROKER_CONFIGS
            .iter()
            .find(|definition| definition.name == name);
        let value = self
            .0
            .get(name)
            .map(String::as_str)
            .or_else(|| definition.map(|definition| definition.default));
        let value = value.unwrap_or_default().trim();
        value.parse().map_err(|_| Error::Unreadable {
            name,
            value: value.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(values: &[(&str, &str)]) -> Result<Settings, Error> {
        let values = values
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        Settings::new(&Config {
            node: BrokerId(1),
            values,
            node_options: Vec::new(),
            sasl: Sasl::default(),
            tls: BTreeMap::new(),
        })
    }

    #[test]
    fn defaults_are_kafkas() {
        let settings = settings(&[]).unwrap();
        assert!(settings.auto_create_topics);
        assert_eq!(
            (settings.num_partitions, settings.replication_factor),
            (1, AUTOMATIC)
        );
        assert_eq!(
            (settings.fetch_max_bytes, settings.fetch_session_slots),
            (57_671_680, 1000)
        );
    }

    #[test]
    fn given_options_are_validated() {
        assert_eq!(
            settings(&[("num.partitions", "6")]).unwrap().num_partitions,
            6
        );
        assert_eq!(
            settings(&[("default.replication.factor", "1")])
                .unwrap()
                .replication_factor,
            1
        );
        assert!(
            settings(&[("num.partitions", "0")])
                .unwrap_err()
                .to_string()
                .contains("integer from 1")
        );
        assert!(
            settings(&[("num.partition", "1")])
                .unwrap_err()
                .to_string()
                .contains("unknown option")
        );
        assert!(
            settings(&[("log.retention.ms", "1000")]).is_ok(),
            "a default for topics is a broker's option too"
        );
    }
}
