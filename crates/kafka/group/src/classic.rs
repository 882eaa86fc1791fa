//! Membership of a group of the classic protocol: members, protocol votes, leader and generation.
//! The modules below handle requests and timers.

mod join;
mod leave;
mod rebalance;
mod static_member;
mod sync;

use crate::Error;
use crate::context::Context;
use crate::layout::StoredGroup;
use crate::member::Member;
use crate::request::{JoinedMember, Protocol};
use crate::state::ClassicState;
use crate::subscription::{self, CONSUMER};
use crate::timers::Timer;
use bytes::Bytes;
use millstream_types::{Now, TimestampMs, Waiter};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Initial rebalance delay of an empty group.
#[derive(Debug, Clone, Copy)]
struct InitialDelay {
    delay_ms: u64,
    remaining_ms: u64,
}

/// A group of the classic protocol.
#[derive(Debug)]
pub(crate) struct Classic {
    pub(crate) id: Arc<str>,
    state: ClassicState,
    previous: ClassicState,
    state_since: Option<TimestampMs>,
    generation: i32,
    /// Generation in the stored record that the group was loaded from.
    loaded_generation: Option<i32>,
    protocol_type: Option<String>,
    protocol: Option<String>,
    leader: Option<Arc<str>>,
    members: BTreeMap<Arc<str>, Member>,
    /// Static members by instance id.
    statics: BTreeMap<String, Arc<str>>,
    /// Member ids that were assigned and have not joined yet.
    pending: BTreeSet<Arc<str>>,
    pending_sync: BTreeSet<Arc<str>>,
    /// Number of members that support each protocol.
    supported: BTreeMap<String, usize>,
    /// Number of members whose join is waiting.
    joining: usize,
    initial_delay: Option<InitialDelay>,
    new_member_added: bool,
    subscribed: Option<BTreeSet<String>>,
    /// Set while the log holds a record of this group.
    pub(crate) is_stored: bool,
    /// Set after the first committed offset. As in Kafka, such a group stays listed until the next
    /// check for expired offsets, even if it has no offsets left.
    pub(crate) had_commits: bool,
}

impl Classic {
    /// Creates a group without members.
    pub(crate) fn new(id: Arc<str>, now: Option<TimestampMs>) -> Self {
        Self {
            id,
            state: ClassicState::Empty,
            previous: ClassicState::Dead,
            state_since: now,
            generation: 0,
            loaded_generation: None,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: BTreeMap::new(),
            statics: BTreeMap::new(),
            pending: BTreeSet::new(),
            pending_sync: BTreeSet::new(),
            supported: BTreeMap::new(),
            joining: 0,
            initial_delay: None,
            new_member_added: false,
            subscribed: None,
            is_stored: false,
            had_commits: false,
        }
    }

    /// Restores a group from its stored record.
    pub(crate) fn loaded(id: Arc<str>, stored: StoredGroup) -> Self {
        let mut group = Self::new(id, stored.state_since);
        group.is_stored = true;
        (group.generation, group.loaded_generation) = (stored.generation, Some(stored.generation));
        group.protocol = stored.protocol;
        group.state = if stored.members.is_empty() {
            ClassicState::Empty
        } else {
            ClassicState::Stable
        };
        let protocol_type = Some(stored.protocol_type).filter(|text| !text.is_empty());
        let protocol = group.protocol.clone();
        for member in stored.members {
            group.add(
                Member::from_stored(member, protocol.as_deref()),
                protocol_type.as_deref().unwrap_or_default(),
            );
        }
        group.protocol_type = protocol_type;
        group.leader = stored.leader.map(Arc::from);
        group.subscribed = group.compute_subscribed();
        group
    }

    pub(crate) fn state(&self) -> ClassicState {
        self.state
    }

    pub(crate) fn state_since(&self) -> Option<TimestampMs> {
        self.state_since
    }

    pub(crate) fn generation(&self) -> i32 {
        self.generation
    }

    pub(crate) fn protocol_type(&self) -> Option<&str> {
        self.protocol_type.as_deref()
    }

