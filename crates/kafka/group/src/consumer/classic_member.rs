//! Members of the classic protocol in a group of the consumer protocol (KIP-848, online upgrade).
//! The coordinator computes their assignment too, and they join again whenever it changes.

use super::Consumer;
use super::heartbeat::ReportedState;
use super::member::{ClassicMember, MemberMetadata, MemberState, Partitions};
use crate::Error;
use crate::context::Context;
use crate::request::{
    HeartbeatRequest, JoinRefused, JoinRequest, JoinResponse, LeaveRequest, LeaveResult,
    SyncRequest, SyncResponse,
};
use crate::request::{LeavingMember, UNKNOWN_MEMBER};
use crate::subscription::{CONSUMER, PartitionsByName, Subscription, write_assignment};
use crate::timers::Timer;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Result of a join.
pub(crate) enum JoinOutcome {
    Answered(Result<JoinResponse, JoinRefused>),
    /// The group first returns to the classic protocol, which then handles the join.
    Downgrading,
}

impl Consumer {
    pub(super) fn uses_classic(&self, id: &str) -> bool {
        self.stored
            .member(id)
            .is_some_and(|(_, metadata)| metadata.classic.is_some())
    }

    /// Handles JoinGroup. A member without an id gets one from `random`.
    pub(crate) fn join(&mut self, request: &JoinRequest, context: &mut Context<'_>) -> JoinOutcome {
        let member = match request.member.as_str() {
            UNKNOWN_MEMBER => new_id(request).to_string(),
            member => member.to_owned(),
        };
        let holder = request
            .instance
            .as_deref()
            .and_then(|instance| self.stored.holder(instance));
        if let Some(holder) =
            holder.filter(|holder| request.member == UNKNOWN_MEMBER && !self.uses_classic(holder))
            && self
                .check_max_size(&member, context.config.consumer.members_max)
                .is_ok()
            && self.check_protocols(request).is_ok()
            && let Some(joining) = self.downgrade_with(&holder, request, &member, context)
        {
            return joining;
        }
        let joined = self.decide(|group| group.try_join(request, &member, context));
        JoinOutcome::Answered(joined.map_err(|error| {
            // Only a member that must join again with its assigned id learns that id.
            let is_given = matches!(error, Error::MemberIdRequired { .. });
            JoinRefused {
                member: if is_given { member } else { String::new() },
                error,
            }
        }))
    }

    fn try_join(
        &mut self,
        request: &JoinRequest,
        member: &str,
        context: &mut Context<'_>,
    ) -> Result<JoinResponse, Error> {
        self.check_max_size(member, context.config.consumer.members_max)?;
        self.check_protocols(request)?;
        let is_new = request.member == UNKNOWN_MEMBER;
        if is_new && request.instance.is_none() && request.requires_known_member {
            return Err(Error::MemberIdRequired {
                group: self.id.to_string(),
                member: member.to_owned(),
            });
        }
        let first = request
            .protocols
            .first()
            .map_or(&[][..], |protocol| &protocol.metadata);
        let subscription = Subscription::read(first).map_err(|_| self.inconsistent(request))?;
        let update = match request.instance.as_deref() {
            None => self.dynamic_member(member, true)?,
            Some(instance) if is_new => self.join_static_member(member, instance, |_, _| Ok(()))?,
            Some(instance) => self.static_member(member, instance)?,
        };
        let owned = self.with_ids(&subscription.owned, context);
        let metadata = MemberMetadata {
            instance: request.instance.clone(),
            rack: subscription.rack.or_else(|| update.before.rack.clone()),
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            topics: subscription.topics,
            regex: Some(String::new()),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            assignor: update.before.assignor.clone(),
            classic: Some(classic_metadata(request)),
        };
        self.update_member(
            &update,
            ReportedState {
                metadata,
                owned: Some(&owned),
            },
            context,
        )?;
        context
            .timers
            .cancel(&self.id, Timer::Rejoin(update.id.clone()));
        self.start_timer(
            Timer::MemberSync(update.id.clone()),
            request.rebalance_timeout_ms,
            context,
        );
        let protocol = request
            .protocols
            .first()
            .map(|protocol| protocol.name.clone());
        Ok(join_response(
            update.id.to_string(),
            self.stored.current(&update.id).epoch,
            protocol,
        ))
    }

