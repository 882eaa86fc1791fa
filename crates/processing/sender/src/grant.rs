//! The origins that a function may call, and the addresses that their names may resolve to.

use crate::addresses::{address_of, is_link_local};
use reqwest::Url;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::sync::Arc;

/// Allowed origins. Cheap to clone.
#[derive(Clone)]
pub struct Grant(Arc<[Origin]>);

struct Origin {
    url: Url,
    /// Set for `*.`, which stands for the subdomains of the host.
    is_wildcard: bool,
}

impl Grant {
    /// Parses origins.
    ///
    /// # Errors
    /// The first invalid origin.
    pub fn parse(origins: &[String]) -> Result<Self, &str> {
        let parsed = origins
            .iter()
            .map(|text| Origin::parse(text).ok_or(text.as_str()));
        parsed.collect::<Result<_, _>>().map(Self)
    }

    pub(crate) fn allows(&self, url: &Url) -> bool {
        self.0.iter().any(|origin| {
            origin.url.scheme() == url.scheme()
                && origin.port() == url.port_or_known_default()
                && url.host_str().is_some_and(|host| origin.has_host(host))
        })
    }

    /// The owner of a name chooses its address, so a name alone does not open the node's machine or
    /// the metadata service of its cloud.
    pub(crate) fn allows_address(&self, name: &str, address: IpAddr) -> bool {
        let address = address.to_canonical();
        let is_listed = |port| {
            self.0
                .iter()
                .any(|origin| address_of(&origin.url) == Some(address) && origin.port() == port)
        };
        let mut of_name = self.0.iter().filter(|origin| origin.has_host(name));
        (name == "localhost" && address.is_loopback())
            || !is_restricted(address)
            || of_name.all(|origin| is_listed(origin.port()))
    }
}

impl Origin {
    fn parse(text: &str) -> Option<Self> {
        let plain = text.replacen("://*.", "://", 1);
        let url = Url::parse(&plain).ok()?;
        let is_wildcard = plain != text;
        let is_valid = matches!(url.scheme(), "http" | "https")
            && url.as_str() == format!("{}/", url.origin().ascii_serialization())
            && !plain.contains('*')
            && (!is_wildcard || url.domain().is_some());
        is_valid.then_some(Self { url, is_wildcard })
    }

    fn has_host(&self, host: &str) -> bool {
        match self.url.host_str().and_then(|own| host.strip_suffix(own)) {
            Some(subdomain) if self.is_wildcard => subdomain.ends_with('.'),
            rest => rest == Some(""),
        }
    }

    fn port(&self) -> Option<u16> {
        self.url.port_or_known_default()
    }
}

fn is_restricted(address: IpAddr) -> bool {
    let any = match address {
        IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    };
    // Connecting a UDP socket sends nothing. The route to an own address starts at that address.
    let source = UdpSocket::bind((any, 0)).and_then(|socket| {
        socket.connect((address, 9))?;
        socket.local_addr()
    });
    is_link_local(address)
        || address.is_loopback()
        || address.is_unspecified()
        || source.is_ok_and(|source| source.ip() == address)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(origins: &[&str]) -> Grant {
        Grant(
            origins
                .iter()
                .map(|text| Origin::parse(text).unwrap())
                .collect(),
        )
    }

    #[test]
    fn scheme_host_and_port_must_match() {
        let grant = grant(&["https://a.test", "http://*.b.test:81/"]);
        let allows = |url: &str| grant.allows(&Url::parse(url).unwrap());
        assert!(allows("https://A.test:443/x?y") && allows("http://x.y.b.test:81"));
        for url in [
            "http://a.test:443",
            "https://a.test:444",
            "https://x.a.test",
            "https://a.test@c.test",
            "http://b.test:81",
            "http://xb.test:81",
        ] {
            assert!(!allows(url), "{url}");
        }
        for origin in [
            "a.test",
            "ftp://a.test",
            "https://*",
            "https://a.test/x",
            "http://*.0.0.1",
        ] {
            assert!(Origin::parse(origin).is_none(), "{origin}");
        }
    }

    #[test]
    fn a_restricted_address_needs_its_own_entry() {
        let grant = grant(&["http://a.test", "http://b.test:81", "http://127.0.0.1:81"]);
        let allows =
            |name: &str, address: &str| grant.allows_address(name, address.parse().unwrap());
        assert!(allows("a.test", "203.0.113.7") && allows("b.test", "127.0.0.1"));
        for address in [
            "127.0.0.1",
            "0.0.0.0",
            "::1",
            "::ffff:169.254.169.254",
            "fe80::1",
        ] {
            assert!(!allows("a.test", address), "{address}");
        }
    }
}
