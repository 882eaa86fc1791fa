//! Memory pool of one query, which also counts against the limit of all queries together and
//! against its user's share of that limit.

use crate::{Error, Limits};
use datafusion::common::{Result, resources_err};
use datafusion::execution::memory_pool::{
    GreedyMemoryPool, MemoryConsumer, MemoryLimit, MemoryPool, MemoryReservation,
};
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

/// Every query gets this much memory whatever the others use, so that large queries do not stop
/// small ones.
const GUARANTEED_BYTES: usize = 16 << 20;

/// Reserved memory of all queries, in total and by user.
#[derive(Default)]
pub(crate) struct SharedMemory {
    total_bytes: Arc<AtomicUsize>,
    users: Mutex<BTreeMap<String, Weak<AtomicUsize>>>,
}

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
    /// Reserved memory of all queries.
    total_bytes: Arc<AtomicUsize>,
    total_bytes_max: usize,
    /// Reserved memory of all queries of the user.
    user_bytes: Arc<AtomicUsize>,
    user_bytes_max: usize,
}

impl SharedMemory {
    fn of_user(&self, user: String) -> Arc<AtomicUsize> {
        let mut users = self.users.lock();
        users.retain(|_, bytes| bytes.strong_count() > 0);
        let bytes = users.get(&user).and_then(Weak::upgrade).unwrap_or_default();
        users.insert(user, Arc::downgrade(&bytes));
        bytes
    }
}

impl QueryPool {
    pub(crate) fn new(limits: &Limits, shared: &SharedMemory, user: Option<String>) -> Self {
        let total_bytes_max = limits.total_memory_bytes_max.max(limits.memory_bytes_max);
        Self {
            policy: Mutex::new(Policy::Greedy),
            spilling: AtomicUsize::new(0),
            bytes_max: limits.memory_bytes_max,
            own: GreedyMemoryPool::new(limits.memory_bytes_max),
            total_bytes: shared.total_bytes.clone(),
            total_bytes_max,
            user_bytes: user.map(|user| shared.of_user(user)).unwrap_or_default(),
            user_bytes_max: (total_bytes_max / 2).max(limits.memory_bytes_max),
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
        self.total_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.user_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    fn shrink(&self, reservation: &MemoryReservation, bytes: usize) {
        self.own.shrink(reservation, bytes);
        self.total_bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.user_bytes.fetch_sub(bytes, Ordering::Relaxed);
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
        self.own.try_grow(reservation, bytes)?;
        let total = self.total_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let of_user = self.user_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let fits = total <= self.total_bytes_max && of_user <= self.user_bytes_max;
        if fits || self.own.reserved() <= GUARANTEED_BYTES {
            return Ok(());
        }
        self.shrink(reservation, bytes);
        if total > self.total_bytes_max {
            return Err(Error::TotalMemoryLimit {
                limit: self.total_bytes_max,
            }
            .into());
        }
        let message = format!(
            "the running queries of this user need more than its share of {} bytes of memory; run this one later, or raise sql.memory.total.bytes",
            self.user_bytes_max
        );
        Err(Error::Service {
            kind: ErrorKind::Exhausted,
            message,
        }
        .into())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_share_one_limit_and_small_ones_always_run() {
        let limits = Limits {
            memory_bytes_max: 100 << 20,
            total_memory_bytes_max: 150 << 20,
            ..Limits::default()
        };
        let shared = SharedMemory::default();
        let [first, second, small] = [(); 3].map(|()| {
            let pool: Arc<dyn MemoryPool> = Arc::new(QueryPool::new(&limits, &shared, None));
            MemoryConsumer::new("test").register(&pool)
        });
        first.try_grow(100 << 20).unwrap();
        second.try_grow(50 << 20).unwrap();
        assert!(
            second
                .try_grow(1)
                .unwrap_err()
                .to_string()
                .contains("sql.memory.total.bytes")
        );
        small.try_grow(1 << 20).unwrap();
        drop(first);
        second.try_grow(50 << 20).unwrap();
    }

    #[test]
    fn one_user_gets_half_of_the_memory() {
        let shared = SharedMemory::default();
        let [first, second, other] = ["ann", "ann", "bob"].map(|user| {
            let pool = QueryPool::new(&Limits::default(), &shared, Some(user.to_owned()));
            MemoryConsumer::new("test").register(&(Arc::new(pool) as Arc<dyn MemoryPool>))
        });
        first.try_grow(1 << 30).unwrap();
        assert!(
            second
                .try_grow(1 << 30)
                .unwrap_err()
                .to_string()
                .contains("share")
        );
        other.try_grow(1 << 30).unwrap();
    }
}
