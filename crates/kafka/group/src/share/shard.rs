//! Share coordinator for one partition of `__share_group_state`: requests in, records and responses
//! out.
//!
//! Only one record per share partition is written at a time; further requests wait. So every
//! decision builds on stored state. Otherwise a record could include the changes of an earlier
//! write that was already reported to its client as failed.

use super::stored::{ShareKey, ShareState, ShareStates, StateChange, Summary, WriteState};
use crate::config::PARKED_MAX;
use crate::context::write_error;
use crate::effects::WriteError;
use crate::{Error, Write};
use millstream_types::{Now, Ticket, TimestampMs, Waiter};
use std::collections::{BTreeMap, VecDeque};

/// Settings of the share coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateConfig {
    /// `share.coordinator.snapshot.update.records.per.snapshot`.
    pub updates_per_snapshot: u32,
    /// `share.coordinator.state.topic.prune.interval.ms`.
    pub prune_interval_ms: u64,
}

impl Default for StateConfig {
    fn default() -> Self {
        Self {
            updates_per_snapshot: 500,
            prune_interval_ms: 300_000,
        }
    }
}

/// Response to a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StateReply {
    /// Response to a request that stores state.
    Stored(Result<(), Error>),
    /// Response to ReadShareGroupState.
    Read(Result<Box<ShareState>, Error>),
}

/// Effects of one decision.
#[derive(Debug, Default)]
pub struct StateEffects {
    /// Records to append, in order.
    pub writes: Vec<Write>,
    /// Requests to answer now.
    pub replies: Vec<(Waiter, StateReply)>,
    /// Set if the current log should be replaced by snapshots ([`StateShard::snapshot_all`]) and
    /// deleted.
    pub prunes: bool,
}

/// Request for a share partition.
#[derive(Debug)]
enum StateRequest {
    Initialize {
        state_epoch: i32,
        start: i64,
    },
    Write(WriteState),
    Delete,
    Read {
        leader_epoch: i32,
    },
    /// Write a snapshot, as part of a snapshot round.
    Snapshot,
}

#[derive(Debug)]
struct PendingRequest {
    operation: StateRequest,
    waiter: Waiter,
    at: TimestampMs,
}

/// Changes that are being written. A snapshot round has those of several share partitions.
struct Pending {
    changes: Vec<StateChange>,
    request: PendingRequest,
}

/// A snapshot round.
struct Round {
    waiter: Waiter,
    /// Number of unfinished writes.
    left: usize,
    outcome: Result<(), Error>,
}

/// State of the share partitions in one partition of `__share_group_state`.
pub struct StateShard {
    config: StateConfig,
    states: ShareStates,
    pending: BTreeMap<Ticket, Pending>,
    /// Share partitions with a write in progress, and the requests that wait for it.
    busy: BTreeMap<ShareKey, VecDeque<PendingRequest>>,
    round: Option<Round>,
    tickets: u64,
    /// Number of records since the log was last pruned.
    records: u64,
    prune_at: u64,
}

impl StateShard {
    /// Creates a shard without share partitions.
    #[must_use]
    pub fn new(config: StateConfig) -> Self {
        let states = ShareStates::new(config.updates_per_snapshot);
        let pending = BTreeMap::new();
        let busy = BTreeMap::new();
        Self {
            config,
            states,
            pending,
            busy,
            round: None,
            tickets: 0,
            records: 0,
            prune_at: 0,
        }
    }

    /// Applies one record during loading, in log order.
    pub fn replay(&mut self, change: StateChange) {
        self.records += 1;
        self.states.replay(change);
    }

    /// Ends loading.
    pub const fn loaded(&mut self, now: Now) -> StateEffects {
        self.prune_at = now.elapsed_ms.saturating_add(self.config.prune_interval_ms);
        StateEffects {
            writes: Vec::new(),
            replies: Vec::new(),
            prunes: false,
        }
    }

    /// Number of share partitions.
    #[must_use]
    pub fn count(&self) -> usize {
        self.states.len()
    }

    /// Time of the next [`Self::tick`], in elapsed milliseconds.
    #[must_use]
    pub const fn next_deadline(&self) -> u64 {
        self.prune_at
    }

    /// Checks whether most of the log is redundant.
    pub fn tick(&mut self, now: Now) -> StateEffects {
        let mut effects = StateEffects::default();
        if now.elapsed_ms >= self.prune_at {
            self.prune_at = now.elapsed_ms.saturating_add(self.config.prune_interval_ms);
            // After pruning, one snapshot per share partition remains.
            let remains = u64::try_from(self.states.len()).unwrap_or(u64::MAX);
            effects.prunes = self.round.is_none() && self.records > remains.saturating_mul(2);
        }
        effects
    }

