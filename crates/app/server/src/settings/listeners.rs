//! Kafka listeners: addresses, security protocols, authentication and limits.

use super::{SettingsError, Values};
use millstream_net::{ClientAuth, TlsFiles};
use millstream_sasl::{Mechanism, Rules};
use millstream_types::{ConfigError, LISTENER_PREFIX};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;

/// Security protocol of a listener, as in Kafka's `listener.security.protocol.map`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// Unencrypted, without authentication.
    Plaintext,
    /// TLS.
    Ssl,
    /// Unencrypted, with SASL authentication.
    SaslPlaintext,
    /// TLS with SASL authentication.
    SaslSsl,
}

impl Protocol {
    const ALL: [(&'static str, Self); 4] = [
        ("PLAINTEXT", Self::Plaintext),
        ("SSL", Self::Ssl),
        ("SASL_PLAINTEXT", Self::SaslPlaintext),
        ("SASL_SSL", Self::SaslSsl),
    ];

    fn from_name(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|(known, _)| *known == name)
            .map(|(_, protocol)| protocol)
    }
}

/// Connection limits of one listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListenerLimits {
    /// Maximum number of open connections.
    pub max: usize,
    /// Maximum number of new connections per second.
    pub rate: u32,
}

/// A named Kafka listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KafkaListener {
    /// Name, as in Kafka's `listeners`.
    pub name: String,
    /// Address to bind.
    pub address: SocketAddr,
    /// Advertised host and port. Without one, clients get the bound address.
    pub advertised: Option<(String, u16)>,
    /// TLS files; `None` for unencrypted protocols.
    pub tls: Option<TlsFiles>,
    /// Connection limits of this listener, in addition to those of the whole node.
    pub connections: ListenerLimits,
    /// SASL rules, if clients must authenticate.
    pub sasl: Option<Rules>,
    /// SASL rules of every protocol. Without `sasl` they apply to clients that choose to log in.
    pub offered_sasl: Option<Rules>,
}

impl KafkaListener {
    /// Returns the name of an option that applies only to this listener.
    pub(crate) fn option(&self, name: &str) -> String {
        prefix(&self.name) + name
    }

    /// Returns whether clients must authenticate.
    #[must_use]
    pub fn authenticates(&self) -> bool {
        self.sasl.is_some()
            || self
                .tls
                .as_ref()
                .is_some_and(|tls| tls.client_auth == ClientAuth::Required)
    }
}

/// Parses Kafka's `listeners`: `NAME://HOST:PORT`, separated by commas.
pub(super) fn read(values: &Values<'_>) -> Result<Vec<KafkaListener>, SettingsError> {
    let text = values.text("listeners");
    let advertised = split("advertised.listeners", values.text("advertised.listeners"))?;
    let protocols = protocols(values.text("listener.security.protocol.map"))?;
    let mut found = Vec::new();
    for (name, host_port) in split("listeners", text)? {
        let public_address = advertised.iter().find(|(other, _)| *other == name);
        let public_address = public_address
            .map(|(_, value)| host_and_port(value))
            .transpose()?;
        let protocol = protocols
            .iter()
            .find(|(other, _)| *other == name)
            .map(|(_, protocol)| *protocol);
        let protocol = protocol.ok_or_else(|| SettingsError::Value {
            name: "listener.security.protocol.map",
            value: values.text("listener.security.protocol.map").to_owned(),
            expected: format!(
                "a protocol for each listener; {name} has none: add for example {name}:PLAINTEXT"
            ),
        })?;
        let tls = matches!(protocol, Protocol::Ssl | Protocol::SaslSsl)
            .then(|| tls(values, &name))
            .transpose()?;
        let offered_sasl = sasl(values, &name).ok();
        let sasl = matches!(protocol, Protocol::SaslPlaintext | Protocol::SaslSsl)
            .then(|| sasl(values, &name))
            .transpose()?;
        let connections = limits(values, &name)?;
        let address = address("listeners", &host_port)?;
        found.push(KafkaListener {
            address,
            advertised: public_address,
            tls,
            connections,
            sasl,
            offered_sasl,
            name,
        });
    }
    if found.is_empty() {
        return Err(SettingsError::Value {
            name: "listeners",
            value: text.into(),
            expected: "at least one NAME://HOST:PORT".into(),
        });
    }
    reject_unknown_listeners(values, &found)?;
    Ok(found)
}

