//! SyncGroup and Heartbeat: distribute the leader's assignment and keep sessions alive.

use super::Classic;
use crate::Error;
use crate::effects::{Reply, WriteError};
use crate::layout::Change;
use crate::request::{HeartbeatRequest, SyncRequest, Synced};
use crate::state::ClassicState;
use crate::timers::Timer;
use crate::turn::{Continuation, Turn, not_written};
use bytes::Bytes;
use millstream_types::Waiter;
use std::collections::BTreeMap;

impl Classic {
    /// Handles a sync. `waiter` is answered immediately or after the leader's assignment is written.
    pub(crate) fn sync(&mut self, request: SyncRequest, waiter: Waiter, turn: &mut Turn<'_>) {
        if let Err(error) = self.check_sync(&request) {
            turn.reply(waiter, Reply::Sync(Err(error)));
            return;
        }
        match self.state {
            ClassicState::CompletingRebalance => self.await_assignment(request, waiter, turn),
            ClassicState::Stable => {
                self.synced(&request.member, turn);
                let assignment = self.member(&request.member).map(|member| member.assignment.clone());
                turn.reply(waiter, Reply::Sync(Ok(self.assigned(assignment.unwrap_or_default()))));
            }
            ClassicState::PreparingRebalance => turn.reply(waiter, Reply::Sync(Err(self.rebalancing()))),
            ClassicState::Empty | ClassicState::Dead => turn.reply(waiter, Reply::Sync(Err(self.not_available()))),
        }
    }

    fn check_sync(&self, request: &SyncRequest) -> Result<(), Error> {
        if self.state == ClassicState::Dead {
            return Err(self.not_available());
        }
        // The previous coordinator has answered the join, but has not stored that generation. franz-go would pass any other
        // error on to the application.
        if self.loaded_generation == Some(self.generation) && request.generation > self.generation {
            return Err(self.rebalancing());
        }
        self.check_member(&request.member, request.instance.as_deref())?;
        self.check_generation(request.generation)?;
        let differs = |sent: &Option<String>, own: &Option<String>| sent.is_some() && own.is_some() && sent != own;
        if differs(&request.protocol_type, &self.protocol_type) || differs(&request.protocol, &self.protocol) {
            return Err(Error::InconsistentGroupProtocol {
                group: self.id.to_string(),
                protocol_type: request.protocol_type.clone().unwrap_or_default(),
                protocols: request.protocol.iter().cloned().collect(),
            });
        }
        Ok(())
    }

    fn await_assignment(&mut self, request: SyncRequest, waiter: Waiter, turn: &mut Turn<'_>) {
        let superseded =
            self.members.get_mut(request.member.as_str()).and_then(|member| member.syncing.replace(waiter));
        if let Some(superseded) = superseded {
            turn.reply(superseded, Reply::Sync(Err(self.rebalancing())));
        }
        self.synced(&request.member, turn);
        if !self.is_leader(&request.member) {
            return;
        }
        let assignments: BTreeMap<String, Bytes> = request.assignments.into_iter().collect();
        let stored = self.to_stored(|member| assignments.get(&*member.id).cloned().unwrap_or_default());
        let change = Change::Group { group: self.id.to_string(), stored: Some(stored) };
        let then = Continuation::Assign { group: self.id.clone(), generation: self.generation, assignments };
        if turn.write(vec![change], then).is_err() {
            self.assignment_failed(WriteError::TooLarge, turn);
        }
    }

    /// Records that a member has synced. The last one stops the sync timer.
    fn synced(&mut self, id: &str, turn: &mut Turn<'_>) {
        self.pending_sync.remove(id);
        if self.pending_sync.is_empty() {
            turn.timers.cancel(&self.id, Timer::Sync);
        }
    }

    fn assigned(&self, assignment: Bytes) -> Synced {
        Synced { protocol_type: self.protocol_type.clone(), protocol: self.protocol.clone(), assignment }
    }

    /// Handles the outcome of the write of an assignment. The result is ignored if a new rebalance has started.
    pub(crate) fn assignment_written(
        &mut self,
        generation: i32,
        assignments: &BTreeMap<String, Bytes>,
        outcome: Result<(), WriteError>,
        turn: &mut Turn<'_>,
    ) {
        if self.state != ClassicState::CompletingRebalance || self.generation != generation {
            return;
        }
        if let Err(cause) = outcome {
            self.assignment_failed(cause, turn);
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
            turn.reply(waiter, Reply::Sync(Ok(self.assigned(assignment))));
            self.renew_session(&id, turn);
        }
        self.transition(ClassicState::Stable, turn.now);
        turn.effects.rebalances_completed += 1;
    }

    fn assignment_failed(&mut self, cause: WriteError, turn: &mut Turn<'_>) {
        self.abandon_assignment(&not_written(&self.id, cause), turn);
        self.rebalance_or_complete(turn);
    }

    /// Ends the generation without an assignment. All waiting members get the error.
    pub(super) fn abandon_assignment(&mut self, error: &Error, turn: &mut Turn<'_>) {
        let mut told = Vec::new();
        for member in self.members.values_mut() {
            member.assignment = Bytes::new();
            if let Some(waiter) = member.syncing.take() {
                turn.reply(waiter, Reply::Sync(Err(error.clone())));
                told.push(member.id.clone());
            }
        }
        for id in told {
            self.renew_session(&id, turn);
        }
    }

    pub(crate) fn heartbeat(&self, request: &HeartbeatRequest, turn: &mut Turn<'_>) -> Result<(), Error> {
        if self.state == ClassicState::Dead {
            return Err(self.not_available());
        }
        self.check_member(&request.member, request.instance.as_deref())?;
        self.check_generation(request.generation)?;
        self.renew_session(&request.member, turn);
        match self.state {
            ClassicState::PreparingRebalance => Err(self.rebalancing()),
            // Members can send heartbeats before they have their assignment.
            ClassicState::CompletingRebalance | ClassicState::Stable => Ok(()),
            ClassicState::Empty | ClassicState::Dead => {
                Err(Error::UnknownMemberId { group: self.id.to_string(), member: request.member.clone() })
            }
        }
    }
}
