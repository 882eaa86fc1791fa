//! The groups of one partition of `__consumer_offsets`. Each request, timer and finished write
//! causes one decision.
//!
//! Joins, syncs and leaves of the classic protocol change the group immediately, as in Kafka; a
//! reload forgets them. Stored state (offsets, generations, deletions) changes only after its
//! records are written.

mod admin;
mod commit;
mod consumer;
mod expire;
mod share;
mod transaction;

use crate::Error;
use crate::classic::Classic;
use crate::cluster::ClusterWatch;
use crate::config::Config;
use crate::consumer::Consumer;
use crate::consumer::stored::ConsumerChange;
use crate::context::{Context, Continuation, Pending, PendingWrite, write_error};
use crate::effects::{Effects, Reply, WriteError};
use crate::group::{Group, Membership, MembershipEvent};
use crate::layout::Change;
use crate::offsets::Offsets;
use crate::request::{
    GroupType, HeartbeatRequest, JoinRequest, LeaveRequest, SyncRequest, UNKNOWN_MEMBER,
};
use crate::timers::Timers;
use millstream_types::{Now, ProducerId, Ticket, Waiter};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// All groups of one partition of `__consumer_offsets`.
pub struct Shard {
    config: Config,
    cluster: Arc<dyn ClusterWatch>,
    groups: BTreeMap<Arc<str>, Group>,
    timers: Timers,
    pending: Pending,
    /// Offsets in open transactions by producer: group, topic and partition.
    held: BTreeMap<ProducerId, BTreeSet<(Arc<str>, String, i32)>>,
    /// Time of the next check for expired offsets.
    cleanup_at: u64,
}

impl Shard {
    /// Creates a shard without groups.
    #[must_use]
    pub fn new(config: Config, cluster: Arc<dyn ClusterWatch>) -> Self {
        Self {
            config,
            cluster,
            groups: BTreeMap::new(),
            timers: Timers::default(),
            pending: Pending::default(),
            held: BTreeMap::new(),
            cleanup_at: 0,
        }
    }

    /// Applies one record during loading, in log order.
    pub fn replay(&mut self, change: Change) {
        match change {
            Change::Offset {
                group,
                topic,
                partition,
                committed,
            } => {
                if committed.is_some() || self.groups.contains_key(group.as_str()) {
                    self.group_or_new(&group, None)
                        .offset_stored(None, &topic, partition, committed);
                }
            }
            Change::Group {
                group,
                stored: Some(stored),
            } => {
                let id: Arc<str> = group.into();
                let offsets = self
                    .groups
                    .remove(&id)
                    .map(|group| group.offsets)
                    .unwrap_or_default();
                self.groups
                    .insert(id.clone(), Group::new(Classic::loaded(id, stored), offsets));
            }
            Change::Group {
                group,
                stored: None,
            } => {
                // Offsets that were committed after the deletion of a group survive its tombstone:
                // a group without members holds them. A group of the consumer protocol has its own
                // records.
                if let Some(classic) = self
                    .groups
                    .get_mut(group.as_str())
                    .and_then(Group::classic_mut)
                {
                    *classic = Classic::new(classic.id.clone(), None);
                }
            }
            Change::Consumer { group, change } => {
                self.replay_consumer_or_share(&group, GroupType::Consumer, change)
            }
            Change::Share { group, change } => {
                self.replay_consumer_or_share(&group, GroupType::Share, change)
            }
            Change::Other(_) => {}
        }
    }

    fn replay_consumer_or_share(&mut self, id: &str, kind: GroupType, change: ConsumerChange) {
        let is_end = change == ConsumerChange::Group(None);
        // A tombstone for an unknown group belongs to a group that was deleted or converted to the
        // classic protocol.
        if change.is_removal()
            && self
                .groups
                .get(id)
                .is_none_or(|group| group.group_type() != kind)
        {
            return;
        }
        let group = self.group_or_new(id, None);
        if group.group_type() != kind {
            let consumer = Box::new(Consumer::new(group.id.clone(), kind));
            group.membership = if kind == GroupType::Share {
                Membership::Share(consumer)
            } else {
                Membership::Consumer(consumer)
            };
        }
        if let Membership::Consumer(consumer) | Membership::Share(consumer) = &mut group.membership
        {
            consumer.stored.apply(change);
        }
        if is_end {
            group.membership = Membership::Classic(Box::new(Classic::new(group.id.clone(), None)));
        }
    }

