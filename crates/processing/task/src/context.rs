//! State shared by all tasks of a host: ports, limits and backoff.

use crate::output::output_keys::KeyCopies;
use crate::source::cuts::Cuts;
use crate::{AuthorRights, Backfill, Config, Error, History, Replay, Starts, TopicView, Topics};
use millstream_runtime::{Backoff, Runtime, Shutdown};
use millstream_telemetry::Metrics;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Ports and limits of a host.
#[derive(Clone)]
pub(crate) struct Context {
    pub runtime: Runtime,
    pub topics: Arc<dyn Topics>,
    pub store: Arc<dyn crate::DeploymentStore>,
    pub cuts: Arc<Cuts>,
    pub config: Config,
    pub metrics: Metrics,
    pub author_rights: Arc<OnceLock<Arc<dyn AuthorRights>>>,
    pub history: Arc<OnceLock<Box<dyn History>>>,
    pub backfill: Arc<Backfill>,
    /// Set for the tasks of a deployment that a run of `reprocess` bounds.
    pub replay: Option<Arc<Replay>>,
    pub key_copies: Arc<KeyCopies>,
    /// The context of each deployment has its own.
    pub checks: crate::Checks,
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
    /// Returns the context of a deployment with these starts.
    pub fn with_starts(&self, starts: Starts) -> Arc<Self> {
        let tables = self.history.get().map(|tables| tables.open());
        Arc::new(Self {
            backfill: Arc::new(Backfill::new(self.topics.clone(), starts, tables)),
            ..self.clone()
        })
    }

    /// Returns the context of a step that makes a table.
    pub fn for_maker(&self) -> Arc<Self> {
        let topics = self.topics.for_maker();
        Arc::new(Self {
            topics: topics.unwrap_or_else(|| self.topics.clone()),
            ..self.clone()
        })
    }

    /// Returns the options of a new topic whose records get the timestamps of `inputs`.
    pub fn output_configs(&self, inputs: &[TopicView]) -> Result<BTreeMap<String, String>, Error> {
        let mut configs = self.topics.output_configs(inputs)?;
        if inputs
            .iter()
            .any(|it| self.backfill.starts.inputs.get(&it.name) == Some(&true))
        {
            configs.insert("retention.ms".to_owned(), "-1".to_owned());
        }
        Ok(configs)
    }

    /// Returns the commit interval of a deployment that may have its own. A test ignores that one,
    /// because it waits for a commit after each record.
    pub fn commit_interval(&self, own: Option<Duration>) -> Duration {
        own.filter(|_| self.config.test_clock.is_none())
            .unwrap_or(self.config.commit_interval)
    }

    /// Returns the time by which partitions become idle.
    pub fn idle_time(&self) -> Duration {
        let clock = &self.runtime.clock;
        match self.config.test_clock {
            Some(_) => Duration::from_millis(clock.now().0.unsigned_abs()),
            None => clock.elapsed(),
        }
    }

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
