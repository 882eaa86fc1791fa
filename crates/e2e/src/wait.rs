//! Waits for a condition with a deadline, without fixed sleeps.

use std::time::{Duration, Instant};

/// Maximum total duration as a multiple of the limit, for slow probes such as Kafka's tools on a
/// busy machine.
const SLOW_PROBES: u32 = 5;

/// Calls `probe` until it returns a value. Panics with `what` when the pauses between the calls add
/// up to `limit`.
pub fn eventually<T>(what: &str, limit: Duration, mut probe: impl FnMut() -> Option<T>) -> T {
    let step = Duration::from_millis(50);
    let began = Instant::now();
    let mut waited = Duration::ZERO;
    loop {
        if let Some(found) = probe() {
            return found;
        }
        let is_over = waited >= limit || began.elapsed() >= limit * SLOW_PROBES;
        assert!(
            !is_over,
            "waited {:?} in vain until {what}",
            began.elapsed()
        );
        std::thread::sleep(step);
        waited += step;
    }
}
