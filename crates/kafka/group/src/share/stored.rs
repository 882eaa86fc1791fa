//! Share-partition state of the share coordinator: snapshots and updates (`__share_group_state`).
//!
//! The leader of a share partition writes completed records. A newer leader epoch or state epoch
//! fences older writers.

use super::batch::{StateBatch, overlay};
use crate::Error;
use millstream_types::{TimestampMs, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::str::FromStr;
use std::sync::Arc;

/// Value of an unknown start offset.
pub const UNKNOWN: i64 = -1;
/// A large state gets fewer snapshots, so that they add at most this many batches per update.
const SNAPSHOT_BATCHES_PER_UPDATE: usize = 40;

/// A partition of a topic for one share group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShareKey {
    pub group: Arc<str>,
    pub topic: TopicId,
    pub partition: i32,
}

impl Display for ShareKey {
    /// Kafka's format of the coordinator key.
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let Self {
            group,
            topic,
            partition,
        } = self;
        write!(out, "{group}:{topic}:{partition}")
    }
}

/// Text that is not a valid coordinator key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this is not a share partition's key: expected group:topicId:partition")]
pub struct InvalidShareKey;

impl FromStr for ShareKey {
    type Err = InvalidShareKey;

    /// The group name can contain colons.
    fn from_str(name: &str) -> Result<Self, InvalidShareKey> {
        let mut parts = name.rsplitn(3, ':');
        let partition = parts.next();
        let topic = parts.next();
        let group = parts.next();
        let (Some(partition), Some(topic), Some(group)) = (partition, topic, group) else {
            return Err(InvalidShareKey);
        };
        if group.trim().is_empty() {
            return Err(InvalidShareKey);
        }
        let topic = topic.parse().map_err(|_| InvalidShareKey)?;
        Ok(Self {
            group: Arc::from(group),
            topic,
            partition: partition.parse().map_err(|_| InvalidShareKey)?,
        })
    }
}

/// Complete state of a share partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareState {
    /// Number of earlier snapshots.
    pub snapshot_epoch: i32,
    /// Incremented by every initialization.
    pub state_epoch: i32,
    /// Newest leader epoch.
    pub leader_epoch: i32,
    /// First offset that is not completed, or [`UNKNOWN`] before it is determined.
    pub start: i64,
    /// Number of completed offsets from `start` on, -1 if unknown.
    pub complete: i32,
    /// Time of the initialization.
    pub created_at: TimestampMs,
    /// Time of the last write.
    pub written_at: TimestampMs,
    /// Delivery states from `start` on, in order.
    pub batches: Vec<StateBatch>,
}

/// Change of a share partition's state since its snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateUpdate {
    /// Snapshot that the update belongs to.
    pub snapshot_epoch: i32,
    /// Leader epoch of the writer.
    pub leader_epoch: i32,
    /// First offset that is not completed, or [`UNKNOWN`] if unchanged.
    pub start: i64,
    /// Number of completed offsets from `start` on, -1 if unknown.
    pub complete: i32,
    /// Changed delivery states.
    pub batches: Vec<StateBatch>,
}

/// One decoded record of the state topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StateChange {
    /// Complete state, or `None` for a deletion.
    Snapshot(ShareKey, Option<ShareState>),
    /// Change of the state, or `None` for a tombstone of an obsolete update.
    Update(ShareKey, Option<StateUpdate>),
    /// Record of an unknown type with the given key version. It is ignored.
    Other(i16),
}

impl StateChange {
    /// Share partition that the record belongs to.
    #[must_use]
    pub const fn key(&self) -> Option<&ShareKey> {
        match self {
            Self::Snapshot(key, _) | Self::Update(key, _) => Some(key),
            Self::Other(_) => None,
        }
    }
}

/// WriteShareGroupState for one share partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteState {
    /// State epoch that the leader knows.
    pub state_epoch: i32,
    pub leader_epoch: i32,
    /// First offset that is not completed, or [`UNKNOWN`] if unchanged.
    pub start: i64,
    /// Number of completed offsets from `start` on, -1 if unknown.
    pub complete: i32,
    /// Changed delivery states.
    pub batches: Vec<StateBatch>,
}

