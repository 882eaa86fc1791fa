//! Sends the events of one partition concurrently with the task that reads it.
//!
//! ```text
//! push -> delivery queue: first attempts -> retry topic and retry queue: later attempts -> delivered | abandoned
//! ```

mod retries;

use crate::delivery::{Attempt, Delivery};
use crate::queue::{DeliveryQueue, Event};
use crate::retry_queue::RetryQueue;
use crate::retry_topic::{RetryTopic, RulePartition};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use millstream_record::{Columns, Failure};
use millstream_runtime::{Shutdown, Tasks};
use millstream_task::{OperatorError, Report};
use millstream_types::{ErrorKind, TimestampMs};
use parking_lot::Mutex;
use std::collections::HashSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};

/// Longest time for open requests to finish when the rule stops.
const STOP_MAX: Duration = Duration::from_secs(5);
/// Longest wait for room in the queue before the task shows that the rule is blocked.
const CAPACITY_WAIT: Duration = Duration::from_secs(3);
/// Longest retry delay for which an event stays in memory. An event with a longer delay goes to the
/// retry topic.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(2);

/// Deliveries of one partition. They stop on drop.
pub struct Dispatcher {
    shared: Arc<Shared>,
    tasks: Tasks,
}

/// Destination of the events of one partition.
pub struct Receiver {
    pub delivery: Delivery,
    pub topic: Arc<RetryTopic>,
    /// Owner of the events in the retry topic.
    pub owner: RulePartition,
}

struct Shared {
    state: Mutex<State>,
    /// Notified when another event may be ready to send.
    changed: Notify,
    /// Notified when there may be room for another event.
    freed: Notify,
    /// Like `freed`, for the task. It keeps a notification until the task waits.
    settled: Notify,
    receiver: Receiver,
    requests: Semaphore,
    shutdown: Shutdown,
    /// Status of the task, which shows failed attempts.
    report: OnceLock<Report>,
}

/// Undelivered events.
#[derive(Default)]
struct State {
    /// Set once the retry topic is loaded. Until then no event may be sent, because it could
    /// overtake a stored event.
    is_loaded: bool,
    queue: DeliveryQueue,
    retries: RetryQueue,
    /// Error of the last failed attempt.
    last_error: Option<String>,
}

impl Dispatcher {
    pub fn start(receiver: Receiver) -> Self {
        let tasks = receiver.delivery.runtime.tasks.child();
        let shared = Arc::new(Shared {
            state: Mutex::default(),
            changed: Notify::new(),
            freed: Notify::new(),
            settled: Notify::new(),
            requests: Semaphore::new(receiver.delivery.parallel()),
            receiver,
            shutdown: tasks.shutdown(),
            report: OnceLock::new(),
        });
        tasks.spawn("deliveries", shared.clone().run());
        Self { shared, tasks }
    }

    /// Sets the status that shows failed attempts. Only the first call has an effect.
    pub fn report_to(&self, report: Report) {
        self.shared.report.get_or_init(|| report);
    }

    /// Queues the events of a batch. An event whose subject has earlier events in the retry topic
    /// is stored there.
    ///
    /// # Errors
    /// The retry topic can't be written. The caller must push the whole batch again.
    pub async fn push(&self, events: &[Event]) -> Result<(), OperatorError> {
        let mut stored: HashSet<i64> = HashSet::new();
        loop {
            let held: Vec<(Event, u32)> = {
                let mut state = self.shared.state.lock();
                let held = state.blocked_by_stored(events, &stored);
                if held.is_empty() {
                    let new = events
                        .iter()
                        .filter(|event| !stored.contains(&event.offset));
                    let new: Vec<&Event> = new
                        .filter(|event| !state.retries.contains(event.offset))
                        .collect();
                    new.into_iter()
                        .for_each(|event| state.queue.push(event.clone()));
                    break;
                }
                held
            };
            self.shared.store(&held).await?;
            stored.extend(held.iter().map(|(event, _)| event.offset));
        }
        self.shared.changed.notify_one();
        Ok(())
    }

    /// Waits for room for another batch.
    ///
    /// # Errors
    /// A retriable error if the queue stays full for a while, so that the task can report that and
    /// do other work.
    pub async fn wait_for_capacity(&self) -> Result<(), OperatorError> {
        let clock = &self.shared.receiver.delivery.runtime.clock;
        let room = async {
            loop {
                let freed = self.shared.freed.notified();
                if self.shared.state.lock().has_capacity() {
                    return;
                }
                freed.await;
            }
        };
        tokio::select! {
            biased;
            () = room => Ok(()),
            () = clock.sleep(CAPACITY_WAIT) => {
                let error = self.shared.state.lock().last_error.clone();
                let reason = error.unwrap_or_else(|| "its target is slower than its input".to_owned());
                let message = format!("{reason}; many events wait, and the rule reads more when some are delivered");
                Err(OperatorError::new(ErrorKind::Unavailable, message))
            }
        }
    }

