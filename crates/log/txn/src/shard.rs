//! The transactional ids of one partition of `__transaction_state`. Each request, timer, finished
//! write and marker causes one decision.
//!
//! ```text
//!   request --> decide: the next state of the id --> write --> written: the state changes, the request is answered
//!                                                                |
//!                          a decided end: markers to all partitions --> all written --> write: complete
//! ```
//!
//! An id has at most one step in progress. Other requests for it get CONCURRENT_TRANSACTIONS and
//! retry. A state changes only after its record is written, so every answered request survives a
//! restart.
//!
//! A chained commit saves the records between two commits. Its record also says that the next
//! transaction may be open in the same partitions, so its completion and their joining change only
//! the memory. A coordinator that loads the record repeats the markers, and then stores that next
//! transaction as open: the producer continues it, or it is aborted like any other.

mod add;
mod admin;
mod end;
mod init;
mod timers;

use crate::Error;
use crate::effects::{Effects, Ending, Reply, Write, WriteError};
use crate::layout::{self, Change};
use crate::marker::Marker;
use crate::request::Config;
use crate::state::TransactionState;
use crate::transaction::{Partition, Transaction};
use millstream_types::{Now, Ticket, Waiter};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Step in progress for a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    Idle,
    /// The next state is being written.
    Writing,
    /// The outcome is stored, and these partitions still need the marker. When the set is empty,
    /// only the record of the completed transaction is missing.
    WritingMarkers(BTreeSet<Partition>),
}

/// State of one transactional id.
#[derive(Debug)]
struct Entry {
    transaction: Transaction,
    step: Step,
    /// Partitions of this coordinator's chained commit, while the last record still names them.
    chained: BTreeSet<Partition>,
}

/// A write whose outcome the shell has not reported yet.
#[derive(Debug)]
struct PendingWrite {
    ticket: Ticket,
    id: Arc<str>,
    /// State after the write; `None` when the id expires.
    next: Option<Transaction>,
    /// Request to answer after the write.
    then: Option<(Waiter, Reply)>,
}

/// Transactional ids of one partition of `__transaction_state`.
pub struct Shard {
    config: Config,
    coordinator_epoch: i32,
    entries: BTreeMap<Arc<str>, Entry>,
    pending_writes: VecDeque<PendingWrite>,
    next_ticket: u64,
    /// Time of the next search for timed-out transactions.
    timeouts_at: u64,
    /// Time of the next search for expired ids.
    expiry_at: u64,
}

impl Shard {
    /// Creates a shard without ids. `coordinator_epoch` is the leader epoch of its partition.
    #[must_use]
    pub const fn new(config: Config, coordinator_epoch: i32) -> Self {
        Self {
            config,
            coordinator_epoch,
            entries: BTreeMap::new(),
            pending_writes: VecDeque::new(),
            next_ticket: 0,
            timeouts_at: 0,
            expiry_at: 0,
        }
    }

    /// Applies one record during loading, in log order.
    pub fn replay(&mut self, change: Change) {
        match change {
            Change::Transaction(id, Some(transaction)) => {
                let entry = Entry {
                    transaction,
                    step: Step::Idle,
                    chained: BTreeSet::new(),
                };
                self.entries.insert(id.into(), entry);
            }
            Change::Transaction(id, None) => {
                self.entries.remove(id.as_str());
            }
            Change::Other(_) => {}
        }
    }

    /// Ends loading and resumes transactions whose outcome was already stored.
    pub fn loaded(&mut self, now: Now) -> Effects {
        self.timeouts_at = now
            .elapsed_ms
            .saturating_add(self.config.timeout_check_interval_ms);
        self.expiry_at = now
            .elapsed_ms
            .saturating_add(self.config.id_expiration_check_interval_ms);
        let decided: Vec<Arc<str>> = self
            .entries
            .iter()
            .filter(|(_, entry)| entry.transaction.outcome().is_some())
            .map(|(id, _)| id.clone())
            .collect();
        let mut effects = Effects::default();
        for id in &decided {
            effects.extend(self.begin_markers(id, now));
        }
        effects
    }

    /// Gives up coordination: all waiting requests get NOT_COORDINATOR.
    pub fn unload(&mut self) -> Effects {
        let mut effects = Effects::default();
        for pending_writes in std::mem::take(&mut self.pending_writes) {
            if let Some((waiter, _)) = pending_writes.then {
                let error = write_error(&pending_writes.id, WriteError::NotLeader);
                effects.replies.push((waiter, Err(error)));
            }
        }
        self.entries.clear();
        effects
    }

    /// Handles the outcome of a write. Outcomes arrive in the order of the writes.
    pub fn written(
        &mut self,
        ticket: Ticket,
        outcome: Result<(), WriteError>,
        now: Now,
    ) -> Effects {
        let mut effects = Effects::default();
        while self
            .pending_writes
            .front()
            .is_some_and(|first| first.ticket <= ticket)
        {
            let Some(PendingWrite { id, next, then, .. }) = self.pending_writes.pop_front() else {
                break;
            };
            let reply = match outcome {
                Ok(()) => {
                    effects.extend(self.apply_written(&id, next, now));
                    then
                }
                Err(cause) => {
                    self.abandon_write(&id);
                    then.map(|(waiter, _)| (waiter, Err(write_error(&id, cause))))
                }
            };
            effects.replies.extend(reply);
        }
        effects
    }

