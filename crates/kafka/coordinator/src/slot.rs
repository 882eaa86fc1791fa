//! One led partition of an internal topic: its shard behind a short lock, the write queue and the
//! waiting requests.

use crate::config::QUEUED_BYTES_MAX;
use crate::error::Error;
use crate::shard::{QueuedWrite, Shard, ShardEffects, Unavailable};
use millstream_record::StoredRecord;
use millstream_runtime::Clock;
use millstream_types::{Now, PartitionIndex, Ticket, Waiter};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

pub(crate) struct Slot<S: Shard> {
    index: PartitionIndex,
    clock: Arc<dyn Clock>,
    state: Mutex<State<S>>,
    /// Wakes the driver after a write or job was queued or a timer may have become earlier.
    pub(crate) wake: Notify,
    /// Wakes requests that wait for the shard's state to change.
    pub(crate) state_changed: Notify,
}

pub(crate) struct Queued<S: Shard> {
    pub(crate) write: S::Write,
    /// Transactional producer of a write that needs its own append.
    pub(crate) transactional: Option<S::TransactionalWrite>,
}

impl<S: Shard> Queued<S> {
    fn bytes(&self) -> usize {
        self.write.records().iter().map(StoredRecord::size).sum()
    }
}

struct State<S: Shard> {
    /// Set when this node no longer leads the partition. Further requests to the slot get
    /// NOT_COORDINATOR.
    is_closed: bool,
    /// `None` while the log is loading.
    shard: Option<S>,
    /// Reason why the log cannot be loaded: its records are damaged.
    damage: Option<String>,
    waiters: BTreeMap<Waiter, oneshot::Sender<S::Reply>>,
    waiter_count: u64,
    queue: VecDeque<Queued<S>>,
    queued_bytes: usize,
    /// Bounded: there are at most a few jobs for each entry of the shard.
    jobs: Vec<S::Job>,
}

impl<S: Shard> State<S> {
    /// Queues writes and jobs, and sends replies. A reply without a receiver is discarded.
    fn queue_effects(&mut self, effects: S::Effects, transactional: Option<S::TransactionalWrite>) {
        let ShardEffects {
            writes,
            replies,
            jobs,
        } = S::split_effects(effects);
        for write in writes {
            let transactional = transactional.filter(|_| write.is_transactional());
            let queued = Queued {
                write,
                transactional,
            };
            self.queued_bytes += queued.bytes();
            self.queue.push_back(queued);
        }
        for (waiter, reply) in replies {
            if let Some(answer) = self.waiters.remove(&waiter) {
                let _ = answer.send(reply);
            }
        }
        self.jobs.extend(jobs);
    }
}

impl<S: Shard> Slot<S> {
    /// Creates the slot of a partition whose log is not loaded yet.
    pub(crate) fn new(index: PartitionIndex, clock: Arc<dyn Clock>) -> Self {
        let state = State {
            is_closed: false,
            shard: None,
            damage: None,
            waiters: BTreeMap::new(),
            waiter_count: 0,
            queue: VecDeque::new(),
            queued_bytes: 0,
            jobs: Vec::new(),
        };
        Self {
            index,
            clock,
            state: Mutex::new(state),
            wake: Notify::new(),
            state_changed: Notify::new(),
        }
    }

    pub(crate) const fn index(&self) -> PartitionIndex {
        self.index
    }

    /// Returns whether the log is loaded, or cannot be loaded because it is damaged.
    pub(crate) fn has_finished_loading(&self) -> bool {
        let state = self.state.lock();
        state.shard.is_some() || state.damage.is_some()
    }

    /// Starts a request about `name`. The reply arrives through the receiver. Dropping the receiver
    /// discards the reply, but not the request's writes.
    pub(crate) fn begin(
        &self,
        name: &str,
        decide: impl FnOnce(&mut S, Waiter, Now) -> S::Effects,
    ) -> Result<oneshot::Receiver<S::Reply>, Error> {
        self.begin_transactional(name, None, decide)
    }

    /// Like [`Self::begin`], for a request whose writes belong to a transactional producer.
    pub(crate) fn begin_transactional(
        &self,
        name: &str,
        transactional: Option<S::TransactionalWrite>,
        decide: impl FnOnce(&mut S, Waiter, Now) -> S::Effects,
    ) -> Result<oneshot::Receiver<S::Reply>, Error> {
        let now = self.now();
        let mut state = self.state.lock();
        let state = &mut *state;
        if state.queued_bytes > QUEUED_BYTES_MAX {
            return Err(Error::Busy {
                queued_bytes: state.queued_bytes,
                limit_bytes: QUEUED_BYTES_MAX,
            });
        }
        let Some(shard) = &mut state.shard else {
            return Err(self.not_loaded(name, state));
        };
        let waiter = Waiter(state.waiter_count);
        state.waiter_count += 1;
        let (answer, receiver) = oneshot::channel();
        state.waiters.insert(waiter, answer);
        let effects = decide(shard, waiter, now);
        state.queue_effects(effects, transactional);
        self.wake.notify_one();
        Ok(receiver)
    }

