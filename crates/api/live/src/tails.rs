//! The tails of a node, by the names of their views.

use crate::error::Error;
use crate::log::Log;
use crate::tail::{Shared, Tail};
use millstream_runtime::Runtime;
use millstream_sql::{Engine, LiveView};
use millstream_task::Topics;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;

/// Time for which all pages get the error of a start, so that their retries cause no checks.
const FAILURE_TIME: Duration = Duration::from_millis(250);

/// A tail, or the error of its start with the time of that error.
type Start = OnceCell<Result<Arc<Tail>, (Error, Duration)>>;

pub(crate) struct Tails {
    pub(crate) runtime: Runtime,
    pub(crate) engine: Arc<Engine>,
    pub(crate) topics: Arc<dyn Topics>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) starts: Mutex<HashMap<String, Arc<Start>>>,
}

impl Tails {
    /// Returns the tail for the present definition of a view, and starts it if necessary.
    pub(crate) async fn get(&self, view: &str) -> Result<Arc<Tail>, Error> {
        let clock = &self.runtime.clock;
        loop {
            let start = self.entry(view);
            let started = start.get_or_init(|| async {
                let tail = Box::pin(self.start(view)).await;
                tail.map_err(|error| (error, clock.elapsed()))
            });
            let tail = started.await.clone().map_err(|(error, _)| error)?;
            if tail.log.view.is_current() {
                return Ok(tail);
            }
            tail.close();
        }
    }

    fn entry(&self, view: &str) -> Arc<Start> {
        let now = self.runtime.clock.elapsed();
        let is_valid = |start: &Start| match start.get() {
            Some(Ok(tail)) => !tail.is_closed(),
            Some(Err((_, time))) => now < *time + FAILURE_TIME,
            None => true,
        };
        let mut starts = self.starts.lock();
        if let Some(start) = starts.get(view).filter(|start| is_valid(start)) {
            return start.clone();
        }
        starts.retain(|_, start| is_valid(start));
        starts.entry(view.to_owned()).or_default().clone()
    }

    async fn start(&self, view: &str) -> Result<Arc<Tail>, Error> {
        let log = Log {
            topics: self.topics.clone(),
            compute: self.runtime.compute.clone(),
            view: Arc::new(LiveView::open(self.engine.clone(), view)?),
        };
        let tail = Arc::new(Tail::new(log, self.shared.clone()).await?);
        let tasks = &self.runtime.tasks;
        tasks.spawn_until_stopped("tail of a live view", tail.clone().run());
        Ok(tail)
    }
}
