//! A share coordinator with a log. The simulation decides whether its writes succeed or fail.

use millstream_group::share::{StateChange, StateConfig, StateEffects, StateReply, StateShard};
use millstream_group::{Now, StoredRecord, Ticket, Waiter, WriteError};
use millstream_types::TimestampMs;
use std::collections::{BTreeMap, VecDeque};

const CONFIG: StateConfig = StateConfig {
    updates_per_snapshot: 6,
    prune_interval_ms: 20_000,
};

pub struct ShareCoordinator {
    shard: StateShard,
    pub log: Vec<StoredRecord>,
    /// Requested writes without an outcome yet.
    pub held: VecDeque<(Ticket, Vec<StoredRecord>)>,
    replies: BTreeMap<Waiter, StateReply>,
    waiters: u64,
    /// A snapshot in progress, and the number of log records that it makes redundant.
    pruning: Option<(Waiter, usize)>,
    pub prunes: usize,
}

impl ShareCoordinator {
    pub fn new(now: Now) -> Self {
        let mut shard = StateShard::new(CONFIG);
        shard.loaded(now);
        let log = Vec::new();
        let held = VecDeque::new();
        let replies = BTreeMap::new();
        Self {
            shard,
            log,
            held,
            replies,
            waiters: 0,
            pruning: None,
            prunes: 0,
        }
    }

    pub fn ask(
        &mut self,
        now: Now,
        decide: impl FnOnce(&mut StateShard, Waiter, Now) -> StateEffects,
    ) -> Waiter {
        self.waiters += 1;
        let waiter = Waiter(self.waiters);
        let effects = decide(&mut self.shard, waiter, now);
        self.absorb(effects);
        waiter
    }

    fn absorb(&mut self, effects: StateEffects) {
        self.held.extend(
            effects
                .writes
                .into_iter()
                .map(|write| (write.ticket, write.records)),
        );
        for (waiter, reply) in effects.replies {
            assert!(
                self.replies.insert(waiter, reply).is_none(),
                "{waiter:?} is answered twice"
            );
        }
    }

    /// Takes the reply to `waiter`.
    pub fn answer(&mut self, waiter: Waiter) -> Option<StateReply> {
        self.replies.remove(&waiter)
    }

    /// Starts pruning if the log is long enough.
    pub fn tick(&mut self, now: Now) {
        if self.shard.tick(now).prunes && self.pruning.is_none() {
            let redundant = self.log.len();
            let waiter = self.ask(now, StateShard::snapshot_all);
            self.pruning = Some((waiter, redundant));
        }
    }

    /// Completes the oldest pending write with this outcome. Returns the stored changes.
    pub fn settle(&mut self, outcome: Result<(), WriteError>) -> Vec<StateChange> {
        let Some((ticket, records)) = self.held.pop_front() else {
            return Vec::new();
        };
        let is_stored = outcome.is_ok();
        let effects = self.shard.written(ticket, outcome);
        self.absorb(effects);
        let stored = if is_stored { records } else { Vec::new() };
        self.log.extend(stored.iter().cloned());
        if let Some((waiter, redundant)) = self.pruning
            && let Some(reply) = self.answer(waiter)
        {
            self.pruning = None;
            if reply == StateReply::Stored(Ok(())) {
                self.prunes += 1;
                self.log.drain(..redundant);
            }
        }
        stored.iter().map(read).collect()
    }

    /// Simulates a crash: a new shard loads the log. Pending writes and replies are lost.
    pub fn reload(&mut self, now: Now) {
        self.shard = StateShard::new(CONFIG);
        for record in &self.log {
            self.shard.replay(read(record));
        }
        self.held.clear();
        self.replies.clear();
        self.pruning = None;
        self.shard.loaded(now);
    }
}

fn read(record: &StoredRecord) -> StateChange {
    StateChange::decode(&record.key, record.value.as_deref(), TimestampMs(0)).unwrap()
}