    /// Ends loading: session timers start, and groups above the size limit rebalance.
    pub fn loaded(&mut self, now: Now) -> Effects {
        self.groups.retain(|_, group| !group.is_unused());
        self.cleanup_at = now
            .elapsed_ms
            .saturating_add(self.config.offsets_retention_check_interval_ms);
        self.with_context(now, |groups, context| {
            for group in groups.values_mut() {
                match &mut group.membership {
                    Membership::Classic(classic) => classic.start_sessions(context),
                    Membership::Consumer(consumer) | Membership::Share(consumer) => {
                        consumer.loaded(context)
                    }
                }
            }
        })
    }

    /// Stops coordinating these groups. All waiting requests get NOT_COORDINATOR.
    pub fn unload(&mut self, now: Now) -> Effects {
        let mut effects = self.with_context(now, |groups, context| {
            for group in groups.values_mut() {
                group.unload(context);
            }
        });
        for pending_write in std::mem::take(&mut self.pending.queue) {
            let name = pending_write
                .changes
                .first()
                .and_then(Change::group)
                .unwrap_or_default();
            fail_held(
                name,
                pending_write.held,
                WriteError::NotLeader,
                &mut effects,
            );
        }
        self.groups.clear();
        self.held.clear();
        self.timers = Timers::default();
        effects
    }

    /// JoinGroup.
    pub fn join(&mut self, request: &JoinRequest, waiter: Waiter, now: Now) -> Effects {
        if let Err(error) = self.check_join(request) {
            let refused = crate::JoinRefused {
                member: request.member.clone(),
                error,
            };
            return Effects::answer(waiter, Reply::Join(Err(refused)));
        }
        let group = self.group_or_new(&request.group, Some(now)).id.clone();
        self.with_group(&group, now, |group, context| {
            group.handle_event(MembershipEvent::Join(request.clone(), waiter), context)
        })
    }

    fn check_join(&self, request: &JoinRequest) -> Result<(), Error> {
        if request.group.is_empty() {
            return Err(Error::InvalidGroupId);
        }
        let min_ms = self.config.session_timeout_ms_min;
        let max_ms = self.config.session_timeout_ms_max;
        if !(min_ms..=max_ms).contains(&request.session_timeout_ms) {
            return Err(Error::InvalidSessionTimeout {
                sent_ms: request.session_timeout_ms,
                min_ms,
                max_ms,
            });
        }
        // Only a member without an id can create a group.
        if request.member != UNKNOWN_MEMBER && !self.groups.contains_key(request.group.as_str()) {
            return Err(unknown(&request.group, &request.member));
        }
        Ok(())
    }

    /// SyncGroup.
    pub fn sync(&mut self, request: SyncRequest, waiter: Waiter, now: Now) -> Effects {
        let error = match self.groups.get_key_value(request.group.as_str()) {
            _ if request.group.is_empty() => Error::InvalidGroupId,
            None => unknown(&request.group, &request.member),
            Some((id, _)) => {
                let id = id.clone();
                return self.with_group(&id, now, |group, context| {
                    group.handle_event(MembershipEvent::Sync(request, waiter), context)
                });
            }
        };
        Effects::answer(waiter, Reply::Sync(Err(error)))
    }

    /// Heartbeat.
    ///
    /// # Errors
    /// Kafka's errors; `RebalanceInProgress` tells a member to join again.
    pub fn heartbeat(&mut self, request: &HeartbeatRequest, now: Now) -> Result<(), Error> {
        if request.group.is_empty() {
            return Err(Error::InvalidGroupId);
        }
        let mut effects = Effects::default();
        let Self {
            config,
            cluster,
            groups,
            timers,
            pending,
            ..
        } = self;
        let group = groups
            .get(request.group.as_str())
            .ok_or_else(|| unknown(&request.group, &request.member))?;
        let cluster = &*cluster.latest();
        let context = &mut Context {
            now,
            config,
            cluster,
            timers,
            pending,
            effects: &mut effects,
        };
        match &group.membership {
            Membership::Classic(classic) => classic.heartbeat(request, context),
            Membership::Consumer(consumer) => consumer.classic_heartbeat(request, context),
            Membership::Share(_) => Err(unknown(&request.group, &request.member)),
        }
    }

