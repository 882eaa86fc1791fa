//! Options of the connections between the nodes of a cluster.

use super::{SettingsError, Values, listeners};
use millstream_peer::Token;
use std::net::SocketAddr;
use std::time::Duration;

/// Options of a node as a member of its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterSettings {
    /// Address to bind for the other nodes.
    pub listener: SocketAddr,
    /// Set if the address was not configured, so that the node may choose another port.
    pub is_default: bool,
    /// Host and port at which other nodes reach the listener, if they differ from its address.
    pub advertised: Option<String>,
    /// Members to join, as `HOST:PORT` of their cluster listeners.
    pub join: Vec<String>,
    pub token: Option<Token>,
    /// `broker.session.timeout.ms`.
    pub session_timeout: Duration,
    /// `auto.leader.rebalance.enable`.
    pub balances_leaders: bool,
}

pub(super) fn read(values: &Values<'_>) -> Result<ClusterSettings, SettingsError> {
    let advertised =
        Some(values.text("cluster.advertised.listener")).filter(|text| !text.is_empty());
    let advertised = advertised
        .map(|text| host_and_port("cluster.advertised.listener", text))
        .transpose()?;
    let join = values.list("cluster.join");
    let join = join
        .iter()
        .map(|text| host_and_port("cluster.join", text))
        .collect::<Result<_, _>>()?;
    let token = Some(values.text("cluster.join.token")).filter(|text| !text.is_empty());
    // The value is secret, so the error does not repeat it.
    let token = token.map(|text| text.parse()).transpose().map_err(
        |error: millstream_peer::InvalidToken| SettingsError::Value {
            name: "cluster.join.token",
            value: "(hidden)".to_owned(),
            expected: error.to_string(),
        },
    )?;
    Ok(ClusterSettings {
        listener: listeners::address("cluster.listener", values.text("cluster.listener"))?,
        is_default: !values.1.contains("cluster.listener"),
        advertised,
        join,
        token,
        session_timeout: Duration::from_millis(values.number("broker.session.timeout.ms")?),
        balances_leaders: values
            .text("auto.leader.rebalance.enable")
            .eq_ignore_ascii_case("true"),
    })
}

/// Checks a `HOST:PORT` whose host may be a name.
fn host_and_port(name: &'static str, text: &str) -> Result<String, SettingsError> {
    let is_place = text.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty() && !host.contains('/') && port.parse::<u16>().is_ok_and(|port| port > 0)
    });
    if is_place {
        return Ok(text.to_owned());
    }
    let expected = "HOST:PORT of a node's cluster.listener, for example 127.0.0.1:9093".to_owned();
    Err(SettingsError::Value {
        name,
        value: text.to_owned(),
        expected,
    })
}
