//! Online upgrade and downgrade. A classic group changes to the consumer protocol when a member
//! with that protocol joins, and back when the last such member has gone
//! (`group.consumer.migration.policy`).

use super::classic_member::{JoinOutcome, classic_metadata, join_response};
use super::member::{
    ClassicMember, Current, JOIN_EPOCH, MemberMetadata, MemberState, Owned, without_epochs,
};
use super::stored::{ConsumerChange, GroupEpoch, TargetEpoch};
use super::{Consumer, Next};
use crate::Error;
use crate::classic::Classic;
use crate::context::Context;
use crate::layout::{Change, StoredGroup, StoredMember};
use crate::request::{GroupType, JoinRequest};
use crate::state::ClassicState;
use crate::subscription::{
    CONSUMER, PartitionsByName, Subscription, read_assignment, write_assignment,
};
use bytes::Bytes;
use millstream_types::TimestampMs;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

impl Consumer {
    /// Converts a classic group with its members, generation and assignment.
    pub(crate) fn from_classic(
        classic: &Classic,
        context: &mut Context<'_>,
    ) -> Result<Self, Error> {
        let mut group = Self::new(classic.id.clone(), GroupType::Consumer);
        group.removes_classic = classic.is_stored;
        // Like Kafka, a rebalancing group keeps its generation even if all its members have left.
        if classic.state() == ClassicState::Empty {
            return Ok(group);
        }
        group.check_upgrade(classic, context)?;
        group.is_upgraded = true;
        let epoch = classic.generation();
        let mut members = Vec::new();
        for member in classic.members() {
            members.push((member.id.clone(), group.upgraded(classic, member, context)?));
        }
        for (id, (metadata, _)) in &members {
            group.change(ConsumerChange::Member(
                id.clone(),
                Some(Arc::new(metadata.clone())),
            ));
        }
        let metadata_hash = group.stored.hash_of_topics(context.cluster);
        group.change(ConsumerChange::Group(Some(GroupEpoch {
            epoch,
            metadata_hash,
        })));
        for (id, (_, assigned)) in &members {
            group.change(ConsumerChange::Target(
                id.clone(),
                Some(Arc::new(without_epochs(assigned))),
            ));
        }
        // The members computed this assignment, so the coordinator's first one need not wait for
        // `assignment_interval_ms`.
        group.change(ConsumerChange::TargetEpoch(Some(TargetEpoch {
            epoch,
            at: TimestampMs(0),
        })));
        for (id, (_, assigned)) in members {
            let current = Current {
                epoch,
                previous_epoch: epoch,
                state: MemberState::Stable,
                assigned,
                revoking: Owned::new(),
            };
            group.change(ConsumerChange::Current(id.clone(), Some(Arc::new(current))));
            group.renew_session(&id, context);
        }
        Ok(group)
    }

    fn check_upgrade(&self, classic: &Classic, context: &Context<'_>) -> Result<(), Error> {
        let config = &context.config.consumer;
        if !config.migration.upgrades() {
            return Err(
                self.not_migratable("its group.consumer.migration.policy forbids the upgrade")
            );
        }
        if !classic.is_consumer() {
            return Err(self.not_migratable("its members are not consumers"));
        }
        if classic.members().count() > config.members_max {
            return Err(self.not_migratable("it has more members than group.consumer.max.size"));
        }
        Ok(())
    }

    fn not_migratable(&self, why: &'static str) -> Error {
        Error::NotMigratable {
            group: self.id.to_string(),
            why,
        }
    }

