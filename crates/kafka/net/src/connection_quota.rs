//! Connection quotas: limits on open connections and on the connection rate, per node, per listener
//! and per IP address.
//!
//! As in Kafka, a connection above the limit of the node or listener waits until another one
//! closes. A connection above the limit of its address is closed immediately. A connection above
//! the connection rate of its address is closed after the throttle time (KIP-612). Limits can
//! change at any time, and open connections stay open. [`QuotaState`] decides, [`ConnectionQuota`]
//! waits.

use crate::Rate;
use millstream_runtime::Clock;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Maximum number of addresses whose connection rate is measured. While it is reached, connections
/// from other addresses are not throttled.
const MEASURED_MAX: usize = 10_000;

/// Connection rate limits per IP address (quota `connection_creation_rate`).
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AddressRates {
    /// Limit for addresses that have no entry in `own`.
    pub default: Option<f64>,
    /// Limits of single addresses.
    pub own: HashMap<IpAddr, f64>,
}

/// Parses comma-separated `ADDRESS:COUNT` pairs, the format of Kafka's
/// `max.connections.per.ip.overrides`. Host names are not resolved.
///
/// # Errors
/// Returns a message that names the malformed entry.
pub fn address_counts(text: &str) -> Result<Vec<(&str, usize)>, String> {
    text.split(',')
        .map(str::trim)
        .filter(|pair| !pair.is_empty())
        .map(address_count)
        .collect()
}

fn address_count(pair: &str) -> Result<(&str, usize), String> {
    let wrong = || {
        format!(
            "{pair:?} is not ADDRESS:COUNT with an IP address or a host name, for example 127.0.0.1:200"
        )
    };
    let (host, count) = pair.rsplit_once(':').ok_or_else(wrong)?;
    let count = count.trim().parse().map_err(|_| wrong())?;
    Ok((host.trim().trim_matches(['[', ']']), count))
}

/// Connection limits of a node, across all listeners.
#[derive(Debug, Clone, PartialEq)]
pub struct ConnectionLimits {
    /// Maximum number of open connections (`max.connections`).
    pub max: usize,
    /// New connections per second (`max.connection.creation.rate`), which is also the maximum
    /// burst.
    pub rate: u32,
    /// Maximum number of open connections per IP address (`max.connections.per.ip`).
    pub per_address: usize,
    /// Limits of single addresses (`max.connections.per.ip.overrides`).
    pub overrides: HashMap<IpAddr, usize>,
    /// New connections per second and IP address.
    pub address_rates: AddressRates,
}

impl Default for ConnectionLimits {
    fn default() -> Self {
        Self {
            max: usize::MAX,
            rate: u32::MAX,
            per_address: usize::MAX,
            overrides: HashMap::new(),
            address_rates: AddressRates::default(),
        }
    }
}

/// Reason for refusing a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refused {
    /// The address has reached its limit of open connections. The value is that limit.
    TooMany(usize),
    /// The address exceeds its connection rate. The connection is closed after the given throttle
    /// time.
    Throttled(Duration),
}

/// Decision about a new connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Admission {
    /// Accepted and counted.
    Admitted,
    /// Must wait until another connection closes.
    Full,
    /// Must wait for the connection rate.
    Throttled(Duration),
    /// Must be closed.
    Refused(Refused),
}

/// Limits and current usage of the node or of one listener.
#[derive(Debug)]
struct SlotUsage {
    max: usize,
    open: usize,
    /// Average time between two new connections, or `None` without a rate limit.
    interval: Option<Duration>,
    /// GCRA theoretical arrival time.
    theoretical_arrival: Duration,
}

/// Maximum burst: as many connections as the rate allows in this time.
const BURST: Duration = Duration::from_secs(1);

impl SlotUsage {
    fn new(max: usize, rate: u32) -> Self {
        // Higher rates count as unlimited, since no machine accepts so many connections.
        let interval = Some(rate)
            .filter(|rate| *rate < 1_000_000)
            .map(|rate| BURST / rate.max(1));
        Self {
            max,
            open: 0,
            interval,
            theoretical_arrival: Duration::ZERO,
        }
    }

    fn limit(&mut self, max: usize, rate: u32) {
        (self.max, self.interval) = (max, Self::new(max, rate).interval);
    }

    fn is_full(&self) -> bool {
        self.open >= self.max
    }

    /// Returns how long a new connection must wait for the rate limit.
    fn throttle_time(&self, now: Duration) -> Duration {
        let interval = self.interval.unwrap_or_default();
        (self.theoretical_arrival + interval).saturating_sub(now + BURST)
    }

