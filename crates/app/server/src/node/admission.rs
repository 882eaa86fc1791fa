//! Limit of the open connections of the HTTP or PostgreSQL listener. At the limit, a new connection
//! replaces the oldest one that has not logged in, so that such connections cannot lock out users
//! and health checks.

use millstream_runtime::Clock;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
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
    /// Connections that may not have logged in, with the time of their admission, oldest first.
    pending: VecDeque<(Duration, Weak<Ticket>)>,
}

/// Counts a connection until it is dropped.
pub struct Ticket {
    is_logged_in: AtomicBool,
    evicted: Notify,
    _permit: OwnedSemaphorePermit,
}

impl Admission {
    pub fn new(connections_max: usize, clock: Arc<dyn Clock>) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(connections_max)),
            clock,
            pending: VecDeque::new(),
        }
    }

    pub fn is_full(&self) -> bool {
        self.permits.available_permits() == 0
    }

    /// Waits until there is room for one more connection.
    pub async fn admit(&mut self) -> Arc<Ticket> {
        let permit = loop {
            self.pending.retain(|(_, ticket)| {
                ticket
                    .upgrade()
                    .is_some_and(|ticket| !ticket.is_logged_in.load(Ordering::Relaxed))
            });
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
            is_logged_in: AtomicBool::new(false),
            evicted: Notify::new(),
            _permit: permit,
        });
        self.pending
            .push_back((self.clock.elapsed(), Arc::downgrade(&ticket)));
        ticket
    }

    fn evict_oldest(&mut self) {
        let now = self.clock.elapsed();
        let oldest = self
            .pending
            .pop_front_if(|(since, _)| now >= *since + LOGIN_GRACE);
        if let Some(ticket) = oldest.and_then(|(_, ticket)| ticket.upgrade()) {
            ticket.evicted.notify_one();
        }
    }
}

impl Ticket {
    /// Protects the connection from eviction.
    pub fn logged_in(&self) {
        self.is_logged_in.store(true, Ordering::Relaxed);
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
