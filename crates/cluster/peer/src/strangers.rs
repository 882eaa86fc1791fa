//! Limits the connections that have not finished their greeting, here called strangers.
//!
//! Anybody can open such a connection and stay silent. So at the limit a new one does not wait for a
//! timeout, but replaces the oldest stranger of the address that has the most.

use millstream_runtime::Clock;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::oneshot;

const STRANGERS_MAX: usize = 256;
/// Time before a stranger can be replaced. A member needs it if it shares its address with a flood.
const GRACE: Duration = Duration::from_millis(200);

struct Stranger {
    accepted: Duration,
    /// Its drop ends the connection.
    eviction: oneshot::Sender<()>,
}

/// The strangers of each address, oldest first.
#[derive(Default)]
pub struct Strangers(BTreeMap<IpAddr, Vec<Stranger>>);

impl Strangers {
    /// Adds a connection. The result completes when it must end, and is dropped after its greeting.
    pub async fn admit(&mut self, from: IpAddr, clock: &dyn Clock) -> oneshot::Receiver<()> {
        self.0.retain(|_, strangers| {
            strangers.retain(|one| !one.eviction.is_closed());
            !strangers.is_empty()
        });
        if self.0.values().map(Vec::len).sum::<usize>() >= STRANGERS_MAX
            && let Some(most) =
                (self.0.values_mut()).max_by_key(|all| (all.len(), Reverse(all[0].accepted)))
        {
            let oldest = most.remove(0);
            if let Some(rest) = (oldest.accepted + GRACE).checked_sub(clock.elapsed()) {
                clock.sleep(rest).await;
            }
        }
        let (eviction, evicted) = oneshot::channel();
        let accepted = clock.elapsed();
        self.0
            .entry(from)
            .or_default()
            .push(Stranger { accepted, eviction });
        evicted
    }
}
