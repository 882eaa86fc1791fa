//! Admission of queries: limits their number, and evicts queries whose client has stopped reading.

use crate::Error;
use millstream_runtime::Clock;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;

/// Running queries of an engine.
pub(crate) struct Admission {
    clock: Arc<dyn Clock>,
    queries_max: usize,
    idle_max: Duration,
    running: Mutex<Vec<Weak<Permit>>>,
}

/// Slot of one query. Dropping it frees the slot.
pub(crate) struct Permit {
    clock: Arc<dyn Clock>,
    /// Time of the last rows that the client got, or `None` while the client waits for rows.
    idle_since: Mutex<Option<Duration>>,
    is_evicted: watch::Sender<bool>,
}

impl Admission {
    pub(crate) fn new(clock: Arc<dyn Clock>, queries_max: usize, idle_max: Duration) -> Self {
        Self {
            clock,
            queries_max,
            idle_max,
            running: Mutex::default(),
        }
    }

    /// Admits a query. If all slots are in use, it takes the slot of the query that has been idle
    /// for longest.
    pub(crate) fn admit(&self) -> Result<Arc<Permit>, Error> {
        let mut running = self.running.lock();
        running.retain(|permit| {
            permit
                .upgrade()
                .is_some_and(|permit| !*permit.is_evicted.borrow())
        });
        if running.len() >= self.queries_max {
            let idlest = running
                .iter()
                .filter_map(Weak::upgrade)
                .max_by_key(|permit| permit.idle_time());
            let evicted = idlest.filter(|permit| permit.idle_time() >= Some(self.idle_max));
            evicted
                .ok_or(Error::TooManyQueries {
                    limit: self.queries_max,
                })?
                .is_evicted
                .send_replace(true);
        }
        let is_evicted = watch::Sender::new(false);
        let permit = Arc::new(Permit {
            clock: self.clock.clone(),
            idle_since: Mutex::default(),
            is_evicted,
        });
        running.push(Arc::downgrade(&permit));
        Ok(permit)
    }
}

impl Permit {
    /// Records whether the query now waits for its client.
    pub(crate) fn set_idle(&self, is_idle: bool) {
        *self.idle_since.lock() = is_idle.then(|| self.clock.elapsed());
    }

    /// Returns the error of the query once it has lost its slot.
    pub(crate) fn evicted(&self) -> impl Future<Output = Error> + Send + use<> {
        let mut is_evicted = self.is_evicted.subscribe();
        async move {
            // The channel closes when the query is dropped, and then nobody reads the error.
            let _ = is_evicted.wait_for(|is_evicted| *is_evicted).await;
            let reason = "its client stopped reading while other queries needed its slot; read the rows without pauses, or raise sql.concurrency";
            Error::Aborted {
                reason: reason.to_owned(),
            }
        }
    }

    fn idle_time(&self) -> Option<Duration> {
        self.idle_since
            .lock()
            .map(|since| self.clock.elapsed().saturating_sub(since))
    }
}
