//! Memory pool of one query, which also counts against the limit of all queries together.

use crate::{Error, Limits};
use datafusion::common::Result;
use datafusion::execution::memory_pool::{
    GreedyMemoryPool, MemoryLimit, MemoryPool, MemoryReservation,
};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Every query gets this much memory whatever the others use, so that large queries do not stop
/// small ones.
const GUARANTEED_BYTES: usize = 16 << 20;

#[derive(Debug)]
pub(crate) struct QueryPool {
    own: GreedyMemoryPool,
    /// Reserved memory of all queries.
    total_bytes: Arc<AtomicUsize>,
    total_bytes_max: usize,
}

impl QueryPool {
    pub(crate) fn new(limits: &Limits, total_bytes: Arc<AtomicUsize>) -> Self {
        let total_bytes_max = limits.total_memory_bytes_max.max(limits.memory_bytes_max);
        Self {
            own: GreedyMemoryPool::new(limits.memory_bytes_max),
            total_bytes,
            total_bytes_max,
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

    fn grow(&self, reservation: &MemoryReservation, bytes: usize) {
        self.own.grow(reservation, bytes);
        self.total_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    fn shrink(&self, reservation: &MemoryReservation, bytes: usize) {
        self.own.shrink(reservation, bytes);
        self.total_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    fn try_grow(&self, reservation: &MemoryReservation, bytes: usize) -> Result<()> {
        self.own.try_grow(reservation, bytes)?;
        let total = self.total_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if total > self.total_bytes_max && self.own.reserved() > GUARANTEED_BYTES {
            self.shrink(reservation, bytes);
            return Err(Error::TotalMemoryLimit {
                limit: self.total_bytes_max,
            }
            .into());
        }
        Ok(())
    }

    fn reserved(&self) -> usize {
        self.own.reserved()
    }

    fn memory_limit(&self) -> MemoryLimit {
        self.own.memory_limit()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use datafusion::execution::memory_pool::MemoryConsumer;

    #[test]
    fn queries_share_one_limit_and_small_ones_always_run() {
        let limits = Limits {
            memory_bytes_max: 100 << 20,
            total_memory_bytes_max: 150 << 20,
            ..Limits::default()
        };
        let total = Arc::new(AtomicUsize::new(0));
        let [first, second, small] = [(); 3].map(|()| {
            let pool: Arc<dyn MemoryPool> = Arc::new(QueryPool::new(&limits, total.clone()));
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
}
