//! The parts of a node's surroundings that tests replace, beside those of `Runtime`.

use crate::{Environment, Testing};
use millstream_task::Host;
use millstream_tier::TierStore;
use std::sync::Arc;

/// Registers kinds of deployments with the host, before it starts.
pub type StandIns = Arc<dyn Fn(&Host) + Send + Sync>;

pub struct Machine {
    pub environment: Environment,
    pub testing: Option<Testing>,
    /// Limit of open files.
    pub files: Option<u64>,
    /// Changes at each boot, which can have lost unsynced data.
    pub boot_id: Option<String>,
    /// Object store in place of `tier.url`.
    pub bucket: Option<TierStore>,
    /// Kinds in place of those that need threads or processes. A node with them keeps no local
    /// copies of state, which need real files.
    pub stand_ins: Option<StandIns>,
}
