//! Rate measurement like Kafka's quotas: usage over the last seconds, and the throttle time that
//! brings it back below a limit.

use std::collections::VecDeque;
use std::time::Duration;

/// Number and duration of samples (Kafka's `quota.window.num` and `quota.window.size.seconds`).
const SAMPLES: u32 = 11;
const SAMPLE: Duration = Duration::from_secs(1);

/// Usage per sample, newest last.
#[derive(Debug, Clone, Default)]
pub struct Rate(VecDeque<(Duration, f64)>);

impl Rate {
    /// Measurement window.
    pub const WINDOW: Duration = SAMPLE.saturating_mul(SAMPLES);
    /// Minimum time over which the rate is computed. A pause may be followed by a burst of this
    /// many seconds' worth of the limit.
    pub const BURST: Duration = SAMPLE.saturating_mul(SAMPLES - 1);

    /// Records usage at `now`, which must not decrease.
    pub fn add(&mut self, amount: f64, now: Duration) {
        self.drop_old_samples(now);
        match self.0.back_mut() {
            Some((started, sum)) if now < *started + SAMPLE => *sum += amount,
            _ => self.0.push_back((now, amount)),
        }
    }

    fn drop_old_samples(&mut self, now: Duration) {
        while self
            .0
            .front()
            .is_some_and(|(started, _)| now >= *started + Self::WINDOW)
        {
            self.0.pop_front();
        }
    }

    /// Returns whether the window contains no usage.
    pub fn is_idle(&mut self, now: Duration) -> bool {
        self.drop_old_samples(now);
        self.0.is_empty()
    }

    /// Returns the throttle time after which the rate is within `limit`.
    #[must_use]
    pub fn throttle(&self, limit: f64, now: Duration) -> Duration {
        let Some((first, _)) = self.0.front() else {
            return Duration::ZERO;
        };
        let window = now.saturating_sub(*first).max(Self::BURST).as_secs_f64();
        let rate = self.0.iter().map(|(_, amount)| amount).sum::<f64>() / window;
        if rate <= limit {
            return Duration::ZERO;
        }
        // Caps the throttle time, which grows without bound as the limit approaches zero.
        const THROTTLE_SECONDS_MAX: f64 = 3_600.0 * 24.0;
        Duration::from_secs_f64(((rate - limit) / limit * window).min(THROTTLE_SECONDS_MAX))
    }
}
