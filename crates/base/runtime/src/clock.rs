//! Wall-clock time, elapsed time and sleeping.

use async_trait::async_trait;
use millstream_types::TimestampMs;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::Instant;

#[async_trait]
pub trait Clock: Send + Sync + 'static {
    /// Returns the wall-clock time. It can jump: use it for timestamps, never to measure durations.
    fn now(&self) -> TimestampMs;

    /// Returns the time since a fixed moment of this process. It never decreases.
    fn elapsed(&self) -> Duration;

    /// Returns after `duration`. Cancel-safe.
    async fn sleep(&self, duration: Duration);
}

/// Clock of the operating system.
pub struct SystemClock {
    start: Instant,
}

impl SystemClock {
    /// Creates a clock whose elapsed time starts now.
    #[must_use]
    pub fn new() -> Self {
        Self {
            start: Instant::now(),
        }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

#[async_trait]
impl Clock for SystemClock {
    #[expect(
        clippy::disallowed_methods,
        reason = "this is the port that others must use instead"
    )]
    fn now(&self) -> TimestampMs {
        let since_epoch = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        TimestampMs(i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX))
    }

    fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }
}

/// Virtual time (tokio's paused time). It stands still while any task can run, and otherwise jumps
/// to the next timer.
pub struct SimClock {
    start: Instant,
    /// Difference between wall clock and elapsed time, in milliseconds.
    ahead_ms: AtomicI64,
}

/// 2026-01-01T00:00:00Z, the start time of every simulation.
const SIM_EPOCH_MS: i64 = 1_767_225_600_000;

impl SimClock {
    /// Creates a clock that starts at 2026-01-01T00:00:00Z.
    #[must_use]
    pub fn new() -> Self {
        Self {
            start: Instant::now(),
            ahead_ms: AtomicI64::new(0),
        }
    }

    /// Changes the wall clock by `by_ms`, like an administrator or NTP. The elapsed time does not
    /// change.
    pub fn jump(&self, by_ms: i64) {
        self.ahead_ms.fetch_add(by_ms, Ordering::Relaxed);
    }
}

impl Default for SimClock {
    fn default() -> Self {
        Self::new()
    }
}

#[async_trait]
impl Clock for SimClock {
    fn now(&self) -> TimestampMs {
        let passed = i64::try_from(self.elapsed().as_millis()).unwrap_or(i64::MAX);
        TimestampMs(
            SIM_EPOCH_MS
                .saturating_add(passed)
                .saturating_add(self.ahead_ms.load(Ordering::Relaxed)),
        )
    }

    fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_jump_moves_only_the_wall_clock() {
        let clock = SimClock::new();
        let before = (clock.now(), clock.elapsed());
        clock.jump(-5_000);
        clock.sleep(Duration::from_secs(2)).await;
        assert_eq!(clock.now().0 - before.0.0, -3_000);
        assert_eq!(clock.elapsed() - before.1, Duration::from_secs(2));
    }
}
