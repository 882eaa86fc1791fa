//! Exponential backoff with random jitter, so that tasks do not retry in step.

use std::time::Duration;

/// Number of doublings after which the delay is at its maximum for any `min`.
const DOUBLINGS_MAX: u32 = 20;

/// Returns the delay before retry `attempt`, counted from 0: between half and all of
/// `min * 2^attempt`, but at most `max`. `draw` is a random number.
pub(crate) fn delay(attempt: u32, min: Duration, max: Duration, draw: u64) -> Duration {
    let whole = min.saturating_mul(1 << attempt.min(DOUBLINGS_MAX)).min(max);
    let half = whole / 2;
    let range = u64::try_from(half.as_micros()).unwrap_or(u64::MAX).max(1);
    half + Duration::from_micros(draw % range)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const MIN: Duration = Duration::from_millis(100);
    const MAX: Duration = Duration::from_secs(30);

    proptest! {
        #[test]
        fn delays_stay_between_half_the_minimum_and_the_maximum(attempt: u32, draw: u64) {
            let wait = delay(attempt, MIN, MAX, draw);
            prop_assert!(wait >= MIN / 2 && wait <= MAX);
        }
    }

    #[test]
    fn delays_double_up_to_the_maximum() {
        let waits: Vec<_> = [0, 1, 2, 9, 30]
            .map(|attempt| delay(attempt, MIN, MAX, 0).as_millis())
            .into();
        assert_eq!(waits, [50, 100, 200, 15_000, 15_000]);
    }
}