    /// Runs a request that can be answered immediately.
    pub(crate) fn query<T>(
        &self,
        name: &str,
        answer: impl FnOnce(&mut S, Now) -> T,
    ) -> Result<T, Error> {
        let now = self.now();
        let mut state = self.state.lock();
        match &mut state.shard {
            Some(shard) => Ok(answer(shard, now)),
            None => Err(self.not_loaded(name, &state)),
        }
    }

    /// As [`Self::query`], for requests about all partitions. Returns `None` if the log is damaged,
    /// so that the other partitions stay available.
    pub(crate) fn query_unless_damaged<T>(
        &self,
        answer: impl FnOnce(&mut S, Now) -> T,
    ) -> Result<Option<T>, Error> {
        match self.query("", answer) {
            Err(Error::Damaged { .. }) => Ok(None),
            answer => answer.map(Some),
        }
    }

    fn not_loaded(&self, name: &str, state: &State<S>) -> Error {
        match &state.damage {
            _ if state.is_closed => S::unavailable(name, Unavailable::NotLed(self.index)),
            Some(cause) => Error::Damaged {
                topic: S::TOPIC,
                partition: self.index,
                cause: cause.clone(),
            },
            None => S::unavailable(name, Unavailable::Loading(self.index)),
        }
    }

    /// Records why the log cannot be loaded. Requests fail with [`Error::Damaged`] until it is
    /// loaded.
    pub(crate) fn set_damaged(&self, cause: String) {
        self.state.lock().damage = Some(cause);
    }

    pub(crate) fn now(&self) -> Now {
        Now {
            wall: self.clock.now(),
            elapsed_ms: u64::try_from(self.clock.elapsed().as_millis()).unwrap_or(u64::MAX),
        }
    }

    /// Installs the loaded shard and starts to accept requests, unless the slot was closed
    /// meanwhile.
    pub(crate) fn install(&self, mut shard: S) {
        let effects = shard.loaded(self.now());
        let mut state = self.state.lock();
        if state.is_closed {
            return;
        }
        state.shard = Some(shard);
        state.damage = None;
        state.queue_effects(effects, None);
    }

    /// Stops serving the partition because this node no longer leads it.
    pub(crate) fn close(&self) {
        self.state.lock().is_closed = true;
        self.unload();
    }

    /// Rejects requests until the log is loaded again. Waiting requests get NOT_COORDINATOR.
    pub(crate) fn unload(&self) {
        let mut state = self.state.lock();
        if let Some(mut shard) = state.shard.take() {
            let effects = shard.unload(self.now());
            state.queue_effects(effects, None);
        }
        state.queue.clear();
        state.queued_bytes = 0;
        state.jobs.clear();
        // The shard has answered the requests that it knows. All other waiting requests notice that
        // their sender was dropped.
        state.waiters.clear();
        drop(state);
        self.state_changed.notify_waiters();
    }

    /// Fires expired timers.
    pub(crate) fn tick(&self) {
        self.decide(|shard, now| {
            if self.clock.trusted_now().is_none() {
                shard.postpone_expiry(now);
            }
            shard.tick(now)
        });
    }

    /// Handles the outcome of the writes up to `ticket`.
    pub(crate) fn complete_writes(
        &self,
        ticket: Ticket,
        transactional: Option<S::TransactionalWrite>,
        outcome: Result<(), S::WriteError>,
    ) {
        self.decide(|shard, now| match transactional {
            Some(transactional) => shard.transactional_written(transactional, ticket, outcome, now),
            None => shard.written(ticket, outcome, now),
        });
    }

    /// Runs a decision without a waiting request.
    pub(crate) fn decide(&self, decide: impl FnOnce(&mut S, Now) -> S::Effects) {
        let now = self.now();
        let mut state = self.state.lock();
        if let Some(shard) = &mut state.shard {
            let effects = decide(shard, now);
            state.queue_effects(effects, None);
        }
        drop(state);
        self.state_changed.notify_waiters();
    }

    /// Time until the next timer.
    pub(crate) fn until_next_timer(&self) -> Duration {
        let now = self.now();
        let deadline = self
            .state
            .lock()
            .shard
            .as_ref()
            .map_or(u64::MAX, Shard::next_deadline);
        Duration::from_millis(deadline.saturating_sub(now.elapsed_ms))
    }

    /// Takes writes from the queue in order: about `bytes_max`, and at least one. A write that
    /// needs its own append is taken alone.
    pub(crate) fn take_writes(&self, bytes_max: usize) -> Vec<Queued<S>> {
        let mut state = self.state.lock();
        let mut taken = Vec::new();
        let mut bytes = 0;
        while let Some(front) = state.queue.front() {
            let next = front.bytes();
            let is_transactional = front.transactional.is_some();
            if !taken.is_empty() && (is_transactional || bytes + next > bytes_max) {
                break;
            }
            bytes += next;
            taken.extend(state.queue.pop_front());
            if is_transactional {
                break;
            }
        }
        state.queued_bytes = state.queued_bytes.saturating_sub(bytes);
        taken
    }

    pub(crate) fn take_jobs(&self) -> Vec<S::Job> {
        std::mem::take(&mut self.state.lock().jobs)
    }
}
