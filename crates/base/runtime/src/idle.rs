//! The wait of a task that has nothing to do.
//!
//! The task subscribes to its events, reads its state, and then calls [`idle`]. In this order, an
//! event after the read ends the wait. The *safety tick* also ends it, so that an event that nobody
//! sends is a delay and not a hang. Simulated clocks have no safety tick, so tests do hang.

use crate::{Clock, Publish};
use millstream_types::TimestampMs;
use parking_lot::Mutex;
use std::future::{Future, pending};
use std::time::Duration;
use tokio::sync::watch;

/// Longest [`idle`] on the clock of a real machine.
pub const SAFETY_TICK: Duration = Duration::from_secs(60);
/// Smallest change of the wall clock that counts as a jump.
const JUMP_MS_MIN: u64 = 100;

/// Latest end of a wait: the earlier of a time on each clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Deadline {
    /// A value of [`Clock::elapsed`].
    pub elapsed: Option<Duration>,
    /// A value of [`Clock::now`].
    pub wall: Option<TimestampMs>,
}

impl Deadline {
    pub const NONE: Self = Self {
        elapsed: None,
        wall: None,
    };

    /// Creates a deadline at a value of [`Clock::elapsed`].
    #[must_use]
    pub const fn at_elapsed(elapsed: Duration) -> Self {
        Self {
            elapsed: Some(elapsed),
            wall: None,
        }
    }

    /// Creates a deadline at a value of [`Clock::now`].
    #[must_use]
    pub const fn at_wall(wall: TimestampMs) -> Self {
        Self {
            elapsed: None,
            wall: Some(wall),
        }
    }

    /// Returns the earlier of two deadlines.
    #[must_use]
    pub fn min(self, other: Self) -> Self {
        Self {
            elapsed: self.elapsed.into_iter().chain(other.elapsed).min(),
            wall: self.wall.into_iter().chain(other.wall).min(),
        }
    }

    /// Returns the time until the deadline, which is zero once it has passed.
    #[must_use]
    pub fn remaining(self, clock: &dyn Clock) -> Option<Duration> {
        let elapsed = self.elapsed.map(|at| at.saturating_sub(clock.elapsed()));
        let wall = self.wall.map(|at| {
            let left_ms = at.0.saturating_sub(clock.now().0);
            Duration::from_millis(u64::try_from(left_ms).unwrap_or(0))
        });
        elapsed.into_iter().chain(wall).min()
    }
}

/// Returns the result of `event`, or `None` at the deadline, at a jump of the wall clock or at the
/// safety tick. The caller must then read its state again. It is cancel safe if `event` is.
pub async fn idle<T>(
    clock: &dyn Clock,
    deadline: Deadline,
    event: impl Future<Output = T>,
) -> Option<T> {
    // A busy caller's event is ready at once, and then nothing here runs.
    let timer = async {
        let jumps = clock.jumps().map(|jumps| jumps.announced.subscribe());
        let jump = async {
            match jumps {
                Some(mut jumps) => next_change(&mut jumps).await,
                None => pending().await,
            }
        };
        let remaining = deadline.remaining(clock);
        let sleep = async {
            match remaining.into_iter().chain(clock.safety_tick()).min() {
                Some(duration) => clock.sleep(duration).await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            () = jump => {}
            () = sleep => {}
        }
    };
    tokio::select! {
        biased;
        outcome = event => Some(outcome),
        () = timer => None,
    }
}

/// Returns at the next change of a value, and never after its sender has gone. It is cancel safe.
pub async fn next_change<T>(receiver: &mut watch::Receiver<T>) {
    if receiver.changed().await.is_err() {
        pending::<()>().await;
    }
}

/// Ends every [`idle`] on `clock` if its wall time has jumped since the last call, or has gained or
/// lost its trust. A node calls this once a second.
pub fn detect_jump(clock: &dyn Clock) {
    let Some(jumps) = clock.jumps() else { return };
    let elapsed_ms = i64::try_from(clock.elapsed().as_millis()).unwrap_or(i64::MAX);
    let trusted = clock.trusted_now();
    let now = trusted.unwrap_or_else(|| clock.now());
    let reading = Reading {
        start_ms: now.0.saturating_sub(elapsed_ms),
        is_trusted: trusted.is_some(),
    };
    let mut last = jumps.last.lock();
    let is_steady = last.is_some_and(|last| {
        last.start_ms.abs_diff(reading.start_ms) < JUMP_MS_MIN
            && last.is_trusted == reading.is_trusted
    });
    if !is_steady {
        *last = Some(reading);
        drop(last);
        jumps.announce();
    }
}

/// The jumps of one wall clock.
#[derive(Debug, Default)]
pub struct Jumps {
    announced: watch::Sender<()>,
    /// Reading at the last jump that [`detect_jump`] has found.
    last: Mutex<Option<Reading>>,
}

#[derive(Debug, Clone, Copy)]
struct Reading {
    /// Wall time minus elapsed time.
    start_ms: i64,
    is_trusted: bool,
}

impl Jumps {
    /// Ends every [`idle`] on the clock. A clock that is set calls this itself.
    pub fn announce(&self) {
        self.announced.publish(());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{SimClock, SystemClock};
    use futures::FutureExt;
    use std::pin::pin;

    const fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    async fn time_idle(clock: &dyn Clock, deadline: Deadline) -> Option<Duration> {
        let start = clock.elapsed();
        let wait = idle(clock, deadline, pending::<()>());
        let ended = tokio::time::timeout(seconds(3_600), wait).await;
        ended.ok().and(clock.elapsed().checked_sub(start))
    }

    #[tokio::test(start_paused = true)]
    async fn the_earlier_deadline_ends_the_wait() {
        for (elapsed, wall_ms, expected) in [
            (None, None, None),
            (Some(90), None, Some(90)),
            (None, Some(70_000), Some(70)),
            (Some(3), Some(2_000), Some(2)),
            (Some(1), Some(2_000), Some(1)),
            (Some(1), Some(-5), Some(0)),
            (None, Some(i64::MAX), None),
        ] {
            let clock = SimClock::new();
            let deadline = Deadline {
                elapsed: elapsed.map(seconds),
                wall: wall_ms.map(|ms| TimestampMs(clock.now().0.saturating_add(ms))),
            };
            assert_eq!(time_idle(&clock, deadline).await, expected.map(seconds));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_real_clock_has_the_safety_tick() {
        let waited = time_idle(&SystemClock::new(), Deadline::NONE).await;
        assert_eq!(waited, Some(SAFETY_TICK));
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_jump_is_detected() {
        let clock = SimClock::new();
        detect_jump(&clock);
        let mut wait = pin!(idle(&clock, Deadline::NONE, pending::<()>()));
        assert_eq!(wait.as_mut().now_or_never(), None);
        clock.sleep(seconds(5)).await;
        detect_jump(&clock);
        assert_eq!(wait.as_mut().now_or_never(), None);
        clock.jump(-1_000);
        assert_eq!(wait.now_or_never(), Some(None));

        // The clock has announced this jump itself, which the detection does not know.
        let mut wait = pin!(idle(&clock, Deadline::NONE, pending::<()>()));
        assert_eq!(wait.as_mut().now_or_never(), None);
        detect_jump(&clock);
        assert_eq!(wait.now_or_never(), Some(None));
    }
}
