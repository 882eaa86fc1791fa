//! Wall-clock time, elapsed time and sleeping.

use crate::{Jumps, SAFETY_TICK};
use async_trait::async_trait;
use millstream_types::TimestampMs;
use std::ffi::OsString;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::Instant;

/// Environment variable that names a file with a number of milliseconds, which a dev build adds to
/// the wall-clock time. Tests replace the file while the node runs. Optimized builds ignore it.
pub const CLOCK_OFFSET_VARIABLE: &str = "MILLSTREAM_CLOCK_OFFSET_FILE";

#[async_trait]
pub trait Clock: Send + Sync + 'static {
    /// Returns the wall-clock time. It can jump: use it for timestamps, never to measure durations.
    fn now(&self) -> TimestampMs;

    /// Returns the wall-clock time for deletions by age, or `None` while this clock may be far ahead
    /// of the majority of the cluster. The caller must then delete nothing because of its age.
    fn trusted_now(&self) -> Option<TimestampMs> {
        Some(self.now())
    }

    /// Sets the latest time that [`Self::trusted_now`] accepts. The limit advances with the elapsed
    /// time, so it also catches a later jump at once. A simulated clock ignores it.
    fn trust_up_to(&self, _latest: TimestampMs) {}

    /// Returns the jumps of the wall clock, which end each [`crate::idle`]. A clock that wraps
    /// another one must pass this on, and [`Self::safety_tick`] too.
    fn jumps(&self) -> Option<&Jumps> {
        None
    }

    /// Returns the longest [`crate::idle`]. A simulated clock has none.
    fn safety_tick(&self) -> Option<Duration> {
        None
    }

    /// Returns the time since a fixed moment of this process. It never decreases.
    fn elapsed(&self) -> Duration;

    /// Returns after `duration`. Cancel-safe.
    async fn sleep(&self, duration: Duration);
}

/// Clock of the operating system.
pub struct SystemClock {
    start: Instant,
    /// Limit of [`Clock::trust_up_to`] at the moment `start`.
    trusted_at_start_ms: AtomicI64,
    jumps: Jumps,
}

impl SystemClock {
    /// Creates a clock whose elapsed time starts now.
    #[must_use]
    pub fn new() -> Self {
        Self {
            start: Instant::now(),
            trusted_at_start_ms: AtomicI64::new(i64::MAX),
            jumps: Jumps::default(),
        }
    }

    /// Returns what a clock that shows `time` now, and has never jumped, showed at `start`.
    fn at_start_ms(&self, time: TimestampMs) -> i64 {
        let elapsed_ms = i64::try_from(self.elapsed().as_millis()).unwrap_or(i64::MAX);
        time.0.saturating_sub(elapsed_ms)
    }
}

/// Reads the offset of [`CLOCK_OFFSET_VARIABLE`].
fn offset_ms() -> Option<i64> {
    static FILE: LazyLock<Option<OsString>> =
        LazyLock::new(|| std::env::var_os(CLOCK_OFFSET_VARIABLE));
    if !cfg!(debug_assertions) {
        return None;
    }
    let text = std::fs::read_to_string(FILE.as_ref()?).ok()?;
    text.trim().parse().ok()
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
        let real_ms = i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX);
        TimestampMs(real_ms.saturating_add(offset_ms().unwrap_or(0)))
    }

    fn trusted_now(&self) -> Option<TimestampMs> {
        let now = self.now();
        (self.at_start_ms(now) <= self.trusted_at_start_ms.load(Ordering::Relaxed)).then_some(now)
    }

    fn jumps(&self) -> Option<&Jumps> {
        Some(&self.jumps)
    }

    fn safety_tick(&self) -> Option<Duration> {
        Some(SAFETY_TICK)
    }

    fn trust_up_to(&self, latest: TimestampMs) {
        self.trusted_at_start_ms
            .store(self.at_start_ms(latest), Ordering::Relaxed);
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
    /// Number of sleeps that have ended.
    timers_fired: AtomicU64,
    start: Instant,
    /// Difference between wall clock and elapsed time, in milliseconds.
    ahead_ms: AtomicI64,
    jumps: Jumps,
}

/// 2026-01-01T00:00:00Z, the start time of every simulation.
const SIM_EPOCH_MS: i64 = 1_767_225_600_000;

impl SimClock {
    /// Creates a clock that starts at 2026-01-01T00:00:00Z.
    #[must_use]
    pub fn new() -> Self {
        Self {
            timers_fired: AtomicU64::new(0),
            start: Instant::now(),
            ahead_ms: AtomicI64::new(0),
            jumps: Jumps::default(),
        }
    }

    /// Returns the number of sleeps that have ended, which is the cost of idle tasks.
    #[must_use]
    pub fn timers_fired(&self) -> u64 {
        self.timers_fired.load(Ordering::Relaxed)
    }

    /// Changes the wall clock by `by_ms`, like an administrator or NTP. The elapsed time does not
    /// change.
    pub fn jump(&self, by_ms: i64) {
        self.ahead_ms.fetch_add(by_ms, Ordering::Relaxed);
        self.jumps.announce();
    }
}

impl Default for SimClock {
    fn default() -> Self {
        Self::new()
    }
}

#[async_trait]
impl Clock for SimClock {
    fn jumps(&self) -> Option<&Jumps> {
        Some(&self.jumps)
    }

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
        self.timers_fired.fetch_add(1, Ordering::Relaxed);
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
