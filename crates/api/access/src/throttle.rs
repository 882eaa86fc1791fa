//! Limits failed logins by client address, and by address and user. Failures never lock a user out
//! at other addresses.

use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

/// Maximum number of counters.
const COUNTERS_MAX: usize = 10_000;
const USER_RATE: Rate = Rate {
    burst: 10,
    interval: Duration::from_secs(10),
};
const ADDRESS_RATE: Rate = Rate {
    burst: 100,
    interval: Duration::from_secs(1),
};

/// Rate limit that allows `burst` failures at once, then one failure per `interval`.
struct Rate {
    burst: u32,
    interval: Duration,
}

/// An address, optionally with the hash of a user name.
type Key = (IpAddr, Option<[u8; 32]>);

/// GCRA theoretical arrival times of failures.
#[derive(Default)]
pub struct Throttle(BTreeMap<Key, Duration>);

impl Throttle {
    /// Returns the time until the next attempt is allowed.
    pub fn delay(&self, user: &str, from: IpAddr, now: Duration) -> Duration {
        let wait = |(key, rate): (Key, Rate)| {
            Some(
                self.0
                    .get(&key)?
                    .saturating_sub(now + rate.interval * (rate.burst - 1)),
            )
        };
        limits(user, from)
            .into_iter()
            .filter_map(wait)
            .max()
            .unwrap_or_default()
    }

    pub fn record_failure(&mut self, user: &str, from: IpAddr, now: Duration) {
        for (key, rate) in limits(user, from) {
            if self.0.len() >= COUNTERS_MAX {
                self.evict();
            }
            let arrival = self.0.entry(key).or_default();
            *arrival = now.max(*arrival) + rate.interval;
        }
    }

    /// Drops the half of the counters that expire first.
    fn evict(&mut self) {
        let mut arrivals: Vec<Duration> = self.0.values().copied().collect();
        let median = *arrivals.select_nth_unstable(self.0.len() / 2).1;
        self.0.retain(|_, arrival| *arrival > median);
    }
}

fn limits(user: &str, from: IpAddr) -> [(Key, Rate); 2] {
    let address = match from.to_canonical() {
        // One machine usually has a whole /64 network.
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
        address @ IpAddr::V4(_) => address,
    };
    [
        ((address, Some(Sha256::digest(user).into())), USER_RATE),
        ((address, None), ADDRESS_RATE),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::ZERO;

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn failures_delay_one_user_in_one_network() {
        let mut throttle = Throttle::default();
        let from = address("2001:db8::1");
        for _ in 0..10 {
            assert!(throttle.delay("ann", from, NOW).is_zero());
            throttle.record_failure("ann", from, NOW);
        }
        assert_eq!(
            throttle.delay("ann", address("2001:db8::2"), NOW),
            USER_RATE.interval
        );
        assert!(throttle.delay("ann", from, USER_RATE.interval).is_zero());
        assert!(throttle.delay("bob", from, NOW).is_zero());
        assert!(
            throttle
                .delay("ann", address("2001:db8:1::1"), NOW)
                .is_zero()
        );
    }

    #[test]
    fn many_names_delay_the_address_and_a_flood_does_not_reset_it() {
        let mut throttle = Throttle::default();
        let from = address("10.0.0.1");
        (0..100).for_each(|name| throttle.record_failure(&name.to_string(), from, NOW));
        (0..12_000_u32)
            .for_each(|other| throttle.record_failure("ann", other.to_be_bytes().into(), NOW));
        assert!(throttle.0.len() <= COUNTERS_MAX);
        assert_eq!(throttle.delay("new", from, NOW), ADDRESS_RATE.interval);
    }
}
