//! State shared by all tasks of a host: ports, limits and backoff.

use crate::{Config, Error, Topics, backoff};
use millstream_runtime::{Runtime, Shutdown};
use millstream_telemetry::Metrics;
use std::sync::Arc;

/// Ports and limits of a host.
#[derive(Clone)]
pub(crate) struct Context {
    pub runtime: Runtime,
    pub topics: Arc<dyn Topics>,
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

/// Counts consecutive failed attempts.
#[derive(Debug, Default)]
pub(crate) struct Backoff {
    attempt: u32,
}

impl Backoff {
    /// Waits before the next attempt. Fails if the task is asked to stop in the meantime.
    pub async fn wait(&mut self, context: &Context, shutdown: &Shutdown) -> Result<(), Halt> {
        let min = context.config.retry_min;
        let max = context.config.retry_max;
        let wait = backoff::delay(self.attempt, min, max, context.runtime.random.next_u64());
        self.attempt = self.attempt.saturating_add(1);
        tokio::select! {
            biased;
            () = shutdown.requested() => Err(Halt::Stopped),
            () = context.runtime.clock.sleep(wait) => Ok(()),
        }
    }

    /// Returns whether an attempt has failed since the last reset.
    pub const fn has_waited(&self) -> bool {
        self.attempt > 0
    }

    /// Resets the delay to its minimum.
    pub fn reset(&mut self) {
        self.attempt = 0;
    }
}
