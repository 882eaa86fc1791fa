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

mod codec;
mod connections;
mod coordinator;
mod node;
mod part;
mod planner;
mod portable;
mod subqueries;
mod wire;

pub(crate) use codec::Codec;
pub(crate) use coordinator::{execute, runs_again_locally};
pub use node::{NodeStream, Nodes};
pub(crate) use node::{serve_placement, serve_tunnel};
pub(crate) use part::{serve_connection, serve_part};

use crate::worker::Link;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

/// State of an engine for distributed queries.
#[derive(Default)]
pub(crate) struct Distribution {
    nodes: OnceLock<Arc<dyn Nodes>>,
    /// In a node: the worker of each query of which it runs a part.
    parts: Mutex<HashMap<u64, Link>>,
    /// In a worker: the gRPC service of its part.
    service: Mutex<Option<datafusion_distributed::Worker>>,
}

/// Runs a function when it is dropped.
struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}