    /// Returns when an event was delivered, stored or given up, or the retry topic was loaded.
    pub async fn settled(&self) {
        self.shared.settled.notified().await;
    }

    /// Returns the offset at which a restart must read again.
    pub fn first(&self) -> Option<i64> {
        self.shared.state.lock().queue.first()
    }

    /// Returns the number of events in the retry topic whose offsets are below `offset`.
    pub fn stored_below(&self, offset: i64) -> usize {
        self.shared.state.lock().retries.count_below(offset)
    }

    /// Returns whether events may be in the retry topic, or wait for their dead letters.
    pub fn holds_retries(&self) -> bool {
        let state = self.shared.state.lock();
        !state.is_loaded || state.retries.count_below(i64::MAX) > 0 || state.queue.has_abandoned()
    }

    /// Returns the records that could not be delivered, with the reasons.
    pub fn abandoned(&self) -> (Columns, Vec<Failure>) {
        self.shared.state.lock().queue.abandoned()
    }

    /// Removes the first `count` undeliverable records.
    pub fn forget(&self, count: usize) {
        let offsets = self.shared.state.lock().queue.forget(count);
        if offsets.is_empty() {
            return;
        }
        // The deliveries may have stopped already, so the removal runs in a separate task.
        let shared = self.shared.clone();
        self.shared.receiver.delivery.runtime.tasks.spawn("forget-retries", async move {
            if let Err(error) = shared.receiver.topic.remove(&shared.receiver.owner, &offsets).await {
                tracing::warn!(%error, "events that a rule gave up could not be removed from its retries; they become dead letters again after a restart");
            }
        });
    }

    /// Starts no more requests, and waits for the open ones.
    pub async fn stop(&self) {
        self.tasks
            .stop_and_wait(STOP_MAX + Duration::from_secs(1))
            .await;
    }
}

impl Drop for Dispatcher {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

impl State {
    fn has_capacity(&self) -> bool {
        self.is_loaded && self.queue.has_capacity() && self.retries.has_capacity()
    }

    /// Returns the events that must go to the retry topic because it holds an earlier event of
    /// their subject. Later events of that subject in the batch go there too, even if the earlier
    /// event is delivered in the meantime.
    fn blocked_by_stored(&self, events: &[Event], stored: &HashSet<i64>) -> Vec<(Event, u32)> {
        let mut subjects: HashSet<&Bytes> = HashSet::new();
        let mut held = Vec::new();
        for event in events
            .iter()
            .filter(|event| !stored.contains(&event.offset))
        {
            let Some(subject) = &event.subject else {
                continue;
            };
            let is_held =
                self.retries.holds(Some(subject)) && !self.queue.has_subject(Some(subject));
            if (is_held || subjects.contains(subject)) && !self.retries.contains(event.offset) {
                subjects.insert(subject);
                held.push((event.clone(), 0));
            }
        }
        held
    }
}

impl Shared {
    async fn run(self: Arc<Self>) {
        tokio::select! {
            biased;
            () = self.shutdown.requested() => return,
            () = self.load() => {}
        }
        let mut in_flight: FuturesUnordered<BoxFuture<'_, ()>> = FuturesUnordered::new();
        let clock = self.receiver.delivery.runtime.clock.clone();
        loop {
            let next = self.start_all(&mut in_flight, clock.elapsed());
            let due = async {
                match next {
                    Some(at) => clock.sleep(at.saturating_sub(clock.elapsed())).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = self.shutdown.requested() => break,
                Some(()) = in_flight.next() => {}
                () = self.changed.notified() => {}
                () = due => {}
            }
        }
        tokio::select! {
            () = async { while in_flight.next().await.is_some() {} } => {}
            () = clock.sleep(STOP_MAX) => {}
        }
    }

    /// Starts every event that may be sent now. Returns when the next one is due.
    fn start_all<'a>(
        &'a self,
        in_flight: &mut FuturesUnordered<BoxFuture<'a, ()>>,
        now: Duration,
    ) -> Option<Duration> {
        let parallel = self.receiver.delivery.parallel();
        let mut state = self.state.lock();
        while let Some(event) = state.queue.start(parallel, now) {
            in_flight.push(self.deliver(event).boxed());
        }
        // While new events wait, retries get only a few request slots, because a failing endpoint
        // is often slow too.
        let parallel_retries = if state.queue.is_empty() {
            parallel
        } else {
            (parallel / 4).max(1)
        };
        while let Some(event) = state.retries.start(now, parallel_retries) {
            in_flight.push(self.redeliver(event).boxed());
        }
        let times = [state.queue.next_start(parallel), state.retries.next_due()];
        // An event that is due now waits for the end of another request.
        times.into_iter().flatten().filter(|at| *at > now).min()
    }

