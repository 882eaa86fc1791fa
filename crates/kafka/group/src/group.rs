//! One group: its membership under one of the protocols, its offsets, and the requests that wait
//! for its records to be written.

mod share;

use crate::Error;
use crate::classic::Classic;
use crate::config::PARKED_MAX;
use crate::consumer::member::JOIN_EPOCH;
use crate::consumer::regex::RegexMatches;
use crate::consumer::{Consumer, JoinOutcome, Next};
use crate::context::{Context, write_error};
use crate::effects::{Reply, WriteError};
use crate::layout::Committed;
use crate::offsets::Offsets;
use crate::request::{
    AlterShares, ConsumerHeartbeatRequest, GroupType, HeartbeatResponse, JoinRequest, LeaveRequest,
    PersisterResponse, ShareHeartbeatRequest, SyncRequest, UNKNOWN_MEMBER,
};
use crate::state::ClassicState;
use crate::timers::Timer;
use crate::{GroupState, JoinRefused};
use millstream_types::{ProducerId, TimestampMs, Waiter};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// Membership of a group, by protocol.
#[derive(Debug)]
pub(crate) enum Membership {
    Classic(Box<Classic>),
    Consumer(Box<Consumer>),
    Share(Box<Consumer>),
}

/// Request, timer or result that changes a group's membership.
#[derive(Debug)]
pub(crate) enum MembershipEvent {
    Heartbeat(ConsumerHeartbeatRequest, Waiter),
    Join(JoinRequest, Waiter),
    Sync(SyncRequest, Waiter),
    Leave(LeaveRequest, Waiter),
    Timeout(Timer),
    Resolved(RegexMatches),
    Share(ShareHeartbeatRequest, Waiter),
    AlterShares(AlterShares, Waiter),
    /// Delete the offsets of these topics. `None` deletes the whole group.
    DeleteShares(Option<Vec<String>>, Waiter),
    /// The share coordinator has finished a request.
    PersisterCompleted(PersisterResponse),
    /// Topics with these names were deleted.
    TopicsDeleted(Arc<BTreeSet<Arc<str>>>),
}

impl MembershipEvent {
    /// Returns whether a client waits for a response.
    const fn is_awaited(&self) -> bool {
        match self {
            Self::Heartbeat(..)
            | Self::Join(..)
            | Self::Sync(..)
            | Self::Leave(..)
            | Self::Share(..)
            | Self::AlterShares(..)
            | Self::DeleteShares(..) => true,
            Self::Timeout(_)
            | Self::Resolved(_)
            | Self::PersisterCompleted(_)
            | Self::TopicsDeleted(_) => false,
        }
    }

    /// Response that refuses the request, or `None` if no client waits.
    fn refused(self, error: &Error) -> Option<(Waiter, Reply)> {
        match self {
            Self::Heartbeat(_, waiter) => Some((waiter, Reply::Heartbeat(Err(error.clone())))),
            Self::Join(request, waiter) => {
                let refused = JoinRefused {
                    member: request.member,
                    error: error.clone(),
                };
                Some((waiter, Reply::Join(Err(refused))))
            }
            Self::Sync(_, waiter) => Some((waiter, Reply::Sync(Err(error.clone())))),
            Self::Leave(_, waiter) => Some((waiter, Reply::Leave(Err(error.clone())))),
            Self::Share(_, waiter) => Some((waiter, Reply::Heartbeat(Err(error.clone())))),
            Self::AlterShares(_, waiter) => {
                Some((waiter, Reply::SharesAltered(Err(error.clone()))))
            }
            Self::DeleteShares(_, waiter) => {
                Some((waiter, Reply::SharesDeleted(Err(error.clone()))))
            }
            Self::Timeout(_)
            | Self::Resolved(_)
            | Self::PersisterCompleted(_)
            | Self::TopicsDeleted(_) => None,
        }
    }
}

/// A group.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) id: Arc<str>,
    pub(crate) membership: Membership,
    pub(crate) offsets: Offsets,
    /// Time of the last check for expiry that found members. It is not stored.
    pub(crate) had_members_at: Option<TimestampMs>,
    /// The classic group before a conversion, until the conversion is written.
    before: Option<Box<Classic>>,
    parked: VecDeque<MembershipEvent>,
}

