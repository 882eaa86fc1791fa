//! Validation of broker options that are set at runtime.

use crate::codes::Failure;
use crate::service::Broker;
use millstream_net::{TlsFiles, address_counts};
use millstream_protocol::ResponseError;
use millstream_types::{BROKER_CONFIGS, LISTENER_PREFIX, ListenerOption, TLS_CONFIGS};
use std::collections::BTreeMap;

const THREADS: &str = "log.cleaner.threads";
const OVERRIDES: &str = "max.connections.per.ip.overrides";
const KEYSTORE: &str = "ssl.keystore.location";
const TRUSTSTORE: &str = "ssl.truststore.location";

impl Broker {
    /// Checks that all options can be changed at runtime. That holds for topic defaults (per broker
    /// or cluster-wide), a few broker options, and some listener options.
    pub(crate) fn check_broker_options<'a>(
        &self,
        name: &str,
        mut options: impl Iterator<Item = &'a str>,
    ) -> Result<(), Failure> {
        if !name.is_empty() {
            self.check_is_this_broker(name)?;
        }
        let Some(fixed) = options.find(|option| self.is_read_only(option)) else {
            return Ok(());
        };
        let instead = if TLS_CONFIGS
            .iter()
            .any(|definition| definition.name == fixed)
        {
            format!("set it for a listener ({LISTENER_PREFIX}NAME.{fixed})")
        } else {
            "set it in its configuration and restart it".to_owned()
        };
        let message = format!("{fixed} can't be changed while the broker runs: {instead}");
        Err(Failure::new(ResponseError::InvalidRequest, message))
    }

    fn is_read_only(&self, option: &str) -> bool {
        if ListenerOption::parse(option).is_some() {
            return false;
        }
        let of_listener = option
            .strip_prefix(LISTENER_PREFIX)
            .and_then(|rest| rest.split_once('.'));
        let base = of_listener.map_or(option, |(_, base)| base);
        let own = BROKER_CONFIGS
            .iter()
            .any(|definition| definition.name == base && !definition.dynamic);
        own || self
            .settings
            .node_options
            .iter()
            .any(|of_node| of_node.name == base)
    }

    /// Checks that the running broker can apply these options. `name` is the broker, or empty for
    /// all brokers.
    pub(crate) async fn check_dynamic_values(
        &self,
        name: &str,
        set: &[(&str, &str)],
    ) -> Result<(), Failure> {
        let wrong = set.iter().find_map(|(option, value)| match *option {
            THREADS => check_threads(value, self.threads()).err(),
            OVERRIDES => address_counts(value).err(),
            _ => None,
        });
        if let Some(message) = wrong {
            return Err(Failure::new(ResponseError::InvalidRequest, message));
        }
        let mut files = BTreeMap::new();
        for (option, value) in set {
            let Some(of) = ListenerOption::parse(option) else {
                continue;
            };
            self.check_listener(name, option, &of)?;
            let Some(tls) = self
                .settings
                .tls
                .get(of.listener)
                .filter(|_| of.is_per_broker())
            else {
                continue;
            };
            let (_, files): &mut (_, TlsFiles) = files
                .entry(of.listener)
                .or_insert_with(|| (tls, tls.files()));
            match of.definition.name {
                KEYSTORE => files.keystore = value.trim().into(),
                TRUSTSTORE => files.truststore = Some(value.trim().into()),
                _ => {}
            }
        }
        for (tls, files) in files.into_values() {
            tls.check(&files)
                .await
                .map_err(|error| Failure::new(ResponseError::InvalidRequest, error.to_string()))?;
        }
        Ok(())
    }

    /// Checks that the listener of an option exists and supports the option.
    fn check_listener(
        &self,
        name: &str,
        option: &str,
        of: &ListenerOption<'_>,
    ) -> Result<(), Failure> {
        let image = self.image();
        let listeners = image
            .broker(self.settings.node)
            .into_iter()
            .flat_map(|broker| &broker.listeners);
        let names: Vec<String> = listeners
            .map(|listener| listener.name.to_lowercase())
            .collect();
        if !names.iter().any(|listener| listener == of.listener) {
            let message = format!(
                "{option} refers to an unknown listener; expected one of {}",
                names.join(", ")
            );
            return Err(Failure::new(ResponseError::InvalidConfig, message));
        }
        if !of.is_per_broker() {
            return Ok(());
        }
        if name.is_empty() {
            let message =
                format!("{option} refers to files of one broker: set it for a single broker");
            return Err(Failure::new(ResponseError::InvalidRequest, message));
        }
        if !self.settings.tls.contains_key(of.listener) {
            let message = format!(
                "{option} is for listeners with TLS, and {} has none",
                of.listener
            );
            return Err(Failure::new(ResponseError::InvalidConfig, message));
        }
        Ok(())
    }

    /// Current number of compaction threads.
    fn threads(&self) -> i64 {
        let image = self.image();
        let given = || self.settings.given.get(THREADS).map(String::as_str);
        let now = image
            .broker_option(self.settings.node, THREADS)
            .or_else(given);
        now.and_then(|now| now.trim().parse().ok()).unwrap_or(1)
    }
}

/// Validates a new number of compaction threads: as in Kafka, at most twice and at least half the
/// current number.
fn check_threads(text: &str, now: i64) -> Result<(), String> {
    // The general validation of option types refuses a value that is not a number.
    let Ok(wanted) = text.trim().parse::<i64>() else {
        return Ok(());
    };
    if wanted < 1 {
        return Err(format!("{THREADS} is {wanted}; expected at least 1"));
    }
    if wanted < now / 2 || wanted > now * 2 {
        let least = now / 2;
        let most = now * 2;
        return Err(format!(
            "{THREADS} is {wanted}; the current value is {now}, and one change can set it to {least} to {most}"
        ));
    }
    Ok(())
}