    /// LeaveGroup.
    pub fn leave(&mut self, request: &LeaveRequest, waiter: Waiter, now: Now) -> Effects {
        let error = match self.groups.get_key_value(request.group.as_str()) {
            _ if request.group.is_empty() => Error::InvalidGroupId,
            None => unknown(
                &request.group,
                request
                    .members
                    .first()
                    .map_or("", |member| member.member.as_str()),
            ),
            Some((id, _)) => {
                let id = id.clone();
                return self.with_group(&id, now, |group, context| {
                    group.handle_event(MembershipEvent::Leave(request.clone(), waiter), context)
                });
            }
        };
        Effects::answer(waiter, Reply::Leave(Err(error)))
    }

    /// Handles due timers, up to a limit. Call it again while `next_deadline` is in the past.
    pub fn tick(&mut self, now: Now) -> Effects {
        const TIMERS_MAX: usize = 1_000;
        let mut effects = Effects::default();
        for _ in 0..TIMERS_MAX {
            let Some((id, timer)) = self.timers.pop_due(now.elapsed_ms) else {
                break;
            };
            let fired = self.with_group(&id, now, |group, context| {
                group.handle_event(MembershipEvent::Timeout(timer), context)
            });
            effects.extend(fired);
        }
        if self.cleanup_at <= now.elapsed_ms {
            self.postpone_expiry(now);
            effects.extend(self.expire_offsets(now));
        }
        effects
    }

    /// Moves the next deletion by age to one interval after `now`.
    pub const fn postpone_expiry(&mut self, now: Now) {
        self.cleanup_at = now
            .elapsed_ms
            .saturating_add(self.config.offsets_retention_check_interval_ms);
    }

    /// Time of the next `tick`, in elapsed milliseconds.
    #[must_use]
    pub fn next_deadline(&self) -> u64 {
        self.timers
            .next()
            .map_or(self.cleanup_at, |at| at.min(self.cleanup_at))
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
            .pending
            .queue
            .front()
            .is_some_and(|first| first.ticket <= ticket)
        {
            let Some(PendingWrite {
                changes,
                then,
                held,
                ..
            }) = self.pending.queue.pop_front()
            else {
                break;
            };
            let name = changes
                .first()
                .and_then(Change::group)
                .unwrap_or_default()
                .to_owned();
            let held_by = match &then {
                Continuation::Hold(producer) => Some(*producer),
                Continuation::Nothing
                | Continuation::Assign { .. }
                | Continuation::Replaced(_)
                | Continuation::Consumer { .. } => None,
            };
            let touched = self.apply_write(changes, held_by, outcome);
            effects.extend(self.run_continuation(then, outcome, now));
            match outcome {
                Ok(()) => effects.replies.extend(held),
                Err(cause) => fail_held(&name, held, cause, &mut effects),
            }
            touched.iter().for_each(|id| self.forget_if_unused(id));
        }
        effects
    }

    /// Applies or drops the changes of a write. Returns the groups concerned.
    fn apply_write(
        &mut self,
        changes: Vec<Change>,
        held_by: Option<ProducerId>,
        outcome: Result<(), WriteError>,
    ) -> Vec<Arc<str>> {
        let mut touched: Vec<Arc<str>> = Vec::new();
        for change in changes {
            let Some(group) = change.group().and_then(|id| self.groups.get_mut(id)) else {
                continue;
            };
            if touched.last() != Some(&group.id) {
                touched.push(group.id.clone());
            }
            match (change, outcome) {
                (
                    Change::Offset {
                        topic,
                        partition,
                        committed,
                        ..
                    },
                    outcome,
                ) => {
                    if outcome.is_ok() {
                        if let Some(producer) = held_by {
                            self.held.entry(producer).or_default().insert((
                                group.id.clone(),
                                topic.clone(),
                                partition,
                            ));
                        }
                        group.offset_stored(held_by, &topic, partition, committed);
                    }
                    group.offsets.end(&topic, partition);
                }
                (Change::Group { stored, .. }, outcome) => {
                    // A group that changes its protocol is handled after the write.
                    let Some(classic) = group.classic_mut() else {
                        continue;
                    };
                    match (stored, outcome) {
                        (Some(_), Ok(())) => classic.is_stored = true,
                        (None, Ok(())) => *classic = Classic::new(classic.id.clone(), None),
                        (None, Err(_)) => classic.revive(),
                        (Some(_), Err(_)) => {}
                    }
                }
                (Change::Consumer { .. } | Change::Share { .. } | Change::Other(_), _) => {}
            }
        }
        touched
    }

