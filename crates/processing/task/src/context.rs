//! State shared by all tasks of a host: ports, limits and backoff.

use crate::source::cuts::Cuts;
use crate::{Config, Error, Topics};
use millstream_runtime::{Backoff, Runtime, Shutdown};
use millstream_telemetry::Metrics;
use std::sync::Arc;

/// Ports and limits of a host.
#[derive(Clone)]
pub(crate) struct Context {
    pub runtime: Runtime,
    pub topics: Arc<dyn Topics>,
    pub cuts: Arc<Cuts>,
    pub config: Config,
    pub metrics: Metrics,
}

/// Reason why a task stopped before its work was complete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Halt {
    /// The task was asked to stop.
    Stopped,
    /// The task's transaction was aborted. All work since the last commit is repeated.
    Aborted(Error),
    /// The task cannot continue without a user's intervention.
    Failed(Error),
}

impl From<Error> for Halt {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

impl Context {
    /// Returns the backoff of an operation that has not failed yet.
    pub const fn backoff(&self) -> Backoff {
        Backoff::new(self.config.retry_min, self.config.retry_max)
    }

    /// Waits before the next attempt. Fails if the task is asked to stop in the meantime.
    pub async fn back_off(&self, backoff: &mut Backoff, shutdown: &Shutdown) -> Result<(), Halt> {
        let wait = Backoff::jitter(backoff.next_delay(), 50, self.runtime.random.next_u64());
        tokio::select! {
            biased;
            () = shutdown.requested() => Err(Halt::Stopped),
            () = self.runtime.clock.sleep(wait) => Ok(()),
        }
    }
}