/// State of a share partition without its delivery states.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// Incremented by every initialization.
    pub state_epoch: i32,
    /// Newest leader epoch.
    pub leader_epoch: i32,
    /// First offset that is not completed, or [`UNKNOWN`].
    pub start: i64,
    /// Number of completed offsets from `start` on, -1 if unknown.
    pub complete: i32,
}

#[derive(Debug, Clone)]
struct StoredShareState {
    state: ShareState,
    /// Newest epochs in all records of the share partition, also from before the last
    /// initialization. They fence older requests.
    newest_leader_epoch: i32,
    newest_state_epoch: i32,
    updates: u32,
}

/// State of the share partitions in one partition of the state topic. Decisions return the record
/// to write, and written records are replayed.
#[derive(Debug, Clone)]
pub struct ShareStates {
    states: BTreeMap<ShareKey, StoredShareState>,
    updates_per_snapshot: u32,
}

impl ShareStates {
    /// Creates an empty state. A snapshot follows after `updates_per_snapshot` updates of a share
    /// partition.
    #[must_use]
    pub const fn new(updates_per_snapshot: u32) -> Self {
        Self {
            states: BTreeMap::new(),
            updates_per_snapshot,
        }
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.states.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.states.is_empty()
    }

    /// State of `key`.
    #[must_use]
    pub fn get(&self, key: &ShareKey) -> Option<&ShareState> {
        self.states.get(key).map(|stored| &stored.state)
    }

    /// Summary of `key`, also for an unknown share partition.
    #[must_use]
    pub fn summary(&self, key: &ShareKey) -> Summary {
        let nothing = Summary {
            state_epoch: 0,
            leader_epoch: 0,
            start: UNKNOWN,
            complete: -1,
        };
        self.get(key).map_or(nothing, |state| Summary {
            state_epoch: state.state_epoch,
            leader_epoch: state.leader_epoch,
            start: state.start,
            complete: state.complete,
        })
    }

    /// Initializes or resets the state to `start`.
    ///
    /// # Errors
    /// `FencedStateEpoch`.
    pub fn initialize(
        &self,
        key: &ShareKey,
        state_epoch: i32,
        start: i64,
        now: TimestampMs,
    ) -> Result<StateChange, Error> {
        let before = self.states.get(key);
        if let Some(stored) = before {
            check_state_epoch(state_epoch, stored.newest_state_epoch)?;
        }
        let state = ShareState {
            snapshot_epoch: before
                .map_or(0, |stored| stored.state.snapshot_epoch.saturating_add(1)),
            state_epoch,
            leader_epoch: 0,
            start,
            // With an explicit start, no offset after it is completed.
            complete: if start == UNKNOWN { -1 } else { 0 },
            created_at: now,
            written_at: now,
            batches: Vec::new(),
        };
        Ok(StateChange::Snapshot(key.clone(), Some(state)))
    }

    /// Reads the state for a leader. The first read by a new leader writes a record, which fences
    /// older leaders.
    ///
    /// # Errors
    /// `NoShareState`, `FencedShareLeader`.
    pub fn read(&self, key: &ShareKey, leader_epoch: i32) -> Result<Option<StateChange>, Error> {
        let StoredShareState {
            state,
            newest_leader_epoch,
            ..
        } = self.states.get(key).ok_or_else(|| no_share_state(key))?;
        let current = *newest_leader_epoch;
        if leader_epoch < current {
            return Err(Error::FencedShareLeader {
                sent: leader_epoch,
                current,
            });
        }
        if leader_epoch == current {
            return Ok(None);
        }
        let update = StateUpdate {
            snapshot_epoch: state.snapshot_epoch,
            leader_epoch,
            start: state.start,
            complete: state.complete,
            batches: Vec::new(),
        };
        Ok(Some(StateChange::Update(key.clone(), Some(update))))
    }

