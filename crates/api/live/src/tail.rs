//! A *tail* follows the topic of one view for all pages of a node.
//!
//! It starts at the last commit, after a check that the view has a whole result. It belongs to one
//! definition of the view and one leader epoch, and *closes* when either changes, after any error,
//! and when no page uses it. Its polls then look for a new tail, and check their rights again.

use crate::budget::{Budget, Reservation};
use crate::change::Change;
use crate::error::Error;
use crate::filter::Filter;
use crate::log::{Log, Read};
use crate::polls::Polls;
use crate::recent::{Recent, Since};
use crate::request::Position;
use millstream_runtime::{Clock, Deadline, idle};
use millstream_telemetry::{Counter, Gauge};
use millstream_types::{LeaderEpoch, Offset};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

const RECENT_BYTES_MAX: usize = 8 << 20;
const UNUSED_TIME_MAX: Duration = Duration::from_secs(60);
/// No event tells other nodes that the task of a view has failed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after an error, which the next tail may meet at once.
const ERROR_PAUSE: Duration = Duration::from_millis(100);

/// The parts that all tails of a node share.
pub(crate) struct Shared {
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) memory: Arc<Budget>,
    /// Number of tails that run.
    pub(crate) running: AtomicUsize,
    pub(crate) polls: Gauge,
    pub(crate) wakeups: Counter,
}

pub(crate) struct Tail {
    pub(crate) log: Log,
    pub(crate) epoch: LeaderEpoch,
    shared: Arc<Shared>,
    state: Mutex<State>,
    closed: Notify,
}

struct State {
    recent: Recent,
    memory: Reservation,
    polls: Polls,
    used_at: Duration,
    is_closed: bool,
}

pub(crate) enum Lookup<'a> {
    /// The changes, and the position after them.
    Changes(Vec<Arc<Change>>, Position),
    Wait(Wait<'a>),
    Log,
    Gone,
    Closed,
}

/// A poll, which ends when this is dropped.
pub(crate) struct Wait<'a> {
    tail: &'a Tail,
    id: u64,
    from: Position,
    woken: oneshot::Receiver<Offset>,
}

impl Tail {
    /// The caller must then call [`Self::run`].
    pub(crate) async fn new(log: Log, shared: Arc<Shared>) -> Result<Self, Error> {
        log.view.check().await?;
        let bounds = log.topics.bounds(log.view.partition).await?;
        let mut recent = Recent::new(bounds.high_watermark);
        // A page can name any offset, and would get the keys of rows that were deleted since.
        if log.view.had_other_audience() {
            recent.floor = bounds.high_watermark;
        }
        let state = State {
            recent,
            memory: shared.memory.reserve(),
            polls: Polls::default(),
            used_at: shared.clock.elapsed(),
            is_closed: false,
        };
        Ok(Self {
            log,
            epoch: bounds.leader_epoch,
            shared,
            state: Mutex::new(state),
            closed: Notify::new(),
        })
    }

