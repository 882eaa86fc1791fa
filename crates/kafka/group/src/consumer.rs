//! Groups of the consumer protocol (KIP-848). The coordinator computes the assignment, and members learn it from heartbeat responses. Share
//! groups (KIP-932) use the same state with another assignor and without revocation.
//!
//! A decision changes the state at once and returns records to write. Until they are written, the shard parks further requests for the group,
//! so that every response describes stored state. A failed write undoes the change.

pub mod assignor;
mod classic_member;
mod describe;
mod heartbeat;
mod leave;
pub mod member;
mod migrate;
mod reconcile;
pub(crate) mod regex;
pub(crate) mod share;
mod share_state;
pub mod stored;

pub(crate) use classic_member::Joining;
pub(crate) use describe::Committer;

use crate::Error;
use crate::effects::{Reply, WriteError};
use crate::layout::{Change, StoredGroup};
use crate::request::GroupType;
use crate::timers::Timer;
use crate::turn::{Continuation, Turn, not_written};
use millstream_types::{TimestampMs, Waiter};
use share_state::Work;
use std::collections::VecDeque;
use std::sync::Arc;
use stored::{ConsumerChange, GroupEpoch, Stored};

/// State of a group after its records are written.
#[derive(Debug)]
pub(crate) enum Next {
    Stay,
    /// The group is deleted.
    Gone,
    /// Only members of the classic protocol are left. The group continues with that protocol and rebalances unless
    /// every member already has its target assignment.
    Classic {
        stored: Box<StoredGroup>,
        is_settled: bool,
    },
}

/// A group of the consumer protocol, or a share group.
#[derive(Debug)]
pub(crate) struct Consumer {
    pub(crate) id: Arc<str>,
    /// Consumer or share group. It selects the record types and the settings.
    pub(crate) kind: GroupType,
    pub(crate) stored: Stored,
    /// Changes that are not written yet. `undo` reverts them and the changes whose write is in flight.
    changes: Vec<ConsumerChange>,
    undo: Vec<ConsumerChange>,
    /// Set if the group's classic record must be removed in the same write.
    removes_classic: bool,
    /// Next state of the group. It ends the current batch of changes.
    next: Option<(Next, Vec<Change>)>,
    held: VecDeque<(Waiter, Reply)>,
    pub(crate) in_flight: bool,
    /// Set right after a conversion from the classic protocol, so that the target assignment is recomputed. The classic
    /// assignment may be older than the group's last rebalance.
    is_upgraded: bool,
    /// Version of the cluster state that the group has processed.
    seen_version: Option<u64>,
    /// Set while topic patterns are being matched.
    resolving: bool,
    /// Topics that the sender of the last heartbeat may see. As in Kafka, the group's next pattern match considers only these topics.
    visible: Option<regex::TopicFilter>,
    /// Time and cluster version of the last pattern match, if it changed nothing and was therefore not stored.
    resolved: Option<(TimestampMs, u64)>,
    /// Pending work on the state of a share group's partitions.
    work: Work,
}

impl Consumer {
    /// Creates a group without members.
    pub(crate) fn new(id: Arc<str>, kind: GroupType) -> Self {
        Self {
            id,
            kind,
            stored: Stored::default(),
            changes: Vec::new(),
            undo: Vec::new(),
            removes_classic: false,
            next: None,
            held: VecDeque::new(),
            in_flight: false,
            is_upgraded: false,
            seen_version: None,
            resolving: false,
            visible: None,
            resolved: None,
            work: Work::default(),
        }
    }

    /// Returns whether the group has no state worth keeping.
    pub(crate) fn is_blank(&self) -> bool {
        self.stored.is_blank() && self.changes.is_empty() && !self.is_closed() && self.work.is_none()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.stored.len() == 0
    }

    /// Returns whether the group must wait for its records before the next decision.
    pub(crate) const fn is_closed(&self) -> bool {
        self.in_flight || self.next.is_some()
    }

    /// Applies a change and adds its record to the next write.
    fn change(&mut self, change: ConsumerChange) {
        let undo = self.stored.apply(change.clone());
        self.undo.push(undo);
        self.changes.push(change);
    }

    /// Runs one decision and undoes its changes if it fails.
    fn decide<T>(&mut self, act: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        let (changes, undo) = (self.changes.len(), self.undo.len());
        act(self).inspect_err(|_| {
            self.changes.truncate(changes);
            self.undo_to(undo);
        })
    }

    fn undo_to(&mut self, length: usize) {
        if self.undo.len() > length {
            // The undone changes may have been a reaction to the cluster state, so the group must process that state again.
            self.seen_version = None;
            self.resolved = None;
        }
        while self.undo.len() > length {
            if let Some(change) = self.undo.pop() {
                self.stored.apply(change);
            }
        }
    }

    /// Answers `waiter` after the current changes are written.
    pub(crate) fn answer(&mut self, waiter: Waiter, reply: Reply) {
        self.held.push_back((waiter, reply));
    }

    /// Requests the write of the current changes. Without changes, waiters are answered immediately.
    pub(crate) fn flush(&mut self, turn: &mut Turn<'_>) {
        let mut changes: Vec<Change> = Vec::new();
        if std::mem::take(&mut self.removes_classic) {
            changes.push(Change::Group { group: self.id.to_string(), stored: None });
        }
        let made = std::mem::take(&mut self.changes);
        changes.extend(made.into_iter().map(|change| self.record(change)));
        let next = self.next.take().map_or(Next::Stay, |(next, last)| {
            changes.extend(last);
            next
        });
        let held = std::mem::take(&mut self.held);
        if changes.is_empty() {
            held.into_iter().for_each(|(waiter, reply)| turn.reply(waiter, reply));
            self.begin_work(turn);
            return;
        }
        match turn.write(changes, Continuation::Consumer { group: self.id.clone(), next }) {
            Ok(()) => {
                self.in_flight = true;
                held.into_iter().for_each(|(waiter, reply)| turn.reply_when_written(waiter, reply));
            }
            Err(_) => {
                self.undo_to(0);
                self.time_again(turn);
                self.give_up_work(turn);
                let error = not_written(&self.id, WriteError::TooLarge);
                held.into_iter().for_each(|(waiter, reply)| turn.reply(waiter, reply.failed(&error)));
            }
        }
    }

