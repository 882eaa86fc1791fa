//! The parts of a node's surroundings that a simulation replaces, beside those of `Runtime`.

use millstream_task::Host;
use millstream_tier::TierStore;
use std::sync::Arc;

/// Registers kinds of deployments with the host, before it starts.
pub type StandIns = Arc<dyn Fn(&Host) + Send + Sync>;

#[derive(Clone)]
pub struct Machine {
    /// Changes at each boot, which can have lost unsynced data.
    pub boot_id: Option<String>,
    /// Object store in place of `tier.url`.
    pub bucket: Option<TierStore>,
    /// Kinds in place of those that need threads or processes. A node with them keeps no local
    /// copies of state, which need real files.
    pub stand_ins: Option<StandIns>,
}

impl Machine {
    pub fn real() -> Self {
        Self {
            boot_id: millstream_os::boot_id(),
            bucket: None,
            stand_ins: None,
        }
    }
}
