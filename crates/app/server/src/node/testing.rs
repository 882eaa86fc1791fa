//! The parts that `millstream test` replaces in a node.

use millstream_task::TestClock;
use std::sync::Arc;

/// Replacements for the time and the network.
#[derive(Clone)]
pub struct Testing {
    /// Clock of tasks, queries and the HTTP API. The log keeps the real one, because its
    /// transactions and producers expire by it.
    pub clock: Arc<TestClock>,
    /// Answers to the HTTP requests of functions.
    #[cfg(feature = "functions")]
    pub answers: millstream_function::Answers,
    /// Folder for compiled components that outlives the node.
    #[cfg(feature = "functions")]
    pub compiled: Option<std::path::PathBuf>,
}
