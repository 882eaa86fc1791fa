//! Schedule of the stored events of one partition. Their records are in the retry topic, so each
//! event needs little memory here.
//!
//! ```text
//! push -> (behind earlier events of its subject) -> waits until it is due -> start -> retry | finish
//! ```

use crate::retry_topic::StoredEvent;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

/// Maximum number of stored events of one partition. Beyond it, the rule reads no further until
/// some are delivered or given up.
const EVENTS_MAX: usize = 100_000;

/// Stored events that are neither delivered nor given up. Times are those of the monotonic clock.
#[derive(Default)]
pub struct RetryQueue {
    events: BTreeMap<i64, StoredEvent>,
    /// Offsets by subject. Only the first event of a subject is sent.
    subjects: HashMap<Bytes, BTreeSet<i64>>,
    /// Waiting events with the time of their next attempt.
    due: BTreeSet<(Duration, i64)>,
    in_flight: usize,
}

impl RetryQueue {
    pub fn has_capacity(&self) -> bool {
        self.events.len() < EVENTS_MAX
    }

    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// Returns the number of events below an offset of the input.
    pub fn count_below(&self, offset: i64) -> usize {
        self.events.len() - self.events.range(offset..).count()
    }

    pub fn contains(&self, offset: i64) -> bool {
        self.events.contains_key(&offset)
    }

    /// Returns whether later events of this subject must wait for a stored one.
    pub fn holds(&self, subject: Option<&Bytes>) -> bool {
        subject.is_some_and(|subject| self.subjects.contains_key(subject))
    }

    /// Adds an event, which is due at `at` unless an earlier event of its subject is stored.
    pub fn push(&mut self, event: StoredEvent, at: Duration) {
        let is_first = match &event.subject {
            None => true,
            Some(subject) => {
                let offsets = self.subjects.entry(subject.clone()).or_default();
                offsets.insert(event.offset);
                offsets.first() == Some(&event.offset)
            }
        };
        if is_first {
            self.due.insert((at, event.offset));
        }
        self.events.insert(event.offset, event);
    }

    /// Returns when the next event is due.
    pub fn next_due(&self) -> Option<Duration> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Removes and returns a due event, if fewer than `parallel` are being sent.
    pub fn start(&mut self, now: Duration, parallel: usize) -> Option<StoredEvent> {
        if self.in_flight >= parallel || self.next_due()? > now {
            return None;
        }
        let (_, offset) = self.due.pop_first()?;
        self.in_flight += 1;
        self.events.get(&offset).cloned()
    }

    /// Schedules the next attempt of a started event.
    pub fn retry(&mut self, event: &StoredEvent, at: Duration) {
        self.in_flight -= 1;
        self.due.insert((at, event.offset));
        self.events.insert(event.offset, event.clone());
    }

    /// Removes a started event that was delivered or given up. The next event of its subject is due
    /// at once.
    pub fn finish(&mut self, event: &StoredEvent, now: Duration) {
        self.in_flight -= 1;
        self.events.remove(&event.offset);
        let Some(subject) = &event.subject else {
            return;
        };
        let Some(offsets) = self.subjects.get_mut(subject) else {
            return;
        };
        offsets.remove(&event.offset);
        match offsets.first() {
            Some(next) => drop(self.due.insert((now, *next))),
            None => drop(self.subjects.remove(subject)),
        }
    }

    /// Makes all waiting events due, because the endpoint is available again.
    pub fn wake(&mut self, now: Duration) {
        self.due = std::mem::take(&mut self.due)
            .into_iter()
            .map(|(at, offset)| (at.min(now), offset))
            .collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_types::{Offset, TimestampMs};

    const S: fn(u64) -> Duration = Duration::from_secs;

    fn event(offset: i64, subject: &'static str) -> StoredEvent {
        let subject = (!subject.is_empty()).then(|| Bytes::from_static(subject.as_bytes()));
        StoredEvent {
            offset,
            at: Offset(0),
            subject,
            received: TimestampMs(0),
            attempts: 1,
        }
    }

    fn started(queue: &mut RetryQueue, now: Duration) -> Vec<i64> {
        std::iter::from_fn(|| queue.start(now, 8))
            .map(|event| event.offset)
            .collect()
    }

    #[test]
    fn only_the_first_event_of_a_subject_is_sent() {
        let mut queue = RetryQueue::default();
        [event(1, "a"), event(2, "a"), event(3, ""), event(4, "")]
            .into_iter()
            .for_each(|event| queue.push(event, S(5)));
        assert_eq!(
            (started(&mut queue, S(4)), queue.next_due()),
            (vec![], Some(S(5)))
        );
        assert_eq!(started(&mut queue, S(5)), [1, 3, 4]);
        queue.retry(&event(1, "a"), S(9));
        queue.finish(&event(3, ""), S(6));
        assert_eq!(
            started(&mut queue, S(8)),
            [0; 0],
            "the second event waits for the first one"
        );
        assert_eq!(started(&mut queue, S(9)), [1]);
        queue.finish(&event(1, "a"), S(9));
        assert_eq!(started(&mut queue, S(9)), [2]);
        assert!(
            queue.holds(Some(&"a".into())) && !queue.holds(Some(&"b".into())) && !queue.holds(None)
        );
        queue.finish(&event(2, "a"), S(9));
        queue.finish(&event(4, ""), S(9));
        assert!(
            queue.is_empty()
                && queue.subjects.is_empty()
                && queue.due.is_empty()
                && queue.in_flight == 0
        );
    }

    #[test]
    fn an_available_endpoint_gets_all_events_at_once() {
        let mut queue = RetryQueue::default();
        [event(1, ""), event(2, "")]
            .into_iter()
            .for_each(|event| queue.push(event, S(600)));
        queue.wake(S(7));
        assert_eq!(started(&mut queue, S(7)), [1, 2]);
    }
}
