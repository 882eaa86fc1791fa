//! Barriers: requests to a source to commit everything that its input has now.
//!
//! `wait` sends them. The source numbers the requests in the order of their arrival. Its reader
//! notes the newest number, and then looks up the end of its input. When the reader has returned
//! all records up to that end, it reports the number as passed.

use parking_lot::Mutex;
use std::collections::VecDeque;
use tokio::sync::Notify;

/// Maximum number of remembered requests. A forgotten one gets a later barrier, which includes it.
const REQUESTS_MAX: usize = 1024;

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
    requests: Mutex<VecDeque<(u64, Barrier)>>,
    pub requested: Notify,
}

impl Barriers {
    /// Returns the barrier of the request `id`, which is new at the first call.
    pub fn request(&self, id: u64) -> Barrier {
        let mut requests = self.requests.lock();
        if let Some((_, barrier)) = requests.iter().find(|(known, _)| *known == id) {
            return *barrier;
        }
        let barrier = Barrier(requests.back().map_or(0, |(_, last)| last.0) + 1);
        if requests.len() == REQUESTS_MAX {
            requests.pop_front();
        }
        requests.push_back((id, barrier));
        self.requested.notify_waiters();
        barrier
    }

    pub fn newest(&self) -> Option<Barrier> {
        self.requests.lock().back().map(|(_, barrier)| *barrier)
    }
}