/// Returns the listener for `--kafka`: `SASL_SSL` if other machines can reach a node that has users
/// and a certificate.
pub(super) fn from_kafka_flag(values: &Values<'_>, text: &str) -> Result<String, SettingsError> {
    let is_set = |name| !values.text(name).is_empty();
    let needs_login = !address("listeners", text)?.ip().is_loopback()
        && values.text("allow.unauthenticated.remote") != "true";
    let is_secured = needs_login
        && is_set("ssl.keystore.location")
        && (is_set("sasl.users") || is_set("sasl.users.file"));
    Ok(format!(
        "{}://{text}",
        if is_secured { "SASL_SSL" } else { "PLAINTEXT" }
    ))
}

/// Returns the TLS files of a listener for another protocol than Kafka's. The general keystore
/// applies only beyond localhost, and an empty keystore of the listener turns TLS off.
pub(super) fn optional_tls(
    values: &Values<'_>,
    listener: &str,
    address: SocketAddr,
) -> Result<Option<TlsFiles>, SettingsError> {
    let option = "ssl.keystore.location";
    let applies =
        !address.ip().is_loopback() || values.0.contains_key(&(prefix(listener) + option));
    (applies && !listener_value(values, listener, option).is_empty())
        .then(|| tls(values, listener))
        .transpose()
}

/// Rejects options of listeners that do not exist.
fn reject_unknown_listeners(
    values: &Values<'_>,
    listeners: &[KafkaListener],
) -> Result<(), SettingsError> {
    let per_listener = values
        .0
        .keys()
        .filter(|name| name.starts_with(LISTENER_PREFIX));
    let is_unknown = |name: &&String| {
        let has_prefix = |one: &KafkaListener| name.starts_with(&prefix(&one.name));
        !listeners.iter().any(has_prefix)
            && !["http", "postgres", "live"]
                .iter()
                .any(|other| name.starts_with(&(prefix(other) + "ssl.")))
    };
    match per_listener.into_iter().find(is_unknown) {
        None => Ok(()),
        Some(name) => Err(SettingsError::Config {
            source_name: "an option has the prefix of a listener that `listeners` does not define"
                .to_owned(),
            error: ConfigError::Unknown { name: name.clone() },
        }),
    }
}

/// Prefix of the options of one listener.
fn prefix(listener: &str) -> String {
    format!("{LISTENER_PREFIX}{}.", listener.to_lowercase())
}

/// Returns the listener's own value of an option, or else the general one.
fn listener_value<'a>(values: &'a Values<'_>, listener: &str, option: &str) -> &'a str {
    let own = values.0.get(&(prefix(listener) + option));
    own.map_or_else(|| values.text(option), |value| value.trim())
}

fn limits(values: &Values<'_>, listener: &str) -> Result<ListenerLimits, SettingsError> {
    // The general option does not apply here, because it limits all listeners together.
    fn listener_value<T: FromStr>(
        values: &Values<'_>,
        listener: &str,
        name: &'static str,
    ) -> Result<Option<T>, SettingsError> {
        let own = values
            .0
            .get(&(prefix(listener) + name))
            .map(|text| text.trim());
        let number = |text: &str| text.parse().map_err(|_| not_a_number(name, text));
        own.map(number).transpose()
    }
    let max = listener_value(values, listener, "max.connections")?;
    let rate = listener_value(values, listener, "max.connection.creation.rate")?;
    Ok(ListenerLimits {
        max: max.unwrap_or(usize::MAX),
        rate: rate.unwrap_or(u32::MAX),
    })
}

fn not_a_number(name: &'static str, text: &str) -> SettingsError {
    SettingsError::Value {
        name,
        value: text.to_owned(),
        expected: "a number that fits its use".to_owned(),
    }
}

