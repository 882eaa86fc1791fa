//! A running link: its connections, its state, and the tasks that share them.

use crate::Settings;
use crate::partition::Time;
use crate::report::report;
use crate::state::State;
use millstream_kafka_client::Client;
use millstream_operations::LinkReport;
use millstream_router::Router;
use millstream_runtime::Tasks;
use millstream_schema_import::Mirror;
use millstream_task::Error;
use parking_lot::Mutex;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// Interval of the rounds for topics and schemas.
const TOPICS_INTERVAL: Duration = Duration::from_secs(10);
/// Interval of the rounds for groups, log starts and promoted topics.
const OFFSETS_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Number of calls that one round has in progress.
pub const CONCURRENCY: usize = 8;

pub struct Link {
    pub name: String,
    pub settings: Arc<Settings>,
    pub router: Router,
    pub source: Client,
    pub mirror: Option<Mirror>,
    pub tasks: Tasks,
    pub state: Mutex<State>,
    pub signals: Signals,
}

#[derive(Default)]
pub struct Signals {
    /// Wakes the fetchers that have nothing to fetch.
    pub work: Notify,
    /// Asks for the leaders of the source.
    pub routes: Notify,
    /// Makes the reader return the position.
    pub position: Notify,
    /// A promotion runs rounds too, and two of one kind must not overlap.
    pub topics_round: tokio::sync::Mutex<()>,
    pub groups_round: tokio::sync::Mutex<()>,
    /// Appends share this lock. A promotion takes it, so that the ends that it reads are final.
    pub appends: tokio::sync::RwLock<()>,
}

impl Link {
    /// Starts the tasks. Each kind of round has its own, so that none waits for another.
    pub fn start(self: &Arc<Self>, committed: watch::Receiver<Option<Value>>) {
        self.follow_image();
        self.spawn("link: position", |link| link.follow_commits(committed));
        self.spawn("link: leaders", Self::follow_leaders);
        self.spawn("link: topics", |link| async move {
            link.until_topics_follow().await;
            link.start_rounds();
            loop {
                link.sleep(TOPICS_INTERVAL).await;
                link.until_topics_follow().await;
            }
        });
    }

    pub fn spawn<F>(self: &Arc<Self>, name: &'static str, task: impl FnOnce(Arc<Self>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.tasks.spawn_until_stopped(name, task(self.clone()));
    }

    pub fn follow_image(&self) {
        let mut state = self.state.lock();
        state.follow_image(&self.router.quorum.image(), &self.name);
    }

    pub fn report(&self) -> LinkReport {
        self.follow_image();
        report(&self.state.lock(), &self.name, self.elapsed())
    }

    pub fn elapsed(&self) -> Duration {
        self.router.runtime.clock.elapsed()
    }

    pub fn time(&self) -> Time {
        Time {
            elapsed: self.elapsed(),
            wall: self.router.runtime.clock.now(),
        }
    }

    pub async fn sleep(&self, duration: Duration) {
        self.router.runtime.clock.sleep(duration).await;
    }

    /// Imports the new schemas of the source, while the link has a topic to copy.
    pub async fn copy_schemas(&self, is_complete: bool) -> Result<(), Error> {
        let is_needed = self.state.lock().topics.values().any(|one| one.is_linked());
        let Some(mirror) = self.mirror.as_ref().filter(|_| is_needed) else {
            let mut state = self.state.lock();
            state.schema_warnings.clear();
            state.registry_error = None;
            return Ok(());
        };
        let round = mirror.round(is_complete).await;
        let mut state = self.state.lock();
        state.registry_error = round.as_ref().err().cloned();
        match round {
            Ok(round) => {
                state.subjects = Some(round.subjects);
                state.schema_warnings = round.refusals;
                Ok(())
            }
            Err(error) => {
                let message = format!("the schemas are not copied: {error}");
                state.schema_warnings = vec![message.clone()];
                Err(Error::new(error.kind, message))
            }
        }
    }

    fn start_rounds(self: &Arc<Self>) {
        self.spawn("link: schemas", |link| async move {
            loop {
                // The status has the error.
                let _ = link.copy_schemas(false).await;
                link.sleep(TOPICS_INTERVAL).await;
            }
        });
        // The first records arrive before the first round, which needs their offsets.
        self.spawn("link: groups", |link| async move {
            link.sleep(RETRY_DELAY).await;
            loop {
                link.copy_groups().await;
                link.sleep(OFFSETS_INTERVAL).await;
            }
        });
        self.spawn("link: log starts", |link| async move {
            link.sleep(RETRY_DELAY).await;
            loop {
                link.raise_log_starts().await;
                link.watch_promoted().await;
                link.sleep(OFFSETS_INTERVAL).await;
            }
        });
    }

    async fn until_topics_follow(self: &Arc<Self>) {
        while self.follow_topics().await.is_err() {
            self.sleep(RETRY_DELAY).await;
        }
    }

    async fn follow_commits(self: Arc<Self>, mut committed: watch::Receiver<Option<Value>>) {
        while committed.changed().await.is_ok() {
            let revision = (committed.borrow().as_ref()).and_then(|at| at["revision"].as_u64());
            self.state.lock().stored_revision = revision.unwrap_or(0);
            self.signals.work.notify_waiters();
        }
    }
}
