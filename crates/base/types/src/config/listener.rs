//! Options of a single listener that can be changed at runtime.

use super::ConfigDef;
use super::broker::BROKER_CONFIGS;
use super::definition::ConfigType::String as Text;

/// Prefix of listener options: `listener.name.NAME.OPTION`, with the listener name in lower case.
pub const LISTENER_PREFIX: &str = "listener.name.";

/// Key and certificate files of TLS listeners, sorted by name. At runtime they can only be changed
/// for a single listener.
pub const TLS_CONFIGS: &[ConfigDef] = &[
    ConfigDef::new("ssl.keystore.location", Text, "", "PEM file with the private key and the certificate chain of TLS listeners, own certificate first; or a folder with tls.key and tls.crt, as in Kubernetes. A changed file is loaded without a restart.").unset_by_default(),
    ConfigDef::new("ssl.keystore.type", Text, "PEM", "Format of ssl.keystore.location.").one_of(&["PEM"]),
    ConfigDef::new("ssl.truststore.location", Text, "", "PEM file with the certificate authorities that sign client certificates. A changed file is loaded without a restart.").unset_by_default(),
    ConfigDef::new("ssl.truststore.type", Text, "PEM", "Format of ssl.truststore.location.").one_of(&["PEM"]),
];

/// Broker options that a listener can override.
const LIMITS: [&str; 2] = ["max.connection.creation.rate", "max.connections"];

/// A listener option that can be changed at runtime.
#[derive(Debug, Clone, Copy)]
pub struct ListenerOption<'a> {
    /// Name of the listener in lower case.
    pub listener: &'a str,
    /// Definition shared by all listeners.
    pub definition: &'static ConfigDef,
}

impl<'a> ListenerOption<'a> {
    /// Parses a full option name with its listener prefix. Returns `None` if it is not a listener
    /// option.
    #[must_use]
    pub fn parse(name: &'a str) -> Option<Self> {
        let (listener, option) = name.strip_prefix(LISTENER_PREFIX)?.split_once('.')?;
        let limits = BROKER_CONFIGS
            .iter()
            .filter(|definition| LIMITS.contains(&definition.name));
        let definition = TLS_CONFIGS
            .iter()
            .chain(limits)
            .find(|definition| definition.name == option)?;
        Some(Self {
            listener,
            definition,
        })
    }

    /// Returns whether the option describes a file of a single broker. Such an option cannot be set
    /// for all brokers.
    #[must_use]
    pub fn is_per_broker(&self) -> bool {
        !LIMITS.contains(&self.definition.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listener_options_are_parsed_from_full_names() {
        let parse = |name| {
            ListenerOption::parse(name).map(|option| (option.listener, option.definition.name))
        };
        assert_eq!(
            parse("listener.name.out.max.connections"),
            Some(("out", "max.connections"))
        );
        assert_eq!(
            parse("listener.name.out.ssl.keystore.location"),
            Some(("out", "ssl.keystore.location"))
        );
        for other in [
            "max.connections",
            "listener.name.out",
            "listener.name.out.num.partitions",
            "listener.name.max.connections",
        ] {
            assert_eq!(parse(other), None, "{other}");
        }
    }
}