    /// InitializeShareGroupState: resets the state to `start`.
    pub fn initialize(
        &mut self,
        key: &ShareKey,
        (state_epoch, start): (i32, i64),
        waiter: Waiter,
        now: Now,
    ) -> StateEffects {
        self.submit(
            key,
            PendingRequest {
                operation: StateRequest::Initialize { state_epoch, start },
                waiter,
                at: now.wall,
            },
        )
    }

    /// WriteShareGroupState: stores completed records of a partition leader.
    pub fn write(
        &mut self,
        key: &ShareKey,
        write: WriteState,
        waiter: Waiter,
        now: Now,
    ) -> StateEffects {
        self.submit(
            key,
            PendingRequest {
                operation: StateRequest::Write(write),
                waiter,
                at: now.wall,
            },
        )
    }

    /// DeleteShareGroupState.
    pub fn delete(&mut self, key: &ShareKey, waiter: Waiter, now: Now) -> StateEffects {
        self.submit(
            key,
            PendingRequest {
                operation: StateRequest::Delete,
                waiter,
                at: now.wall,
            },
        )
    }

    /// ReadShareGroupState. It fences leaders with an epoch below `leader_epoch`.
    pub fn read(
        &mut self,
        key: &ShareKey,
        leader_epoch: i32,
        waiter: Waiter,
        now: Now,
    ) -> StateEffects {
        self.submit(
            key,
            PendingRequest {
                operation: StateRequest::Read { leader_epoch },
                waiter,
                at: now.wall,
            },
        )
    }

    /// ReadShareGroupStateSummary.
    #[must_use]
    pub fn summary(&self, key: &ShareKey) -> Summary {
        self.states.summary(key)
    }

    /// Writes a snapshot of every share partition. When the request is answered, all earlier
    /// records in the log are redundant.
    pub fn snapshot_all(&mut self, waiter: Waiter, now: Now) -> StateEffects {
        let mut effects = StateEffects::default();
        if self.round.is_some() {
            let error = Error::CoordinatorNotAvailable {
                group: String::new(),
            };
            effects
                .replies
                .push((waiter, StateReply::Stored(Err(error))));
            return effects;
        }
        self.records = 0;
        let (busy, free): (Vec<&ShareKey>, Vec<&ShareKey>) = self
            .states
            .keys()
            .partition(|key| self.busy.contains_key(key));
        let changes: Vec<StateChange> = free
            .iter()
            .filter_map(|key| self.states.snapshot(key, now.wall))
            .collect();
        let request = || PendingRequest {
            operation: StateRequest::Snapshot,
            waiter,
            at: now.wall,
        };
        let left = busy.len() + usize::from(!changes.is_empty());
        for key in busy {
            if let Some(waiting) = self.busy.get_mut(key) {
                waiting.push_back(request());
            }
        }
        if left == 0 {
            effects.replies.push((waiter, StateReply::Stored(Ok(()))));
            return effects;
        }
        self.round = Some(Round {
            waiter,
            left,
            outcome: Ok(()),
        });
        if !changes.is_empty() {
            self.push(changes, request(), &mut effects);
        }
        effects
    }

    /// Handles the outcome of a write.
    pub fn written(&mut self, ticket: Ticket, outcome: Result<(), WriteError>) -> StateEffects {
        let mut effects = StateEffects::default();
        let Some(Pending { changes, request }) = self.pending.remove(&ticket) else {
            return effects;
        };
        let keys: Vec<ShareKey> = changes
            .iter()
            .filter_map(StateChange::key)
            .cloned()
            .collect();
        let Some(first) = keys.first() else {
            return effects;
        };
        let outcome = match outcome {
            Ok(()) => {
                changes
                    .into_iter()
                    .for_each(|change| self.states.replay(change));
                Ok(())
            }
            Err(cause) => Err(write_error(&first.group, cause)),
        };
        self.answer(first, outcome, request, &mut effects);
        for key in &keys {
            self.resume_waiting(key, &mut effects);
        }
        effects
    }

