//! ShareGroupHeartbeat (KIP-932): a member joins, continues or leaves. Members share partitions, so
//! nothing is revoked, and only partitions with an initialized share state are assigned.

use super::Consumer;
use super::member::{Current, LEAVE_EPOCH, MemberState, Owned, Partitions, without_epochs};
use super::stored::{ConsumerChange, GroupEpoch, TargetEpoch};
use crate::Error;
use crate::context::Context;
use crate::request::{HeartbeatResponse, ShareHeartbeatRequest};
use crate::share::{ShareGroupSpec, assign};
use millstream_types::{TopicId, Waiter};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

impl Consumer {
    /// Handles a heartbeat. A member that joins while share states are being initialized gets its
    /// response afterwards, together with its partitions.
    pub(crate) fn share_heartbeat(
        &mut self,
        request: ShareHeartbeatRequest,
        waiter: Waiter,
        context: &mut Context<'_>,
    ) {
        let answer = self.try_share_heartbeat(&request, context);
        if answer.is_ok() && !request.leaves() && self.initialize_missing(&request, context) {
            self.wait_for_persister(request, waiter);
        } else {
            self.answer(waiter, crate::Reply::Heartbeat(answer));
        }
    }

    /// Handles the heartbeat without starting to initialize share states.
    pub(super) fn try_share_heartbeat(
        &mut self,
        request: &ShareHeartbeatRequest,
        context: &mut Context<'_>,
    ) -> Result<HeartbeatResponse, Error> {
        self.decide(|group| {
            if request.leaves() {
                group.leave_share_group(request, context)
            } else {
                group.update_share_member(request, context)
            }
        })
    }

    fn update_share_member(
        &mut self,
        request: &ShareHeartbeatRequest,
        context: &mut Context<'_>,
    ) -> Result<HeartbeatResponse, Error> {
        let joins = request.epoch == crate::JOIN_EPOCH;
        self.check_max_size(&request.member, context.config.share.members_max)?;
        let update = self.dynamic_member(&request.member, joins)?;
        check_epoch(request.epoch, &update.previous_assignment)?;
        let metadata = request.updated(&update.before);
        let names_changed = metadata.topics != update.before.topics;
        if metadata != *update.before || !self.stored.has_member(&update.id) {
            self.change(ConsumerChange::Member(
                update.id.clone(),
                Some(Arc::new(metadata)),
            ));
        }
        let before = self.stored.epoch();
        let may_bump = before <= self.stored.target_epoch();
        self.update_group_epoch(
            names_changed || (may_bump && self.has_unassigned_shares(context)),
            context,
        );
        if self.reachable_epoch(context) > self.stored.target_epoch() {
            self.update_share_target(context);
        }
        // Deleted and unsubscribed topics are removed even if the next target assignment must wait.
        self.reconcile_share_member(&update.id, self.stored.epoch() != before, context);
        self.renew_session(&update.id, context);
        let current = self.stored.current(&update.id);
        let previous_assignment = without_epochs(&update.previous_assignment.assigned);
        let has = without_epochs(&current.assigned);
        // A member with the previous epoch has missed the last response and its assignment.
        let is_behind = request.epoch != update.previous_assignment.epoch;
        let sends_assignment =
            joins || request.topics.is_some() || is_behind || previous_assignment != has;
        Ok(HeartbeatResponse {
            member: update.id.to_string(),
            epoch: current.epoch,
            interval_ms: context
                .config
                .share
                .heartbeat_ms(context.cluster.overrides_of(&self.id)),
            assignment: sends_assignment.then_some(has),
        })
    }

    fn leave_share_group(
        &mut self,
        request: &ShareHeartbeatRequest,
        context: &mut Context<'_>,
    ) -> Result<HeartbeatResponse, Error> {
        let id = self.dynamic_member(&request.member, false)?.id;
        self.fence_share_member(&id, context);
        Ok(HeartbeatResponse {
            member: request.member.clone(),
            epoch: LEAVE_EPOCH,
            interval_ms: 0,
            assignment: None,
        })
    }

    pub(crate) fn share_expired(&mut self, id: &Arc<str>, context: &mut Context<'_>) {
        if self.stored.has_member(id) {
            self.fence_share_member(id, context);
        }
    }

