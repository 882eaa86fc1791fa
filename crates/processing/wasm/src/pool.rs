//! The live instances of all functions.
//!
//! Each has one of the engine's *slots*, and a lease of the node's memory. Between two calls it
//! *rests* in the pool, which ends it when another instance needs its slot, when the node needs its
//! memory, or after [`REST_MAX`]. Its owner then starts a new one for the next call.

use crate::instance::LiveInstance;
use crate::limits::REST_MAX;
use millstream_runtime::{
    Deadline, Holder, Lease, MEMORY_WAIT_MAX, MemoryUse, Publish, Runtime, Shortage, idle,
};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

pub(crate) struct Pool {
    runtime: Runtime,
    slots: Arc<Semaphore>,
    /// No instance is dropped and no lease is called under this lock, because the node's memory
    /// calls [`Seat::give_way`] on the thread of any asker.
    state: Mutex<State>,
    /// Changes when an instance rests while no expiry is timed.
    first_rest: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    /// Instances with the time of their expiry, by ticket. The first has rested longest.
    resting: BTreeMap<u64, (Duration, LiveInstance)>,
    last_ticket: u64,
    /// Number of calls that wait for a slot.
    waiters: usize,
    is_timed: bool,
}

/// The place of one live instance in the pool.
pub(crate) struct Seat {
    pool: Weak<Pool>,
    /// Key of the instance at its last rest.
    ticket: AtomicU64,
    is_evicted: AtomicBool,
}

/// The resources with which an instance starts.
pub(crate) struct Grant {
    pub slot: OwnedSemaphorePermit,
    pub lease: Lease,
    pub seat: Arc<Seat>,
}

impl Pool {
    /// Creates a pool, and starts the task that ends expired instances.
    pub fn start(runtime: &Runtime, slots: usize) -> Arc<Self> {
        let (first_rest, mut rests) = watch::channel(());
        let pool = Arc::new(Self {
            runtime: runtime.clone(),
            slots: Arc::new(Semaphore::new(slots)),
            state: Mutex::default(),
            first_rest,
        });
        let shared = pool.clone();
        let expire = async move {
            loop {
                let deadline = shared.expire();
                idle(shared.runtime.clock.as_ref(), deadline, rests.changed()).await;
            }
        };
        runtime.tasks.spawn_until_stopped("wasm expiry", expire);
        pool
    }

    /// Waits for a slot. Returns `None` if all stay in calls for [`MEMORY_WAIT_MAX`].
    pub async fn grant(self: &Arc<Self>, function: &str) -> Option<Grant> {
        // This runs when the call is in the queue of the slots, so that it gets the one it frees.
        let give_up = async {
            let _waiter = Waiter::new(self);
            self.evict_oldest();
            self.runtime.clock.sleep(MEMORY_WAIT_MAX).await;
        };
        let slot = tokio::select! {
            biased;
            slot = self.slots.clone().acquire_owned() => slot.ok()?,
            () = give_up => return None,
        };
        let seat = Arc::new(Seat {
            pool: Arc::downgrade(self),
            ticket: AtomicU64::new(0),
            is_evicted: AtomicBool::new(false),
        });
        let lease = self.runtime.memory.lease(MemoryUse::Function, function);
        lease.set_holder(Arc::<Seat>::downgrade(&seat));
        Some(Grant { slot, lease, seat })
    }

    /// Keeps an instance, unless it must give way. Returns the ticket for [`Self::take`].
    pub fn rest(&self, live: LiveInstance) -> Option<u64> {
        live.memory().lease.set_at_rest(true);
        let expiry = self.runtime.clock.elapsed() + REST_MAX;
        let mut state = self.state.lock();
        if state.waiters > 0 || live.seat.is_evicted.load(Ordering::Relaxed) {
            drop(state);
            return None;
        }
        state.last_ticket += 1;
        let ticket = state.last_ticket;
        live.seat.ticket.store(ticket, Ordering::Relaxed);
        state.resting.insert(ticket, (expiry, live));
        let was_timed = std::mem::replace(&mut state.is_timed, true);
        drop(state);
        if !was_timed {
            self.first_rest.publish(());
        }
        Some(ticket)
    }

    /// Returns a resting instance, unless the pool has ended it.
    pub fn take(&self, ticket: u64) -> Option<LiveInstance> {
        let (_, live) = self.state.lock().resting.remove(&ticket)?;
        live.memory().lease.set_at_rest(false);
        Some(live)
    }

    /// Returns the size of a resting instance's linear memory.
    pub fn memory_bytes(&self, ticket: u64) -> Option<usize> {
        let state = self.state.lock();
        Some(state.resting.get(&ticket)?.1.memory().used)
    }

    /// Ends the instance that has rested longest.
    pub fn evict_oldest(&self) {
        let oldest = self.state.lock().resting.pop_first();
        drop(oldest);
    }

    /// Ends the expired instances, and returns the next expiry.
    fn expire(&self) -> Deadline {
        loop {
            let mut state = self.state.lock();
            let Some(oldest) = state.resting.first_entry() else {
                state.is_timed = false;
                return Deadline::NONE;
            };
            let expiry = oldest.get().0;
            if expiry > self.runtime.clock.elapsed() {
                return Deadline::at_elapsed(expiry);
            }
            let expired = oldest.remove();
            drop(state);
            drop(expired);
        }
    }
}

impl Holder for Seat {
    /// Ends the instance now if it rests, and else after its call.
    fn give_way(&self, _: &Shortage) -> bool {
        if let Some(pool) = self.pool.upgrade() {
            let mut state = pool.state.lock();
            self.is_evicted.store(true, Ordering::Relaxed);
            let resting = state.resting.remove(&self.ticket.load(Ordering::Relaxed));
            drop(state);
            drop(resting);
        }
        true
    }
}

/// A call that waits for a slot. While there is one, no instance begins to rest.
struct Waiter<'a>(&'a Pool);

impl<'a> Waiter<'a> {
    fn new(pool: &'a Pool) -> Self {
        pool.state.lock().waiters += 1;
        Self(pool)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.state.lock().waiters -= 1;
    }
}
