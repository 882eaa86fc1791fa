//! Memory of live rows. A *budget* is a limit for one use, which leases from the node's pool as it
//! fills. A *reservation* is the part that one tail, request or answer has.

use crate::error::Error;
use millstream_runtime::{Lease, Memory, MemoryUse};
use millstream_telemetry::Gauge;
use parking_lot::Mutex;
use std::sync::Arc;

/// A lease changes in these steps, because each change makes the pool measure the process.
const LEASE_STEP_BYTES: usize = 1 << 20;
/// A reservation changes in these steps, so that most rows of an answer need no lock.
const STEP_BYTES: usize = 4 << 10;

pub(crate) struct Budget {
    /// Name in messages.
    what: &'static str,
    pub(crate) bytes_max: usize,
    lease: Lease,
    usage: Mutex<Usage>,
    gauge: Gauge,
}

#[derive(Default)]
struct Usage {
    reserved_bytes: usize,
    leased_bytes: usize,
}

pub(crate) struct Reservation {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Budget {
    pub(crate) fn new(
        what: &'static str,
        bytes_max: usize,
        pool: &Memory,
        gauge: Gauge,
    ) -> Arc<Self> {
        Arc::new(Self {
            what,
            bytes_max,
            lease: pool.lease(MemoryUse::Cache, what),
            usage: Mutex::default(),
            gauge,
        })
    }

    /// Returns an empty reservation.
    pub(crate) fn reserve(self: &Arc<Self>) -> Reservation {
        Reservation {
            budget: self.clone(),
            bytes: 0,
        }
    }
}

impl Reservation {
    /// Returns the size that it can have while it is the only one.
    pub(crate) fn bytes_max(&self) -> usize {
        self.budget.bytes_max / 2 / STEP_BYTES * STEP_BYTES
    }

    /// A reservation grows only while it leaves as much free as it has. So slow readers of large
    /// answers always leave room for small ones.
    pub(crate) fn resize(&mut self, bytes: usize) -> Result<(), Error> {
        let bytes = bytes.next_multiple_of(STEP_BYTES);
        if bytes == self.bytes {
            return Ok(());
        }
        let budget = &self.budget;
        let busy = || Error::Busy { what: budget.what };
        let mut usage = budget.usage.lock();
        let total = usage.reserved_bytes - self.bytes + bytes;
        if bytes > self.bytes && total + bytes > budget.bytes_max {
            return Err(busy());
        }
        let needed = total.next_multiple_of(LEASE_STEP_BYTES);
        if needed > usage.leased_bytes {
            let growth = needed - usage.leased_bytes;
            budget.lease.try_grow(growth).map_err(|_| busy())?;
            usage.leased_bytes = needed;
        } else if needed + LEASE_STEP_BYTES < usage.leased_bytes {
            budget.lease.resize(needed);
            usage.leased_bytes = needed;
        }
        usage.reserved_bytes = total;
        budget.gauge.add(bytes as i64 - self.bytes as i64);
        self.bytes = bytes;
        Ok(())
    }

    pub(crate) fn release(&mut self) {
        // Only growth can be refused.
        let _ = self.resize(0);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_runtime::Runtime;
    use millstream_telemetry::{Metrics, catalogue};

    #[tokio::test]
    async fn large_reservations_leave_room_for_small_ones() {
        let gauge = Metrics::new().gauge(&catalogue::LIVE_MEMORY, &[]);
        let budget = Budget::new("answers", 16 << 20, &Runtime::real().memory, gauge.clone());
        let take = |bytes| {
            let mut reservation = budget.reserve();
            reservation.resize(bytes).ok().map(|()| reservation)
        };
        let large = Vec::from_iter(std::iter::from_fn(|| take(4 << 20)));
        assert_eq!(large.len(), 3);
        assert!(take(1 << 20).is_some());
        drop(large);
        assert!(take(budget.reserve().bytes_max()).is_some());
        assert_eq!((gauge.value(), budget.lease.bytes()), (0, 0));
    }
}