    /// Stops coordinating the partition. Waiting requests get NOT_COORDINATOR.
    pub fn unload(&mut self) -> StateEffects {
        let mut effects = StateEffects::default();
        let gone = |key: &ShareKey| {
            Err(Error::NotCoordinator {
                group: key.group.to_string(),
            })
        };
        for (_, Pending { changes, request }) in std::mem::take(&mut self.pending) {
            if let Some(key) = changes.first().and_then(StateChange::key) {
                self.answer(key, gone(key), request, &mut effects);
            }
        }
        for (key, waiting) in std::mem::take(&mut self.busy) {
            for request in waiting {
                self.answer(&key, gone(&key), request, &mut effects);
            }
        }
        effects
    }

    fn submit(&mut self, key: &ShareKey, request: PendingRequest) -> StateEffects {
        let mut effects = StateEffects::default();
        match self.busy.get_mut(key) {
            Some(waiting) if waiting.len() >= PARKED_MAX => {
                let error = Error::CoordinatorNotAvailable {
                    group: key.group.to_string(),
                };
                self.answer(key, Err(error), request, &mut effects);
            }
            Some(waiting) => waiting.push_back(request),
            None => self.decide(key, request, &mut effects),
        }
        effects
    }

    /// Handles the requests that waited for a write, up to the next write.
    fn resume_waiting(&mut self, key: &ShareKey, effects: &mut StateEffects) {
        let mut waiting = self.busy.remove(key).unwrap_or_default();
        while let Some(request) = waiting.pop_front() {
            self.decide(key, request, effects);
            if let Some(busy) = self.busy.get_mut(key) {
                busy.extend(waiting);
                return;
            }
        }
    }

    fn decide(&mut self, key: &ShareKey, request: PendingRequest, effects: &mut StateEffects) {
        let decided = match &request.operation {
            StateRequest::Initialize { state_epoch, start } => self
                .states
                .initialize(key, *state_epoch, *start, request.at)
                .map(Some),
            StateRequest::Write(write) => self.states.write(key, write, request.at).map(Some),
            StateRequest::Delete => Ok(self.states.delete(key)),
            StateRequest::Read { leader_epoch } => self.states.read(key, *leader_epoch),
            StateRequest::Snapshot => Ok(self.states.snapshot(key, request.at)),
        };
        match decided {
            Ok(Some(change)) => self.push(vec![change], request, effects),
            Ok(None) => self.answer(key, Ok(()), request, effects),
            Err(error) => self.answer(key, Err(error), request, effects),
        }
    }

    /// Requests a write of `changes`.
    fn push(
        &mut self,
        changes: Vec<StateChange>,
        request: PendingRequest,
        effects: &mut StateEffects,
    ) {
        let keys: Vec<ShareKey> = changes
            .iter()
            .filter_map(StateChange::key)
            .cloned()
            .collect();
        let Some(records) = changes
            .iter()
            .map(StateChange::encode)
            .collect::<Option<Vec<_>>>()
        else {
            // The group name is too long for the layout.
            if let Some(first) = keys.first() {
                self.answer(first, Err(Error::InvalidGroupId), request, effects);
            }
            return;
        };
        let ticket = Ticket(self.tickets);
        self.tickets += 1;
        self.records += u64::try_from(records.len()).unwrap_or(0);
        self.busy
            .extend(keys.into_iter().map(|key| (key, VecDeque::new())));
        self.pending.insert(ticket, Pending { changes, request });
        effects.writes.push(Write {
            ticket,
            records,
            transaction: None,
        });
    }

    /// Answers the request for `key`.
    fn answer(
        &mut self,
        key: &ShareKey,
        outcome: Result<(), Error>,
        request: PendingRequest,
        effects: &mut StateEffects,
    ) {
        let reply = match request.operation {
            StateRequest::Snapshot => return self.count_round(outcome, effects),
            StateRequest::Read { .. } => StateReply::Read(
                outcome.and_then(|()| self.states.require(key).cloned().map(Box::new)),
            ),
            StateRequest::Initialize { .. } | StateRequest::Write(_) | StateRequest::Delete => {
                StateReply::Stored(outcome)
            }
        };
        effects.replies.push((request.waiter, reply));
    }

    /// Counts one finished write of a snapshot round.
    fn count_round(&mut self, outcome: Result<(), Error>, effects: &mut StateEffects) {
        let Some(round) = &mut self.round else { return };
        round.left = round.left.saturating_sub(1);
        if outcome.is_err() {
            round.outcome = outcome;
        }
        if let Some(Round {
            waiter, outcome, ..
        }) = self.round.take_if(|round| round.left == 0)
        {
            effects.replies.push((waiter, StateReply::Stored(outcome)));
        }
    }
}
