//! Exponential backoff between the attempts of an operation.

use std::time::Duration;

/// Delays that double with each failure, up to a maximum. It does not sleep.
#[derive(Debug, Clone)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    failures: u32,
}

impl Backoff {
    #[must_use]
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self {
            first,
            max,
            failures: 0,
        }
    }

    /// Returns the delay before retry number `retry`, counted from 0.
    #[must_use]
    pub fn delay(&self, retry: u32) -> Duration {
        let factor = 2_u32.saturating_pow(retry);
        self.first.saturating_mul(factor).min(self.max)
    }

    /// Counts a failure, and returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay(self.failures);
        self.failures = self.failures.saturating_add(1);
        delay
    }

    /// Returns the number of failures since the last reset.
    #[must_use]
    pub const fn failures(&self) -> u32 {
        self.failures
    }

    /// Returns whether the next delay is the maximum.
    #[must_use]
    pub fn is_at_max(&self) -> bool {
        self.delay(self.failures) == self.max
    }

    pub const fn reset(&mut self) {
        self.failures = 0;
    }

    /// Shortens a delay by up to `percent`, so that callers do not retry in step. `draw` is a
    /// random number.
    #[must_use]
    pub fn jitter(delay: Duration, percent: u32, draw: u64) -> Duration {
        let spread = delay / 100 * percent.min(100);
        let micros = u64::try_from(spread.as_micros()).unwrap_or(u64::MAX);
        delay.saturating_sub(spread) + Duration::from_micros(draw % micros.max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(60));

    #[test]
    fn delays_double_up_to_the_maximum() {
        assert_eq!(
            [0, 1, 2, 8, 9, 40, u32::MAX].map(|retry| BACKOFF.delay(retry).as_millis()),
            [200, 400, 800, 51_200, 60_000, 60_000, 60_000]
        );
    }

    #[test]
    fn a_reset_returns_to_the_first_delay() {
        let mut backoff = BACKOFF;
        for retry in 0..12 {
            assert_eq!(backoff.is_at_max(), retry >= 9);
            assert_eq!(backoff.next_delay(), BACKOFF.delay(retry));
        }
        backoff.reset();
        assert_eq!(backoff.next_delay(), BACKOFF.delay(0));
    }

    #[test]
    fn jitter_shortens_a_delay_by_at_most_its_share() {
        for (delay, percent, draw, expected) in [
            (100_000, 50, 0, 50_000),
            (100_000, 50, 49_999, 99_999),
            (100_000, 50, 50_000, 50_000),
            (100_000, 25, u64::MAX, 76_615),
            (100_000, 0, 7, 100_000),
            (0, 50, 7, 0),
        ] {
            let jittered = Backoff::jitter(Duration::from_micros(delay), percent, draw);
            assert_eq!(jittered.as_micros(), expected);
        }
    }
}