    fn count(&mut self, now: Duration) {
        self.open += 1;
        self.theoretical_arrival =
            self.theoretical_arrival.max(now) + self.interval.unwrap_or_default();
    }
}

/// Open connections and the admission decision, without I/O. The caller passes the time.
#[derive(Debug)]
struct QuotaState {
    all: SlotUsage,
    listeners: Vec<SlotUsage>,
    per_address: usize,
    overrides: HashMap<IpAddr, usize>,
    address_rates: AddressRates,
    addresses: HashMap<IpAddr, usize>,
    /// Recent connections of addresses with a rate limit.
    recent: HashMap<IpAddr, Rate>,
}

impl QuotaState {
    fn new(limits: ConnectionLimits) -> Self {
        let ConnectionLimits {
            max,
            rate,
            per_address,
            overrides,
            address_rates,
        } = limits;
        Self {
            all: SlotUsage::new(max, rate),
            listeners: Vec::new(),
            per_address,
            overrides,
            address_rates,
            addresses: HashMap::new(),
            recent: HashMap::new(),
        }
    }

    fn limit(&mut self, limits: ConnectionLimits) {
        let ConnectionLimits {
            max,
            rate,
            per_address,
            overrides,
            address_rates,
        } = limits;
        self.all.limit(max, rate);
        (self.per_address, self.overrides, self.address_rates) =
            (per_address, overrides, address_rates);
    }

    /// Returns the throttle time of a connection from `address`. A throttled connection does not
    /// count towards the rate.
    fn address_throttle_time(&mut self, address: IpAddr, now: Duration) -> Duration {
        let rates = &self.address_rates;
        let Some(limit) = rates.own.get(&address).copied().or(rates.default) else {
            return Duration::ZERO;
        };
        if !self.recent.contains_key(&address) && self.recent.len() >= MEASURED_MAX {
            self.recent.retain(|_, recent| !recent.is_idle(now));
            if self.recent.len() >= MEASURED_MAX {
                return Duration::ZERO;
            }
        }
        let recent = self.recent.entry(address).or_default();
        recent.add(1.0, now);
        let wait = recent.throttle(limit, now);
        if !wait.is_zero() {
            recent.add(-1.0, now);
        }
        wait.min(Rate::WINDOW)
    }

    fn admit(&mut self, listener: usize, address: IpAddr, now: Duration) -> Admission {
        let of_listener = &mut self.listeners[listener];
        let throttle_time = self
            .all
            .throttle_time(now)
            .max(of_listener.throttle_time(now));
        if !throttle_time.is_zero() {
            return Admission::Throttled(throttle_time);
        }
        if self.all.is_full() || of_listener.is_full() {
            return Admission::Full;
        }
        let wait = self.address_throttle_time(address, now);
        if !wait.is_zero() {
            return Admission::Refused(Refused::Throttled(wait));
        }
        let open = self.addresses.get(&address).copied().unwrap_or(0);
        if open
            >= self
                .overrides
                .get(&address)
                .copied()
                .unwrap_or(self.per_address)
        {
            return Admission::Refused(Refused::TooMany(open));
        }
        let of_listener = &mut self.listeners[listener];
        self.addresses.insert(address, open + 1);
        self.all.count(now);
        of_listener.count(now);
        Admission::Admitted
    }

    fn release(&mut self, listener: usize, address: IpAddr) {
        self.all.open -= 1;
        self.listeners[listener].open -= 1;
        if let Some(open) = self.addresses.get_mut(&address) {
            *open -= 1;
            if *open == 0 {
                self.addresses.remove(&address);
            }
        }
    }
}

/// Connection slots of a node, shared by its listeners.
#[derive(Debug)]
pub struct ConnectionQuota {
    state: Mutex<QuotaState>,
    freed: Notify,
}

impl ConnectionQuota {
    #[must_use]
    pub fn new(limits: ConnectionLimits) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(QuotaState::new(limits)),
            freed: Notify::new(),
        })
    }

    /// Changes the limits. Open connections stay open and count.
    pub fn limit(&self, limits: ConnectionLimits) {
        self.state.lock().limit(limits);
        self.freed.notify_waiters();
    }

    /// Adds a listener with its own limits: `max` open connections and `rate` new connections per
    /// second.
    #[must_use]
    pub fn of_listener(self: &Arc<Self>, max: usize, rate: u32) -> ListenerQuota {
        let mut state = self.state.lock();
        state.listeners.push(SlotUsage::new(max, rate));
        ListenerQuota {
            quota: self.clone(),
            listener: state.listeners.len() - 1,
        }
    }
}

