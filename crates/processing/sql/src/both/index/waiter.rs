//! The wait of a query for an index that is being built. All queries of an index share its build.
//!
//! A query that has waited for a moment and is still far ahead of the index is *stalled*. Unless it
//! has returned rows, it *stands aside*: it gives up its worker and its slot, and starts again after
//! the build. A query of a table scans instead if the build will miss its deadline. It needs the
//! node's one *turn* for that, because many scans would leave the build no CPU time.

use super::request::Request;
use crate::Error;
use crate::node::index::cache::Indexes;
use crate::node::index::progress::Progress;
use millstream_runtime::Publish;
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, watch};

pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A query then waits in its worker. Each new start has later offsets, which an index may never
/// reach while its table gets many records.
const RESTARTS_MAX: usize = 4;

/// The state of one query across all its waits and restarts.
#[derive(Default)]
pub(crate) struct Waiter {
    /// End of all waits, from the first stall on.
    deadline: OnceLock<Duration>,
    /// Published at each check while the query is stalled.
    stalled: watch::Sender<Option<Arc<Request>>>,
    restarts: AtomicUsize,
    turn: Mutex<Option<OwnedSemaphorePermit>>,
}

impl Waiter {
    /// Returns the stalled request when the query should stand aside. Cancel-safe.
    pub(crate) async fn stalled(&self) -> Arc<Request> {
        let mut stalled = self.stalled.subscribe();
        if stalled.changed().await.is_ok()
            && self.restarts.fetch_add(1, Ordering::Relaxed) < RESTARTS_MAX
            && let Some(request) = stalled.borrow().clone()
        {
            return request;
        }
        std::future::pending().await
    }

    /// Gives the turn to the next query.
    pub(crate) fn end_scans(&self) {
        self.turn.lock().take();
    }

    /// Returns when the query should scan its table instead of waiting on.
    ///
    /// # Errors
    /// The deadline has passed.
    pub(crate) async fn give_up(
        &self,
        indexes: &Indexes,
        progress: &Mutex<Progress>,
        request: &Arc<Request>,
    ) -> Result<(), Error> {
        let clock = &indexes.runtime.clock;
        let time_max = indexes.limits.time_max;
        // This must come before the time limit of the query, whose error says less.
        let first_deadline = clock.elapsed() + time_max / 5 * 4;
        let deadline = self.deadline.get().copied().unwrap_or(first_deadline);
        loop {
            clock.sleep(CHECK_INTERVAL).await;
            let now = clock.elapsed();
            let progress = *progress.lock();
            let is_late = now >= deadline;
            let is_in_vain = is_late || progress.will_miss(request, now..deadline, time_max / 10);
            if is_in_vain && !request.shape.is_view && self.take_turn(indexes) {
                return Ok(());
            }
            if is_late {
                return Err(still_building(request, progress.percent(request)));
            }
            if progress.is_far_behind(request) {
                self.deadline.get_or_init(|| deadline);
                self.stalled.publish(Some(request.clone()));
            }
        }
    }

    fn take_turn(&self, indexes: &Indexes) -> bool {
        let mut turn = self.turn.lock();
        if turn.is_none() {
            *turn = indexes.scan_turn.clone().try_acquire_owned().ok();
        }
        turn.is_some()
    }
}

fn still_building(request: &Request, percent: i64) -> Error {
    let kind = request.shape.noun();
    Error::Service {
        kind: ErrorKind::Unavailable,
        message: format!(
            "the index of the {kind} {:?} is still being built, and has read {percent} % of its topic; the build goes on, so run the query again",
            request.topic.name
        ),
    }
}