impl Group {
    pub(crate) fn new(classic: Classic, offsets: Offsets) -> Self {
        let id = classic.id.clone();
        let before = None;
        let parked = VecDeque::new();
        Self {
            id,
            membership: Membership::Classic(Box::new(classic)),
            offsets,
            had_members_at: None,
            before,
            parked,
        }
    }

    pub(crate) fn classic(&self) -> Option<&Classic> {
        match &self.membership {
            Membership::Classic(classic) => Some(classic),
            Membership::Consumer(_) | Membership::Share(_) => None,
        }
    }

    pub(crate) fn classic_mut(&mut self) -> Option<&mut Classic> {
        match &mut self.membership {
            Membership::Classic(classic) => Some(classic),
            Membership::Consumer(_) | Membership::Share(_) => None,
        }
    }

    /// Membership under the consumer protocol or as a share group.
    fn consumer_or_share_mut(&mut self) -> Option<&mut Consumer> {
        match &mut self.membership {
            Membership::Classic(_) => None,
            Membership::Consumer(consumer) | Membership::Share(consumer) => Some(consumer),
        }
    }

    pub(crate) fn share_mut(&mut self) -> Option<&mut Consumer> {
        match &mut self.membership {
            Membership::Classic(_) | Membership::Consumer(_) => None,
            Membership::Share(share) => Some(share),
        }
    }

    pub(crate) fn state(&self) -> GroupState {
        match &self.membership {
            Membership::Classic(classic) => classic.state().into(),
            Membership::Consumer(consumer) => consumer.stored.state(),
            Membership::Share(share) if share.is_empty() => GroupState::Empty,
            Membership::Share(_) => GroupState::Stable,
        }
    }

    pub(crate) const fn group_type(&self) -> GroupType {
        match &self.membership {
            Membership::Classic(_) => GroupType::Classic,
            Membership::Consumer(_) => GroupType::Consumer,
            Membership::Share(_) => GroupType::Share,
        }
    }

    pub(crate) fn is_unused(&self) -> bool {
        let is_blank = match &self.membership {
            Membership::Classic(classic) => classic.has_no_state(),
            Membership::Consumer(_) => false,
            Membership::Share(share) => share.is_blank(),
        };
        is_blank && self.offsets.is_empty() && self.parked.is_empty()
    }

