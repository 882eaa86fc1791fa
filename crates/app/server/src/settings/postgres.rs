//! Options of the listener for PostgreSQL's clients.

use super::{SettingsError, Values, listeners};
use millstream_net::{ClientAuth, TlsFiles};
use millstream_types::ConfigDef;
use millstream_types::ConfigType::{Int, String as Text};
use std::net::SocketAddr;

const LISTENER: &str = "postgres.listener";
const PER_ADDRESS: &str = "postgres.max.connections.per.ip";

pub(super) const CONFIGS: &[ConfigDef] = &[
    ConfigDef::new(
        LISTENER,
        Text,
        "127.0.0.1:5432",
        "HOST:PORT for PostgreSQL's clients, or off. If the default port is in use, the node takes a free one. Beyond localhost it uses TLS if ssl.keystore.location is set. Options with the prefix `listener.name.postgres.ssl.` apply to it alone, also on localhost.",
    ),
    ConfigDef::new("postgres.max.connections", Int, "100", "Maximum number of PostgreSQL sessions in the cluster.")
        .min(1),
    ConfigDef::new(
        PER_ADDRESS,
        Int,
        "0",
        "Maximum number of PostgreSQL sessions from one IP address. With 0, each address except localhost may use half of postgres.max.connections.",
    )
    .min(0),
];

#[derive(Debug, Clone)]
pub struct PostgresSettings {
    /// `None` if the listener is off.
    pub listener: Option<SocketAddr>,
    /// Set if the address was not configured, so that the node may choose another port.
    pub is_default: bool,
    pub tls: Option<TlsFiles>,
    pub connections_max: usize,
    /// `postgres.max.connections.per.ip`, if it is set.
    pub connections_per_address_max: Option<usize>,
}

pub(super) fn read(
    values: &Values<'_>,
    has_users: bool,
) -> Result<PostgresSettings, SettingsError> {
    let text = Some(values.text(LISTENER)).filter(|text| !["", "off"].contains(text));
    let listener = text
        .map(|text| listeners::address(LISTENER, text))
        .transpose()?;
    let tls = listener
        .map(|address| listeners::optional_tls(values, "postgres", address))
        .transpose()?
        .flatten();
    let authenticates = has_users
        || tls
            .as_ref()
            .is_some_and(|tls| tls.client_auth == ClientAuth::Required);
    if let Some(address) = listener.filter(|address| !address.ip().is_loopback())
        && !authenticates
        && values.text("allow.unauthenticated.remote") != "true"
    {
        return Err(SettingsError::UnauthenticatedRemote {
            name: LISTENER,
            address,
        });
    }
    let connections_max = values.number("postgres.max.connections")?;
    let connections_per_address_max = Some(values.number(PER_ADDRESS)?).filter(|max| *max > 0);
    let is_default = !values.1.contains(LISTENER);
    Ok(PostgresSettings {
        listener,
        is_default,
        tls,
        connections_max,
        connections_per_address_max,
    })
}
