//! Large queries on all nodes. `datafusion-distributed` splits a plan into stages and exchanges
//! their rows over gRPC. Each node runs its tasks of a query, its *part*, in one worker process.
//!
//! ```text
//! coordinator --link--> node --peer stream--> node --link--> part
//! ```
//!
//! The coordinator is the worker that has planned the query, checked its permissions and fixed its
//! offsets. It keeps one control stream to each part, and a part ends with that stream. All other
//! streams carry gRPC, also between parts.

pub(crate) mod wire;

use crate::both::calls::link::Link;
use crate::node::distributed::Nodes;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

/// State of an engine for distributed queries.
#[derive(Default)]
pub(crate) struct Distribution {
    pub(crate) nodes: OnceLock<Arc<dyn Nodes>>,
    /// In a node: the worker of each query of which it runs a part.
    pub(crate) parts: Mutex<HashMap<u64, Link>>,
    /// In a worker: the gRPC service of its part.
    pub(crate) service: Mutex<Option<datafusion_distributed::Worker>>,
}

/// Runs a function when it is dropped.
pub(crate) struct OnDrop<F: FnMut()>(pub(crate) F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}
