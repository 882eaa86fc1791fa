//! SyncGroup and Heartbeat: distribute the leader's assignment and keep sessions alive.

use super::Classic;
use crate::Error;
use crate::context::{Context, Continuation, write_error};
use crate::effects::{Reply, WriteError};
use crate::layout::Change;
use crate::request::{HeartbeatRequest, SyncRequest, SyncResponse};
use crate::state::ClassicState;
use crate::timers::Timer;
use bytes::Bytes;
use millstream_types::Waiter;
use std::collections::BTreeMap;

impl Classic {
    /// Handles a sync. `waiter` is answered immediately or after the leader's assignment is
    /// written.
    pub(crate) fn sync(&mut self, request: SyncRequest, waiter: Waiter, context: &mut Context<'_>) {
        if let Err(error) = self.check_sync(&request) {
            context.reply(waiter, Reply::Sync(Err(error)));
            return;
        }
        match self.state {
            ClassicState::CompletingRebalance => self.await_assignment(request, waiter, context),
            ClassicState::Stable => {
                self.mark_synced(&request.member, context);
                let assignment = self
                    .member(&request.member)
                    .map(|member| member.assignment.clone());
                context.reply(
                    waiter,
                    Reply::Sync(Ok(self.sync_response(assignment.unwrap_or_default()))),
                );
            }
            ClassicState::PreparingRebalance => {
                context.reply(waiter, Reply::Sync(Err(self.rebalancing())))
            }
            ClassicState::Empty | ClassicState::Dead => {
                context.reply(waiter, Reply::Sync(Err(self.not_available())))
            }
        }
    }

    fn check_sync(&self, request: &SyncRequest) -> Result<(), Error> {
        if self.state == ClassicState::Dead {
            return Err(self.not_available());
        }
        // The previous coordinator has answered the join, but has not stored that generation.
        // franz-go would pass any other error on to the application.
        if self.loaded_generation == Some(self.generation) && request.generation > self.generation {
            return Err(self.rebalancing());
        }
        self.check_member(&request.member, request.instance.as_deref())?;
        self.check_generation(request.generation)?;
        let differs = |sent: &Option<String>, own: &Option<String>| {
            sent.is_some() && own.is_some() && sent != own
        };
        if differs(&request.protocol_type, &self.protocol_type)
            || differs(&request.protocol, &self.protocol)
        {
            return Err(Error::InconsistentGroupProtocol {
                group: self.id.to_string(),
                protocol_type: request.protocol_type.clone().unwrap_or_default(),
                protocols: request.protocol.iter().cloned().collect(),
            });
        }
        Ok(())
    }

    fn await_assignment(
        &mut self,
        request: SyncRequest,
        waiter: Waiter,
        context: &mut Context<'_>,
    ) {
        let superseded = self
            .members
            .get_mut(request.member.as_str())
            .and_then(|member| member.syncing.replace(waiter));
        if let Some(superseded) = superseded {
            context.reply(superseded, Reply::Sync(Err(self.rebalancing())));
        }
        self.mark_synced(&request.member, context);
        if !self.is_leader(&request.member) {
            return;
        }
        let assignments: BTreeMap<String, Bytes> = request.assignments.into_iter().collect();
        let stored =
            self.to_stored(|member| assignments.get(&*member.id).cloned().unwrap_or_default());
        let change = Change::Group {
            group: self.id.to_string(),
            stored: Some(stored),
        };
        let then = Continuation::Assign {
            group: self.id.clone(),
            generation: self.generation,
            assignments,
        };
        if context.write(vec![change], then).is_err() {
            self.assignment_failed(WriteError::TooLarge, context);
        }
    }

    /// Records that a member has synced. The last one stops the sync timer.
    fn mark_synced(&mut self, id: &str, context: &mut Context<'_>) {
        self.pending_sync.remove(id);
        if self.pending_sync.is_empty() {
            context.timers.cancel(&self.id, Timer::Sync);
        }
    }

    fn sync_response(&self, assignment: Bytes) -> SyncResponse {
        SyncResponse {
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            assignment,
        }
    }

    /// Handles the outcome of the write of an assignment. The result is ignored if a new rebalance
    /// has started.
    pub(crate) fn assignment_written(
        &mut self,
        generation: i32,
        assignments: &BTreeMap<String, Bytes>,
        outcome: Result<(), WriteError>,
        context: &mut Context<'_>,
    ) {
        if self.state != ClassicState::CompletingRebalance || self.generation != generation {
            return;
        }
        if let Err(cause) = outcome {
            self.assignment_failed(cause, context);
            return;
        }
        let mut answers = Vec::new();
        for member in self.members.values_mut() {
            member.assignment = assignments.get(&*member.id).cloned().unwrap_or_default();
            if let Some(waiter) = member.syncing.take() {
                answers.push((member.id.clone(), waiter, member.assignment.clone()));
            }
        }
        for (id, waiter, assignment) in answers {
            context.reply(waiter, Reply::Sync(Ok(self.sync_response(assignment))));
            self.renew_session(&id, context);
        }
        self.transition(ClassicState::Stable, context.now);
        context.effects.rebalances_completed += 1;
    }

    fn assignment_failed(&mut self, cause: WriteError, context: &mut Context<'_>) {
        self.abandon_assignment(&write_error(&self.id, cause), context);
        self.rebalance_or_complete(context);
    }

    /// Ends the generation without an assignment. All waiting members get the error.
    pub(super) fn abandon_assignment(&mut self, error: &Error, context: &mut Context<'_>) {
        let mut responses = Vec::new();
        for member in self.members.values_mut() {
            member.assignment = Bytes::new();
            if let Some(waiter) = member.syncing.take() {
                context.reply(waiter, Reply::Sync(Err(error.clone())));
                responses.push(member.id.clone());
            }
        }
        for id in responses {
            self.renew_session(&id, context);
        }
    }

    pub(crate) fn heartbeat(
        &self,
        request: &HeartbeatRequest,
        context: &mut Context<'_>,
    ) -> Result<(), Error> {
        if self.state == ClassicState::Dead {
            return Err(self.not_available());
        }
        self.check_member(&request.member, request.instance.as_deref())?;
        self.check_generation(request.generation)?;
        self.renew_session(&request.member, context);
        match self.state {
            ClassicState::PreparingRebalance => Err(self.rebalancing()),
            // Members can send heartbeats before they have their assignment.
            ClassicState::CompletingRebalance | ClassicState::Stable => Ok(()),
            ClassicState::Empty | ClassicState::Dead => Err(Error::UnknownMemberId {
                group: self.id.to_string(),
                member: request.member.clone(),
            }),
        }
    }
}
