//! Admission of queries: limits their number and the share of each user, lets further ones wait,
//! also in a shortage of memory, and evicts queries whose client has stopped reading.

use crate::Error;
use crate::both::limits::WAITING_MAX;
use futures::future::{BoxFuture, FutureExt};
use millstream_runtime::{Claimant, Clock, Memory, NoSlot, Publish, Slot, Slots};
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Mutex as AsyncMutex, Notify, watch};

/// Interval at which a waiting query looks for an idle one to evict.
const EVICTION_INTERVAL: Duration = Duration::from_millis(250);

/// Running and waiting queries of an engine.
pub(crate) struct Admission {
    clock: Arc<dyn Clock>,
    slots: Slots,
    memory: Option<Memory>,
    idle_max: Duration,
    running: Mutex<Vec<Weak<Permit>>>,
    waiting: Slots,
    /// Queue of each user. Only its first query competes for a slot, so a long queue delays no other
    /// user.
    queues: Mutex<HashMap<Option<String>, Weak<AsyncMutex<()>>>>,
    freed: Arc<Notify>,
}

/// Slot of one query. Dropping it frees the slot.
pub(crate) struct Permit {
    clock: Arc<dyn Clock>,
    /// Time of the last rows that the client got, or `None` while the client waits for rows.
    idle_since: Mutex<Option<Duration>>,
    is_evicted: watch::Sender<bool>,
    user: Option<String>,
    /// `None` after an eviction, and while the query stands aside.
    slot: Mutex<Option<Slot>>,
    freed: Arc<Notify>,
}

impl Admission {
    pub(crate) fn new(clock: Arc<dyn Clock>, queries_max: usize, idle_max: Duration) -> Self {
        Self {
            clock,
            slots: Slots::new(queries_max, "running queries"),
            memory: None,
            idle_max,
            running: Mutex::default(),
            waiting: Slots::new(WAITING_MAX, "queries that wait for their turn"),
            queues: Mutex::default(),
            freed: Arc::default(),
        }
    }

    /// Makes new queries wait while `memory` is short.
    pub(crate) fn with_memory(self, memory: Memory) -> Self {
        let memory = Some(memory);
        Self { memory, ..self }
    }

    /// Waits until a query gets a slot, or until `end` interrupts it.
    pub(crate) async fn admit(
        &self,
        claimant: Option<Claimant>,
        end: &mut BoxFuture<'static, Error>,
    ) -> Result<Arc<Permit>, Error> {
        let claimant = claimant.as_ref();
        let _place = self.waiting.take(claimant).map_err(too_many)?;
        let queue = self.queue(claimant);
        let admitted = async {
            let _first = queue.lock().await;
            let permit = loop {
                let freed = self.freed.notified();
                if let Ok(permit) = self.try_admit(claimant) {
                    break permit;
                }
                tokio::select! {
                    () = freed => {}
                    () = self.clock.sleep(EVICTION_INTERVAL) => {}
                }
            };
            // The slot comes first, because an eviction for it also frees memory.
            if let Some(memory) = &self.memory {
                memory.room_for_query().await;
            }
            permit
        };
        tokio::select! {
            biased;
            permit = admitted => Ok(permit),
            error = end => Err(while_waiting(error)),
        }
    }

    /// Lets other queries use the slot of `permit` during `wait`, and then waits for a slot again.
    pub(crate) async fn stand_aside(
        &self,
        permit: &Permit,
        claimant: Option<Claimant>,
        wait: BoxFuture<'_, Result<(), Error>>,
    ) -> Result<(), Error> {
        let place = self.waiting.take(claimant.as_ref()).map_err(too_many)?;
        permit.slot.lock().take();
        self.freed.notify_waiters();
        wait.await?;
        drop(place);
        // The query that has the permit watches its own time limit.
        let mut end = std::future::pending().boxed();
        let admitted = self.admit(claimant, &mut end).await?;
        let slot = admitted.slot.lock().take();
        *permit.slot.lock() = slot;
        Ok(())
    }

    fn queue(&self, claimant: Option<&Claimant>) -> Arc<AsyncMutex<()>> {
        let user = claimant.map(|claimant| claimant.user.clone());
        let mut queues = self.queues.lock();
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = queues
            .get(&user)
            .and_then(Weak::upgrade)
            .unwrap_or_default();
        queues.insert(user, Arc::downgrade(&queue));
        queue
    }

    /// Admits a query. If it gets no slot, it takes that of the query that has been idle for
    /// longest. A user who has a query running can evict only its own.
    fn try_admit(&self, claimant: Option<&Claimant>) -> Result<Arc<Permit>, NoSlot> {
        let user = claimant.map(|claimant| claimant.user.clone());
        let mut running = self.running.lock();
        running.retain(|permit| {
            permit
                .upgrade()
                .is_some_and(|permit| !*permit.is_evicted.borrow())
        });
        let slot = self.slots.take(claimant).or_else(|refusal| {
            let (own, others): (Vec<_>, Vec<_>) = running
                .iter()
                .filter_map(Weak::upgrade)
                .partition(|permit| permit.user == user);
            let candidates = if own.is_empty() { others } else { own };
            let idlest = candidates
                .into_iter()
                .max_by_key(|permit| permit.idle_time());
            let evicted = idlest
                .filter(|permit| permit.idle_time() >= Some(self.idle_max))
                .ok_or(refusal)?;
            evicted.is_evicted.publish(true);
            evicted.slot.lock().take();
            self.slots.take(claimant)
        });
        let permit = Arc::new(Permit {
            clock: self.clock.clone(),
            idle_since: Mutex::default(),
            is_evicted: watch::Sender::new(false),
            user,
            slot: Mutex::new(Some(slot?)),
            freed: self.freed.clone(),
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

impl Drop for Permit {
    fn drop(&mut self) {
        self.slot.get_mut().take();
        self.freed.notify_waiters();
    }
}

fn too_many(refusal: NoSlot) -> Error {
    Error::Service {
        kind: ErrorKind::Throttled,
        message: format!("{refusal}; run this one later, or raise sql.concurrency"),
    }
}

fn while_waiting(error: Error) -> Error {
    let Error::TimeLimit { limit_ms } = error else {
        return error;
    };
    Error::Service {
        kind: ErrorKind::Timeout,
        message: format!(
            "the query waited for its turn for {limit_ms} ms, which is sql.time.ms; stop others with SHOW QUERIES and CANCEL QUERY, or raise sql.concurrency or node.memory.bytes"
        ),
    }
}
