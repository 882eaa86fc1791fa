//! The memory pool of a node.
//!
//! A *lease* is the part of the pool that one *holder* may use: a worker process, a Wasm instance, a
//! compilation or a cached index. A holder asks before it grows. A lease is *at rest* while its
//! holder can give it up without harm to any work. A shortage takes these steps, in order:
//!
//! 1. Leases at rest give way, the one that has rested longest first.
//! 2. New queries wait in [`Memory::room_for_query`].
//! 3. The newest query stops, also if it is the asker, unless it is the only query and no deployment
//!    waits.
//! 4. For a deployment that asks, or if the node is measured to be too large: the largest deployment
//!    gives way, also if it is the asker. An asker first takes the busy caches, newest first.
//! 5. After [`MEMORY_WAIT_MAX`] the asker gets a [`Shortage`].
//!
//! Deployments hold at most three quarters of the pool, so that a query can run.

mod ledger;
mod size;
#[cfg(test)]
mod tests;
mod usage;

pub use size::MemorySize;
pub use usage::{MemoryUsage, MemoryUse, Shortage};

use crate::{Clock, detect_jump};
use ledger::{Answer, LeaseId, Ledger, Request, Victims};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;

/// Longest wait for memory. It must stay below the timeout of a task's transaction.
pub const MEMORY_WAIT_MAX: Duration = Duration::from_secs(5);
/// Interval at which a node measures its own process.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// Interval of the rounds within [`ROUND_INTERVAL`] after a lease has changed. Work makes the node's
/// own process grow too, by more in a second than a small node has to spare.
const BUSY_ROUND_INTERVAL: Duration = Duration::from_millis(25);
/// Growth after which a process that is too large returns its freed memory again.
const TRIM_GROWTH_BYTES: usize = 1 << 20;

/// Owner of a [`Lease`]. The pool calls it without a lock, on the thread of any asker. It must not
/// block, and must not wait for a lock that is held while any lease grows.
pub trait Holder: Send + Sync {
    /// Starts to free the lease's memory, and returns false if that is not possible. The holder then
    /// shrinks or drops the lease, at once or within a second, when the memory is really free.
    ///
    /// At rest, the holder ends. A query stops, and can start again after [`Memory::room_to_restart`].
    /// A view moves its state to disk, and a function loses the instance after its call.
    fn give_way(&self, shortage: &Shortage) -> bool;

    /// Returns the `RssAnon` of a holder that is a process of its own. The pool reads it whenever the
    /// lease changes, and counts the larger of the two.
    fn measured_bytes(&self) -> Option<usize> {
        None
    }
}

/// The pool. Clones share it.
#[derive(Clone)]
pub struct Memory(Arc<Shared>);

struct Shared {
    size: MemorySize,
    clock: Arc<dyn Clock>,
    ledger: Mutex<Ledger>,
    holders: Mutex<BTreeMap<LeaseId, Weak<dyn Holder>>>,
    /// Wakes all that wait for a change of the ledger.
    changed: Notify,
    /// Wakes the round after an eviction in the node's own process.
    evicted: Notify,
}

/// A part of the pool. Dropping it returns its bytes.
pub struct Lease {
    memory: Memory,
    id: LeaseId,
}

/// Withdraws the request of a lease, also if its wait is cancelled.
struct Asking<'a>(&'a Lease);

impl Memory {
    #[must_use]
    pub fn new(size: MemorySize, clock: Arc<dyn Clock>) -> Self {
        Self(Arc::new(Shared {
            size,
            clock,
            ledger: Mutex::new(Ledger::new(size)),
            holders: Mutex::default(),
            changed: Notify::new(),
            evicted: Notify::new(),
        }))
    }

    #[must_use]
    pub fn size(&self) -> MemorySize {
        self.0.size
    }

    /// Returns an empty and busy lease. Messages show `name`, and the leases of a deployment count
    /// as one holder because they have the same name.
    #[must_use]
    pub fn lease(&self, purpose: MemoryUse, name: &str) -> Lease {
        Lease {
            memory: self.clone(),
            id: self.0.ledger.lock().open(purpose, name),
        }
    }

