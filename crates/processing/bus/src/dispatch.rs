//! Sends the events of one partition concurrently with the task that reads it.
//!
//! ```text
//! push -> lanes: first attempts -> retry topic and queue: later attempts -> delivered | given up
//! ```

mod retries;

use crate::delivery::{Attempt, Delivery};
use crate::lanes::{Event, Lanes};
use crate::retry_queue::RetryQueue;
use crate::retry_topic::{Owner, RetryTopic};
use crate::spec::Checked;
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
const ROOM_WAIT: Duration = Duration::from_secs(3);
/// Longest retry delay for which an event stays in memory. An event with a longer delay goes to the retry topic.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(2);

/// Deliveries of one partition. They stop on drop.
pub struct Dispatch {
    shared: Arc<Shared>,
    tasks: Tasks,
}

/// Destination of the events of one partition.
pub struct Route {
    pub rule: Arc<Checked>,
    pub delivery: Delivery,
    pub topic: Arc<RetryTopic>,
    /// Owner of the events in the retry topic.
    pub owner: Owner,
}

struct Shared {
    state: Mutex<State>,
    /// Notified when another event may be ready to send.
    changed: Notify,
    /// Notified when there may be room for another event.
    freed: Notify,
    route: Route,
    requests: Semaphore,
    shutdown: Shutdown,
    /// Status of the task, which shows failed attempts.
    report: OnceLock<Report>,
}

/// Undelivered events.
#[derive(Default)]
struct State {
    /// Set once the retry topic is loaded. Until then no event may be sent, because it could overtake a stored event.
    is_loaded: bool,
    lanes: Lanes,
    retries: RetryQueue,
    /// Error of the last failed attempt.
    last_error: Option<String>,
}

