//! DataFusion's states for the queries of an engine. A state gets a memory pool only from a builder,
//! which registers all functions again. So a query takes over the pool of one that has ended.

use super::base_session;
use crate::Error;
use crate::worker::memory_pool::{Policy, QueryPool};
use datafusion::error::DataFusionError;
use datafusion::execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion::execution::runtime_env::RuntimeEnvBuilder;
use datafusion::execution::{SessionState, SessionStateBuilder};
use parking_lot::Mutex;
use std::sync::Arc;

pub(super) struct States {
    /// The functions, rules and options that all queries share.
    base: SessionState,
    /// The last state that was built.
    last: Mutex<SessionState>,
    memory_bytes_max: usize,
}

impl States {
    pub(super) fn new(memory_bytes_max: usize) -> Result<Self, Error> {
        let base = base_session().map_err(internal)?;
        Ok(Self {
            last: Mutex::new(base.clone()),
            base,
            memory_bytes_max,
        })
    }

    /// Returns a state with a memory pool that no other query uses.
    pub(super) fn take(&self) -> Result<SessionState, Error> {
        let mut state = self.last.lock();
        let env = state.runtime_env();
        if Arc::strong_count(env) == 1
            && Arc::strong_count(&env.memory_pool) == 1
            && let Some(pool) = env.memory_pool.downcast_ref::<QueryPool>()
        {
            *pool.policy.lock() = Policy::Greedy;
            return Ok(state.clone());
        }
        let pool = QueryPool::new(self.memory_bytes_max);
        let disk = DiskManagerBuilder::default().with_mode(DiskManagerMode::Disabled);
        let env = RuntimeEnvBuilder::new()
            .with_memory_pool(Arc::new(pool))
            .with_disk_manager_builder(disk)
            .build_arc()
            .map_err(internal)?;
        let builder = SessionStateBuilder::new_from_existing(self.base.clone());
        *state = builder.with_runtime_env(env).build();
        Ok(state.clone())
    }
}

fn internal(error: DataFusionError) -> Error {
    Error::Internal {
        reason: error.strip_backtrace(),
    }
}
