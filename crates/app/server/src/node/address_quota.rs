//! Limit of connections per IP address for the HTTP and PostgreSQL listeners, so that one client
//! cannot take them all.

use millstream_net::{ConnectionLimits, ConnectionPermit, ConnectionQuota, ListenerQuota};
use millstream_runtime::Clock;
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Minimum time between two warnings about refused connections.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Open connections of one listener by address.
pub struct AddressQuota {
    quota: ListenerQuota,
    /// Option that sets the limit.
    option: &'static str,
    clock: Arc<dyn Clock>,
    next_warning: Mutex<Duration>,
}

/// Limit for each address.
#[derive(Debug, Clone, Copy)]
pub struct AddressLimit {
    pub max: usize,
    pub exempts_localhost: bool,
}

impl AddressLimit {
    /// Returns the configured limit, or half of `total`. The default exempts localhost, because all
    /// clients of a local listener or of a local proxy share that address.
    pub fn new(configured: Option<usize>, total: usize) -> Self {
        Self {
            max: configured.unwrap_or(total.div_ceil(2)),
            exempts_localhost: configured.is_none(),
        }
    }

    pub fn of(self, address: IpAddr) -> usize {
        if self.exempts_localhost && LOCALHOST.contains(&address.to_canonical()) {
            usize::MAX
        } else {
            self.max
        }
    }
}

const LOCALHOST: [IpAddr; 2] = [
    IpAddr::V4(std::net::Ipv4Addr::LOCALHOST),
    IpAddr::V6(std::net::Ipv6Addr::LOCALHOST),
];

impl AddressQuota {
    pub fn new(option: &'static str, limit: AddressLimit, clock: Arc<dyn Clock>) -> Self {
        let overrides = LOCALHOST
            .into_iter()
            .map(|address| (address, limit.of(address)))
            .collect();
        let limits = ConnectionLimits {
            per_address: limit.max,
            overrides,
            ..ConnectionLimits::default()
        };
        let quota = ConnectionQuota::new(limits).of_listener(usize::MAX, u32::MAX);
        Self {
            quota,
            option,
            clock,
            next_warning: Mutex::default(),
        }
    }

    /// Counts a connection until the permit is dropped. Returns `None` if the caller must close the
    /// connection.
    pub fn take(&self, address: IpAddr) -> Option<ConnectionPermit> {
        let permit = self.quota.try_take(address, self.clock.as_ref());
        let mut next_warning = self.next_warning.lock();
        let now = self.clock.elapsed();
        if permit.is_none() && now >= *next_warning {
            *next_warning = now + WARNING_INTERVAL;
            tracing::warn!(%address, "connection closed: its address has reached the limit; raise {}", self.option);
        }
        permit
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_runtime::Runtime;

    #[tokio::test]
    async fn default_limit_is_half_except_for_localhost() {
        let quota = AddressQuota::new("option", AddressLimit::new(None, 4), Runtime::real().clock);
        let open = |address: &str| {
            Vec::from_iter((0..4).filter_map(|_| quota.take(address.parse().unwrap())))
        };
        let held = [
            "10.0.0.1",
            "::ffff:10.0.0.1",
            "10.0.0.2",
            "127.0.0.1",
            "::1",
        ]
        .map(open);
        assert_eq!(held.each_ref().map(Vec::len), [2, 0, 2, 4, 4]);
        drop(held);
        assert_eq!(open("10.0.0.1").len(), 2);
    }
}
