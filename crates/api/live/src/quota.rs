//! Limits on the requests in progress: of all pages, of those without a token, and of each user.

use crate::budget::{Budget, Reservation};
use crate::error::Error;
use millstream_runtime::MemorySize;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// Memory of a connection, and the size limit of a request's head.
pub const CONNECTION_BYTES: usize = 32 << 10;
const REQUESTS_PER_USER_MAX: usize = 100;

/// A page's connection. The server adds it to the extensions of each request, as an `Arc`.
pub trait Connection: Send + Sync {
    /// Tells whether it has an admitted request. Without one, a full listener may close it.
    fn set_busy(&self, is_busy: bool);
}

/// Returns the number of connections for which a node has memory. They get one half of the eighth
/// that live rows may use.
#[must_use]
pub const fn connections_max(memory: MemorySize) -> usize {
    memory.0 / 16 / CONNECTION_BYTES
}

pub(crate) struct Quota {
    requests_max: usize,
    anonymous_max: usize,
    memory: Arc<Budget>,
    counts: Mutex<Counts>,
}

#[derive(Default)]
struct Counts {
    total: usize,
    by_user: HashMap<Option<String>, usize>,
}

/// Counts a request until its answer is sent.
pub(crate) struct Admitted {
    quota: Arc<Quota>,
    user: Option<String>,
    connection: Arc<dyn Connection>,
    _memory: Reservation,
}

impl Quota {
    /// A quarter of the connections stays free, so that further requests can get their refusal. If
    /// pages can have tokens, a quarter of the requests is theirs.
    pub(crate) fn new(connections_max: usize, has_tokens: bool, memory: Arc<Budget>) -> Arc<Self> {
        let requests_max = connections_max - connections_max / 4;
        let reserve = if has_tokens { requests_max / 4 } else { 0 };
        Arc::new(Self {
            requests_max,
            anonymous_max: requests_max - reserve,
            memory,
            counts: Mutex::default(),
        })
    }

    pub(crate) fn admit(
        self: &Arc<Self>,
        user: Option<String>,
        connection: Arc<dyn Connection>,
    ) -> Result<Admitted, Error> {
        let mut counts = self.counts.lock();
        let (own_max, what) = match user {
            Some(_) => (REQUESTS_PER_USER_MAX, "requests of one user"),
            None => (self.anonymous_max, "requests without a token"),
        };
        if counts.by_user.get(&user).is_some_and(|own| *own >= own_max) {
            return Err(Error::Busy { what });
        }
        if counts.total >= self.requests_max {
            let what = "requests, which follows from live.max.connections";
            return Err(Error::Busy { what });
        }
        let mut memory = self.memory.reserve();
        memory.resize(CONNECTION_BYTES)?;
        counts.total += 1;
        *counts.by_user.entry(user.clone()).or_default() += 1;
        connection.set_busy(true);
        Ok(Admitted {
            quota: self.clone(),
            user,
            connection,
            _memory: memory,
        })
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        self.connection.set_busy(false);
        let mut counts = self.quota.counts.lock();
        counts.total -= 1;
        if let Some((user, count @ 2..)) = counts.by_user.remove_entry(&self.user) {
            counts.by_user.insert(user, count - 1);
        }
    }
}