    /// Checks that the member has a protocol in common with all classic members.
    fn check_protocols(&self, request: &JoinRequest) -> Result<(), Error> {
        let mut supported: BTreeMap<&str, usize> = BTreeMap::new();
        let mut everyone = 0;
        for classic in self
            .stored
            .members()
            .filter_map(|(_, metadata)| metadata.classic.as_ref())
        {
            everyone += 1;
            classic
                .protocols
                .iter()
                .for_each(|one| *supported.entry(one.name.as_str()).or_default() += 1);
        }
        let is_common = |name: &str| supported.get(name).copied().unwrap_or(0) == everyone;
        if request.protocol_type == CONSUMER
            && request
                .protocols
                .iter()
                .any(|protocol| is_common(&protocol.name))
        {
            return Ok(());
        }
        Err(self.inconsistent(request))
    }

    fn inconsistent(&self, request: &JoinRequest) -> Error {
        Error::InconsistentGroupProtocol {
            group: self.id.to_string(),
            protocol_type: request.protocol_type.clone(),
            protocols: request
                .protocols
                .iter()
                .map(|protocol| protocol.name.clone())
                .collect(),
        }
    }

    fn with_ids(&self, named: &PartitionsByName, context: &Context<'_>) -> Partitions {
        let topics = named.iter().filter_map(|(name, partitions)| {
            Some((context.cluster.topic(name)?.id, partitions.clone()))
        });
        topics.collect()
    }

    /// Finds the member of a classic request and checks that it uses the classic protocol.
    fn classic(
        &self,
        member: &str,
        instance: Option<&str>,
    ) -> Result<(Arc<str>, Arc<MemberMetadata>), Error> {
        let update = match instance {
            None => self.dynamic_member(member, false)?,
            Some(instance) => self.static_member(member, instance)?,
        };
        if update.before.classic.is_none() {
            return Err(self.unknown(member));
        }
        Ok((update.id, update.before))
    }

    fn check_generation(&self, id: &str, generation: i32) -> Result<(), Error> {
        let current = self.stored.current(id).epoch;
        if generation == current {
            return Ok(());
        }
        Err(Error::IllegalGeneration {
            group: self.id.to_string(),
            sent: generation,
            current,
        })
    }

    /// Epoch that a classic member gets when it joins again. As in Kafka, only a consumer protocol
    /// heartbeat computes the next target assignment. If the migration policy forbids downgrades, a
    /// classic join does so too, because the group may have only classic members left.
    fn epoch_of_target(&self, context: &Context<'_>) -> i32 {
        if context.config.consumer.migration.downgrades() {
            self.stored.target_epoch()
        } else {
            self.reachable_epoch(context)
        }
    }

    fn require_rejoin(
        &self,
        id: &Arc<str>,
        metadata: &MemberMetadata,
        context: &mut Context<'_>,
    ) -> Error {
        let timer = Timer::Rejoin(id.clone());
        if !context.timers.is_set(&self.id, &timer) {
            self.start_timer(timer, metadata.rebalance_timeout_ms, context);
        }
        Error::RebalanceInProgress {
            group: self.id.to_string(),
        }
    }

    /// Handles SyncGroup: returns the member's partitions.
    pub(crate) fn sync(
        &self,
        request: &SyncRequest,
        context: &mut Context<'_>,
    ) -> Result<SyncResponse, Error> {
        let (id, metadata) = self.classic(&request.member, request.instance.as_deref())?;
        self.check_generation(&id, request.generation)?;
        let first = metadata
            .classic
            .as_ref()
            .and_then(|classic| classic.protocols.first());
        let differs =
            |sent: &Option<String>, own: Option<&str>| sent.is_some() && sent.as_deref() != own;
        let name = first.map(|protocol| protocol.name.as_str());
        if differs(&request.protocol_type, Some(CONSUMER)) || differs(&request.protocol, name) {
            return Err(Error::InconsistentGroupProtocol {
                group: self.id.to_string(),
                protocol_type: request.protocol_type.clone().unwrap_or_default(),
                protocols: request.protocol.iter().cloned().collect(),
            });
        }
        let current = self.stored.current(&id);
        if self.epoch_of_target(context) > current.epoch && current.state != MemberState::Unrevoked
        {
            return Err(self.require_rejoin(&id, &metadata, context));
        }
        context
            .timers
            .cancel(&self.id, Timer::MemberSync(id.clone()));
        self.renew_session(&id, context);
        let version = first
            .and_then(|one| Subscription::read(&one.metadata).ok())
            .map_or(0, |read| read.version);
        let named = current.assigned.iter().filter_map(|(topic, partitions)| {
            Some((
                context.cluster.name_of(*topic)?,
                partitions.keys().copied().collect(),
            ))
        });
        let assignment = write_assignment(version, &named.collect()).unwrap_or_default();
        Ok(SyncResponse {
            protocol_type: Some(CONSUMER.to_owned()),
            protocol: name.map(str::to_owned),
            assignment,
        })
    }

