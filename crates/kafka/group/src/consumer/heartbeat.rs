//! ConsumerGroupHeartbeat: a member joins, continues, or receives its current assignment.

use super::Consumer;
use super::assignor::{Assignor, GroupSpec, Subscriber};
use super::member::{
    Current, JOIN_EPOCH, MemberMetadata, Owned, Partitions, STATIC_LEAVE_EPOCH, without_epochs,
};
use super::reconcile::Step;
use super::stored::{ConsumerChange, TargetEpoch};
use crate::Error;
use crate::context::Context;
use crate::request::{ConsumerHeartbeatRequest, HeartbeatResponse};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A member together with its state before the request.
pub(super) struct MemberUpdate {
    pub(super) id: Arc<str>,
    pub(super) before: Arc<MemberMetadata>,
    pub(super) previous_assignment: Arc<Current>,
}

/// Subscription and owned partitions in a request.
pub(super) struct ReportedState<'a> {
    pub(super) metadata: MemberMetadata,
    pub(super) owned: Option<&'a Partitions>,
}

impl Consumer {
    /// Handles a heartbeat that does not leave the group.
    pub(crate) fn heartbeat(
        &mut self,
        request: &ConsumerHeartbeatRequest,
        context: &mut Context<'_>,
    ) -> Result<HeartbeatResponse, Error> {
        self.decide(|group| group.try_heartbeat(request, context))
    }

    fn try_heartbeat(
        &mut self,
        request: &ConsumerHeartbeatRequest,
        context: &mut Context<'_>,
    ) -> Result<HeartbeatResponse, Error> {
        self.check_max_size(&request.member, context.config.consumer.members_max)?;
        let update = match request.instance.as_deref() {
            None => self.dynamic_member(&request.member, request.epoch == JOIN_EPOCH)?,
            Some(instance) if request.epoch == JOIN_EPOCH => {
                self.join_static_member(&request.member, instance, |holder, group| {
                    let current = group.stored.current(&holder);
                    if group.uses_classic(&holder) || current.epoch == STATIC_LEAVE_EPOCH {
                        return Ok(());
                    }
                    Err(Error::UnreleasedInstanceId {
                        group: group.id.to_string(),
                        instance: instance.to_owned(),
                    })
                })?
            }
            Some(instance) => self.static_member(&request.member, instance)?,
        };
        check_epoch(request, &update.previous_assignment)?;
        self.visible = Some(request.visible.clone());
        let reported = ReportedState {
            metadata: request.updated(&update.before),
            owned: request.owned.as_ref(),
        };
        self.update_member(&update, reported, context)?;
        let interval_ms = context
            .config
            .consumer
            .heartbeat_ms(context.cluster.overrides_of(&self.id));
        let current = self.stored.current(&update.id);
        let sends_assignment = request.epoch == JOIN_EPOCH
            || request.is_full()
            || assignment_differs(&update.previous_assignment.assigned, &current.assigned);
        Ok(HeartbeatResponse {
            member: update.id.to_string(),
            epoch: current.epoch,
            interval_ms,
            assignment: sends_assignment.then(|| without_epochs(&current.assigned)),
        })
    }

    /// Updates the member, computes a new target assignment if necessary, and moves the member
    /// towards it.
    pub(super) fn update_member(
        &mut self,
        update: &MemberUpdate,
        reported: ReportedState<'_>,
        context: &mut Context<'_>,
    ) -> Result<(), Error> {
        let MemberUpdate { id, before, .. } = update;
        let ReportedState { metadata, owned } = reported;
        let names_changed = metadata.topics != before.topics;
        if metadata != **before || !self.stored.has_member(id) {
            self.change(ConsumerChange::Member(
                id.clone(),
                Some(Arc::new(metadata.clone())),
            ));
        }
        let regex = self.update_regex(before.pattern(), metadata.pattern(), context)?;
        let is_upgraded = std::mem::take(&mut self.is_upgraded);
        self.update_group_epoch(is_upgraded || names_changed || regex.bumps, context);
        if self.reachable_epoch(context) > self.stored.target_epoch() {
            self.update_target_assignment(context);
        }
        self.reconcile(id, names_changed || regex.changed, owned, context)?;
        self.renew_session(id, context);
        Ok(())
    }

    pub(super) fn check_max_size(&self, member: &str, max: usize) -> Result<(), Error> {
        if self.stored.len() >= max && !self.stored.has_member(member) {
            return Err(Error::GroupMaxSizeReached {
                group: self.id.to_string(),
                max,
            });
        }
        Ok(())
    }

    pub(super) fn member_update(&self, id: Arc<str>) -> MemberUpdate {
        let before = self
            .stored
            .member(&id)
            .map(|(_, metadata)| metadata)
            .unwrap_or_default();
        let previous_assignment = self.stored.current(&id);
        MemberUpdate {
            id,
            before,
            previous_assignment,
        }
    }

    pub(super) fn dynamic_member(&self, member: &str, joins: bool) -> Result<MemberUpdate, Error> {
        match self.stored.member(member) {
            Some((id, _)) => Ok(self.member_update(id)),
            None if joins => Ok(self.member_update(Arc::from(member))),
            None => Err(self.unknown(member)),
        }
    }

