//! Waits for a condition with a deadline, without fixed sleeps.

use std::time::{Duration, Instant};

/// Maximum total duration as a multiple of the limit, for slow probes such as Kafka's tools on a
/// busy machine.
const SLOW_PROBES: u32 = 5;
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Calls `probe` until it returns a value. Panics with `what` after as many calls as there are
/// shortest pauses in `limit`.
pub fn eventually<T>(what: &str, limit: Duration, mut probe: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    let mut waited = Duration::ZERO;
    loop {
        let probed = Instant::now();
        if let Some(found) = probe() {
            return found;
        }
        let is_over = waited >= limit || began.elapsed() >= limit * SLOW_PROBES;
        assert!(
            !is_over,
            "waited {:?} in vain until {what}",
            began.elapsed()
        );
        // Many probes start a process. Longer pauses after them leave the CPU to other tests.
        std::thread::sleep((probed.elapsed() * 3).clamp(PAUSE_MIN, PAUSE_MAX));
        waited += PAUSE_MIN;
    }
}
