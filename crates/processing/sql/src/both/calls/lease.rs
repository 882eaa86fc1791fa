//! Both ends of the socket on which a worker asks for memory. The node's pool decides who gives way
//! in a shortage, and a worker gives way by its death.

use super::link::Link;
use crate::Error;
use millstream_os::{HeapUsage, anonymous_bytes, heap_usage, shrink_lease, trim_memory};
use millstream_runtime::{Clock, Holder, Lease, Memory, Publish, Shortage, Tasks};
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::watch;

/// Lease of a new worker. That of an idle view needs less than half of it.
pub(crate) const LEASE_BYTES_MIN: usize = 4 << 20;
/// Growth of a lease beyond the request, if the pool has no room for a quarter.
const STEP_BYTES_MIN: usize = 256 << 10;
/// Memory of each query that does not count for its user, so that large queries stop no small ones.
const GUARANTEED_BYTES: usize = 16 << 20;
/// A worker returns the memory that it has not needed for this long.
const UNUSED_TIME_MAX: Duration = Duration::from_secs(1);
/// A smaller state does not explain the size of its worker, so the disk would not help.
const MOVED_BYTES_MIN: usize = 8 << 20;

/// The lease of one worker. It lasts until the process has ended, and its memory is free.
pub(crate) struct WorkerLease {
    pub(crate) lease: Lease,
    pub(crate) switch: KillSwitch,
    pub(crate) process_id: u32,
    /// Set for a view or stream.
    pub(crate) state: Option<Arc<Mutex<StateMemory>>>,
    /// Set while the worker runs a query of a user.
    pub(crate) claim: Mutex<Option<Claim>>,
}

/// Ends a worker, and keeps the reason.
#[derive(Clone)]
pub(crate) struct KillSwitch {
    pub(crate) link: Link,
    /// Stopping them kills the process.
    pub(crate) tasks: Tasks,
    /// Set if the worker has died for lack of memory that others hold.
    pub(crate) refusal: Arc<OnceLock<Refusal>>,
}

/// The reason why a worker gets no memory, although it is within its own limit.
#[derive(Clone)]
pub(crate) enum Refusal {
    Node(Shortage),
    User {
        bytes: watch::Receiver<usize>,
        /// Memory of the user's other queries at the refusal.
        other_bytes: usize,
    },
}

/// Memory for the state of a view or stream, which a shortage can reduce.
pub(crate) struct StateMemory {
    /// The option `state_bytes`.
    pub(crate) configured_bytes: usize,
    pub(crate) bytes_max: usize,
    /// Size of the state in the current worker.
    pub(crate) bytes: usize,
    /// Set if the limit was reduced since the current operator was created.
    pub(crate) is_reduced: bool,
    /// Limit of the next operator's first batch, after a batch has got no memory.
    pub(crate) records_max: Option<usize>,
}

/// Memory of the running queries of each user.
pub(crate) struct UserShares {
    query_bytes_max: usize,
    user_bytes_max: usize,
    users: Mutex<BTreeMap<String, Weak<watch::Sender<usize>>>>,
}

/// One query's part of the share of its user.
pub(crate) struct Claim {
    bytes: usize,
    user_bytes: Arc<watch::Sender<usize>>,
    shares: Arc<UserShares>,
}

impl WorkerLease {
    /// Answers the worker's requests until it ends or is refused.
    pub(crate) async fn serve(&self, socket: &mut UnixStream) -> io::Result<()> {
        loop {
            let wanted = socket.read_u64().await? as usize;
            if let Err(refusal) = self.resize(wanted).await {
                self.switch.refuse(refusal);
                return Ok(());
            }
            socket.write_u64(self.lease.bytes() as u64).await?;
        }
    }

    async fn resize(&self, wanted: usize) -> Result<(), Refusal> {
        if let Some(claim) = self.claim.lock().as_mut() {
            claim.resize(wanted)?;
        }
        let leased = self.lease.bytes();
        if wanted <= leased {
            self.lease.resize(wanted);
            return Ok(());
        }
        let needed = wanted - leased + STEP_BYTES_MIN;
        // Nobody has to stop for the part that only saves requests.
        if self.lease.try_grow(needed.max(leased / 4)).is_ok() {
            return Ok(());
        }
        self.lease.grow(needed).await.map_err(Refusal::Node)
    }
}

impl Holder for WorkerLease {
    fn give_way(&self, shortage: &Shortage) -> bool {
        let state = self.state.as_ref();
        if state.is_some_and(|state| !state.lock().halve()) {
            return false;
        }
        self.switch.refuse(Refusal::Node(shortage.clone()));
        true
    }

    fn measured_bytes(&self) -> Option<usize> {
        anonymous_bytes(self.process_id)
    }
}

impl KillSwitch {
    /// Kills the worker, and fails its calls with `error`.
    pub(crate) fn kill(&self, error: Error) {
        self.link.fail(error);
        self.tasks.stop();
    }

    fn refuse(&self, refusal: Refusal) {
        self.kill(self.refusal.get_or_init(|| refusal).error());
    }
}

