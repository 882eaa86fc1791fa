//! ShareGroupHeartbeat (KIP-932): a member joins, continues or leaves. Members share partitions, so nothing is revoked,
//! and only partitions with an initialized share state are assigned.

use super::Consumer;
use super::member::{Current, LEAVE_EPOCH, MemberState, Owned, Partitions, without_epochs};
use super::stored::{ConsumerChange, GroupEpoch, TargetEpoch};
use crate::Error;
use crate::request::{HeartbeatResponse, ShareHeartbeatRequest};
use crate::share::{Sharing, assign};
use crate::turn::Turn;
use millstream_types::{TopicId, Waiter};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

impl Consumer {
    /// Handles a heartbeat. A member that joins while share states are being initialized gets its response afterwards,
    /// together with its partitions.
    pub(crate) fn share_beat(&mut self, request: ShareHeartbeatRequest, waiter: Waiter, turn: &mut Turn<'_>) {
        let answer = self.try_share_beat(&request, turn);
        if answer.is_ok() && !request.leaves() && self.begin_missing(&request, turn) {
            self.wait_for_work(request, waiter);
        } else {
            self.answer(waiter, crate::Reply::Beat(answer));
        }
    }

    /// Handles the heartbeat without starting to initialize share states.
    pub(super) fn try_share_beat(
        &mut self,
        request: &ShareHeartbeatRequest,
        turn: &mut Turn<'_>,
    ) -> Result<HeartbeatResponse, Error> {
        self.decide(|group| {
            if request.leaves() { group.share_leaves(request, turn) } else { group.share_goes_on(request, turn) }
        })
    }

    fn share_goes_on(
        &mut self,
        request: &ShareHeartbeatRequest,
        turn: &mut Turn<'_>,
    ) -> Result<HeartbeatResponse, Error> {
        let joins = request.epoch == crate::JOIN_EPOCH;
        self.check_room(&request.member, turn.config.share.members_max)?;
        let worked = self.dynamic(&request.member, joins)?;
        check_epoch(request.epoch, &worked.had)?;
        let metadata = request.updated(&worked.before);
        let names_changed = metadata.topics != worked.before.topics;
        if metadata != *worked.before || !self.stored.has_member(&worked.id) {
            self.change(ConsumerChange::Member(worked.id.clone(), Some(Arc::new(metadata))));
        }
        let before = self.stored.epoch();
        let may_bump = before <= self.stored.target_epoch();
        self.take_account(names_changed || (may_bump && self.has_unassigned_shares(turn)), turn);
        if self.epoch_within_reach(turn) > self.stored.target_epoch() {
            self.make_share_target(turn);
        }
        // Deleted and unsubscribed topics are removed even if the next target assignment must wait.
        self.share_reconciles(&worked.id, self.stored.epoch() != before, turn);
        self.renew_session(&worked.id, turn);
        let current = self.stored.current(&worked.id);
        let (had, has) = (without_epochs(&worked.had.assigned), without_epochs(&current.assigned));
        // A member with the previous epoch has missed the last response and its assignment.
        let is_behind = request.epoch != worked.had.epoch;
        let is_told = joins || request.topics.is_some() || is_behind || had != has;
        Ok(HeartbeatResponse {
            member: worked.id.to_string(),
            epoch: current.epoch,
            interval_ms: turn.config.share.heartbeat_ms(turn.cluster.times_of(&self.id)),
            assignment: is_told.then_some(has),
        })
    }

    fn share_leaves(
        &mut self,
        request: &ShareHeartbeatRequest,
        turn: &mut Turn<'_>,
    ) -> Result<HeartbeatResponse, Error> {
        let id = self.dynamic(&request.member, false)?.id;
        self.expel_share(&id, turn);
        Ok(HeartbeatResponse { member: request.member.clone(), epoch: LEAVE_EPOCH, interval_ms: 0, assignment: None })
    }

    pub(crate) fn share_expired(&mut self, id: &Arc<str>, turn: &mut Turn<'_>) {
        if self.stored.has_member(id) {
            self.expel_share(id, turn);
        }
    }