    /// Returns when a new worker fits beside all that wait for memory, or no query runs.
    /// Cancel-safe.
    pub async fn room_for_query(&self) {
        self.until(Ledger::has_room_for_query).await;
    }

    /// Waits until another query has ended by itself since `stop`, or none runs, and then as
    /// [`Self::room_for_query`]. The stopped query must have dropped its lease. Cancel-safe.
    pub async fn room_to_restart(&self, stop: &Shortage) {
        self.until(|ledger| ledger.may_restart(stop)).await;
    }

    #[must_use]
    pub fn usage(&self) -> MemoryUsage {
        self.0.ledger.lock().usage()
    }

    /// Runs the round of a real node without end. It measures the process, which shrinks the pool if
    /// the process has outgrown its leases and the log's share, and it detects jumps of the clock.
    pub async fn keep_measuring(self) {
        let measure = || millstream_os::anonymous_bytes(std::process::id()).unwrap_or(0);
        let clock = &self.0.clock;
        let mut has_evicted = false;
        let mut trimmed_bytes = 0;
        let mut busy_until = Duration::ZERO;
        loop {
            detect_jump(clock.as_ref());
            let mut bytes = measure();
            let has_grown = bytes > trimmed_bytes + TRIM_GROWTH_BYTES;
            if has_evicted || has_grown && self.0.ledger.lock().is_too_large(bytes) {
                // The allocator keeps freed memory, for which no work should have to give way.
                #[allow(clippy::disallowed_methods, reason = "the round awaits it")]
                drop(tokio::task::spawn_blocking(millstream_os::trim_memory).await);
                bytes = measure();
                trimmed_bytes = bytes;
            }
            trimmed_bytes = trimmed_bytes.min(bytes);
            self.record_node_bytes(bytes);
            let changed = self.0.changed.notified();
            let is_busy = clock.elapsed() < busy_until;
            if is_busy {
                clock.sleep(BUSY_ROUND_INTERVAL).await;
            }
            has_evicted = false;
            tokio::select! {
                biased;
                () = self.0.evicted.notified() => has_evicted = true,
                () = changed => {}
                () = std::future::ready(()), if is_busy => continue,
                () = clock.sleep(ROUND_INTERVAL) => continue,
            }
            busy_until = clock.elapsed() + ROUND_INTERVAL;
        }
    }

    fn record_node_bytes(&self, bytes: usize) {
        self.change(|ledger| ledger.measure_node(bytes));
        self.relieve();
    }

    /// Takes the steps of a shortage for which nobody has asked.
    fn relieve(&self) {
        loop {
            let now = self.0.clock.elapsed();
            let victims = self.0.ledger.lock().relieve(now);
            if victims.is_none_or(|victims| self.evict(&victims)) {
                return;
            }
        }
    }

    /// Calls the holders, and returns whether all of them give way.
    fn evict(&self, victims: &Victims) -> bool {
        let mut do_all_give_way = true;
        for id in &victims.leases {
            let holder = self.holder(*id);
            if !holder.is_some_and(|holder| holder.give_way(&victims.shortage)) {
                self.0.ledger.lock().decline(*id);
                do_all_give_way = false;
            }
        }
        self.0.changed.notify_waiters();
        do_all_give_way
    }

    fn holder(&self, id: LeaseId) -> Option<Arc<dyn Holder>> {
        self.0.holders.lock().get(&id)?.upgrade()
    }

    fn change(&self, change: impl FnOnce(&mut Ledger)) {
        let mut ledger = self.0.ledger.lock();
        change(&mut ledger);
        let has_evicted = ledger.take_has_evicted();
        drop(ledger);
        if has_evicted {
            self.0.evicted.notify_one();
        }
        self.0.changed.notify_waiters();
    }

    async fn until(&self, is_met: impl Fn(&Ledger) -> bool) {
        loop {
            let changed = self.0.changed.notified();
            if is_met(&self.0.ledger.lock()) {
                return;
            }
            changed.await;
        }
    }
}

impl Lease {
    /// Without a holder, a lease never gives way to another one.
    pub fn set_holder(&self, holder: Weak<dyn Holder>) {
        self.memory.0.holders.lock().insert(self.id, holder);
        // A process that has just been spawned can still show the memory of the node, and an idle
        // one is never measured again. So this only records that it is a process.
        if self.measured_bytes().is_some() {
            self.memory.0.ledger.lock().measure(self.id, 0);
        }
    }

