//! Order of deliveries: events of one subject are sent one after another, and subjects do not wait
//! for each other.
//!
//! ```text
//! push -> (queued behind earlier events of its subject) -> ready, oldest first -> start -> finish, or stored for later
//! ```
//! An unavailable endpoint fails every event. To avoid using up the attempts of all queued events
//! during an outage, new ones are started only now and then while nothing is delivered.
//! The failing events may also be the cause, so these probes come from both ends of the queue.

use bytes::Bytes;
use millstream_record::{Columns, Failure};
use millstream_sender::{Blame, Failures, Health};
use millstream_types::TimestampMs;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::time::Duration;

/// Number of queued events at which the partition is not read further.
const EVENTS_MAX: usize = 10_000;
/// Size of the queued events at which the partition is not read further.
const BYTES_MAX: usize = 16 << 20;
/// Maximum number of finished events after the oldest unfinished event. A restart sends them again.
const OUT_OF_ORDER_MAX: usize = 10_000;
/// Maximum number of concurrently retried events while others are delivered.
const RETRYING_MAX: usize = 64;
/// Name of the only server in the [`Health`] of a queue.
const ENDPOINT: &str = "endpoint";

/// An event to deliver.
#[derive(Debug, Clone)]
pub struct Event {
    pub offset: i64,
    /// Events with the same subject stay in order. Events without one have no order.
    pub subject: Option<Bytes>,
    /// Record with the event.
    pub record: Columns,
    /// Time at which the rule received the event.
    pub received: TimestampMs,
}

/// An undeliverable event.
#[derive(Debug, Clone)]
pub struct AbandonedEvent {
    /// Record with the event, with its offset in the input partition.
    pub record: Columns,
    pub reason: String,
    /// Set if the event is in the retry topic, so that a restart need not read it from the input
    /// again.
    pub is_stored: bool,
}

impl Event {
    fn bytes(&self) -> usize {
        self.record.payload_bytes()
    }
}

/// Undelivered events of one partition.
#[derive(Default)]
pub struct DeliveryQueue {
    /// Offsets of events that are neither delivered nor given up.
    open: BTreeSet<i64>,
    /// Size of the queued events.
    bytes: usize,
    /// Events that wait for an earlier event of the same subject.
    blocked: HashMap<Bytes, VecDeque<Event>>,
    ready: BTreeMap<i64, Event>,
    in_flight: usize,
    retrying: BTreeMap<i64, Failures>,
    health: Health,
    /// Set if the last event was taken from the newest end of the queue.
    took_newest: bool,
    /// Highest offset that was started.
    newest_started: Option<i64>,
    /// Time of the last start on the monotonic clock.
    last_start: Duration,
    /// Offsets of finished events after the first unfinished event.
    finished_out_of_order: BTreeSet<i64>,
    abandoned: Vec<AbandonedEvent>,
}

impl DeliveryQueue {
    /// Returns whether the queue has room for another event.
    pub fn has_capacity(&self) -> bool {
        self.open.len() < EVENTS_MAX
            && self.bytes < BYTES_MAX
            && self.finished_out_of_order.len() < OUT_OF_ORDER_MAX
    }

    /// Queues an event behind those of its subject.
    pub fn push(&mut self, event: Event) {
        self.open.insert(event.offset);
        self.bytes += event.bytes();
        let Some(subject) = event.subject.clone() else {
            self.ready.insert(event.offset, event);
            return;
        };
        match self.blocked.get_mut(&subject) {
            Some(blocked) => blocked.push_back(event),
            None => {
                self.blocked.insert(subject, VecDeque::new());
                self.ready.insert(event.offset, event);
            }
        }
    }

    /// Returns whether events of this subject are queued or being sent.
    pub fn has_subject(&self, subject: Option<&Bytes>) -> bool {
        subject.is_some_and(|subject| self.blocked.contains_key(subject))
    }

    /// Removes and returns the next event to send, if `parallel` concurrent requests allow another
    /// one.
    pub fn start(&mut self, parallel: usize, now: Duration) -> Option<Event> {
        let is_late = self.next_start(parallel).is_some_and(|at| at <= now);
        if self.in_flight - self.retrying.len() >= parallel
            || self.retrying.len() >= RETRYING_MAX.max(parallel)
            || (self.is_down(parallel) && !is_late)
        {
            return None;
        }
        let has_news = self.ready.keys().next_back().copied() > self.newest_started;
        self.took_newest = self.is_down(parallel) && (has_news || !self.took_newest);
        let (_, event) = if self.took_newest {
            self.ready.pop_last()?
        } else {
            self.ready.pop_first()?
        };
        self.newest_started = self.newest_started.max(Some(event.offset));
        self.in_flight += 1;
        self.last_start = now;
        Some(event)
    }

