//! The lease of a function's state. The operator asks for a margin before each batch, so that the
//! state grows into memory that the node has granted.

use millstream_runtime::{Holder, Lease, Memory, MemoryUse, Publish, Shortage};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::watch;

/// A smaller state would need as much memory on disk.
const MOVABLE_BYTES_MIN: usize = 2 << 20;

/// The limit that a shortage has set. It outlives an operator, so that it holds for the one on disk.
pub(crate) struct ShortageLimit {
    bytes: watch::Sender<usize>,
    /// Size of the state if it can move to disk, and else 0.
    movable_bytes: AtomicUsize,
}

impl Default for ShortageLimit {
    fn default() -> Self {
        Self {
            bytes: watch::Sender::new(usize::MAX),
            movable_bytes: AtomicUsize::new(0),
        }
    }
}

impl Holder for ShortageLimit {
    /// Halves the limit, so that the next commit moves the state to disk.
    fn give_way(&self, _: &Shortage) -> bool {
        let bytes = self.movable_bytes.load(Ordering::Relaxed);
        if bytes < MOVABLE_BYTES_MIN {
            return false;
        }
        self.bytes
            .publish_with(|limit| *limit = (*limit).min(bytes / 2));
        true
    }
}

pub(super) struct StateMemory {
    lease: Lease,
    limit: Arc<ShortageLimit>,
}

impl StateMemory {
    pub fn new(memory: &Memory, function: &str, limit: Arc<ShortageLimit>) -> Self {
        let lease = memory.lease(MemoryUse::Function, function);
        limit.movable_bytes.store(0, Ordering::Relaxed);
        lease.set_holder(Arc::<ShortageLimit>::downgrade(&limit));
        Self { lease, limit }
    }

    pub fn limit_bytes(&self) -> usize {
        *self.limit.bytes.borrow()
    }

    pub fn watch_limit(&self) -> watch::Receiver<usize> {
        self.limit.bytes.subscribe()
    }

    /// Asks for a quarter more than `used_bytes` if less than an eighth is left.
    pub async fn reserve(&self, used_bytes: usize) -> Result<(), Shortage> {
        let leased = self.lease.bytes();
        if leased >= used_bytes + used_bytes / 8 {
            return Ok(());
        }
        self.lease.grow(used_bytes + used_bytes / 4 - leased).await
    }

    /// Records the size of the state, and returns a margin that is too large.
    pub fn record(&self, used_bytes: usize, can_move: bool) {
        let leased = self.lease.bytes();
        let fitting = leased.clamp(used_bytes, used_bytes + used_bytes / 2);
        let movable_bytes = if can_move { used_bytes } else { 0 };
        let movable = &self.limit.movable_bytes;
        movable.store(movable_bytes, Ordering::Relaxed);
        if fitting != leased {
            self.lease.resize(fitting);
        }
    }
}
