//! Rate limit and cancellation for background I/O.

use millstream_runtime::{Runtime, Shutdown};
use parking_lot::Mutex;
use std::time::Duration;

/// Maximum idle time that counts as credit for a later burst of I/O.
const BURST_CREDIT: Duration = Duration::from_millis(300);

/// Rate limit that all tasks of one kind share.
pub struct Pace {
    runtime: Runtime,
    shutdown: Shutdown,
    bytes_per_second: Mutex<f64>,
    /// Time until which callers must wait for the I/O so far to stay within the rate.
    next_free_at: Mutex<Duration>,
}

impl Pace {
    /// Creates a limit of `bytes_per_second` on average.
    #[must_use]
    pub fn new(runtime: &Runtime, shutdown: Shutdown, bytes_per_second: f64) -> Self {
        Self {
            runtime: runtime.clone(),
            shutdown,
            bytes_per_second: Mutex::new(bytes_per_second),
            next_free_at: Mutex::new(Duration::ZERO),
        }
    }

    /// Changes the rate.
    pub fn set(&self, bytes_per_second: f64) {
        *self.bytes_per_second.lock() = bytes_per_second;
    }

    /// Returns whether the node is stopping.
    pub(crate) fn is_stopped(&self) -> bool {
        self.shutdown.is_requested()
    }

    /// Counts bytes that were read or written, and waits until they are within the rate or the node
    /// is stopping.
    pub(crate) async fn throttle(&self, bytes: usize) {
        let now = self.runtime.clock.elapsed();
        let preallocation = {
            let mut next_free_at = self.next_free_at.lock();
            *next_free_at =
                (*next_free_at).max(now.saturating_sub(BURST_CREDIT)) + self.cost(bytes);
            next_free_at.saturating_sub(now)
        };
        if preallocation.is_zero() {
            return;
        }
        tokio::select! {
            biased;
            () = self.shutdown.requested() => {}
            () = self.runtime.clock.sleep(preallocation) => {}
        }
    }

    #[expect(clippy::cast_precision_loss, reason = "a rate")]
    fn cost(&self, bytes: usize) -> Duration {
        let seconds = bytes as f64 / self.bytes_per_second.lock().max(1.0);
        Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_runtime::SimDisk;
    use std::sync::Arc;

    #[tokio::test(start_paused = true)]
    async fn the_rate_is_limited_and_idle_credit_is_capped() {
        let runtime = Runtime::simulated(1, Arc::new(SimDisk::new()));
        let pace = Pace::new(&runtime, runtime.tasks.shutdown(), 1000.0);
        runtime.clock.sleep(Duration::from_secs(60)).await;
        let begun = runtime.clock.elapsed();
        for _ in 0..10 {
            pace.throttle(1000).await;
        }
        let took = runtime.clock.elapsed() - begun;
        assert!(
            (Duration::from_millis(9600)..=Duration::from_secs(10)).contains(&took),
            "{took:?}"
        );
        let unlimited = Pace::new(&runtime, runtime.tasks.shutdown(), f64::MAX);
        unlimited.throttle(usize::MAX).await;
        assert_eq!(runtime.clock.elapsed() - begun, took);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stop_ends_the_wait() {
        let runtime = Runtime::simulated(1, Arc::new(SimDisk::new()));
        let pace = Pace::new(&runtime, runtime.tasks.shutdown(), 1.0);
        runtime.tasks.stop();
        pace.throttle(1_000_000).await;
        assert!(pace.is_stopped());
    }
}
