//! Addresses that clients are told to connect to. A listener on all addresses without an entry in
//! `advertised.listeners` advertises the machine's host name or primary address, as in Kafka.

use crate::Settings;
use millstream_metadata::Listener as Advertised;
use millstream_runtime::Runtime;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

/// Longest time for the lookup of the machine's host name.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Addresses for documentation (RFC 5737 and RFC 3849). The route to them leads to other machines.
const ROUTE_PROBES: [(&str, &str); 2] =
    [("0.0.0.0:0", "192.0.2.1:9"), ("[::]:0", "[2001:db8::1]:9")];

/// Returns the advertised listeners for these names and bound addresses.
pub async fn listeners(
    runtime: &Runtime,
    settings: &Settings,
    addresses: &[(String, SocketAddr)],
) -> Vec<Advertised> {
    let mut advertised = Vec::with_capacity(addresses.len());
    for (name, bound) in addresses {
        let listener = settings.listeners.iter().find(|one| one.name == *name);
        let (host, port) = match listener.and_then(|one| one.advertised.clone()) {
            Some(configured) => configured,
            None if bound.ip().is_unspecified() => {
                let host = reachable_host(runtime).await;
                tracing::warn!(listener = %name, address = %bound, host, port = bound.port(), "clients are told to connect to this host, because the listener is on all addresses; if they can't reach it, set advertised.listeners");
                (host, bound.port())
            }
            None => (bound.ip().to_string(), bound.port()),
        };
        advertised.push(Advertised {
            name: name.clone(),
            host,
            port,
        });
    }
    if !settings.cluster.listener.ip().is_loopback()
        && advertised.iter().all(|one| is_loopback(&one.host))
    {
        tracing::warn!(
            "Kafka clients are told to connect to localhost, so on other machines of the cluster they can't reach this node's partitions; open the listeners as in docs/operating/secure.md"
        );
    }
    advertised
}

/// Returns whether a host name or address means the machine on which it is used.
pub(crate) fn is_loopback(host: &str) -> bool {
    host == "localhost"
        || host
            .parse::<IpAddr>()
            .is_ok_and(|address| address.is_loopback())
}

/// Returns a name or address under which other machines reach this one.
pub(crate) async fn reachable_host(runtime: &Runtime) -> String {
    let name = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    let found = tokio::select! {
        found = tokio::net::lookup_host((name.as_str(), 0)) => found.map(Iterator::collect).unwrap_or_default(),
        () = runtime.clock.sleep(LOOKUP_TIMEOUT) => Vec::new(),
    };
    choose_host(
        name,
        &found.iter().map(SocketAddr::ip).collect::<Vec<_>>(),
        primary_address(),
    )
}

/// Returns the address from which this machine reaches others. Nothing is sent: connecting a UDP
/// socket only selects the route.
fn primary_address() -> Option<IpAddr> {
    let local = |(from, to): (&str, &str)| {
        let socket = UdpSocket::bind(from).ok()?;
        socket.connect(to).ok()?;
        socket.local_addr().ok().map(|address| address.ip())
    };
    ROUTE_PROBES.into_iter().filter_map(local).find(is_remote)
}

/// Chooses the host name if it is fully qualified and leads to this machine's network. Other
/// machines often can't resolve a short name, so the address is the safer choice then.
fn choose_host(name: String, resolved: &[IpAddr], primary: Option<IpAddr>) -> String {
    let resolved = resolved.iter().copied().find(is_remote);
    if name.contains('.') && resolved.is_some() {
        return name;
    }
    primary
        .or(resolved)
        .map_or_else(|| "localhost".to_owned(), |address| address.to_string())
}

fn is_remote(address: &IpAddr) -> bool {
    !address.is_loopback() && !address.is_unspecified()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertised_host_is_reachable() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let loopback = ip("127.0.1.1");
        let own = ip("10.0.0.7");
        let primary = Some(ip("10.0.0.8"));
        let host = |name: &str, resolved: &[IpAddr], primary| {
            choose_host(name.to_owned(), resolved, primary)
        };
        assert_eq!(
            host("kafka1.example.com", &[loopback, own], primary),
            "kafka1.example.com"
        );
        assert_eq!(host("kafka1.example.com", &[loopback], primary), "10.0.0.8");
        assert_eq!(host("kafka1", &[own], primary), "10.0.0.8");
        assert_eq!(host("kafka1", &[own], None), "10.0.0.7");
        assert_eq!(
            host("kafka1", &[loopback], None),
            "localhost",
            "the machine has no network"
        );
    }
}