fn tls(values: &Values<'_>, listener: &str) -> Result<TlsFiles, SettingsError> {
    let path = |option| {
        Some(listener_value(values, listener, option))
            .filter(|path| !path.is_empty())
            .map(PathBuf::from)
    };
    let missing = |name, why: &str| SettingsError::Value {
        name,
        value: String::new(),
        expected: format!("the path of a PEM file: the listener {listener} {why}"),
    };
    let client_auth = match listener_value(values, listener, "ssl.client.auth") {
        "required" => ClientAuth::Required,
        "requested" => ClientAuth::Requested,
        _ => ClientAuth::None,
    };
    let truststore = path("ssl.truststore.location");
    if truststore.is_none() && client_auth != ClientAuth::None {
        return Err(missing(
            "ssl.truststore.location",
            "verifies client certificates with the certificates in it",
        ));
    }
    let keystore = path("ssl.keystore.location");
    let keystore = keystore.ok_or_else(|| {
        missing(
            "ssl.keystore.location",
            "uses TLS with the key and certificates in it",
        )
    });
    Ok(TlsFiles {
        keystore: keystore?,
        truststore,
        client_auth,
    })
}

fn sasl(values: &Values<'_>, listener: &str) -> Result<Rules, SettingsError> {
    let text = listener_value(values, listener, "sasl.enabled.mechanisms");
    let mechanisms = text
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty())
        .map(Mechanism::from_name);
    let mechanisms: Option<Vec<Mechanism>> = mechanisms.collect();
    let mechanisms = mechanisms.filter(|mechanisms| !mechanisms.is_empty());
    let mechanisms = mechanisms.ok_or_else(|| SettingsError::Value {
        name: "sasl.enabled.mechanisms",
        value: text.to_owned(),
        expected: format!("some of {}", Mechanism::ALL.map(Mechanism::name).join(", ")),
    })?;
    let option = "connections.max.reauth.ms";
    let text = listener_value(values, listener, option);
    let session_ms: u64 = text.parse().map_err(|_| SettingsError::Value {
        name: option,
        value: text.to_owned(),
        expected: "milliseconds".to_owned(),
    })?;
    Ok(Rules {
        mechanisms,
        session_ms: Some(session_ms).filter(|time| *time > 0),
    })
}

fn protocols(text: &str) -> Result<Vec<(String, Protocol)>, SettingsError> {
    let one = |pair: &str| {
        let (name, protocol) = pair.split_once(':')?;
        Some((
            name.trim().to_owned(),
            Protocol::from_name(protocol.trim())?,
        ))
    };
    let pairs = text
        .split(',')
        .map(str::trim)
        .filter(|pair| !pair.is_empty());
    let own = Protocol::ALL.map(|(name, protocol)| (name.to_owned(), protocol));
    let given: Result<Vec<_>, SettingsError> = pairs
        .map(|pair| {
            one(pair).ok_or_else(|| SettingsError::Value {
                name: "listener.security.protocol.map",
                value: pair.to_owned(),
                expected: format!(
                    "NAME:PROTOCOL with one of {}",
                    Protocol::ALL.map(|(name, _)| name).join(", ")
                ),
            })
        })
        .collect();
    // The first match wins, so explicit entries come before the defaults.
    Ok(given?.into_iter().chain(own).collect())
}

fn split(option: &'static str, text: &str) -> Result<Vec<(String, String)>, SettingsError> {
    text.split(',')
        .map(str::trim)
        .filter(|one| !one.is_empty())
        .map(|one| match one.split_once("://") {
            Some((name, host_port)) => Ok((name.to_owned(), host_port.to_owned())),
            None => Err(SettingsError::Value {
                name: option,
                value: one.to_owned(),
                expected: "NAME://HOST:PORT, for example PLAINTEXT://127.0.0.1:9092".into(),
            }),
        })
        .collect()
}

fn host_and_port(text: &str) -> Result<(String, u16), SettingsError> {
    let parsed = text.rsplit_once(':').and_then(|(host, port)| {
        Some((host.trim_matches(['[', ']']).to_owned(), port.parse().ok()?))
    });
    parsed.ok_or_else(|| SettingsError::Value {
        name: "advertised.listeners",
        value: text.into(),
        expected: "HOST:PORT".into(),
    })
}

/// Parses an address to bind.
pub(super) fn address(name: &'static str, text: &str) -> Result<SocketAddr, SettingsError> {
    let text = text.replace("localhost:", "127.0.0.1:");
    // In Kafka's format an empty host means all addresses of the machine.
    let whole = if text.starts_with(':') {
        format!("0.0.0.0{text}")
    } else {
        text.clone()
    };
    whole.parse().map_err(|_| SettingsError::Value {
        name,
        value: text,
        expected: format!(
            "an IP address and a port, for example {}:9092",
            IpAddr::from([127, 0, 0, 1])
        ),
    })
}
