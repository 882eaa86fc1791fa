//! Measures the CPU time of a guest. Unlike wall time, it does not grow when other threads use the
//! CPU.

use crate::ticker::OpenCall;
use rustix::time::{ClockId, clock_gettime};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

/// CPU time of one call. Reads the thread's clock at the start and end of each poll (most calls
/// need only one) and at each tick.
#[derive(Debug, Default)]
pub struct Meter {
    used_ns: AtomicU64,
    since_ns: AtomicU64,
    limit_ns: AtomicU64,
    /// Number of starts and ends of waits for HTTP responses or memory, so it is odd during a wait.
    wait_edges: AtomicU64,
}

impl Meter {
    /// Resets the meter for a call with this limit.
    pub fn start(&self, limit: Duration) {
        self.limit_ns.store(
            u64::try_from(limit.as_nanos()).unwrap_or(u64::MAX),
            Ordering::Relaxed,
        );
        self.used_ns.store(0, Ordering::Relaxed);
        self.since_ns.store(thread_ns(), Ordering::Relaxed);
    }

    /// Updates the CPU time on the guest's thread and returns whether the call is still within its
    /// limit.
    pub fn tick(&self) -> bool {
        self.end_poll();
        self.used_ns.load(Ordering::Relaxed) <= self.limit_ns.load(Ordering::Relaxed)
    }

    pub fn limit(&self) -> Duration {
        Duration::from_nanos(self.limit_ns.load(Ordering::Relaxed))
    }

    /// Returns the CPU time of the call.
    pub fn used(&self) -> Duration {
        Duration::from_nanos(self.used_ns.load(Ordering::Relaxed))
    }

    /// Marks the start or the end of a wait for HTTP responses or memory.
    pub fn toggle_wait(&self) {
        self.wait_edges.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of finished waits, or `None` during a wait.
    pub fn waits(&self) -> Option<u64> {
        let edges = self.wait_edges.load(Ordering::Relaxed);
        edges.is_multiple_of(2).then_some(edges / 2)
    }

    /// The call may have moved to another thread, which has its own clock.
    fn begin_poll(&self) {
        self.since_ns.store(thread_ns(), Ordering::Relaxed);
    }

    fn end_poll(&self) {
        let now = thread_ns();
        self.used_ns.fetch_add(
            now.saturating_sub(self.since_ns.swap(now, Ordering::Relaxed)),
            Ordering::Relaxed,
        );
    }
}

/// Future that measures the CPU time of its polls, and keeps the ticker awake during them.
pub struct Metered<F> {
    pub call: Pin<Box<F>>,
    pub meter: Arc<Meter>,
    pub open: OpenCall,
}

impl<F: Future> Future for Metered<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let Self { call, meter, open } = &mut *self;
        meter.begin_poll();
        let polled = open.run(|| call.as_mut().poll(context));
        meter.end_poll();
        polled
    }
}

/// Returns the CPU time of the current thread.
fn thread_ns() -> u64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    u64::try_from(time.tv_sec).unwrap_or(0) * 1_000_000_000
        + u64::try_from(time.tv_nsec).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_cpu_time_is_counted() {
        let meter = Meter::default();
        meter.start(Duration::from_millis(60));
        assert!(meter.tick());
        std::thread::sleep(Duration::from_millis(120));
        assert!(meter.tick(), "asleep");
        let start = thread_ns();
        while thread_ns() - start < 80_000_000 {
            std::hint::spin_loop();
        }
        assert!(!meter.tick(), "at work");
    }
}