impl Dispatch {
    pub fn start(route: Route) -> Self {
        let tasks = route.delivery.runtime.tasks.child();
        let shared = Arc::new(Shared {
            state: Mutex::default(),
            changed: Notify::new(),
            freed: Notify::new(),
            requests: Semaphore::new(route.delivery.parallel()),
            route,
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

    /// Returns the current time, for [`Event::received`].
    pub fn now(&self) -> TimestampMs {
        self.shared.route.delivery.runtime.clock.now()
    }

    /// Queues the events of a batch. An event whose subject has earlier events in the retry topic is stored there.
    ///
    /// # Errors
    /// The retry topic can't be written. The caller must push the whole batch again.
    pub async fn push(&self, events: &[Event]) -> Result<(), OperatorError> {
        let mut stored: HashSet<i64> = HashSet::new();
        loop {
            let held: Vec<(Event, u32)> = {
                let mut state = self.shared.state.lock();
                let held = state.held(events, &stored);
                if held.is_empty() {
                    let new = events.iter().filter(|event| !stored.contains(&event.offset));
                    let new: Vec<&Event> = new.filter(|event| !state.retries.contains(event.offset)).collect();
                    new.into_iter().for_each(|event| state.lanes.push(event.clone()));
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
    /// A retriable error if the queue stays full for a while, so that the task can report that and do other work.
    pub async fn room(&self) -> Result<(), OperatorError> {
        let clock = &self.shared.route.delivery.runtime.clock;
        let room = async {
            loop {
                let freed = self.shared.freed.notified();
                if self.shared.state.lock().has_room() {
                    return;
                }
                freed.await;
            }
        };
        tokio::select! {
            biased;
            () = room => Ok(()),
            () = clock.sleep(ROOM_WAIT) => {
                let error = self.shared.state.lock().last_error.clone();
                let why = error.unwrap_or_else(|| "its target is slower than its input".to_owned());
                let message = format!("{why}; many events wait, and the rule reads more when some are delivered");
                Err(OperatorError::new(ErrorKind::Unavailable, message))
            }
        }
    }

    /// Returns the offset at which a restart must read again.
    pub fn first(&self) -> Option<i64> {
        self.shared.state.lock().lanes.first()
    }

    /// Returns the records that could not be delivered, with the reasons.
    pub fn given_up(&self) -> (Columns, Vec<Failure>) {
        self.shared.state.lock().lanes.given_up()
    }

    /// Removes the first `count` undeliverable records.
    pub fn forget(&self, count: usize) {
        let offsets = self.shared.state.lock().lanes.forget(count);
        if offsets.is_empty() {
            return;
        }
        // The deliveries may have stopped already, so the removal runs in a separate task.
        let shared = self.shared.clone();
        self.shared.route.delivery.runtime.tasks.spawn("forget-retries", async move {
            if let Err(error) = shared.route.topic.remove(&shared.route.owner, &offsets).await {
                tracing::warn!(%error, "events that a rule gave up could not be removed from its retries; they become dead letters again after a restart");
            }
        });
    }

    /// Starts no more requests, and waits for the open ones.
    pub async fn stop(&self) {
        self.tasks.stop_and_wait(STOP_MAX + Duration::from_secs(1)).await;
    }
}

impl Drop for Dispatch {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

impl State {
    fn has_room(&self) -> bool {
        self.is_loaded && self.lanes.has_room() && self.retries.has_room()
    }

    /// Returns the events that must go to the retry topic because it holds an earlier event of their subject. Later
    /// events of that subject in the batch go there too, even if the earlier event is delivered in the meantime.
    fn held(&self, events: &[Event], stored: &HashSet<i64>) -> Vec<(Event, u32)> {
        let mut subjects: HashSet<&Bytes> = HashSet::new();
        let mut held = Vec::new();
        for event in events.iter().filter(|event| !stored.contains(&event.offset)) {
            let Some(subject) = &event.subject else { continue };
            let is_held = self.retries.holds(Some(subject)) && !self.lanes.has_subject(Some(subject));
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
        let mut under_way: FuturesUnordered<BoxFuture<'_, ()>> = FuturesUnordered::new();
        let clock = self.route.delivery.runtime.clock.clone();
        loop {
            let next = self.start_all(&mut under_way, clock.elapsed());
            let due = async {
                match next {
                    Some(at) => clock.sleep(at.saturating_sub(clock.elapsed())).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = self.shutdown.requested() => break,
                Some(()) = under_way.next() => {}
                () = self.changed.notified() => {}
                () = due => {}
            }
        }
        tokio::select! {
            () = async { while under_way.next().await.is_some() {} } => {}
            () = clock.sleep(STOP_MAX) => {}
        }
    }

    /// Starts every event that may be sent now. Returns when the next one is due.
    fn start_all<'a>(&'a self, under_way: &mut FuturesUnordered<BoxFuture<'a, ()>>, now: Duration) -> Option<Duration> {
        let parallel = self.route.delivery.parallel();
        let mut state = self.state.lock();
        while let Some(event) = state.lanes.start(parallel, now) {
            under_way.push(self.deliver(event).boxed());
        }
        // While new events wait, retries get only a few request slots, because a failing endpoint is often slow too.
        let parallel_retries = if state.lanes.is_empty() { parallel } else { (parallel / 4).max(1) };
        while let Some(event) = state.retries.start(now, parallel_retries) {
            under_way.push(self.redeliver(event).boxed());
        }
        let times = [state.lanes.next_start(parallel), state.retries.next_due()];
        // An event that is due now waits for the end of another request.
        times.into_iter().flatten().filter(|at| *at > now).min()
    }

    /// Posts one event until it is delivered, undeliverable or stored. If the rule stops first, the event stays in the
    /// queue.
    async fn deliver(&self, event: Event) {
        let mut attempts = 0;
        let given_up = loop {
            attempts += 1;
            let (why, asked) = match self.attempt(event.body.clone()).await {
                Some(Attempt::Delivered) => break None,
                Some(Attempt::Refused(why)) => break Some(why),
                Some(Attempt::Later(why, asked)) => (why, asked),
                None => return,
            };
            let Some(wait) = self.route.delivery.retry_in(attempts, self.age(event.received), asked) else {
                break Some(over(attempts, &why));
            };
            self.failed(why);
            self.state.lock().lanes.retry(event.offset);
            self.changed.notify_one();
            if wait > MEMORY_WAIT_MAX {
                return self.hand_over(event, attempts, wait).await;
            }
            tokio::select! {
                biased;
                () = self.shutdown.requested() => return,
                () = self.route.delivery.runtime.clock.sleep(wait) => {}
            }
        };
        {
            let mut state = self.state.lock();
            if given_up.is_none() {
                self.wake(&mut state);
            }
            state.lanes.finish(event, given_up);
        }
        self.settled(attempts > 1);
    }

    /// Retries all events at once if the endpoint was unavailable before this delivery.
    fn wake(&self, state: &mut State) {
        if state.lanes.is_down(self.route.delivery.parallel()) {
            state.retries.wake(self.route.delivery.runtime.clock.elapsed());
        }
    }

    /// Waits for a free request slot and makes one attempt. Returns `None` if the rule stops first.
    async fn attempt(&self, body: Bytes) -> Option<Attempt> {
        tokio::select! {
            biased;
            () = self.shutdown.requested() => None,
            permit = self.requests.acquire() => {
                let _permit = permit.ok()?;
                Some(self.route.delivery.attempt(body).await)
            }
        }
    }

    fn age(&self, received: TimestampMs) -> Duration {
        let now = self.route.delivery.runtime.clock.now();
        Duration::from_millis(u64::try_from(now.0 - received.0).unwrap_or_default())
    }

    /// Reports an error after which the delivery continues.
    fn failed(&self, why: String) {
        self.state.lock().last_error = Some(why.clone());
        if let Some(report) = self.report.get() {
            report.retrying(OperatorError::new(ErrorKind::Unavailable, why));
        }
    }

    /// Clears the reported error after the last retry, and makes room for other events.
    fn settled(&self, was_retried: bool) {
        let is_last = {
            let state = self.state.lock();
            !state.lanes.is_retrying() && state.retries.is_empty()
        };
        if was_retried
            && is_last
            && let Some(report) = self.report.get()
        {
            report.recovered();
        }
        self.freed.notify_waiters();
    }
}

/// Returns the reason for giving up an event after its last attempt.
fn over(attempts: u32, why: &str) -> String {
    format!("it was given up after {attempts} attempts: {why}")
}
