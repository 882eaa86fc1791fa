//! Limit of the open connections of an HTTP or PostgreSQL listener. At the limit, a new connection
//! replaces the oldest one that has not logged in, so that such connections cannot lock out users
//! and health checks. A web page's connection counts as logged in only during a request.

use millstream_runtime::Clock;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// Time that a connection has for its login before it can be evicted.
const LOGIN_GRACE: Duration = Duration::from_secs(1);
/// Interval at which a waiting connection looks for one to evict.
const EVICTION_INTERVAL: Duration = Duration::from_millis(100);

pub struct Admission {
    permits: Arc<Semaphore>,
    clock: Arc<dyn Clock>,
    /// All open connections and some closed ones, oldest first.
    tickets: Vec<Weak<Ticket>>,
}

/// Counts a connection until it is dropped.
pub struct Ticket {
    /// Time since which it has no login.
    unprotected_since: Mutex<Option<Duration>>,
    evicted: Notify,
    _permit: OwnedSemaphorePermit,
}

impl Admission {
    pub fn new(connections_max: usize, clock: Arc<dyn Clock>) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(connections_max)),
            clock,
            tickets: Vec::new(),
        }
    }

    pub fn is_full(&self) -> bool {
        self.permits.available_permits() == 0
    }

    /// Waits until there is room for one more connection.
    pub async fn admit(&mut self) -> Arc<Ticket> {
        let permit = loop {
            if self.is_full() {
                self.evict_oldest();
            }
            tokio::select! {
                biased;
                Ok(permit) = self.permits.clone().acquire_owned() => break permit,
                () = self.clock.sleep(EVICTION_INTERVAL) => {}
            }
        };
        let ticket = Arc::new(Ticket {
            unprotected_since: Mutex::new(Some(self.clock.elapsed())),
            evicted: Notify::new(),
            _permit: permit,
        });
        if self.tickets.len() == self.tickets.capacity() {
            self.tickets.retain(|ticket| ticket.strong_count() > 0);
        }
        self.tickets.push(Arc::downgrade(&ticket));
        ticket
    }

    fn evict_oldest(&self) {
        let open = self.tickets.iter().filter_map(Weak::upgrade);
        let unprotected = open.filter_map(|ticket| {
            let since = (*ticket.unprotected_since.lock())?;
            Some((since, ticket))
        });
        if let Some((since, ticket)) = unprotected.min_by_key(|(since, _)| *since)
            && self.clock.elapsed() >= since + LOGIN_GRACE
        {
            ticket.evicted.notify_one();
        }
    }
}

impl Ticket {
    /// Protects the connection from eviction.
    pub fn logged_in(&self) {
        *self.unprotected_since.lock() = None;
    }

    /// Ends that protection at the time `now`.
    #[cfg(feature = "sql")]
    pub fn logged_out(&self, now: Duration) {
        *self.unprotected_since.lock() = Some(now);
    }

    /// Runs the connection until it ends or is evicted.
    pub async fn serve(&self, connection: impl Future<Output = ()>) {
        tokio::select! {
            biased;
            () = self.evicted.notified() => {}
            () = connection => {}
        }
    }
}