    /// Finds the static member with that instance id and checks its member id.
    pub(super) fn static_member(
        &self,
        member: &str,
        instance: &str,
    ) -> Result<MemberUpdate, Error> {
        let holder = self
            .stored
            .holder(instance)
            .ok_or_else(|| self.unknown(instance))?;
        if *holder != *member {
            return Err(Error::FencedInstanceId {
                group: self.id.to_string(),
                instance: instance.to_owned(),
                sent: member.to_owned(),
                current: holder.to_string(),
            });
        }
        Ok(self.member_update(holder))
    }

    /// Adds a static member. If `may_replace` allows it, the member replaces the current owner of
    /// its instance id.
    pub(super) fn join_static_member(
        &mut self,
        member: &str,
        instance: &str,
        may_replace: impl FnOnce(Arc<str>, &Self) -> Result<(), Error>,
    ) -> Result<MemberUpdate, Error> {
        let Some(holder) = self.stored.holder(instance) else {
            return self.dynamic_member(member, true);
        };
        may_replace(holder.clone(), self)?;
        let before = self.member_update(holder.clone());
        let target = self.stored.target(&holder);
        let current = Current {
            epoch: JOIN_EPOCH,
            previous_epoch: 0,
            ..(*before.previous_assignment).clone()
        };
        let id: Arc<str> = Arc::from(member);
        self.remove_member(&holder);
        self.change(ConsumerChange::Member(id.clone(), Some(before.before)));
        self.change(ConsumerChange::Target(id.clone(), Some(target)));
        self.change(ConsumerChange::Current(id.clone(), Some(Arc::new(current))));
        Ok(self.member_update(id))
    }

    /// Removes all records of a member, in Kafka's order.
    pub(super) fn remove_member(&mut self, id: &Arc<str>) {
        self.change(ConsumerChange::Current(id.clone(), None));
        self.change(ConsumerChange::Target(id.clone(), None));
        self.change(ConsumerChange::Member(id.clone(), None));
    }

    /// Computes the target assignment for the group epoch and writes the differences.
    fn update_target_assignment(&mut self, context: &Context<'_>) {
        let members: BTreeMap<Arc<str>, Subscriber> = self
            .stored
            .members()
            .map(|(id, metadata)| {
                let topics = self.stored.topics_of(metadata, context.cluster);
                (
                    id.clone(),
                    Subscriber {
                        instance: metadata.instance.clone(),
                        topics,
                    },
                )
            })
            .collect();
        let names = self.stored.subscribed_names();
        let topics = names
            .into_iter()
            .filter_map(|name| context.cluster.topic(name));
        let topics = topics.map(|topic| (topic.id, topic.partitions)).collect();
        let spec = GroupSpec {
            members: &members,
            topics: &topics,
            before: self.stored.targets(),
        };
        let assigned = self.assignor().assign(&spec);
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

    /// Assignor that most members request; on a tie, the first by name.
    pub(super) fn assignor(&self) -> Assignor {
        let mut votes: BTreeMap<Assignor, usize> = BTreeMap::new();
        for (_, metadata) in self.stored.members() {
            if let Some(assignor) = metadata.assignor.as_deref().and_then(Assignor::of_name) {
                *votes.entry(assignor).or_default() += 1;
            }
        }
        let most = votes.values().max().copied();
        let first = votes.into_iter().find(|(_, count)| Some(*count) == most);
        first.map_or(Assignor::ALL[0], |(assignor, _)| assignor)
    }

    /// Moves the member one step towards its target assignment.
    pub(super) fn reconcile(
        &mut self,
        id: &Arc<str>,
        subscription_changed: bool,
        owned: Option<&Partitions>,
        context: &mut Context<'_>,
    ) -> Result<(), Error> {
        let now = self.stored.current(id);
        let target_epoch = self.stored.target_epoch();
        if !subscription_changed && now.is_reconciled_to(target_epoch) {
            return Ok(());
        }
        let metadata = self
            .stored
            .member(id)
            .map(|(_, metadata)| metadata)
            .unwrap_or_default();
        let step = Step {
            target_epoch,
            target: &self.stored.target(id),
            subscribed: &self.stored.topics_of(&metadata, context.cluster),
            enforces_subscription: subscription_changed,
            owned,
        };
        let next = step.next(&now, |topic, partition| {
            self.stored.is_owned_by_other(id, topic, partition)
        })?;
        if next != *now {
            self.change(ConsumerChange::Current(id.clone(), Some(Arc::new(next))));
            self.start_revocation_timer(id, context);
        }
        Ok(())
    }
}

/// Checks the member epoch of a request. The previous epoch is valid too, because the response with
/// the new one may have been lost.
fn check_epoch(request: &ConsumerHeartbeatRequest, current: &Current) -> Result<(), Error> {
    if request.epoch == JOIN_EPOCH || request.epoch == current.epoch {
        return Ok(());
    }
    let is_lost_answer = request.epoch < current.epoch
        && request.epoch == current.previous_epoch
        && request
            .owned
            .as_ref()
            .is_some_and(|owned| is_subset(owned, &current.assigned));
    if is_lost_answer {
        return Ok(());
    }
    Err(Error::FencedMemberEpoch {
        sent: request.epoch,
        current: current.epoch,
    })
}

fn is_subset(owned: &Partitions, assigned: &Owned) -> bool {
    owned.iter().all(|(topic, partitions)| {
        assigned
            .get(topic)
            .is_some_and(|has| partitions.iter().all(|one| has.contains_key(one)))
    })
}

fn assignment_differs(before: &Owned, now: &Owned) -> bool {
    without_epochs(before) != without_epochs(now)
}
