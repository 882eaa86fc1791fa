//! The uses of memory, and the reports of the pool.

use millstream_types::ErrorKind;
use std::sync::Arc;

/// End of the message of each [`Shortage`].
pub(super) const REMEDY: &str = "run less at once, or raise node.memory.bytes";

/// Purpose of a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemoryUse {
    /// The worker of a query. It is at rest between two queries.
    Query,
    /// A worker of a view or stream.
    View,
    /// An instance, a compilation, or the program of a connector.
    Function,
    /// An instance that a query calls, or a compilation beyond the deployments' share. It makes no
    /// deployment give way.
    QueryFunction,
    /// An index, or a worker that lasts as long as its client likes.
    Cache,
}

impl MemoryUse {
    pub(super) const fn is_deployment(self) -> bool {
        matches!(self, Self::View | Self::Function)
    }
}

/// The memory of a node by its use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MemoryUsage {
    /// The node's own process without its leases: the log, connections and batches.
    pub base_bytes: usize,
    /// Workers of queries, also the idle ones.
    pub queries_bytes: usize,
    pub views_bytes: usize,
    pub functions_bytes: usize,
    pub caches_bytes: usize,
    /// Room in the pool. It includes the leases at rest, which also count for their use.
    pub available_bytes: usize,
}

impl MemoryUsage {
    /// Returns each use with its name in the status and the metrics.
    #[must_use]
    pub const fn by_use(&self) -> [(&'static str, usize); 5] {
        [
            ("base", self.base_bytes),
            ("queries", self.queries_bytes),
            ("views", self.views_bytes),
            ("functions", self.functions_bytes),
            ("caches", self.caches_bytes),
        ]
    }
}

/// The pool has no room. The message names the largest holders.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct Shortage {
    pub(super) message: Arc<str>,
    pub(super) is_stop: bool,
    /// Number of queries that had ended by themselves before.
    pub(super) queries_ended: u64,
}

impl Shortage {
    /// Returns whether the holder has to give way, after which a query can start again. Otherwise it
    /// has asked in vain.
    #[must_use]
    pub const fn is_stop(&self) -> bool {
        self.is_stop
    }

    /// Returns whether an error's text includes a shortage. The status of a deployment has only the
    /// text of its last error.
    #[must_use]
    pub fn is_cause_of(error: &str) -> bool {
        error.contains(REMEDY)
    }

    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        ErrorKind::Exhausted
    }
}