    pub(crate) async fn run(self: Arc<Self>) {
        self.shared.running.fetch_add(1, Ordering::Relaxed);
        let ended = tokio::select! {
            biased;
            () = self.closed.notified() => Ok(()),
            () = self.log.topics.elected(self.log.view.partition, self.epoch) => Ok(()),
            ended = self.watch() => ended,
            ended = self.follow() => ended,
        };
        if let Err(error) = ended {
            // A lasting error also fails the next request, which logs it.
            tracing::debug!(
                view = self.log.view.name,
                ?error,
                "the tail of a live view ends"
            );
            self.shared.clock.sleep(ERROR_PAUSE).await;
        }
        self.close();
        self.shared.running.fetch_sub(1, Ordering::Relaxed);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }

    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        let end = state.recent.end;
        state.is_closed = true;
        state.polls.end_all(end);
        state.forget_changes();
        self.closed.notify_one();
    }

    /// Finds the changes since `from`, whose epoch must not be older than that of the tail. A page
    /// that comes from another node can be ahead of the tail, and then has no changes yet.
    pub(crate) fn lookup(
        &self,
        from: Position,
        filter: &Arc<Filter>,
        may_wait: bool,
    ) -> Lookup<'_> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Lookup::Closed;
        }
        state.used_at = self.shared.clock.elapsed();
        let offset = if from.epoch == self.epoch {
            from.offset
        } else {
            Offset(i64::MAX)
        };
        match state.recent.since(offset, filter) {
            Since::Known(changes) if changes.is_empty() && may_wait => {
                let (id, woken) = state.polls.add(filter.clone(), offset);
                self.shared.polls.add(1);
                Lookup::Wait(Wait {
                    tail: self,
                    id,
                    from,
                    woken,
                })
            }
            Since::Known(changes) => Lookup::Changes(changes, from.max(self.at(state.recent.end))),
            Since::Log => Lookup::Log,
            Since::Gone => Lookup::Gone,
        }
    }

    /// Saves other pages a read of the log that has ended with [`Read::Gone`].
    pub(crate) fn refuse_up_to(&self, offset: Offset) {
        let floor = &mut self.state.lock().recent.floor;
        *floor = (offset + 1).max(*floor);
    }

    pub(crate) const fn at(&self, offset: Offset) -> Position {
        Position {
            epoch: self.epoch,
            offset,
        }
    }

    /// Returns when the view has changed or no page uses it.
    async fn watch(&self) -> Result<(), Error> {
        let clock = &self.shared.clock;
        loop {
            clock.sleep(CHECK_INTERVAL).await;
            let used_at = self.state.lock().used_at;
            if clock.elapsed() >= used_at + UNUSED_TIME_MAX || !self.log.view.is_current() {
                return Ok(());
            }
            self.log.view.check().await?;
        }
    }

    /// Returns when the next changes cannot be kept. The next tail starts after them.
    async fn follow(&self) -> Result<(), Error> {
        let all = Arc::new(Filter::default());
        loop {
            let from = self.state.lock().recent.end;
            let partition = self.log.view.partition;
            self.log.topics.readable(partition, from).await?;
            let memory = self.shared.memory.reserve();
            let read = self.log.read(self.at(from), all.clone(), memory).await?;
            let Read::Changes {
                changes,
                end,
                memory,
            } = read
            else {
                return Ok(());
            };
            drop(memory);
            self.append(changes, end);
        }
    }

    fn append(&self, changes: Vec<Arc<Change>>, end: Offset) {
        // All tails together leave most of their budget for the commits that they read.
        let running = self.shared.running.load(Ordering::Relaxed).max(1);
        let bytes_max = RECENT_BYTES_MAX.min(self.shared.memory.bytes_max / 4 / running);
        let state = &mut *self.state.lock();
        if state.is_closed {
            return;
        }
        let woken = state.polls.wake(&changes, state.recent.end);
        self.shared.wakeups.add(woken);
        state.recent.append(changes, end, bytes_max);
        if state.memory.resize(state.recent.bytes).is_err() {
            state.forget_changes();
        }
    }
}

impl State {
    fn forget_changes(&mut self) {
        let floor = self.recent.floor;
        self.recent = Recent::new(self.recent.end);
        self.recent.floor = floor;
        self.memory.release();
    }
}

impl Wait<'_> {
    /// Waits for a change or the deadline, and returns a position before which the page has no
    /// further changes.
    pub(crate) async fn finish(mut self, deadline: Deadline) -> Position {
        let tail = self.tail;
        let quiet_end = match idle(&*tail.shared.clock, deadline, &mut self.woken).await {
            Some(woken) => woken.ok(),
            None => {
                self.end();
                self.woken.try_recv().ok()
            }
        };
        quiet_end.map_or(self.from, |offset| self.from.max(tail.at(offset)))
    }

    fn end(&self) {
        let state = &mut *self.tail.state.lock();
        state.polls.end(self.id, state.recent.end);
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.end();
        self.tail.shared.polls.add(-1);
    }
}
