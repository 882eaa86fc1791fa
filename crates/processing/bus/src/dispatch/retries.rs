//! Attempts of events that are in the retry topic.

use super::{Shared, over};
use crate::delivery::Attempt;
use crate::lanes::{Event, GivenUp};
use crate::retry_topic::Stored;
use millstream_record::Columns;
use millstream_task::{Error, OperatorError};
use std::time::Duration;

/// Delay before another access to the retry topic after an error.
const TOPIC_WAIT: Duration = Duration::from_secs(1);

impl Shared {
    /// Reads the events that an earlier run of the rule left in the retry topic. They are due at once.
    pub(super) async fn load(&self) {
        let events = loop {
            match self.route.topic.load(&self.route.owner).await {
                Ok(events) => break events,
                Err(error) => self.topic_failed(&error).await,
            }
        };
        let now = self.route.delivery.runtime.clock.elapsed();
        {
            let mut state = self.state.lock();
            events.into_iter().for_each(|event| state.retries.push(event, now));
            state.is_loaded = true;
        }
        self.freed.notify_waiters();
    }

    async fn topic_failed(&self, error: &Error) {
        self.failed(format!("the rule's retries can't be read or stored: {error}"));
        self.route.delivery.runtime.clock.sleep(TOPIC_WAIT).await;
    }

    /// Stores events whose subject has an earlier event in the retry topic.
    pub(super) async fn store(&self, events: &[(Event, u32)]) -> Result<(), OperatorError> {
        let stored = self.route.topic.store(&self.route.owner, events).await;
        let stored = stored.map_err(|error| OperatorError::new(error.kind, error.message))?;
        let now = self.route.delivery.runtime.clock.elapsed();
        let mut state = self.state.lock();
        stored.into_iter().for_each(|event| state.retries.push(event, now));
        Ok(())
    }

    /// Moves an event with the later events of its subject to the retry topic, so that it neither holds up the rule's
    /// progress nor uses memory.
    pub(super) async fn hand_over(&self, event: Event, attempts: u32, wait: Duration) {
        let (offset, mut attempts, mut wait, mut events) = (event.offset, attempts, wait, vec![event]);
        while !events.is_empty() {
            let entries: Vec<(Event, u32)> = events.iter().map(|event| (event.clone(), attempts)).collect();
            let stored = loop {
                let store = async {
                    let stored = self.route.topic.store(&self.route.owner, &entries).await;
                    if let Err(error) = &stored {
                        self.topic_failed(error).await;
                    }
                    stored.ok()
                };
                tokio::select! {
                    biased;
                    () = self.shutdown.requested() => return,
                    stored = store => if let Some(stored) = stored { break stored },
                }
            };
            let due = self.route.delivery.runtime.clock.elapsed() + wait;
            let mut state = self.state.lock();
            stored.into_iter().for_each(|event| state.retries.push(event, due));
            events = state.lanes.stored(&events);
            // The later events of the subject were not sent yet.
            (attempts, wait) = (0, Duration::ZERO);
        }
        self.state.lock().lanes.hand_over(offset);
        self.freed.notify_waiters();
    }

    /// Makes the next attempt of a stored event.
    pub(super) async fn redeliver(&self, mut event: Stored) {
        let clock = &self.route.delivery.runtime.clock;
        let record = match self.route.topic.read(&event).await {
            Ok(Some(record)) => record,
            Ok(None) => return self.give_up(&event, lost(&event), "its record is missing in the retry topic".into()),
            Err(error) if error.kind.is_retriable() => {
                self.failed(format!("the rule's retries can't be read: {error}"));
                return self.state.lock().retries.retry(&event, clock.elapsed() + TOPIC_WAIT);
            }
            Err(error) => return self.give_up(&event, lost(&event), error.to_string()),
        };
        let body = match self.route.rule.body(record.values.get(0).unwrap_or_default()) {
            Ok(body) => body,
            Err(why) => return self.give_up(&event, record, why),
        };
        event.attempts += 1;
        let (why, asked) = match self.attempt(body).await {
            Some(Attempt::Delivered) => return self.delivered(&event).await,
            Some(Attempt::Refused(why)) => return self.give_up(&event, record, why),
            Some(Attempt::Later(why, asked)) => (why, asked),
            None => return,
        };
        let Some(wait) = self.route.delivery.retry_in(event.attempts, self.age(event.received), asked) else {
            return self.give_up(&event, record, over(event.attempts, &why));
        };
        self.failed(why);
        if let Err(error) = self.route.topic.count(&self.route.owner, event.offset, event.attempts).await {
            tracing::warn!(%error, "an attempt of a rule could not be counted; a restart forgets it");
        }
        self.state.lock().retries.retry(&event, clock.elapsed() + wait);
    }

    async fn delivered(&self, event: &Stored) {
        if let Err(error) = self.route.topic.remove(&self.route.owner, &[event.offset]).await {
            tracing::warn!(%error, "a delivered event could not be removed from the retries of its rule; it is sent again after a restart");
        }
        {
            let mut state = self.state.lock();
            self.wake(&mut state);
            state.lanes.recovered();
            state.retries.finish(event, self.route.delivery.runtime.clock.elapsed());
        }
        self.settled(true);
    }

    fn give_up(&self, event: &Stored, record: Columns, why: String) {
        {
            let mut state = self.state.lock();
            state.lanes.give_up(GivenUp { record, why, is_stored: true });
            state.retries.finish(event, self.route.delivery.runtime.clock.elapsed());
        }
        self.settled(true);
    }
}

/// Returns a record without content in place of one that can't be read.
fn lost(event: &Stored) -> Columns {
    let mut record = Columns::default();
    record.push(event.received.0, None, None, []);
    record.offsets = vec![event.offset];
    record
}