impl Refusal {
    pub(crate) fn error(&self) -> Error {
        let message = match self {
            Self::Node(shortage) => shortage.to_string(),
            Self::User { other_bytes, .. } => format!(
                "the other queries of this user have {other_bytes} bytes of memory, and its share has no room for this one; run it later, or raise node.memory.bytes"
            ),
        };
        let kind = ErrorKind::Exhausted;
        Error::Service { kind, message }
    }

    /// Waits until a query that has returned nothing can start again.
    ///
    /// # Errors
    /// The query was not stopped for others, but has waited for memory in vain.
    pub(crate) async fn wait_for_restart(self, memory: &Memory) -> Result<(), Error> {
        match self {
            Self::Node(shortage) if shortage.is_stop() => memory.room_to_restart(&shortage).await,
            Self::Node(_) => return Err(self.error()),
            Self::User {
                mut bytes,
                other_bytes,
            } => {
                // The channel closes with the user's last query.
                let _ = bytes.wait_for(|bytes| *bytes < other_bytes).await;
                memory.room_for_query().await;
            }
        }
        Ok(())
    }
}

impl StateMemory {
    /// Halves the memory for the next worker. Returns false if the state is too small for that.
    fn halve(&mut self) -> bool {
        let bytes = self.bytes.min(self.bytes_max);
        if bytes < MOVED_BYTES_MIN {
            return false;
        }
        self.bytes = 0;
        self.bytes_max = bytes / 2;
        self.is_reduced = true;
        true
    }
}

impl UserShares {
    /// Gives each user half of the pool, but at least the memory of one query.
    pub(crate) fn new(pool_bytes: usize, query_bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            query_bytes_max,
            user_bytes_max: (pool_bytes / 2).max(query_bytes_max),
            users: Mutex::default(),
        })
    }

    pub(crate) fn claim(self: &Arc<Self>, user: String) -> Claim {
        let mut users = self.users.lock();
        users.retain(|_, bytes| bytes.strong_count() > 0);
        let user_bytes = users.get(&user).and_then(Weak::upgrade).unwrap_or_default();
        users.insert(user, Arc::downgrade(&user_bytes));
        Claim {
            bytes: 0,
            user_bytes,
            shares: self.clone(),
        }
    }
}

impl Claim {
    fn resize(&mut self, worker_bytes: usize) -> Result<(), Refusal> {
        let bytes = worker_bytes.saturating_sub(GUARANTEED_BYTES);
        let bytes = bytes.min(self.shares.query_bytes_max);
        // The lock makes the check and the change one step.
        let _users = self.shares.users.lock();
        let other_bytes = *self.user_bytes.borrow() - self.bytes;
        let fits = other_bytes + bytes <= self.shares.user_bytes_max;
        self.bytes = if fits { bytes } else { 0 };
        self.user_bytes.publish(other_bytes + self.bytes);
        if fits {
            return Ok(());
        }
        let bytes = self.user_bytes.subscribe();
        Err(Refusal::User { bytes, other_bytes })
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        // Nothing always fits.
        let _ = self.resize(0);
    }
}

/// In a worker, returns the memory that it no longer needs. Only a message to the node starts the
/// timer, so an idle worker has none.
pub(crate) async fn return_unused(link: &Link, clock: &dyn Clock) {
    let mut reported_bytes = 0;
    loop {
        link.written().await;
        loop {
            clock.sleep(UNUSED_TIME_MAX).await;
            let HeapUsage {
                used_bytes,
                peak_bytes,
                leased_bytes,
            } = heap_usage();
            if leased_bytes <= LEASE_BYTES_MIN {
                break;
            }
            // Gaps in the heap and libraries in C are not counted, and the node learns of them only
            // if it gets a message.
            let measure = || anonymous_bytes(std::process::id()).unwrap_or(0);
            if exceeds(leased_bytes, lease_for(peak_bytes))
                || exceeds(measure(), leased_bytes.max(reported_bytes))
            {
                trim_memory();
                shrink_lease(lease_for(peak_bytes));
                reported_bytes = measure();
            }
            if !exceeds(leased_bytes, lease_for(used_bytes)) {
                break;
            }
        }
    }
}

fn lease_for(used_bytes: usize) -> usize {
    (used_bytes + used_bytes / 4).max(LEASE_BYTES_MIN)
}

/// Returns whether the difference is worth a trim.
const fn exceeds(bytes: usize, limit: usize) -> bool {
    bytes > limit + limit / 16
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn one_user_gets_half_of_the_pool_and_small_queries_always_run() {
        let shares = UserShares::new(200 << 20, 100 << 20);
        let [mut first, mut second, mut other] =
            ["ann", "ann", "bob"].map(|user| shares.claim(user.to_owned()));
        assert!(first.resize(180 << 20).is_ok());
        assert!(other.resize(180 << 20).is_ok());
        assert!(second.resize(GUARANTEED_BYTES).is_ok());
        let Err(Refusal::User {
            mut bytes,
            other_bytes,
        }) = second.resize(GUARANTEED_BYTES + 1)
        else {
            panic!("the share has no limit");
        };
        let mut has_room = || {
            let room = bytes.wait_for(|bytes| *bytes < other_bytes);
            room.now_or_never().is_some()
        };
        assert!(!has_room());
        drop(first);
        assert!(has_room());
        assert!(second.resize(180 << 20).is_ok());
    }
}