    fn expel_share(&mut self, id: &Arc<str>, turn: &mut Turn<'_>) {
        self.remove_member(id);
        self.cancel_timers(id, turn);
        let metadata_hash = self.stored.hash_of_topics(turn.cluster);
        let epoch = self.stored.epoch() + 1;
        self.change(ConsumerChange::Group(Some(GroupEpoch { epoch, metadata_hash })));
    }

    /// Returns whether initialized partitions are missing from the assignment.
    fn has_unassigned_shares(&self, turn: &Turn<'_>) -> bool {
        let assignable = self.assignable(turn);
        if assignable.is_empty() {
            return false;
        }
        let mut assigned = Partitions::new();
        for target in self.stored.targets().values() {
            for (topic, partitions) in &**target {
                assigned.entry(*topic).or_default().extend(partitions);
            }
        }
        assignable.iter().any(|(topic, partitions)| assigned.get(topic) != Some(partitions))
    }

    /// Initialized partitions of subscribed topics.
    fn assignable(&self, turn: &Turn<'_>) -> Partitions {
        let shares = self.stored.shares();
        let mut assignable = Partitions::new();
        for name in self.stored.subscribed_names() {
            let Some(topic) = turn.cluster.topic(name) else { continue };
            if let Some(shared) = shares.initialized.get(&topic.id) {
                let partitions = shared.partitions.range(..topic.partitions).copied().collect();
                assignable.insert(topic.id, partitions);
            }
        }
        assignable
    }

    fn make_share_target(&mut self, turn: &Turn<'_>) {
        let subscriptions = self.stored.members().map(|(id, metadata)| {
            let topics: BTreeSet<TopicId> = self.stored.topics_of(metadata, turn.cluster);
            (id.clone(), topics)
        });
        let members: BTreeMap<Arc<str>, BTreeSet<TopicId>> = subscriptions.collect();
        let topics = self.assignable(turn);
        let assigned = assign(&Sharing { members: &members, topics: &topics, before: self.stored.targets() });
        for (id, partitions) in assigned {
            let is_known = self.stored.targets().get(&id).is_some_and(|before| **before == partitions);
            if !is_known {
                self.change(ConsumerChange::Target(id, Some(Arc::new(partitions))));
            }
        }
        let epoch = TargetEpoch { epoch: self.stored.epoch(), at: turn.now.wall };
        self.change(ConsumerChange::TargetEpoch(Some(epoch)));
    }

    /// Assigns the target to the member immediately.
    fn share_reconciles(&mut self, id: &Arc<str>, subscription_changed: bool, turn: &Turn<'_>) {
        let now = self.stored.current(id);
        let epoch = self.stored.target_epoch();
        if now.is_reconciled_to(epoch) && !subscription_changed {
            return;
        }
        let metadata = self.stored.member(id).map(|(_, metadata)| metadata).unwrap_or_default();
        let subscribed = self.stored.topics_of(&metadata, turn.cluster);
        let mut target = (*self.stored.target(id)).clone();
        target.retain(|topic, _| subscribed.contains(topic));
        let previous_epoch = if now.epoch == epoch { now.previous_epoch } else { now.epoch };
        let assigned = given_in(epoch, &target);
        let next = Current { epoch, previous_epoch, state: MemberState::Stable, assigned, revoking: Owned::new() };
        if next != *now {
            self.change(ConsumerChange::Current(id.clone(), Some(Arc::new(next))));
        }
    }
}

/// Uses the same epoch for all partitions, because share groups neither store nor use assignment epochs.
pub(crate) fn given_in(epoch: i32, partitions: &Partitions) -> Owned {
    partitions.iter().map(|(topic, of)| (*topic, of.iter().map(|partition| (*partition, epoch)).collect())).collect()
}

/// Checks the member epoch of a request. The previous epoch is valid too, because the response with the new one may
/// have been lost.
fn check_epoch(sent: i32, current: &Current) -> Result<(), Error> {
    if sent == crate::JOIN_EPOCH || sent == current.epoch || (sent < current.epoch && sent == current.previous_epoch) {
        return Ok(());
    }
    Err(Error::FencedMemberEpoch { sent, current: current.epoch })
}