    pub(crate) fn protocol(&self) -> Option<&str> {
        self.protocol.as_deref()
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    pub(crate) fn member(&self, id: &str) -> Option<&Member> {
        self.members.get(id)
    }

    pub(crate) fn is_consumer(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    /// Returns whether the group has no stored record, no committed offset and no assigned member
    /// id.
    pub(crate) fn has_no_state(&self) -> bool {
        let is_known = self.is_stored || self.had_commits;
        !is_known
            && self.state == ClassicState::Empty
            && self.generation == 0
            && self.pending.is_empty()
    }

    /// Returns whether an assigned member id has not joined yet.
    pub(crate) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Returns whether the group reads `topic`. A group with unknown subscriptions may read any
    /// topic.
    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.subscribed
            .as_ref()
            .map_or(self.is_consumer(), |topics| topics.contains(topic))
    }

    pub(crate) fn knows_subscriptions(&self) -> bool {
        self.subscribed.is_some()
    }

    /// Marks the group as dead while its deletion is written. Nobody can join it any more.
    pub(crate) fn kill(&mut self, now: Now) {
        self.transition(ClassicState::Dead, now);
    }

    /// Restores the group after its deletion could not be written.
    pub(crate) fn revive(&mut self) {
        if self.state == ClassicState::Dead {
            self.state = ClassicState::Empty;
        }
    }

    /// Restarts the session timer of `id`.
    pub(crate) fn renew_session(&self, id: &str, context: &mut Context<'_>) {
        if let Some(member) = self.members.get(id) {
            let deadline = context.now.elapsed_ms.saturating_add(member.session_ms());
            context
                .timers
                .set(&self.id, Timer::Session(member.id.clone()), deadline);
        }
    }

    /// Starts the session timers after loading. A group above the size limit rebalances.
    pub(crate) fn start_sessions(&mut self, context: &mut Context<'_>) {
        let ids: Vec<Arc<str>> = self.members.keys().cloned().collect();
        for id in &ids {
            self.renew_session(id, context);
        }
        if ids.len() > context.config.members_max {
            self.prepare_rebalance(context);
        }
    }

    /// Checks that `member` exists and, if it is static, that it owns the instance id.
    pub(crate) fn check_member(&self, member: &str, instance: Option<&str>) -> Result<(), Error> {
        let unknown = |name: &str| Error::UnknownMemberId {
            group: self.id.to_string(),
            member: name.to_owned(),
        };
        if let Some(instance) = instance {
            let current = self
                .statics
                .get(instance)
                .ok_or_else(|| unknown(instance))?;
            if **current != *member {
                return Err(Error::FencedInstanceId {
                    group: self.id.to_string(),
                    instance: instance.to_owned(),
                    sent: member.to_owned(),
                    current: current.to_string(),
                });
            }
        }
        if self.members.contains_key(member) {
            Ok(())
        } else {
            Err(unknown(member))
        }
    }

    pub(crate) fn check_generation(&self, generation: i32) -> Result<(), Error> {
        if generation == self.generation {
            return Ok(());
        }
        Err(Error::IllegalGeneration {
            group: self.id.to_string(),
            sent: generation,
            current: self.generation,
        })
    }

    fn not_available(&self) -> Error {
        Error::CoordinatorNotAvailable {
            group: self.id.to_string(),
        }
    }

    fn rebalancing(&self) -> Error {
        Error::RebalanceInProgress {
            group: self.id.to_string(),
        }
    }

    fn transition(&mut self, to: ClassicState, now: Now) {
        self.previous = self.state;
        self.state = to;
        self.state_since = Some(now.wall);
    }

    fn is_leader(&self, id: &str) -> bool {
        self.leader.as_deref() == Some(id)
    }

    fn has_all_joined(&self) -> bool {
        self.members.len() == self.joining && self.pending.is_empty()
    }

    fn rebalance_timeout_ms(&self) -> u64 {
        let longest = self
            .members
            .values()
            .map(|member| member.rebalance_timeout_ms)
            .max()
            .unwrap_or(0);
        u64::try_from(longest).unwrap_or(0)
    }

    /// Adds a member without a waiting join. The first member sets the protocol type and becomes
    /// leader.
    fn add(&mut self, member: Member, protocol_type: &str) {
        if self.members.is_empty() {
            self.protocol_type = Some(protocol_type.to_owned());
        }
        if self.leader.is_none() {
            self.leader = Some(member.id.clone());
        }
        if let Some(instance) = &member.instance {
            self.statics.insert(instance.clone(), member.id.clone());
        }
        self.count_protocols(&member.protocols);
        self.pending.remove(&member.id);
        self.members.insert(member.id.clone(), member);
    }

    /// Removes a member or an assigned id together with its timer.
    fn remove(&mut self, id: &str, context: &mut Context<'_>) -> Option<Member> {
        context
            .timers
            .cancel(&self.id, Timer::Session(Arc::from(id)));
        self.pending.remove(id);
        self.pending_sync.remove(id);
        let member = self.members.remove(id)?;
        self.uncount_protocols(&member.protocols);
        self.joining -= usize::from(member.joining.is_some());
        if let Some(instance) = &member.instance
            && self
                .statics
                .get(instance)
                .is_some_and(|holder| *holder == member.id)
        {
            self.statics.remove(instance);
        }
        if self.is_leader(id) {
            self.leader = self.members.keys().next().cloned();
        }
        Some(member)
    }

    fn count_protocols(&mut self, protocols: &[Protocol]) {
        for protocol in protocols {
            *self.supported.entry(protocol.name.clone()).or_default() += 1;
        }
    }

    fn uncount_protocols(&mut self, protocols: &[Protocol]) {
        for protocol in protocols {
            if let Some(count) = self.supported.get_mut(&protocol.name) {
                *count -= 1;
                if *count == 0 {
                    self.supported.remove(&protocol.name);
                }
            }
        }
    }

    /// Stores the waiting join of `id` and returns the previous one.
    fn set_joining(&mut self, id: &str, waiter: Option<Waiter>) -> Option<Waiter> {
        let member = self.members.get_mut(id)?;
        let before = std::mem::replace(&mut member.joining, waiter);
        self.joining = self.joining + usize::from(waiter.is_some()) - usize::from(before.is_some());
        before
    }

    /// Returns whether a member with these protocols can join: all members must have at least one
    /// protocol in common.
    fn supports(&self, protocol_type: &str, protocols: &[Protocol]) -> bool {
        if self.state == ClassicState::Empty {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols.iter().any(|protocol| {
                self.supported.get(&protocol.name).copied().unwrap_or(0) == self.members.len()
            })
    }

    /// Protocol with the most votes among those that every member supports; on a tie, the first by
    /// name.
    fn select_protocol(&self) -> Option<String> {
        let everyone = self.members.len();
        let candidates: BTreeSet<&str> = self
            .supported
            .iter()
            .filter(|(_, count)| **count == everyone)
            .map(|(name, _)| name.as_str())
            .collect();
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for vote in self
            .members
            .values()
            .filter_map(|member| member.vote(&candidates))
        {
            *votes.entry(vote).or_default() += 1;
        }
        let most = votes.values().max().copied()?;
        votes
            .iter()
            .find(|(_, count)| **count == most)
            .map(|(name, _)| (*name).to_owned())
    }

    /// Topics that any member subscribes to, or `None` if the protocol does not reveal them.
    fn compute_subscribed(&self) -> Option<BTreeSet<String>> {
        if !self.is_consumer() {
            return None;
        }
        let mut topics = BTreeSet::new();
        if self.members.is_empty() {
            return Some(topics);
        }
        let protocol = self.protocol.as_deref()?;
        for member in self.members.values() {
            subscription::add_topics(&member.metadata(Some(protocol)), &mut topics)?;
        }
        Some(topics)
    }

    fn joined_members(&self) -> Vec<JoinedMember> {
        let protocol = self.protocol.as_deref();
        self.members
            .values()
            .map(|member| JoinedMember {
                member: member.id.to_string(),
                instance: member.instance.clone(),
                metadata: member.metadata(protocol),
            })
            .collect()
    }

    /// Stored form of the group with these assignments.
    fn to_stored(&self, assignment: impl Fn(&Member) -> Bytes) -> StoredGroup {
        let protocol = self.protocol.as_deref();
        StoredGroup {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.as_deref().map(str::to_owned),
            state_since: self.state_since,
            members: self
                .members
                .values()
                .map(|member| member.to_stored(protocol, assignment(member)))
                .collect(),
        }
    }
}