    /// Posts one event until it is delivered, undeliverable or stored. If the rule stops first, the
    /// event stays in the queue.
    async fn deliver(&self, event: Event) {
        let mut attempts = 0;
        let abandoned = loop {
            attempts += 1;
            let (reason, blame, asked) = match self.attempt(&event.record).await {
                Some(Attempt::Delivered) => break None,
                Some(Attempt::Rejected(reason)) => break Some(reason),
                Some(Attempt::Retriable {
                    reason,
                    blame,
                    asked,
                }) => (reason, blame, asked),
                None => return,
            };
            let Some(wait) =
                self.receiver
                    .delivery
                    .retry_in(attempts, self.age(event.received), asked)
            else {
                break Some(exhausted_reason(attempts, &reason));
            };
            self.report_attempt(&event.record, &reason);
            let now = self.receiver.delivery.runtime.clock.elapsed();
            self.state.lock().queue.retry(event.offset, blame, now);
            self.changed.notify_one();
            if wait > MEMORY_WAIT_MAX {
                return self.move_to_retry_topic(event, attempts, wait).await;
            }
            tokio::select! {
                biased;
                () = self.shutdown.requested() => return,
                () = self.receiver.delivery.runtime.clock.sleep(wait) => {}
            }
        };
        if abandoned.is_none() {
            self.report_delivery();
        }
        {
            let mut state = self.state.lock();
            if abandoned.is_none() {
                self.wake(&mut state);
            }
            state.queue.finish(event, abandoned);
        }
        self.on_finished();
    }

    /// Retries all events at once if the endpoint was unavailable before this delivery.
    fn wake(&self, state: &mut State) {
        if state.queue.is_down(self.receiver.delivery.parallel()) {
            state
                .retries
                .wake(self.receiver.delivery.runtime.clock.elapsed());
        }
    }

    /// Waits for a free request slot and makes one attempt. Returns `None` if the rule stops first.
    async fn attempt(&self, record: &Columns) -> Option<Attempt> {
        tokio::select! {
            biased;
            () = self.shutdown.requested() => None,
            permit = self.requests.acquire() => {
                let _permit = permit.ok()?;
                Box::pin(self.receiver.delivery.attempt(record, &self.shutdown)).await
            }
        }
    }

    fn age(&self, received: TimestampMs) -> Duration {
        let now = self.receiver.delivery.runtime.clock.now();
        Duration::from_millis(u64::try_from(now.0 - received.0).unwrap_or_default())
    }

    fn report_attempt(&self, record: &Columns, reason: &str) {
        let name = self.receiver.delivery.name(record);
        self.report_failure(format!("{reason} ({name})"));
    }

    /// Reports an error after which the delivery continues.
    fn report_failure(&self, reason: String) {
        self.state.lock().last_error = Some(reason.clone());
        if let Some(report) = self.report.get() {
            report.retrying(OperatorError::new(ErrorKind::Unavailable, reason));
        }
    }

    fn report_delivery(&self) {
        if let Some(report) = self.report.get() {
            report.delivered(1);
        }
    }

    /// Clears the reported error once no event waits for the endpoint to work, and makes room for
    /// other events.
    fn on_finished(&self) {
        let has_recovered = {
            let mut state = self.state.lock();
            let is_down = state.queue.is_down(self.receiver.delivery.parallel());
            let is_waiting = state.queue.is_retrying()
                || !state.retries.is_empty()
                || is_down && !state.queue.is_empty();
            !is_waiting && state.last_error.take().is_some()
        };
        if has_recovered && let Some(report) = self.report.get() {
            report.recovered();
        }
        self.announce_room();
    }

    fn announce_room(&self) {
        self.freed.notify_waiters();
        self.settled.notify_one();
    }
}

/// Returns the reason for giving up an event after its last attempt.
fn exhausted_reason(attempts: u32, reason: &str) -> String {
    format!("it was given up after {attempts} attempts: {reason}")
}
