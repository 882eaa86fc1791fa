//! Attempts of events that are in the retry topic.

use super::{Shared, exhausted_reason};
use crate::delivery::Attempt;
use crate::queue::{AbandonedEvent, Event};
use crate::retry_topic::StoredEvent;
use millstream_record::Columns;
use millstream_task::{Error, OperatorError};
use std::time::Duration;

/// Delay before another access to the retry topic after an error.
const TOPIC_RETRY_DELAY: Duration = Duration::from_secs(1);

impl Shared {
    /// Reads the events that an earlier run of the rule left in the retry topic. They are due at
    /// once.
    pub(super) async fn load(&self) {
        let events = loop {
            match self.receiver.topic.load(&self.receiver.owner).await {
                Ok(events) => break events,
                Err(error) => self.topic_failed(&error).await,
            }
        };
        let now = self.receiver.delivery.runtime.clock.elapsed();
        {
            let mut state = self.state.lock();
            events
                .into_iter()
                .for_each(|event| state.retries.push(event, now));
            state.is_loaded = true;
        }
        self.announce_room();
    }

    async fn topic_failed(&self, error: &Error) {
        self.report_failure(format!(
            "the rule's retries can't be read or stored: {error}"
        ));
        self.receiver
            .delivery
            .runtime
            .clock
            .sleep(TOPIC_RETRY_DELAY)
            .await;
    }

    /// Stores events whose subject has an earlier event in the retry topic.
    pub(super) async fn store(&self, events: &[(Event, u32)]) -> Result<(), OperatorError> {
        let stored = self
            .receiver
            .topic
            .store(&self.receiver.owner, events)
            .await;
        let stored = stored.map_err(|error| OperatorError::new(error.kind, error.message))?;
        let now = self.receiver.delivery.runtime.clock.elapsed();
        let mut state = self.state.lock();
        stored
            .into_iter()
            .for_each(|event| state.retries.push(event, now));
        Ok(())
    }

    /// Moves an event with the later events of its subject to the retry topic, so that it neither
    /// holds up the rule's progress nor uses memory.
    pub(super) async fn move_to_retry_topic(&self, event: Event, attempts: u32, wait: Duration) {
        let offset = event.offset;
        let mut attempts = attempts;
        let mut wait = wait;
        let mut events = vec![event];
        while !events.is_empty() {
            let entries: Vec<(Event, u32)> = events
                .iter()
                .map(|event| (event.clone(), attempts))
                .collect();
            let stored = loop {
                let store = async {
                    let stored = self
                        .receiver
                        .topic
                        .store(&self.receiver.owner, &entries)
                        .await;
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
            let due = self.receiver.delivery.runtime.clock.elapsed() + wait;
            let mut state = self.state.lock();
            stored
                .into_iter()
                .for_each(|event| state.retries.push(event, due));
            events = state.queue.stored(&events);
            // The later events of the subject were not sent yet.
            (attempts, wait) = (0, Duration::ZERO);
        }
        self.state.lock().queue.move_to_retry_topic(offset);
        self.announce_room();
    }

    /// Makes the next attempt of a stored event.
    pub(super) async fn redeliver(&self, mut event: StoredEvent) {
        let clock = &self.receiver.delivery.runtime.clock;
        let record = match self.receiver.topic.read(&event).await {
            Ok(Some(record)) => record,
            Ok(None) => {
                return self.abandon(
                    &event,
                    placeholder_record(&event),
                    "its record is missing in the retry topic".into(),
                );
            }
            Err(error) if error.kind.is_retriable() => {
                self.report_failure(format!("the rule's retries can't be read: {error}"));
                return self
                    .state
                    .lock()
                    .retries
                    .retry(&event, clock.elapsed() + TOPIC_RETRY_DELAY);
            }
            Err(error) => {
                return self.abandon(&event, placeholder_record(&event), error.to_string());
            }
        };
        event.attempts += 1;
        let (reason, asked) = match self.attempt(&record).await {
            Some(Attempt::Delivered) => return self.delivered(&event).await,
            Some(Attempt::Rejected(reason)) => return self.abandon(&event, record, reason),
            Some(Attempt::Retriable { reason, asked, .. }) => (reason, asked),
            None => return,
        };
        let Some(wait) =
            self.receiver
                .delivery
                .retry_in(event.attempts, self.age(event.received), asked)
        else {
            return self.abandon(&event, record, exhausted_reason(event.attempts, &reason));
        };
        self.report_attempt(&record, &reason);
        if let Err(error) = self
            .receiver
            .topic
            .count(&self.receiver.owner, event.offset, event.attempts)
            .await
        {
            tracing::warn!(%error, "an attempt of a rule could not be counted; a restart forgets it");
        }
        self.state
            .lock()
            .retries
            .retry(&event, clock.elapsed() + wait);
    }

    async fn delivered(&self, event: &StoredEvent) {
        self.report_delivery();
        if let Err(error) = self
            .receiver
            .topic
            .remove(&self.receiver.owner, &[event.offset])
            .await
        {
            tracing::warn!(%error, "a delivered event could not be removed from the retries of its rule; it is sent again after a restart");
        }
        {
            let mut state = self.state.lock();
            self.wake(&mut state);
            state.queue.recovered();
            state
                .retries
                .finish(event, self.receiver.delivery.runtime.clock.elapsed());
        }
        self.on_finished();
    }

    fn abandon(&self, event: &StoredEvent, record: Columns, reason: String) {
        {
            let mut state = self.state.lock();
            state.queue.abandon(AbandonedEvent {
                record,
                reason,
                is_stored: true,
            });
            state
                .retries
                .finish(event, self.receiver.delivery.runtime.clock.elapsed());
        }
        self.on_finished();
    }
}

/// Returns a record without content in place of one that can't be read.
fn placeholder_record(event: &StoredEvent) -> Columns {
    let mut record = Columns::default();
    record.push(event.received.0, None, None, []);
    record.offsets = vec![event.offset];
    record
}