    fn apply_written(&mut self, id: &Arc<str>, next: Option<Transaction>, now: Now) -> Effects {
        let Some(next) = next else {
            self.entries.remove(id);
            return Effects::default();
        };
        let Some(entry) = self.entries.get_mut(id) else {
            return Effects::default();
        };
        let is_decided = next.outcome().is_some();
        if is_decided && next.is_chained {
            entry.chained.clone_from(&next.partitions);
        }
        entry.transaction = next;
        entry.step = Step::Idle;
        if is_decided {
            self.begin_markers(id, now)
        } else {
            Effects::default()
        }
    }

    fn abandon_write(&mut self, id: &Arc<str>) {
        let Some(entry) = self.entries.get_mut(id) else {
            return;
        };
        let was_decided = entry.transaction.outcome().is_some();
        // Every marker is written, and only the record of the completed transaction is missing: the
        // next tick writes it again.
        entry.step = if was_decided {
            Step::WritingMarkers(BTreeSet::new())
        } else {
            Step::Idle
        };
    }

    fn begin_markers(&mut self, id: &Arc<str>, now: Now) -> Effects {
        let Some(entry) = self.entries.get_mut(id) else {
            return Effects::default();
        };
        let Some(outcome) = entry.transaction.outcome() else {
            return Effects::default();
        };
        let partitions = entry.transaction.partitions.clone();
        entry.step = Step::WritingMarkers(partitions.clone());
        if partitions.is_empty() {
            return self.complete(id, now);
        }
        let producer = entry.transaction.producer;
        let epoch = entry.transaction.epoch;
        let marker = Marker {
            producer,
            epoch,
            coordinator_epoch: self.coordinator_epoch,
            outcome,
        };
        let ending = Ending {
            id: id.clone(),
            marker,
            version: entry.transaction.version,
            partitions,
        };
        Effects {
            endings: vec![ending],
            ..Effects::default()
        }
    }

    /// Handles a written marker, or a partition that no longer exists.
    pub fn marked(
        &mut self,
        id: &Arc<str>,
        marker: &Marker,
        partition: &Partition,
        now: Now,
    ) -> Effects {
        let Some(entry) = self.entries.get_mut(id) else {
            return Effects::default();
        };
        let is_of_now = (entry.transaction.producer, entry.transaction.epoch)
            == (marker.producer, marker.epoch);
        match &mut entry.step {
            Step::WritingMarkers(left) if is_of_now => {
                if left.remove(partition) && left.is_empty() {
                    return self.complete(id, now);
                }
            }
            Step::WritingMarkers(_) | Step::Idle | Step::Writing => {}
        }
        Effects::default()
    }

    fn complete(&mut self, id: &Arc<str>, now: Now) -> Effects {
        let Some(entry) = self.entries.get_mut(id) else {
            return Effects::default();
        };
        let mut next = entry.transaction.completed(now.wall);
        if !entry.chained.is_empty() {
            entry.transaction = next;
            entry.step = Step::Idle;
            return Effects::default();
        }
        if next.is_chained {
            // The previous coordinator may have let these partitions join.
            next = next.with_partitions(&entry.transaction.partitions, next.version, now.wall);
        }
        self.write(id, Some(next), None)
    }

    /// Requests a write of the id's next state. `then` is answered after it.
    fn write(
        &mut self,
        id: &Arc<str>,
        next: Option<Transaction>,
        then: Option<(Waiter, Reply)>,
    ) -> Effects {
        let Some(entry) = self.entries.get_mut(id) else {
            return Effects::default();
        };
        let mut stored = next.clone();
        match &mut stored {
            Some(open) if open.state == TransactionState::Ongoing => {
                open.partitions.extend(entry.chained.iter().cloned());
            }
            _ => entry.chained.clear(),
        }
        let Some(record) = layout::encode(id, stored.as_ref()) else {
            let refused =
                then.map(|(waiter, _)| (waiter, Err(write_error(id, WriteError::TooLarge))));
            return Effects {
                replies: refused.into_iter().collect(),
                ..Effects::default()
            };
        };
        entry.step = Step::Writing;
        let ticket = Ticket(self.next_ticket);
        self.next_ticket += 1;
        self.pending_writes.push_back(PendingWrite {
            ticket,
            id: id.clone(),
            next,
            then,
        });
        Effects {
            writes: vec![Write { ticket, record }],
            ..Effects::default()
        }
    }

    /// Finds an id together with the shared string that the shard stores.
    fn find(&self, id: &str) -> Option<(Arc<str>, &Entry)> {
        self.entries
            .get_key_value(id)
            .map(|(id, entry)| (id.clone(), entry))
    }
}

impl Entry {
    const fn is_busy(&self) -> bool {
        !matches!(self.step, Step::Idle)
    }
}

fn write_error(id: &str, cause: WriteError) -> Error {
    let id = id.to_owned();
    match cause {
        WriteError::NotAvailable => Error::CoordinatorNotAvailable { id },
        WriteError::NotLeader => Error::NotCoordinator { id },
        WriteError::TooLarge => Error::RecordTooLarge { id },
    }
}

fn concurrent(id: &str) -> Error {
    Error::ConcurrentTransactions { id: id.to_owned() }
}