    /// Applies a stored offset: immediately, or when the producer's transaction commits.
    pub(crate) fn offset_stored(
        &mut self,
        producer: Option<ProducerId>,
        topic: &str,
        partition: i32,
        committed: Option<Committed>,
    ) {
        if let Some(classic) = self.classic_mut() {
            classic.had_commits |= committed.is_some();
        }
        match (producer, committed) {
            (Some(producer), Some(committed)) => {
                self.offsets.hold(producer, topic, partition, committed)
            }
            (_, committed) => self.offsets.replay(topic, partition, committed),
        }
    }

    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        match &self.membership {
            Membership::Classic(classic) => classic.is_subscribed_to(topic),
            Membership::Consumer(consumer) | Membership::Share(consumer) => {
                consumer.is_subscribed_to(topic)
            }
        }
    }

    /// Handles a request, or parks it while records of the group are being written.
    pub(crate) fn handle_event(&mut self, event: MembershipEvent, context: &mut Context<'_>) {
        if self.awaits_write() {
            if self.parked.len() < PARKED_MAX || !event.is_awaited() {
                self.parked.push_back(event);
            } else if let Some((waiter, reply)) = event.refused(&self.not_available()) {
                context.reply(waiter, reply);
            }
            return;
        }
        self.decide(event, context);
        self.flush(context);
    }

    fn not_available(&self) -> Error {
        Error::CoordinatorNotAvailable {
            group: self.id.to_string(),
        }
    }

    /// Returns whether the last decision must be written before the next one.
    pub(crate) fn awaits_write(&self) -> bool {
        match &self.membership {
            Membership::Classic(_) => false,
            Membership::Consumer(consumer) | Membership::Share(consumer) => consumer.awaits_write(),
        }
    }

    fn flush(&mut self, context: &mut Context<'_>) {
        if let Some(consumer) = self.consumer_or_share_mut() {
            consumer.flush(context);
        }
        if self.awaits_write() {
            return;
        }
        // The write could not start: undo the conversion and answer the parked requests.
        self.undo_upgrade(context);
        let error = write_error(&self.id, WriteError::TooLarge);
        for (waiter, reply) in std::mem::take(&mut self.parked)
            .into_iter()
            .filter_map(|event| event.refused(&error))
        {
            context.reply(waiter, reply);
        }
    }

    fn decide(&mut self, event: MembershipEvent, context: &mut Context<'_>) {
        match event {
            MembershipEvent::Heartbeat(request, waiter) => {
                self.heartbeat(&request, waiter, context)
            }
            MembershipEvent::Join(request, waiter) => self.join(request, waiter, context),
            MembershipEvent::Sync(request, waiter) => match &mut self.membership {
                Membership::Classic(classic) => classic.sync(request, waiter, context),
                Membership::Share(_) => {
                    let error = Error::UnknownMemberId {
                        group: request.group,
                        member: request.member,
                    };
                    context.reply(waiter, Reply::Sync(Err(error)));
                }
                Membership::Consumer(consumer) => {
                    let answer = consumer.sync(&request, context);
                    consumer.answer(waiter, Reply::Sync(answer));
                }
            },
            MembershipEvent::Leave(request, waiter) => match &mut self.membership {
                Membership::Classic(classic) => {
                    let answer = classic.leave(&request, context);
                    context.reply_when_written(waiter, Reply::Leave(answer));
                }
                Membership::Share(_) => {
                    let member = request
                        .members
                        .into_iter()
                        .next()
                        .map_or_else(String::new, |leaving| leaving.member);
                    let error = Error::UnknownMemberId {
                        group: request.group,
                        member,
                    };
                    context.reply(waiter, Reply::Leave(Err(error)));
                }
                Membership::Consumer(consumer) => {
                    let answer = consumer.classic_leave(&request, context);
                    consumer.answer(waiter, Reply::Leave(Ok(answer)));
                }
            },
            MembershipEvent::Timeout(timer) => self.on_timer(timer, context),
            MembershipEvent::Resolved(matched) => {
                if let Membership::Consumer(consumer) = &mut self.membership {
                    consumer.resolved(&matched, context);
                }
            }
            MembershipEvent::Share(..)
            | MembershipEvent::AlterShares(..)
            | MembershipEvent::DeleteShares(..)
            | MembershipEvent::PersisterCompleted(_)
            | MembershipEvent::TopicsDeleted(_) => self.decide_share(event, context),
        }
    }

    fn on_timer(&mut self, timer: Timer, context: &mut Context<'_>) {
        match (&mut self.membership, timer) {
            (Membership::Classic(classic), Timer::Join) => classic.join_expired(context),
            (Membership::Classic(classic), Timer::Sync) => classic.sync_expired(context),
            (Membership::Classic(classic), Timer::Session(member)) => {
                classic.session_expired(&member, context)
            }
            (Membership::Consumer(consumer), Timer::Revocation(member)) => {
                consumer.revocation_expired(&member, context)
            }
            (
                Membership::Consumer(consumer),
                Timer::Session(member) | Timer::Rejoin(member) | Timer::MemberSync(member),
            ) => {
                consumer.expired(&member, context);
            }
            (Membership::Share(share), Timer::Session(member)) => {
                share.share_expired(&member, context)
            }
            // Timer of the group's previous protocol.
            (
                Membership::Classic(_),
                Timer::Revocation(_) | Timer::Rejoin(_) | Timer::MemberSync(_),
            )
            | (Membership::Consumer(_), Timer::Join | Timer::Sync)
            | (
                Membership::Share(_),
                Timer::Join
                | Timer::Sync
                | Timer::Revocation(_)
                | Timer::Rejoin(_)
                | Timer::MemberSync(_),
            ) => {}
        }
    }

    fn heartbeat(
        &mut self,
        request: &ConsumerHeartbeatRequest,
        waiter: Waiter,
        context: &mut Context<'_>,
    ) {
        let classic = match &mut self.membership {
            Membership::Classic(classic) => classic,
            Membership::Share(_) => {
                let error = Error::OtherProtocol {
                    group: request.group.clone(),
                    wanted: GroupType::Consumer.name(),
                };
                return context.reply(waiter, Reply::Heartbeat(Err(error)));
            }
            Membership::Consumer(consumer) => {
                let answer = if request.leaves() {
                    consumer.leave(request, context)
                } else {
                    consumer.heartbeat(request, context)
                };
                return consumer.answer(waiter, Reply::Heartbeat(answer));
            }
        };
        match upgraded(classic, request, context) {
            Err(error) => context.reply(waiter, Reply::Heartbeat(Err(error))),
            Ok((mut consumer, answer)) => {
                classic.prepare_upgrade(context);
                consumer.answer(waiter, Reply::Heartbeat(Ok(answer)));
                let before = std::mem::replace(
                    &mut self.membership,
                    Membership::Consumer(Box::new(consumer)),
                );
                if let Membership::Classic(classic) = before {
                    self.before = Some(classic);
                }
            }
        }
    }

    fn join(&mut self, request: JoinRequest, waiter: Waiter, context: &mut Context<'_>) {
        match &mut self.membership {
            Membership::Classic(classic) => classic.join(&request, waiter, context),
            Membership::Share(_) => {
                context.refuse_join(waiter, UNKNOWN_MEMBER, inconsistent_protocol(request))
            }
            Membership::Consumer(consumer) if consumer.is_empty() => {
                // A group without members is deleted first, so that the join recreates it with the
                // new member's protocol.
                consumer.delete(Vec::new());
                self.parked
                    .push_front(MembershipEvent::Join(request, waiter));
            }
            Membership::Consumer(consumer) => match consumer.join(&request, context) {
                JoinOutcome::Answered(answer) => consumer.answer(waiter, Reply::Join(answer)),
                JoinOutcome::Downgrading => self
                    .parked
                    .push_front(MembershipEvent::Join(request, waiter)),
            },
        }
    }

    /// Handles the outcome of a write: completes or undoes the conversion, then handles the parked
    /// requests together.
    pub(crate) fn written(
        &mut self,
        next: Next,
        outcome: Result<(), WriteError>,
        context: &mut Context<'_>,
    ) {
        if let Some(consumer) = self.consumer_or_share_mut() {
            consumer.write_completed(outcome, context);
        }
        match (next, outcome) {
            (_, Err(_)) => self.undo_upgrade(context),
            (Next::Stay, Ok(())) => self.before = None,
            (Next::Gone, Ok(())) => self.become_classic(Classic::new(self.id.clone(), None)),
            (Next::Classic { stored, is_settled }, Ok(())) => {
                let mut classic = Classic::loaded(self.id.clone(), *stored);
                if is_settled {
                    classic.start_sessions(context)
                } else {
                    classic.resume_after_downgrade(context)
                }
                self.become_classic(classic);
            }
        }
        while !self.awaits_write() {
            let Some(event) = self.parked.pop_front() else {
                break;
            };
            self.decide(event, context);
        }
        self.flush(context);
    }

    fn become_classic(&mut self, classic: Classic) {
        self.before = None;
        self.membership = Membership::Classic(Box::new(classic));
    }

    /// Undoes a conversion to the consumer protocol that could not be written.
    fn undo_upgrade(&mut self, context: &mut Context<'_>) {
        if let Some(mut classic) = self.before.take() {
            classic.resume_after_downgrade(context);
            self.membership = Membership::Classic(classic);
        }
    }

    /// Stops coordinating the group. Waiting requests get NOT_COORDINATOR.
    pub(crate) fn unload(&mut self, context: &mut Context<'_>) {
        let error = Error::NotCoordinator {
            group: self.id.to_string(),
        };
        for event in std::mem::take(&mut self.parked) {
            if let Some((waiter, reply)) = event.refused(&error) {
                context.reply(waiter, reply);
            }
        }
        if let Some(classic) = self.classic_mut() {
            classic.unload(context);
        }
    }
}

fn inconsistent_protocol(request: JoinRequest) -> Error {
    Error::InconsistentGroupProtocol {
        group: request.group,
        protocol_type: request.protocol_type,
        protocols: request
            .protocols
            .into_iter()
            .map(|protocol| protocol.name)
            .collect(),
    }
}

/// Converts a classic group for the first heartbeat of a member with the consumer protocol, and
/// returns the response to it.
fn upgraded(
    classic: &Classic,
    request: &ConsumerHeartbeatRequest,
    context: &mut Context<'_>,
) -> Result<(Consumer, HeartbeatResponse), Error> {
    let group = || classic.id.to_string();
    if classic.state() == ClassicState::Dead {
        return Err(Error::CoordinatorNotAvailable { group: group() });
    }
    if request.epoch != JOIN_EPOCH {
        return Err(Error::OtherProtocol {
            group: group(),
            wanted: GroupType::Consumer.name(),
        });
    }
    let mut consumer = Consumer::from_classic(classic, context)?;
    let answer = consumer.heartbeat(request, context)?;
    Ok((consumer, answer))
}