    fn upgraded(
        &self,
        classic: &Classic,
        member: &crate::member::Member,
        context: &Context<'_>,
    ) -> Result<(MemberMetadata, Owned), Error> {
        let unreadable =
            || self.not_migratable("a member's subscription or assignment can't be read");
        let metadata = member.metadata(classic.protocol());
        let metadata = if metadata.is_empty() {
            member.first_metadata()
        } else {
            metadata
        };
        let subscription = Subscription::read(&metadata).map_err(|_| unreadable())?;
        let (named, has_user_data) =
            read_assignment(&member.assignment).map_err(|_| unreadable())?;
        if has_user_data {
            return Err(self.not_migratable(
                "a member uses a custom assignor, which stores data in the assignment",
            ));
        }
        let epoch = classic.generation();
        let assigned = named.into_iter().filter_map(|(name, partitions)| {
            let topic = context.cluster.topic(&name)?;
            let partitions: BTreeMap<i32, i32> =
                partitions.into_iter().map(|one| (one, epoch)).collect();
            Some((topic.id, partitions)).filter(|(_, partitions)| !partitions.is_empty())
        });
        let metadata = MemberMetadata {
            instance: member.instance.clone(),
            rack: subscription.rack,
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            topics: subscription.topics,
            regex: None,
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            assignor: None,
            classic: Some(ClassicMember {
                session_timeout_ms: member.session_timeout_ms,
                protocols: member.protocols.clone(),
            }),
        };
        Ok((metadata, assigned.collect()))
    }

    /// Converts the group to the classic protocol without the `leaving` members, if all others use
    /// that protocol. Returns whether it did.
    pub(super) fn downgrade_without(
        &mut self,
        leaving: &BTreeSet<Arc<str>>,
        context: &mut Context<'_>,
    ) -> bool {
        let stay = self
            .stored
            .members()
            .filter(|(id, _)| !leaving.contains(*id));
        let stay: Vec<_> = stay
            .map(|(id, metadata)| (id.clone(), metadata.clone()))
            .collect();
        let Some(stored) = self.downgraded(&stay, context) else {
            return false;
        };
        self.end_as_classic(stored, false, context);
        true
    }

    /// Converts the group to the classic protocol when the classic `member` replaces static member
    /// `holder`, if all other members are classic too. If every member has its target assignment
    /// and the topics are unchanged, no member joins again. Otherwise all members rebalance with
    /// their next requests. Returns the result of the join.
    pub(super) fn downgrade_with(
        &mut self,
        holder: &Arc<str>,
        request: &JoinRequest,
        member: &str,
        context: &mut Context<'_>,
    ) -> Option<JoinOutcome> {
        let (_, before) = self.stored.member(holder)?;
        let first = request
            .protocols
            .first()
            .and_then(|protocol| Subscription::read(&protocol.metadata).ok());
        let is_same =
            before.pattern().is_none() && first.is_some_and(|first| first.topics == before.topics);
        let epoch = self.stored.epoch();
        // The replaced member's current assignment does not matter: the new member takes over its
        // target assignment.
        let has_its_own =
            |id: &Arc<str>| id == holder || self.stored.current(id).is_reconciled_to(epoch);
        let have_theirs = self.stored.members().all(|(id, _)| has_its_own(id));
        let is_settled = is_same && have_theirs && self.stored.target_epoch() == epoch;

        let back = Arc::new(MemberMetadata {
            client_id: request.client_id.clone(),
            client_host: request.client_host.clone(),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            classic: Some(classic_metadata(request)),
            ..(*before).clone()
        });
        let stay = self.stored.members().map(|(id, metadata)| {
            let metadata = if id == holder { &back } else { metadata };
            (id.clone(), metadata.clone())
        });
        let mut stored = self.downgraded(&stay.collect::<Vec<_>>(), context)?;
        if is_settled {
            // The new member becomes leader. The other members do not watch for new partitions,
            // because that was the broker's job until now.
            stored.leader = Some(holder.to_string());
            self.end_as_classic(stored, true, context);
            return Some(JoinOutcome::Downgrading);
        }
        for one in stored
            .members
            .iter_mut()
            .filter(|one| one.member == **holder)
        {
            member.clone_into(&mut one.member);
        }
        stored.leader = stored.members.first().map(|first| first.member.clone());
        // Like Kafka, respond with a generation that the group never has, so that the member joins
        // again.
        let response = join_response(member.to_owned(), JOIN_EPOCH, stored.protocol.clone());
        self.end_as_classic(stored, false, context);
        Some(JoinOutcome::Answered(Ok(response)))
    }