    fn run_continuation(
        &mut self,
        then: Continuation,
        outcome: Result<(), WriteError>,
        now: Now,
    ) -> Effects {
        match then {
            Continuation::Nothing | Continuation::Hold(_) => Effects::default(),
            Continuation::Assign {
                group,
                generation,
                assignments,
            } => self.with_group(&group, now, |group, context| {
                if let Some(classic) = group.classic_mut() {
                    classic.assignment_written(generation, &assignments, outcome, context);
                }
            }),
            Continuation::Replaced(replaced) => {
                let id = replaced.group.clone();
                self.with_group(&id, now, |group, context| {
                    if let Some(classic) = group.classic_mut() {
                        classic.replacement_written(&replaced, outcome, context);
                    }
                })
            }
            Continuation::Consumer { group, next } => {
                self.with_group(&group, now, |group, context| {
                    group.written(next, outcome, context)
                })
            }
        }
    }

    fn group_or_new(&mut self, id: &str, now: Option<Now>) -> &mut Group {
        let id: Arc<str> = self
            .groups
            .get_key_value(id)
            .map_or_else(|| Arc::from(id), |(id, _)| id.clone());
        let classic = || Classic::new(id.clone(), now.map(|now| now.wall));
        self.groups
            .entry(id.clone())
            .or_insert_with(|| Group::new(classic(), Offsets::default()))
    }

    fn with_context(
        &mut self,
        now: Now,
        act: impl FnOnce(&mut BTreeMap<Arc<str>, Group>, &mut Context<'_>),
    ) -> Effects {
        let mut effects = Effects::default();
        let Self {
            config,
            cluster,
            groups,
            timers,
            pending,
            ..
        } = self;
        let cluster = &*cluster.latest();
        act(
            groups,
            &mut Context {
                now,
                config,
                cluster,
                timers,
                pending,
                effects: &mut effects,
            },
        );
        effects
    }

    /// Runs one decision for the group `id` and removes the group if nothing is left of it.
    fn with_group(
        &mut self,
        id: &Arc<str>,
        now: Now,
        act: impl FnOnce(&mut Group, &mut Context<'_>),
    ) -> Effects {
        let effects = self.with_context(now, |groups, context| {
            if let Some(group) = groups.get_mut(id) {
                act(group, context);
            }
        });
        self.forget_if_unused(id);
        effects
    }

    fn forget_if_unused(&mut self, id: &Arc<str>) {
        if self.groups.get(id).is_some_and(Group::is_unused) {
            self.groups.remove(id);
        }
    }
}

fn unknown(group: &str, member: &str) -> Error {
    Error::UnknownMemberId {
        group: group.to_owned(),
        member: member.to_owned(),
    }
}

/// Answers requests whose records could not be written.
fn fail_held(group: &str, held: Vec<(Waiter, Reply)>, cause: WriteError, effects: &mut Effects) {
    for (waiter, reply) in held {
        let failed = match reply {
            Reply::Deleted(answers) => Reply::Deleted(
                answers
                    .into_iter()
                    .map(|(group, result)| {
                        let result = result.and_then(|()| Err(write_error(&group, cause)));
                        (group, result)
                    })
                    .collect(),
            ),
            Reply::Ended(_) => Reply::Ended(Err(cause)),
            reply => reply.failed(&write_error(group, cause)),
        };
        effects.replies.push((waiter, failed));
    }
}