    /// Stores completed records of a leader.
    ///
    /// # Errors
    /// `NoShareState`, `FencedShareLeader`, `FencedStateEpoch`.
    pub fn write(
        &self,
        key: &ShareKey,
        write: &WriteState,
        now: TimestampMs,
    ) -> Result<StateChange, Error> {
        let StoredShareState {
            state,
            newest_leader_epoch,
            newest_state_epoch,
            updates,
        } = self.states.get(key).ok_or_else(|| no_share_state(key))?;
        check_leader_epoch(write.leader_epoch, *newest_leader_epoch)?;
        check_state_epoch(write.state_epoch, *newest_state_epoch)?;
        let mut batches = Vec::new();
        overlay(&mut batches, &write.batches, i64::MIN);
        let update = StateUpdate {
            snapshot_epoch: state.snapshot_epoch,
            // Only a read changes the leader epoch.
            leader_epoch: state.leader_epoch,
            start: write.start,
            complete: write.complete,
            batches,
        };
        if *updates < self.updates_per_snapshot
            || (*updates as usize) < state.batches.len() / SNAPSHOT_BATCHES_PER_UPDATE
        {
            return Ok(StateChange::Update(key.clone(), Some(update)));
        }
        let mut next = state.clone();
        next.apply(&update);
        next.snapshot_epoch = state.snapshot_epoch.saturating_add(1);
        next.state_epoch = state.state_epoch.max(write.state_epoch);
        next.written_at = now;
        Ok(StateChange::Snapshot(key.clone(), Some(next)))
    }

    /// Deletes the state. Returns `None` if there is none.
    #[must_use]
    pub fn delete(&self, key: &ShareKey) -> Option<StateChange> {
        self.get(key)
            .map(|_| StateChange::Snapshot(key.clone(), None))
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &ShareKey> {
        self.states.keys()
    }

    /// Snapshot of `key`, which makes its earlier records redundant.
    pub(super) fn snapshot(&self, key: &ShareKey, now: TimestampMs) -> Option<StateChange> {
        let state = self.get(key)?;
        let snapshot_epoch = state.snapshot_epoch.saturating_add(1);
        let next = ShareState {
            snapshot_epoch,
            written_at: now,
            ..state.clone()
        };
        Some(StateChange::Snapshot(key.clone(), Some(next)))
    }

    /// State of `key`.
    ///
    /// # Errors
    /// `NoShareState`.
    pub(super) fn require(&self, key: &ShareKey) -> Result<&ShareState, Error> {
        self.get(key).ok_or_else(|| no_share_state(key))
    }

    /// Applies one record, in log order.
    pub fn replay(&mut self, change: StateChange) {
        match change {
            StateChange::Snapshot(key, Some(state)) => {
                let before = |newest: fn(&StoredShareState) -> i32| {
                    self.states.get(&key).map_or(i32::MIN, newest)
                };
                let newest_leader_epoch =
                    before(|stored| stored.newest_leader_epoch).max(state.leader_epoch);
                let newest_state_epoch =
                    before(|stored| stored.newest_state_epoch).max(state.state_epoch);
                self.states.insert(
                    key,
                    StoredShareState {
                        state,
                        newest_leader_epoch,
                        newest_state_epoch,
                        updates: 0,
                    },
                );
            }
            StateChange::Snapshot(key, None) => {
                self.states.remove(&key);
            }
            StateChange::Update(key, Some(update)) => {
                if let Some(stored) = self.states.get_mut(&key) {
                    stored.newest_leader_epoch =
                        stored.newest_leader_epoch.max(update.leader_epoch);
                    stored.state.apply(&update);
                    stored.updates = stored.updates.saturating_add(1);
                }
            }
            StateChange::Update(_, None) | StateChange::Other(_) => {}
        }
    }
}

impl ShareState {
    fn apply(&mut self, update: &StateUpdate) {
        if update.start != UNKNOWN {
            self.start = update.start;
        }
        self.leader_epoch = update.leader_epoch.max(self.leader_epoch);
        self.complete = update.complete;
        overlay(&mut self.batches, &update.batches, self.start);
    }
}

/// A writer can omit its leader epoch.
const fn check_leader_epoch(sent: i32, current: i32) -> Result<(), Error> {
    if sent != -1 && sent < current {
        return Err(Error::FencedShareLeader { sent, current });
    }
    Ok(())
}

const fn check_state_epoch(sent: i32, current: i32) -> Result<(), Error> {
    if sent != -1 && sent < current {
        return Err(Error::FencedStateEpoch { sent, current });
    }
    Ok(())
}

fn no_share_state(key: &ShareKey) -> Error {
    Error::NoShareState {
        group: key.group.to_string(),
        topic: key.topic,
        partition: key.partition,
    }
}