/// Connection slots of one listener.
#[derive(Debug, Clone)]
pub struct ListenerQuota {
    quota: Arc<ConnectionQuota>,
    listener: usize,
}

impl ListenerQuota {
    /// Changes the listener's own limits. Open connections stay open and count.
    pub fn limit(&self, max: usize, rate: u32) {
        self.quota.state.lock().listeners[self.listener].limit(max, rate);
        self.quota.freed.notify_waiters();
    }

    /// Takes a slot for a connection from `address`. Returns `None` if the connection is refused or
    /// would have to wait.
    #[must_use]
    pub fn try_take(&self, address: IpAddr, clock: &dyn Clock) -> Option<ConnectionPermit> {
        let address = address.to_canonical();
        let admission = self
            .quota
            .state
            .lock()
            .admit(self.listener, address, clock.elapsed());
        (admission == Admission::Admitted).then(|| ConnectionPermit {
            quota: self.quota.clone(),
            listener: self.listener,
            address,
        })
    }

    /// Waits for a free slot for a connection from `address`, or returns why the connection is
    /// refused. Calls `waits` if it has to wait.
    pub(crate) async fn take(
        &self,
        address: IpAddr,
        clock: &dyn Clock,
        waits: impl Fn(&str),
    ) -> Result<ConnectionPermit, Refused> {
        // An IPv4 client has the same address on IPv4 and dual-stack sockets.
        let address = address.to_canonical();
        loop {
            let mut freed = pin!(self.quota.freed.notified());
            // Subscribe before the admission check, so that a connection that closes in between is
            // not missed.
            freed.as_mut().enable();
            let admission = self
                .quota
                .state
                .lock()
                .admit(self.listener, address, clock.elapsed());
            match admission {
                Admission::Admitted => {
                    return Ok(ConnectionPermit {
                        quota: self.quota.clone(),
                        listener: self.listener,
                        address,
                    });
                }
                Admission::Refused(refused) => return Err(refused),
                Admission::Full => {
                    waits("max.connections");
                    freed.await;
                }
                Admission::Throttled(throttle_time) => {
                    waits("max.connection.creation.rate");
                    tokio::select! {
                        () = clock.sleep(throttle_time) => {}
                        // The limits may have changed, so the decision is repeated.
                        () = freed => {}
                    }
                }
            }
        }
    }
}

/// Slot of one connection. Dropping it releases the slot.
#[derive(Debug)]
pub struct ConnectionPermit {
    quota: Arc<ConnectionQuota>,
    listener: usize,
    address: IpAddr,
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.quota.state.lock().release(self.listener, self.address);
        self.quota.freed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Admission::{Admitted, Full, Throttled};
    use Refused::TooMany;

    const NOW: Duration = Duration::from_secs(100);

