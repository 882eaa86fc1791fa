//! Barriers: requests to a source to commit everything that its input has now.
//!
//! `wait` sends them. The source numbers the requests in the order of their arrival. Its reader
//! notes the newest number, and then looks up the end of its input. When the reader has returned
//! all records up to that end, it reports the number as passed.
//!
//! The rounds of stateful tasks send barriers too, which are not *urgent*. A barrier can write to a
//! database or list a bucket, so these share one barrier per second, and do not wake a reader.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::Notify;

/// Maximum number of remembered requests. A forgotten one gets a later barrier, which includes it.
const REQUESTS_MAX: usize = 1024;
/// Shortest time before a barrier that is not urgent follows the last one.
const SHARED_INTERVAL: Duration = Duration::from_secs(1);

/// Number of a barrier in one run of a source. A barrier includes all earlier ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Barrier(u64);

impl Barrier {
    /// The barrier that a source without an end has passed.
    pub(crate) const ALL: Self = Self(u64::MAX);
}

/// Requested barriers of one run.
#[derive(Default)]
pub(crate) struct Barriers {
    requests: Mutex<Requests>,
    pub requested: Notify,
}

#[derive(Default)]
struct Requests {
    by_id: VecDeque<(u64, Barrier)>,
    /// Newest barrier that the reader can see, and the time since which it can.
    released: Option<(Barrier, Duration)>,
    urgent: Barrier,
}

impl Barriers {
    /// Returns the barrier of the request `id`, which the reader has not seen before the first call.
    /// The caller repeats the request until that barrier is passed.
    pub fn request(&self, id: u64, is_urgent: bool, now: Duration) -> Barrier {
        let mut requests = self.requests.lock();
        let released = requests.released;
        let next = Barrier(released.map_or(0, |(last, _)| last.0) + 1);
        let known = requests.by_id.iter().find(|it| it.0 == id).map(|it| it.1);
        if known.is_none() {
            if requests.by_id.len() == REQUESTS_MAX {
                requests.by_id.pop_front();
            }
            requests.by_id.push_back((id, next));
        }
        let barrier = known.unwrap_or(next);
        if is_urgent {
            requests.urgent = requests.urgent.max(barrier);
        }
        let is_due = is_urgent || released.is_none_or(|(_, at)| at + SHARED_INTERVAL <= now);
        if barrier == next && is_due {
            requests.released = Some((next, now));
            self.requested.notify_waiters();
        }
        barrier
    }

    pub fn newest(&self) -> Option<Barrier> {
        self.requests.lock().released.map(|(barrier, _)| barrier)
    }

    pub fn newest_urgent(&self) -> Barrier {
        self.requests.lock().urgent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_share_one_barrier_per_second() {
        let barriers = Barriers::default();
        for (ms, id, is_urgent, expected, newest) in [
            (0, 1, false, 1, 1),
            (10, 2, false, 2, 1),
            (20, 3, false, 2, 1),
            (1000, 1, false, 1, 1),
            (1000, 2, false, 2, 2),
            (1010, 4, false, 3, 2),
            (1020, 5, true, 3, 3),
            (5000, 3, false, 2, 3),
        ] {
            let barrier = barriers.request(id, is_urgent, Duration::from_millis(ms));
            assert_eq!(barrier, Barrier(expected), "request {id}");
            assert_eq!(barriers.newest(), Some(Barrier(newest)), "request {id}");
        }
    }
}
