//! Groups of the consumer protocol (KIP-848). The coordinator computes the assignment, and members
//! learn it from heartbeat responses. Share groups (KIP-932) use the same state with another
//! assignor and without revocation.
//!
//! A decision changes the state at once and returns records to write. Until they are written, the
//! shard parks further requests for the group, so that every response describes stored state. A
//! failed write undoes the change.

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

pub(crate) use classic_member::JoinOutcome;
pub(crate) use describe::Committer;

use crate::Error;
use crate::context::{Context, Continuation, write_error};
use crate::effects::{Reply, WriteError};
use crate::layout::{Change, StoredGroup};
use crate::request::GroupType;
use crate::timers::Timer;
use millstream_types::{TimestampMs, Waiter};
use share_state::PersisterCall;
use std::collections::VecDeque;
use std::sync::Arc;
use stored::{ConsumerChange, GroupEpoch, Stored};

/// State of a group after its records are written.
#[derive(Debug)]
pub(crate) enum Next {
    Stay,
    /// The group is deleted.
    Gone,
    /// Only members of the classic protocol are left. The group continues with that protocol and
    /// rebalances unless every member already has its target assignment.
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
    /// Changes that are not written yet. `undo` reverts them and the changes whose write is in
    /// flight.
    changes: Vec<ConsumerChange>,
    undo: Vec<ConsumerChange>,
    /// Set if the group's classic record must be removed in the same write.
    removes_classic: bool,
    /// Next state of the group. It ends the current batch of changes.
    next: Option<(Next, Vec<Change>)>,
    held: VecDeque<(Waiter, Reply)>,
    pub(crate) in_flight: bool,
    /// Set right after a conversion from the classic protocol, so that the target assignment is
    /// recomputed. The classic assignment may be older than the group's last rebalance.
    is_upgraded: bool,
    /// Version of the cluster state that the group has processed.
    seen_version: Option<u64>,
    /// Set while topic patterns are being matched.
    resolving: bool,
    /// Topics that the sender of the last heartbeat may see. As in Kafka, the group's next pattern
    /// match considers only these topics.
    visible: Option<regex::TopicFilter>,
    /// Time and cluster version of the last pattern match, if it changed nothing and was therefore
    /// not stored.
    resolved: Option<(TimestampMs, u64)>,
    /// Pending work on the state of a share group's partitions.
    persister: PersisterCall,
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
            persister: PersisterCall::default(),
        }
    }

    /// Returns whether the group has no state worth keeping.
    pub(crate) fn is_blank(&self) -> bool {
        self.stored.is_blank()
            && self.changes.is_empty()
            && !self.awaits_write()
            && self.persister.is_none()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.stored.len() == 0
    }

    /// Returns whether the group must wait for its records before the next decision.
    pub(crate) const fn awaits_write(&self) -> bool {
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
        let changes = self.changes.len();
        let undo = self.undo.len();
        act(self).inspect_err(|_| {
            self.changes.truncate(changes);
            self.undo_to(undo);
        })
    }

    fn undo_to(&mut self, length: usize) {
        if self.undo.len() > length {
            // The undone changes may have been a reaction to the cluster state, so the group must
            // process that state again.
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

    /// Requests the write of the current changes. Without changes, waiters are answered
    /// immediately.
    pub(crate) fn flush(&mut self, context: &mut Context<'_>) {
        let mut changes: Vec<Change> = Vec::new();
        if std::mem::take(&mut self.removes_classic) {
            changes.push(Change::Group {
                group: self.id.to_string(),
                stored: None,
            });
        }
        let made = std::mem::take(&mut self.changes);
        changes.extend(made.into_iter().map(|change| self.record(change)));
        let next = self.next.take().map_or(Next::Stay, |(next, last)| {
            changes.extend(last);
            next
        });
        let held = std::mem::take(&mut self.held);
        if changes.is_empty() {
            held.into_iter()
                .for_each(|(waiter, reply)| context.reply(waiter, reply));
            self.send_persister_request(context);
            return;
        }
        match context.write(
            changes,
            Continuation::Consumer {
                group: self.id.clone(),
                next,
            },
        ) {
            Ok(()) => {
                self.in_flight = true;
                held.into_iter()
                    .for_each(|(waiter, reply)| context.reply_when_written(waiter, reply));
            }
            Err(_) => {
                self.undo_to(0);
                self.restart_timers(context);
                self.drop_persister_request(context);
                let error = write_error(&self.id, WriteError::TooLarge);
                held.into_iter()
                    .for_each(|(waiter, reply)| context.reply(waiter, reply.failed(&error)));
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
    pub(crate) fn write_completed(
        &mut self,
        outcome: Result<(), WriteError>,
        context: &mut Context<'_>,
    ) {
        self.in_flight = false;
        match outcome {
            Ok(()) => {
                self.undo.clear();
                self.send_persister_request(context);
            }
            Err(_) => {
                self.undo_to(0);
                self.restart_timers(context);
                self.drop_persister_request(context);
            }
        }
    }

    /// Restarts the timers of a member whose removal could not be written.
    fn restart_timers(&self, context: &mut Context<'_>) {
        for (id, _) in self.stored.members() {
            if !context.timers.is_set(&self.id, &Timer::Session(id.clone())) {
                self.renew_session(id, context);
            }
            if !context
                .timers
                .is_set(&self.id, &Timer::Revocation(id.clone()))
            {
                self.start_revocation_timer(id, context);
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
    pub(crate) fn loaded(&self, context: &mut Context<'_>) {
        for (id, _) in self.stored.members() {
            self.renew_session(id, context);
            self.start_revocation_timer(id, context);
        }
    }

    /// Restarts the session timer of a member.
    fn renew_session(&self, id: &Arc<str>, context: &mut Context<'_>) {
        let Some((_, metadata)) = self.stored.member(id) else {
            return;
        };
        let session_ms = metadata.classic.as_ref().map_or_else(
            || {
                let overrides = context.cluster.overrides_of(&self.id);
                match self.kind {
                    GroupType::Share => context.config.share.session_ms(overrides),
                    GroupType::Classic | GroupType::Consumer => {
                        context.config.consumer.session_ms(overrides)
                    }
                }
            },
            |classic| classic.session_timeout_ms,
        );
        self.start_timer(Timer::Session(id.clone()), session_ms, context);
    }

    /// Epoch that members can reach now: the group epoch if a new target assignment is allowed,
    /// otherwise the target's epoch (KIP-1263).
    fn reachable_epoch(&self, context: &Context<'_>) -> i32 {
        let overrides = context.cluster.overrides_of(&self.id);
        let interval_ms = match self.kind {
            GroupType::Share => context.config.share.assignment_ms(overrides),
            GroupType::Classic | GroupType::Consumer => {
                context.config.consumer.assignment_ms(overrides)
            }
        };
        let elapsed_ms = context
            .now
            .wall
            .0
            .saturating_sub(self.stored.assigned_at().0);
        // A clock that was set back must not block new assignments.
        if (0..i64::from(interval_ms)).contains(&elapsed_ms) {
            self.stored.target_epoch()
        } else {
            self.stored.epoch()
        }
    }

    /// Starts the rebalance timeout of a member that must revoke partitions.
    fn start_revocation_timer(&self, id: &Arc<str>, context: &mut Context<'_>) {
        let Some((_, metadata)) = self.stored.member(id) else {
            return;
        };
        let timer = Timer::Revocation(id.clone());
        if metadata.classic.is_none()
            && self.stored.current(id).state == member::MemberState::Unrevoked
        {
            self.start_timer(timer, metadata.rebalance_timeout_ms, context);
        } else {
            context.timers.cancel(&self.id, timer);
        }
    }

    fn start_timer(&self, timer: Timer, ms: i32, context: &mut Context<'_>) {
        let deadline = context
            .now
            .elapsed_ms
            .saturating_add(u64::try_from(ms).unwrap_or(0));
        context.timers.set(&self.id, timer, deadline);
    }

    fn cancel_timers(&self, id: &Arc<str>, context: &mut Context<'_>) {
        let of = [
            Timer::Session,
            Timer::Revocation,
            Timer::Rejoin,
            Timer::MemberSync,
        ];
        of.into_iter()
            .for_each(|timer| context.timers.cancel(&self.id, timer(id.clone())));
    }

    /// Processes the current cluster state, and increments the group epoch if the subscribed topics
    /// or the members changed.
    fn update_group_epoch(&mut self, members_changed: bool, context: &mut Context<'_>) {
        let version = context.cluster.version();
        if !members_changed && self.seen_version == Some(version) {
            return;
        }
        self.seen_version = Some(version);
        let metadata_hash = self.stored.hash_of_topics(context.cluster);
        if members_changed || metadata_hash != self.stored.metadata_hash() {
            self.change(ConsumerChange::Group(Some(GroupEpoch {
                epoch: self.stored.epoch() + 1,
                metadata_hash,
            })));
            context.effects.rebalances_completed += 1;
        }
        if self.stored.has_topics_record() {
            self.change(ConsumerChange::Topics(false));
        }
    }

    fn unknown(&self, member: &str) -> Error {
        Error::UnknownMemberId {
            group: self.id.to_string(),
            member: member.to_owned(),
        }
    }
}