    #[must_use]
    pub fn bytes(&self) -> usize {
        self.memory.0.ledger.lock().bytes(self.id)
    }

    /// Adds `bytes`, with all steps of a shortage. A cache takes only the first and the last one.
    /// Cancel-safe. A lease makes one request at a time.
    ///
    /// # Errors
    /// The wait has ended, or the asker itself has to give way and its holder was called.
    pub async fn grow(&self, bytes: usize) -> Result<(), Shortage> {
        let shared = &self.memory.0;
        let _asking = self.ask(bytes, MEMORY_WAIT_MAX);
        loop {
            let changed = shared.changed.notified();
            let duration = match self.advance() {
                ControlFlow::Continue(duration) => duration,
                ControlFlow::Break(outcome) => return outcome,
            };
            tokio::select! {
                biased;
                () = changed => {}
                () = shared.clock.sleep(duration) => {}
            }
        }
    }

    /// Adds `bytes` without a wait. Only leases at rest give way, which helps this call if their
    /// holders free them at once.
    ///
    /// # Errors
    /// The pool has no room now.
    pub fn try_grow(&self, bytes: usize) -> Result<(), Shortage> {
        let _asking = self.ask(bytes, Duration::ZERO);
        loop {
            if let ControlFlow::Break(outcome) = self.advance() {
                return outcome;
            }
        }
    }

    /// Sets the size. A larger one records memory that is in use already, so it is never refused,
    /// and can make leases give way. A smaller one calls no holder's [`Holder::give_way`].
    pub fn resize(&self, bytes: usize) {
        let has_grown = bytes > self.bytes();
        self.measure();
        self.memory.change(|ledger| ledger.resize(self.id, bytes));
        if has_grown {
            self.memory.relieve();
        }
    }

    /// Puts the lease at rest, or makes it busy. For the worker of queries, true ends a query and
    /// false begins the newest one. It is cheap enough for each batch, and calls no holder.
    pub fn set_at_rest(&self, is_at_rest: bool) {
        self.memory
            .change(|ledger| ledger.set_at_rest(self.id, is_at_rest));
    }

    pub fn set_purpose(&self, purpose: MemoryUse) {
        self.memory
            .change(|ledger| ledger.set_purpose(self.id, purpose));
    }

    /// Makes the running query older than all for which this was not called. It is for a query that
    /// cannot start again.
    pub fn make_old(&self) {
        self.memory.change(|ledger| ledger.make_old(self.id));
    }

    fn ask(&self, bytes: usize, wait: Duration) -> Asking<'_> {
        self.measure();
        let now = self.memory.0.clock.elapsed();
        self.memory
            .0
            .ledger
            .lock()
            .ask(self.id, Request::new(bytes, now, wait));
        Asking(self)
    }

    /// Takes the steps that are due, until the request has an outcome or must wait.
    fn advance(&self) -> ControlFlow<Result<(), Shortage>, Duration> {
        loop {
            let now = self.memory.0.clock.elapsed();
            let answer = self.memory.0.ledger.lock().answer(self.id, now);
            match answer {
                Answer::Granted => return ControlFlow::Break(Ok(())),
                Answer::Refused(shortage) => return ControlFlow::Break(Err(shortage)),
                Answer::Wait(duration) => return ControlFlow::Continue(duration),
                Answer::Evict(victims) => {
                    self.memory.evict(&victims);
                }
            }
        }
    }

    fn measured_bytes(&self) -> Option<usize> {
        self.memory.holder(self.id)?.measured_bytes()
    }

    fn measure(&self) {
        if let Some(bytes) = self.measured_bytes() {
            self.memory.0.ledger.lock().measure(self.id, bytes);
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.memory.0.holders.lock().remove(&self.id);
        self.memory.change(|ledger| ledger.close(self.id));
    }
}

impl Drop for Asking<'_> {
    fn drop(&mut self) {
        self.0.memory.change(|ledger| ledger.withdraw(self.0.id));
    }
}
