//! Host names under which clients may reach the API.
//!
//! After a page at `http://evil.example:9080` is loaded, its name can resolve to 127.0.0.1 (DNS
//! rebinding). The browser then treats the node as the page's own server and lets the page read its
//! responses. Only the `Host` header distinguishes such a request from one of a legitimate client.

use std::net::IpAddr;

/// Suffixes that the public DNS never resolves, so that nobody outside the network can point such a
/// name at this node.
const PRIVATE_SUFFIXES: [&str; 5] = [".local", ".internal", ".home.arpa", ".svc", ".test"];

/// Allowed host names. `localhost` and IP addresses are always allowed, because an address cannot
/// be rebound.
#[derive(Debug, Clone, Default)]
pub struct Hosts {
    names: Vec<String>,
    allows_private_names: bool,
    has_tls: bool,
}

impl Hosts {
    /// Creates the list from `names`. `allows_private_names` also allows names without a dot and
    /// names with suffixes such as `.internal`, which containers use to find each other. A node
    /// that only its own machine can reach does not need them.
    pub fn new(names: impl IntoIterator<Item = String>, allows_private_names: bool) -> Self {
        Self {
            names: names.into_iter().map(|name| normalize(&name)).collect(),
            allows_private_names,
            has_tls: false,
        }
    }

    /// Allows every name if the listener has TLS, because a rebound name does not match the
    /// certificate.
    #[must_use]
    pub fn with_tls(self, has_tls: bool) -> Self {
        Self { has_tls, ..self }
    }

    /// Returns whether `name` was given to [`Self::new`].
    pub(crate) fn is_listed(&self, name: &str) -> bool {
        self.names.contains(&normalize(name))
    }

    /// Returns whether clients may use `host`, given without its port.
    pub(crate) fn allows(&self, host: &str) -> bool {
        let host = normalize(host);
        let address = host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'))
            .unwrap_or(&host);
        let is_private =
            || !host.contains('.') || PRIVATE_SUFFIXES.iter().any(|suffix| host.ends_with(suffix));
        self.has_tls
            || address.parse::<IpAddr>().is_ok()
            || host == "localhost"
            || host.ends_with(".localhost")
            || self.names.contains(&host)
            || (self.allows_private_names && !host.is_empty() && is_private())
    }
}

/// Normalizes a name for comparison: lower case and no trailing dot.
fn normalize(name: &str) -> String {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

/// Returns the host of `HOST[:PORT]`.
pub fn host_of(authority: &str) -> &str {
    match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        Some(_) | None => authority,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_names_and_addresses_are_allowed() {
        let own = Hosts::new(["Node1.corp.example".to_owned()], false);
        for (host, expected) in [
            ("localhost", true),
            ("LOCALHOST.", true),
            ("a.localhost", true),
            ("127.0.0.1", true),
            ("10.1.2.3", true),
            ("[::1]", true),
            ("node1.corp.example", true),
            ("node1.corp.example.evil.example", false),
            ("evil.example", false),
            ("localhost.evil.example", false),
            ("127.0.0.1.evil.example", false),
            ("kafka", false),
            ("", false),
        ] {
            assert_eq!(own.allows(host), expected, "{host}");
        }
    }

    #[test]
    fn reachable_node_allows_private_names() {
        let open = Hosts::new([], true);
        for host in [
            "millstream",
            "node.millstream.svc",
            "node.millstream.svc.cluster.local",
            "host.docker.internal",
        ] {
            assert!(open.allows(host), "{host}");
        }
        assert!(!open.allows("evil.example") && !open.allows(""));
    }

    #[test]
    fn host_excludes_the_port() {
        for (authority, host) in [
            ("a:1", "a"),
            ("a", "a"),
            ("[::1]:9080", "[::1]"),
            ("[::1]", "[::1]"),
            ("127.0.0.1:9080", "127.0.0.1"),
        ] {
            assert_eq!(host_of(authority), host);
        }
    }
}