    /// Returns whether the endpoint seems to be unavailable.
    pub fn is_down(&self, parallel: usize) -> bool {
        self.health.probe_delay(ENDPOINT, parallel).is_some()
    }

    /// Returns when the next event may start while the endpoint is unavailable.
    pub fn next_start(&self, parallel: usize) -> Option<Duration> {
        let interval = self.health.probe_delay(ENDPOINT, parallel)?;
        (!self.ready.is_empty()).then(|| self.last_start + interval)
    }

    /// Returns whether no event is queued or being sent.
    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Returns whether an event is being retried.
    pub fn is_retrying(&self) -> bool {
        !self.retrying.is_empty()
    }

    /// Records a failed attempt that will be retried.
    pub fn retry(&mut self, offset: i64, blame: Blame, now: Duration) {
        // The rule's retry policy decides when an event is given up, not the verdict.
        let failures = self.retrying.entry(offset).or_default();
        self.health.failed(ENDPOINT, failures, blame, now);
    }

    /// Records that the endpoint accepted an event.
    pub fn recovered(&self) {
        let ticket = self.health.ticket(ENDPOINT);
        self.health
            .succeeded(ENDPOINT, ticket, &Failures::default());
    }

    /// Records that events of one subject are in the retry topic. Returns the later events of the
    /// subject, which must be stored too, because they stay in order.
    pub fn stored(&mut self, events: &[Event]) -> Vec<Event> {
        events.iter().for_each(|event| self.close(event));
        let Some(subject) = events.first().and_then(|event| event.subject.as_ref()) else {
            return Vec::new();
        };
        let later: Vec<Event> = self
            .blocked
            .get_mut(subject)
            .into_iter()
            .flat_map(|blocked| blocked.drain(..))
            .collect();
        if later.is_empty() {
            self.blocked.remove(subject);
        }
        later
    }

    /// Frees the request slot of a started event that has moved to the retry topic.
    pub fn move_to_retry_topic(&mut self, offset: i64) {
        self.in_flight -= 1;
        self.retrying.remove(&offset);
    }

    /// Records that a started event was delivered, or given up for a reason.
    pub fn finish(&mut self, event: Event, abandoned: Option<String>) {
        self.in_flight -= 1;
        self.retrying.remove(&event.offset);
        if let Some(blocked) = event
            .subject
            .as_ref()
            .and_then(|subject| self.blocked.get_mut(subject))
        {
            match blocked.pop_front() {
                Some(next) => drop(self.ready.insert(next.offset, next)),
                None => drop(
                    event
                        .subject
                        .as_ref()
                        .and_then(|subject| self.blocked.remove(subject)),
                ),
            }
        }
        self.close(&event);
        match abandoned {
            Some(reason) => self.abandon(AbandonedEvent {
                record: event.record,
                reason,
                is_stored: false,
            }),
            None => self.recovered(),
        }
    }

    /// Stops counting an event as queued.
    fn close(&mut self, event: &Event) {
        self.open.remove(&event.offset);
        self.bytes -= event.bytes();
        self.finished_out_of_order.insert(event.offset);
        let first = self.open.first().copied().unwrap_or(i64::MAX);
        while self
            .finished_out_of_order
            .first()
            .is_some_and(|offset| *offset < first)
        {
            self.finished_out_of_order.pop_first();
        }
    }

    /// Adds an undeliverable event.
    pub fn abandon(&mut self, event: AbandonedEvent) {
        self.abandoned.push(event);
    }

    /// Returns the records that were given up, with the reasons. They stay until [`Self::forget`],
    /// without using room in the queue.
    pub fn abandoned(&self) -> (Columns, Vec<Failure>) {
        let mut records = Columns::default();
        let mut failures = Vec::new();
        for (event, input) in self.abandoned.iter().zip(0..) {
            records.push_from(&event.record, 0);
            failures.push(Failure {
                input,
                message: event.reason.clone(),
            });
        }
        (records, failures)
    }

    pub fn has_abandoned(&self) -> bool {
        !self.abandoned.is_empty()
    }

    /// Removes the first `count` events that were given up. Returns the offsets of those in the
    /// retry topic.
    pub fn forget(&mut self, count: usize) -> Vec<i64> {
        let stored = self
            .abandoned
            .drain(..count)
            .filter(|event| event.is_stored);
        stored.map(|event| event.record.offsets[0]).collect()
    }

    /// Returns the offset of the first event that is open, or given up and not yet removed. A
    /// restart reads again from there.
    pub fn first(&self) -> Option<i64> {
        let abandoned = self
            .abandoned
            .iter()
            .filter(|event| !event.is_stored)
            .map(|event| event.record.offsets[0]);
        abandoned.chain(self.open.first().copied()).min()
    }
}

#[cfg(test)]
#[path = "queue_tests.rs"]
mod tests;