    /// Makes the group a classic one after the current write.
    fn end_as_classic(&mut self, stored: StoredGroup, is_settled: bool, context: &mut Context<'_>) {
        let (all, _): (Vec<Arc<str>>, Vec<_>) = self
            .stored
            .members()
            .map(|(id, metadata)| (id.clone(), metadata))
            .unzip();
        all.iter().for_each(|id| self.cancel_timers(id, context));
        let group = self.id.to_string();
        let of = |change| Change::Consumer {
            group: group.clone(),
            change,
        };
        let mut last: Vec<Change> = self.stored.removals().into_iter().map(of).collect();
        last.push(Change::Group {
            group: group.clone(),
            stored: Some(stored.clone()),
        });
        self.next = Some((
            Next::Classic {
                stored: Box::new(stored),
                is_settled,
            },
            last,
        ));
    }

    /// Stored form of the group with these members in the classic protocol. Returns `None` if a
    /// member uses the consumer protocol, if a subscription cannot be decoded, or if the migration
    /// policy forbids the change.
    fn downgraded(
        &self,
        stay: &[(Arc<str>, Arc<MemberMetadata>)],
        context: &Context<'_>,
    ) -> Option<StoredGroup> {
        let config = context.config;
        if stay.is_empty()
            || stay.iter().any(|(_, metadata)| metadata.classic.is_none())
            || !config.consumer.migration.downgrades()
            || stay.len() > config.members_max
        {
            return None;
        }
        let mut supported: BTreeMap<&str, usize> = BTreeMap::new();
        let classics = || {
            stay.iter()
                .filter_map(|(_, metadata)| metadata.classic.as_ref())
        };
        for protocol in classics().flat_map(|classic| &classic.protocols) {
            *supported.entry(protocol.name.as_str()).or_default() += 1;
        }
        let first = classics().next()?;
        let common = first
            .protocols
            .iter()
            .find(|one| supported.get(one.name.as_str()) == Some(&stay.len()))?;
        let protocol = common.name.clone();
        let mut members = Vec::new();
        for (id, metadata) in stay {
            members.push(self.downgraded_member(id, metadata, &protocol, context)?);
        }
        Some(StoredGroup {
            protocol_type: CONSUMER.to_owned(),
            generation: self.stored.epoch(),
            protocol: Some(protocol),
            leader: stay.first().map(|(id, _)| id.to_string()),
            state_since: Some(TimestampMs(context.now.wall.0)),
            members,
        })
    }

    fn downgraded_member(
        &self,
        id: &Arc<str>,
        metadata: &MemberMetadata,
        protocol: &str,
        context: &Context<'_>,
    ) -> Option<StoredMember> {
        let classic = metadata.classic.as_ref()?;
        let subscription: Bytes = classic
            .protocols
            .iter()
            .find(|one| one.name == protocol)?
            .metadata
            .clone();
        let version = Subscription::read(&subscription).ok()?.version;
        let target = self.stored.target(id);
        let named: PartitionsByName = target
            .iter()
            .filter_map(|(topic, partitions)| {
                Some((context.cluster.name_of(*topic)?, partitions.clone()))
            })
            .collect();
        Some(StoredMember {
            member: id.to_string(),
            instance: metadata.instance.clone(),
            client_id: metadata.client_id.clone(),
            client_host: metadata.client_host.clone(),
            rebalance_timeout_ms: metadata.rebalance_timeout_ms,
            session_timeout_ms: classic.session_timeout_ms,
            subscription,
            assignment: write_assignment(version, &named)?,
        })
    }
}
