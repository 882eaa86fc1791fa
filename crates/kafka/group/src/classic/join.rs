//! JoinGroup: a member joins the group, or joins again for the next generation.

use super::Classic;
use crate::Error;
use crate::config::{NAME_BYTES_MAX, NEW_MEMBER_JOIN_TIMEOUT_MS};
use crate::context::Context;
use crate::effects::Reply;
use crate::member::Member;
use crate::request::{JoinRequest, JoinResponse, UNKNOWN_MEMBER};
use crate::state::ClassicState;
use crate::timers::Timer;
use millstream_types::Waiter;
use std::sync::Arc;

/// Length of a UUID as text, with the dash before it.
const MEMBER_ID_SUFFIX: usize = 37;

impl Classic {
    /// Handles a join. `waiter` is answered immediately, at the end of the join phase, or when the
    /// join fails.
    pub(crate) fn join(
        &mut self,
        request: &JoinRequest,
        waiter: Waiter,
        context: &mut Context<'_>,
    ) {
        if !self.has_room_for(&request.member, context) {
            self.remove(&request.member, context);
            let max = context.config.members_max;
            let error = Error::GroupMaxSizeReached {
                group: self.id.to_string(),
                max,
            };
            context.refuse_join(waiter, UNKNOWN_MEMBER, error);
            self.maybe_complete_join(context);
        } else if self.state == ClassicState::Dead {
            context.refuse_join(waiter, &request.member, self.not_available());
        } else if !self.supports(&request.protocol_type, &request.protocols) {
            context.refuse_join(waiter, &request.member, self.inconsistent(request));
        } else if request.member == UNKNOWN_MEMBER {
            self.join_new(request, waiter, context);
        } else if request.instance.is_none() && self.pending.contains(request.member.as_str()) {
            self.add_and_rebalance(Arc::from(request.member.as_str()), request, waiter, context);
        } else if let Err(error) = self.check_member(&request.member, request.instance.as_deref()) {
            context.refuse_join(waiter, &request.member, error);
        } else {
            self.rejoin_known(request, waiter, context);
        }
    }

