//! Timers: abort timed-out transactions, remove expired ids, retry failed writes.

use super::{Entry, Shard, Step};
use crate::effects::Effects;
use crate::state::TransactionState;
use millstream_types::Now;
use std::sync::Arc;

impl Shard {
    /// Time of the next [`Shard::tick`], in elapsed milliseconds.
    #[must_use]
    pub fn next_deadline(&self) -> u64 {
        self.timeouts_at.min(self.expiry_at)
    }

    /// Handles everything that is due.
    pub fn tick(&mut self, now: Now) -> Effects {
        let mut effects = Effects::default();
        if self.timeouts_at <= now.elapsed_ms {
            self.timeouts_at = now
                .elapsed_ms
                .saturating_add(self.config.timeout_check_interval_ms);
            for id in self
                .ids(|entry| matches!(&entry.step, Step::WritingMarkers(left) if left.is_empty()))
            {
                effects.extend(self.complete(&id, now));
            }
            // This ends the chain, so that the next coordinator does not fence an idle producer.
            for id in self.ids(|entry| {
                entry.transaction.state.is_over() && !entry.is_busy() && !entry.chained.is_empty()
            }) {
                let complete = self.describe(&id).ok().cloned();
                effects.extend(self.write(&id, complete, None));
            }
            for id in self.ids(|entry| entry.has_timed_out(now)) {
                effects.extend(self.fence(&id, None, now));
            }
        }
        if self.expiry_at <= now.elapsed_ms {
            self.postpone_expiry(now);
            let expiration_ms = self.config.id_expiration_ms;
            for id in self.ids(|entry| entry.is_expired(now, expiration_ms)) {
                effects.extend(self.write(&id, None, None));
            }
        }
        effects
    }

    /// Moves the next deletion by age to one interval after `now`.
    pub const fn postpone_expiry(&mut self, now: Now) {
        self.expiry_at = now
            .elapsed_ms
            .saturating_add(self.config.id_expiration_check_interval_ms);
    }

    fn ids(&self, wanted: impl Fn(&Entry) -> bool) -> Vec<Arc<str>> {
        self.entries
            .iter()
            .filter(|(_, entry)| wanted(entry))
            .map(|(id, _)| id.clone())
            .collect()
    }
}

impl Entry {
    fn has_timed_out(&self, now: Now) -> bool {
        let transaction = &self.transaction;
        let deadline = transaction
            .started_at
            .0
            .saturating_add(i64::from(transaction.timeout_ms));
        transaction.state == TransactionState::Ongoing && !self.is_busy() && deadline < now.wall.0
    }

    fn is_expired(&self, now: Now, expiration_ms: i64) -> bool {
        let transaction = &self.transaction;
        let idle_ms = now.wall.0.saturating_sub(transaction.updated_at.0);
        transaction.state.is_over() && !self.is_busy() && idle_ms >= expiration_ms
    }
}