    fn address(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    fn quota_state(limits: ConnectionLimits, listeners: &[(usize, u32)]) -> QuotaState {
        let mut state = QuotaState::new(limits);
        state.listeners.extend(
            listeners
                .iter()
                .map(|(max, rate)| SlotUsage::new(*max, *rate)),
        );
        state
    }

    const ANY: (usize, u32) = (usize::MAX, u32::MAX);

    #[test]
    fn node_and_listener_limits_both_apply() {
        let mut state = quota_state(
            ConnectionLimits {
                max: 3,
                ..ConnectionLimits::default()
            },
            &[(1, u32::MAX), ANY],
        );
        assert_eq!(state.admit(0, address(1), NOW), Admitted);
        assert_eq!(state.admit(0, address(1), NOW), Full, "its listener is");
        assert_eq!(
            [(); 3].map(|()| state.admit(1, address(1), NOW)),
            [Admitted, Admitted, Full]
        );
        state.release(1, address(1));
        assert_eq!(
            state.admit(0, address(1), NOW),
            Full,
            "its listener still is"
        );
        assert_eq!(state.admit(1, address(1), NOW), Admitted);
    }

    #[test]
    fn address_override_replaces_the_default_limit() {
        let overrides = HashMap::from([(address(9), 3), (address(8), 0)]);
        let limits = ConnectionLimits {
            per_address: 2,
            overrides,
            ..ConnectionLimits::default()
        };
        let mut state = quota_state(limits, &[ANY]);
        let mut of = |last| [(); 4].map(|()| state.admit(0, address(last), NOW));
        assert_eq!(
            of(1),
            [
                Admitted,
                Admitted,
                Admission::Refused(TooMany(2)),
                Admission::Refused(TooMany(2))
            ]
        );
        assert_eq!(
            of(9),
            [Admitted, Admitted, Admitted, Admission::Refused(TooMany(3))]
        );
        assert_eq!(of(8), [Admission::Refused(TooMany(0)); 4]);
        state.release(0, address(1));
        assert_eq!(state.admit(0, address(1), NOW), Admitted);
        for (last, open) in [(1, 2), (9, 3)] {
            (0..open).for_each(|_| state.release(0, address(last)));
        }
        assert!(
            state.addresses.is_empty() && state.all.open == 0,
            "closed connections leave no state"
        );
    }

    #[test]
    fn connection_rate_allows_a_burst_of_one_second() {
        let mut state = quota_state(
            ConnectionLimits {
                rate: 10,
                ..ConnectionLimits::default()
            },
            &[ANY, (usize::MAX, 2)],
        );
        let mut admit =
            |listener, ms| state.admit(listener, address(1), NOW + Duration::from_millis(ms));
        assert_eq!(
            [(); 3].map(|()| admit(1, 0)),
            [Admitted, Admitted, Throttled(Duration::from_millis(500))]
        );
        assert_eq!([(); 8].map(|()| admit(0, 0)), [Admitted; 8]);
        assert_eq!(admit(0, 0), Throttled(Duration::from_millis(100)));
        assert_eq!(
            [admit(0, 100), admit(0, 150)],
            [Admitted, Throttled(Duration::from_millis(50))]
        );
        assert_eq!(admit(1, 500), Admitted);
        let admitted_count = (0..20).filter(|_| admit(0, 60_000) == Admitted).count();
        assert_eq!(
            admitted_count, 10,
            "a quiet minute lets no more come at once than a second does"
        );
    }

    #[test]
    fn address_rate_ignores_throttled_connections() {
        let own = HashMap::from([(address(9), 5.0)]);
        let address_rates = AddressRates {
            default: Some(1.0),
            own,
        };
        let mut state = quota_state(
            ConnectionLimits {
                address_rates,
                ..ConnectionLimits::default()
            },
            &[ANY],
        );
        let mut taken = |last, ms| {
            let admitted =
                (0..100).map(|_| state.admit(0, address(last), NOW + Duration::from_millis(ms)));
            admitted.filter(|admission| *admission == Admitted).count()
        };
        // Like in Kafka, the burst is ten seconds' worth of connections.
        assert_eq!([taken(1, 0), taken(2, 0), taken(9, 0)], [10, 10, 50]);
        assert_eq!(taken(1, 10_500), 0, "not one for each second that it waits");
        assert_eq!(taken(1, 11_000), 10);
        let admission = state.admit(0, address(1), NOW + Duration::from_millis(11_000));
        assert_eq!(
            admission,
            Admission::Refused(Refused::Throttled(Duration::from_secs(1)))
        );
        state.limit(ConnectionLimits::default());
        assert_eq!(
            state.admit(0, address(1), NOW + Duration::from_millis(11_000)),
            Admitted,
            "there is no limit now"
        );
    }

    #[test]
    fn new_limits_keep_open_connections() {
        let mut state = quota_state(ConnectionLimits::default(), &[ANY]);
        assert_eq!(
            [(); 3].map(|()| state.admit(0, address(1), NOW)),
            [Admitted; 3]
        );
        state.limit(ConnectionLimits {
            max: 3,
            per_address: 1,
            rate: 4,
            ..ConnectionLimits::default()
        });
        assert_eq!(state.admit(0, address(2), NOW), Full);
        state.release(0, address(1));
        assert_eq!(
            state.admit(0, address(1), NOW),
            Admission::Refused(TooMany(2))
        );
        assert_eq!(state.admit(0, address(2), NOW), Admitted);
    }

    #[test]
    fn address_overrides_parse_in_kafka_format() {
        let read = address_counts(" 10.0.0.1:5, [2001:db8::1]:7,localhost:9,").unwrap();
        assert_eq!(
            read,
            [("10.0.0.1", 5), ("2001:db8::1", 7), ("localhost", 9)]
        );
        for wrong in ["10.0.0.1", "10.0.0.1:x", "10.0.0.1:-1"] {
            assert!(address_counts(wrong).unwrap_err().contains(wrong));
        }
    }

    #[test]
    fn refused_and_waiting_connections_are_not_counted() {
        let limits = ConnectionLimits {
            max: 1,
            rate: 2,
            per_address: 1,
            ..ConnectionLimits::default()
        };
        let mut state = quota_state(limits, &[ANY]);
        assert_eq!(state.admit(0, address(1), NOW), Admitted);
        assert_eq!(state.admit(0, address(2), NOW), Full);
        state.release(0, address(1));
        assert_eq!(
            state.admit(0, address(2), NOW),
            Admitted,
            "the one that waited did not use up the rate"
        );
    }
}