    /// Returns whether the group has room for the member. During a rebalance only members with a
    /// waiting join count, so that a lowered limit excludes the members that rejoin last.
    fn has_room_for(&self, member: &str, context: &Context<'_>) -> bool {
        let max = context.config.members_max;
        match self.state {
            ClassicState::Empty | ClassicState::Dead => true,
            ClassicState::PreparingRebalance => {
                self.members
                    .get(member)
                    .is_some_and(|member| member.joining.is_some())
                    || self.joining < max
            }
            ClassicState::CompletingRebalance | ClassicState::Stable => {
                self.members.contains_key(member) || self.members.len() < max
            }
        }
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

    fn join_new(&mut self, request: &JoinRequest, waiter: Waiter, context: &mut Context<'_>) {
        let holder = request
            .instance
            .as_ref()
            .and_then(|instance| self.statics.get(instance))
            .cloned();
        if let Some(old) = holder {
            self.replace_static(&old, request, waiter, context);
            return;
        }
        let id = new_member_id(request);
        if request.instance.is_none() && request.requires_known_member {
            // The id expires after the session timeout: the client has given up by then.
            let session_ms = u64::try_from(request.session_timeout_ms).unwrap_or(0);
            context.timers.set(
                &self.id,
                Timer::Session(id.clone()),
                context.now.elapsed_ms.saturating_add(session_ms),
            );
            self.pending.insert(id.clone());
            let error = Error::MemberIdRequired {
                group: self.id.to_string(),
                member: id.to_string(),
            };
            context.refuse_join(waiter, &id, error);
        } else {
            self.add_and_rebalance(id, request, waiter, context);
        }
    }

    fn rejoin_known(&mut self, request: &JoinRequest, waiter: Waiter, context: &mut Context<'_>) {
        let id = request.member.as_str();
        let is_leader = self.is_leader(id);
        let is_same = self
            .member(id)
            .is_some_and(|member| member.protocols == request.protocols);
        match self.state {
            ClassicState::PreparingRebalance => self.update_and_rebalance(request, waiter, context),
            // The member may have missed the response to its join, so it gets the same response
            // again.
            ClassicState::CompletingRebalance if is_same => {
                context.reply(waiter, Reply::Join(Ok(self.join_response(id, is_leader))));
            }
            // A follower without changes continues with SyncGroup. A leader that joins again
            // requests a rebalance: it knows of a change that its metadata does not show, such as
            // new partitions.
            ClassicState::Stable if is_same && !is_leader => {
                context.reply(waiter, Reply::Join(Ok(self.join_response(id, false))));
            }
            ClassicState::CompletingRebalance | ClassicState::Stable => {
                self.update_and_rebalance(request, waiter, context)
            }
            ClassicState::Empty | ClassicState::Dead => {
                let error = Error::UnknownMemberId {
                    group: self.id.to_string(),
                    member: id.to_owned(),
                };
                context.refuse_join(waiter, id, error);
            }
        }
    }

    /// Response to a member's join in the current generation.
    pub(super) fn join_response(&self, id: &str, with_members: bool) -> JoinResponse {
        JoinResponse {
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.as_deref().unwrap_or_default().to_owned(),
            member: id.to_owned(),
            skip_assignment: false,
            members: if with_members {
                self.joined_members()
            } else {
                Vec::new()
            },
        }
    }

    fn add_and_rebalance(
        &mut self,
        id: Arc<str>,
        request: &JoinRequest,
        waiter: Waiter,
        context: &mut Context<'_>,
    ) {
        if self.state == ClassicState::PreparingRebalance && self.previous == ClassicState::Empty {
            self.new_member_added = true;
        }
        self.add(
            Member::from_join(id.clone(), request),
            &request.protocol_type,
        );
        self.set_joining(&id, Some(waiter));
        // A new member cannot send heartbeats before it has a response, and a closed connection is
        // not noticed while the join waits. This timer removes a member whose client gave up.
        let deadline = context
            .now
            .elapsed_ms
            .saturating_add(NEW_MEMBER_JOIN_TIMEOUT_MS);
        context.timers.set(&self.id, Timer::Session(id), deadline);
        self.rebalance_or_complete(context);
    }

    fn update_and_rebalance(
        &mut self,
        request: &JoinRequest,
        waiter: Waiter,
        context: &mut Context<'_>,
    ) {
        self.update(&request.member, request, Some(waiter), context);
        self.rebalance_or_complete(context);
    }

    /// Updates a member from its new join request and stores the waiting join.
    pub(super) fn update(
        &mut self,
        id: &str,
        request: &JoinRequest,
        waiter: Option<Waiter>,
        context: &mut Context<'_>,
    ) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        let before = std::mem::replace(&mut member.protocols, request.protocols.clone());
        member.rebalance_timeout_ms = request.rebalance_timeout_ms;
        member.session_timeout_ms = request.session_timeout_ms;
        self.uncount_protocols(&before);
        self.count_protocols(&request.protocols);
        // An older join of the same member, from an abandoned connection.
        if let Some(superseded) = self.set_joining(id, waiter) {
            context.refuse_join(superseded, id, self.rebalancing());
        }
    }
}

/// Creates a member id from the client id or instance id and a random part.
pub(super) fn new_member_id(request: &JoinRequest) -> Arc<str> {
    let name = request.instance.as_deref().unwrap_or(&request.client_id);
    // Stored names are limited. The random part identifies the member, so the name is cut.
    let end = name.floor_char_boundary(NAME_BYTES_MAX - MEMBER_ID_SUFFIX);
    let random = uuid::Builder::from_random_bytes(request.random.to_be_bytes()).into_uuid();
    format!("{}-{random}", &name[..end]).into()
}