    fn fence_share_member(&mut self, id: &Arc<str>, context: &mut Context<'_>) {
        self.remove_member(id);
        self.cancel_timers(id, context);
        let metadata_hash = self.stored.hash_of_topics(context.cluster);
        let epoch = self.stored.epoch() + 1;
        self.change(ConsumerChange::Group(Some(GroupEpoch {
            epoch,
            metadata_hash,
        })));
    }

    /// Returns whether initialized partitions are missing from the assignment.
    fn has_unassigned_shares(&self, context: &Context<'_>) -> bool {
        let assignable = self.assignable(context);
        if assignable.is_empty() {
            return false;
        }
        let mut assigned = Partitions::new();
        for target in self.stored.targets().values() {
            for (topic, partitions) in &**target {
                assigned.entry(*topic).or_default().extend(partitions);
            }
        }
        assignable
            .iter()
            .any(|(topic, partitions)| assigned.get(topic) != Some(partitions))
    }

    /// Initialized partitions of subscribed topics.
    fn assignable(&self, context: &Context<'_>) -> Partitions {
        let shares = self.stored.shares();
        let mut assignable = Partitions::new();
        for name in self.stored.subscribed_names() {
            let Some(topic) = context.cluster.topic(name) else {
                continue;
            };
            if let Some(shared) = shares.initialized.get(&topic.id) {
                let partitions = shared
                    .partitions
                    .range(..topic.partitions)
                    .copied()
                    .collect();
                assignable.insert(topic.id, partitions);
            }
        }
        assignable
    }

    fn update_share_target(&mut self, context: &Context<'_>) {
        let subscriptions = self.stored.members().map(|(id, metadata)| {
            let topics: BTreeSet<TopicId> = self.stored.topics_of(metadata, context.cluster);
            (id.clone(), topics)
        });
        let members: BTreeMap<Arc<str>, BTreeSet<TopicId>> = subscriptions.collect();
        let topics = self.assignable(context);
        let assigned = assign(&ShareGroupSpec {
            members: &members,
            topics: &topics,
            before: self.stored.targets(),
        });
        for (id, partitions) in assigned {
            let is_known = self
                .stored
                .targets()
                .get(&id)
                .is_some_and(|before| **before == partitions);
            if !is_known {
                self.change(ConsumerChange::Target(id, Some(Arc::new(partitions))));
            }
        }
        let epoch = TargetEpoch {
            epoch: self.stored.epoch(),
            at: context.now.wall,
        };
        self.change(ConsumerChange::TargetEpoch(Some(epoch)));
    }

    /// Assigns the target to the member immediately.
    fn reconcile_share_member(
        &mut self,
        id: &Arc<str>,
        subscription_changed: bool,
        context: &Context<'_>,
    ) {
        let now = self.stored.current(id);
        let epoch = self.stored.target_epoch();
        if now.is_reconciled_to(epoch) && !subscription_changed {
            return;
        }
        let metadata = self
            .stored
            .member(id)
            .map(|(_, metadata)| metadata)
            .unwrap_or_default();
        let subscribed = self.stored.topics_of(&metadata, context.cluster);
        let mut target = (*self.stored.target(id)).clone();
        target.retain(|topic, _| subscribed.contains(topic));
        let previous_epoch = if now.epoch == epoch {
            now.previous_epoch
        } else {
            now.epoch
        };
        let assigned = with_epoch(epoch, &target);
        let next = Current {
            epoch,
            previous_epoch,
            state: MemberState::Stable,
            assigned,
            revoking: Owned::new(),
        };
        if next != *now {
            self.change(ConsumerChange::Current(id.clone(), Some(Arc::new(next))));
        }
    }
}

/// Uses the same epoch for all partitions, because share groups neither store nor use assignment
/// epochs.
pub(crate) fn with_epoch(epoch: i32, partitions: &Partitions) -> Owned {
    partitions
        .iter()
        .map(|(topic, of)| {
            (
                *topic,
                of.iter().map(|partition| (*partition, epoch)).collect(),
            )
        })
        .collect()
}

/// Checks the member epoch of a request. The previous epoch is valid too, because the response with
/// the new one may have been lost.
fn check_epoch(sent: i32, current: &Current) -> Result<(), Error> {
    if sent == crate::JOIN_EPOCH
        || sent == current.epoch
        || (sent < current.epoch && sent == current.previous_epoch)
    {
        return Ok(());
    }
    Err(Error::FencedMemberEpoch {
        sent,
        current: current.epoch,
    })
}