    /// Record of the change for this type of group.
    fn record(&self, change: ConsumerChange) -> Change {
        let group = self.id.to_string();
        match self.kind {
            GroupType::Share => Change::Share { group, change },
            GroupType::Classic | GroupType::Consumer => Change::Consumer { group, change },
        }
    }

    /// Handles the outcome of a write. A failure undoes the changes.
    pub(crate) fn settled(&mut self, outcome: Result<(), WriteError>, turn: &mut Turn<'_>) {
        self.in_flight = false;
        match outcome {
            Ok(()) => {
                self.undo.clear();
                self.begin_work(turn);
            }
            Err(_) => {
                self.undo_to(0);
                self.time_again(turn);
                self.give_up_work(turn);
            }
        }
    }

    /// Restarts the timers of a member whose removal could not be written.
    fn time_again(&self, turn: &mut Turn<'_>) {
        for (id, _) in self.stored.members() {
            if !turn.timers.is_set(&self.id, &Timer::Session(id.clone())) {
                self.renew_session(id, turn);
            }
            if !turn.timers.is_set(&self.id, &Timer::Revocation(id.clone())) {
                self.time_revocation(id, turn);
            }
        }
    }

    /// Deletes the group together with the records in `changes`.
    pub(crate) fn delete(&mut self, mut changes: Vec<Change>) {
        let removals = self.stored.removals().into_iter();
        changes.extend(removals.map(|change| self.record(change)));
        self.next = Some((Next::Gone, changes));
    }

    /// Starts the session and revocation timers after loading.
    pub(crate) fn loaded(&self, turn: &mut Turn<'_>) {
        for (id, _) in self.stored.members() {
            self.renew_session(id, turn);
            self.time_revocation(id, turn);
        }
    }

    /// Restarts the session timer of a member.
    fn renew_session(&self, id: &Arc<str>, turn: &mut Turn<'_>) {
        let Some((_, metadata)) = self.stored.member(id) else { return };
        let session_ms = metadata.classic.as_ref().map_or_else(
            || {
                let times = turn.cluster.times_of(&self.id);
                match self.kind {
                    GroupType::Share => turn.config.share.session_ms(times),
                    GroupType::Classic | GroupType::Consumer => turn.config.consumer.session_ms(times),
                }
            },
            |classic| classic.session_timeout_ms,
        );
        self.time(Timer::Session(id.clone()), session_ms, turn);
    }

    /// Epoch that members can reach now: the group epoch if a new target assignment is allowed, otherwise the target's
    /// epoch (KIP-1263).
    fn epoch_within_reach(&self, turn: &Turn<'_>) -> i32 {
        let times = turn.cluster.times_of(&self.id);
        let interval_ms = match self.kind {
            GroupType::Share => turn.config.share.assignment_ms(times),
            GroupType::Classic | GroupType::Consumer => turn.config.consumer.assignment_ms(times),
        };
        let elapsed_ms = turn.now.wall.0.saturating_sub(self.stored.assigned_at().0);
        // A clock that was set back must not block new assignments.
        if (0..i64::from(interval_ms)).contains(&elapsed_ms) { self.stored.target_epoch() } else { self.stored.epoch() }
    }

    /// Starts the rebalance timeout of a member that must revoke partitions.
    fn time_revocation(&self, id: &Arc<str>, turn: &mut Turn<'_>) {
        let Some((_, metadata)) = self.stored.member(id) else { return };
        let timer = Timer::Revocation(id.clone());
        if metadata.classic.is_none() && self.stored.current(id).state == member::MemberState::Unrevoked {
            self.time(timer, metadata.rebalance_timeout_ms, turn);
        } else {
            turn.timers.cancel(&self.id, timer);
        }
    }

    fn time(&self, timer: Timer, ms: i32, turn: &mut Turn<'_>) {
        let deadline = turn.now.elapsed_ms.saturating_add(u64::try_from(ms).unwrap_or(0));
        turn.timers.set(&self.id, timer, deadline);
    }

    fn cancel_timers(&self, id: &Arc<str>, turn: &mut Turn<'_>) {
        let of = [Timer::Session, Timer::Revocation, Timer::Rejoin, Timer::MemberSync];
        of.into_iter().for_each(|timer| turn.timers.cancel(&self.id, timer(id.clone())));
    }

    /// Processes the current cluster state, and increments the group epoch if the subscribed topics or the members changed.
    fn take_account(&mut self, members_changed: bool, turn: &mut Turn<'_>) {
        let version = turn.cluster.version();
        if !members_changed && self.seen_version == Some(version) {
            return;
        }
        self.seen_version = Some(version);
        let metadata_hash = self.stored.hash_of_topics(turn.cluster);
        if members_changed || metadata_hash != self.stored.metadata_hash() {
            self.change(ConsumerChange::Group(Some(GroupEpoch { epoch: self.stored.epoch() + 1, metadata_hash })));
            turn.effects.rebalances_completed += 1;
        }
        if self.stored.has_topics_record() {
            self.change(ConsumerChange::Topics(false));
        }
    }

    fn unknown(&self, member: &str) -> Error {
        Error::UnknownMemberId { group: self.id.to_string(), member: member.to_owned() }
    }
}