    /// Handles Heartbeat: a member must join again when it has partitions to revoke or to receive.
    pub(crate) fn classic_heartbeat(
        &self,
        request: &HeartbeatRequest,
        context: &mut Context<'_>,
    ) -> Result<(), Error> {
        let (id, metadata) = self.classic(&request.member, request.instance.as_deref())?;
        self.check_generation(&id, request.generation)?;
        self.renew_session(&id, context);
        let current = self.stored.current(&id);
        let is_behind = current.epoch < self.epoch_of_target(context)
            || current.state == MemberState::Unrevoked
            || (current.state == MemberState::Unreleased && !self.waits_for_others(&id));
        if is_behind {
            Err(self.require_rejoin(&id, &metadata, context))
        } else {
            Ok(())
        }
    }

    /// Returns whether another member still owns a partition that this member should get.
    fn waits_for_others(&self, id: &str) -> bool {
        let current = self.stored.current(id);
        self.stored.target(id).iter().any(|(topic, partitions)| {
            partitions.iter().any(|one| {
                current.assigned_epoch(*topic, *one).is_none()
                    && self.stored.is_owned_by_other(id, *topic, *one)
            })
        })
    }

    /// Handles LeaveGroup for several members.
    pub(crate) fn classic_leave(
        &mut self,
        request: &LeaveRequest,
        context: &mut Context<'_>,
    ) -> Vec<LeaveResult> {
        let mut gone = BTreeSet::new();
        let answers = request
            .members
            .iter()
            .map(|leaving| {
                let found = self.find_leaving_member(leaving);
                let result = found.map(|id| {
                    gone.insert(id);
                });
                LeaveResult {
                    member: leaving.member.clone(),
                    instance: leaving.instance.clone(),
                    result,
                }
            })
            .collect();
        self.fence_member(gone, context);
        answers
    }

    fn find_leaving_member(&self, leaving: &LeavingMember) -> Result<Arc<str>, Error> {
        match leaving.instance.as_deref() {
            // An administrator can remove a static member by its instance id alone, and any member
            // by its member id.
            Some(instance) if leaving.member == UNKNOWN_MEMBER => self
                .stored
                .holder(instance)
                .ok_or_else(|| self.unknown(instance)),
            Some(instance) => Ok(self.static_member(&leaving.member, instance)?.id),
            None => Ok(self.dynamic_member(&leaving.member, false)?.id),
        }
    }
}

/// Classic protocol data in a join request.
pub(super) fn classic_metadata(request: &JoinRequest) -> ClassicMember {
    ClassicMember {
        session_timeout_ms: request.session_timeout_ms,
        protocols: request.protocols.clone(),
    }
}

/// Response to a join in a group without a leader.
pub(super) fn join_response(
    member: String,
    generation: i32,
    protocol: Option<String>,
) -> JoinResponse {
    JoinResponse {
        generation,
        protocol_type: Some(CONSUMER.to_owned()),
        protocol,
        leader: String::new(),
        member,
        skip_assignment: false,
        members: Vec::new(),
    }
}

/// A new member's id: Kafka's form, a UUID.
fn new_id(request: &JoinRequest) -> uuid::Uuid {
    uuid::Builder::from_random_bytes(request.random.to_be_bytes()).into_uuid()
}
