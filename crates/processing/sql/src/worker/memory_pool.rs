//! Memory pool of one query, which divides its limit among its operators.

use datafusion::common::{Result, resources_err};
use datafusion::execution::memory_pool::{
    GreedyMemoryPool, MemoryConsumer, MemoryLimit, MemoryPool, MemoryReservation,
};
use parking_lot::Mutex;
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Division of a query's memory among its operators.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Policy {
    Greedy,
    /// Three quarters, while the query can still run again. Joins and groups double their memory
    /// before they ask, and the system would end the worker at one and a half times the limit.
    Cautious,
    /// The operators that can spill get equal shares of one half. Scans and merges need the other.
    Spilling,
}

#[derive(Debug)]
pub(crate) struct QueryPool {
    pub(crate) policy: Mutex<Policy>,
    /// Number of operators that can spill.
    spilling: AtomicUsize,
    bytes_max: usize,
    own: GreedyMemoryPool,
}

impl QueryPool {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            policy: Mutex::new(Policy::Greedy),
            spilling: AtomicUsize::new(0),
            bytes_max,
            own: GreedyMemoryPool::new(bytes_max),
        }
    }
}

impl fmt::Display for QueryPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.own.fmt(f)
    }
}

impl MemoryPool for QueryPool {
    fn name(&self) -> &'static str {
        "query"
    }

    fn register(&self, consumer: &MemoryConsumer) {
        self.spilling
            .fetch_add(can_spill(consumer).into(), Ordering::Relaxed);
    }

    fn unregister(&self, consumer: &MemoryConsumer) {
        self.spilling
            .fetch_sub(can_spill(consumer).into(), Ordering::Relaxed);
    }

    fn grow(&self, reservation: &MemoryReservation, bytes: usize) {
        self.own.grow(reservation, bytes);
    }

    fn shrink(&self, reservation: &MemoryReservation, bytes: usize) {
        self.own.shrink(reservation, bytes);
    }

    fn try_grow(&self, reservation: &MemoryReservation, bytes: usize) -> Result<()> {
        let consumer = reservation.consumer();
        let policy = *self.policy.lock();
        let is_refused = match policy {
            Policy::Cautious => self.own.reserved() + bytes > self.bytes_max / 4 * 3,
            // An operator without rows has nothing to spill.
            Policy::Spilling if can_spill(consumer) && reservation.size() > 0 => {
                let operators = self.spilling.load(Ordering::Relaxed);
                reservation.size() + bytes > self.bytes_max / 2 / operators
            }
            Policy::Spilling | Policy::Greedy => false,
        };
        if is_refused {
            return resources_err!("{} exceeds its share", consumer.name());
        }
        self.own.try_grow(reservation, bytes)
    }

    fn reserved(&self) -> usize {
        self.own.reserved()
    }

    fn memory_limit(&self) -> MemoryLimit {
        self.own.memory_limit()
    }
}

/// A sort-merge join spills the rows of one key, but does not declare it.
fn can_spill(consumer: &MemoryConsumer) -> bool {
    consumer.can_spill() || consumer.name().starts_with("SMJStream")
}
