//! Removal of members: LeaveGroup and expired sessions.

use super::Classic;
use crate::Error;
use crate::effects::Reply;
use crate::request::{LeaveRequest, LeaveResult, Leaving, UNKNOWN_MEMBER};
use crate::state::ClassicState;
use crate::turn::Turn;

impl Classic {
    /// Removes members and rebalances the group.
    pub(crate) fn leave(&mut self, request: &LeaveRequest, turn: &mut Turn<'_>) -> Result<Vec<LeaveResult>, Error> {
        if self.state == ClassicState::Dead {
            return Err(self.not_available());
        }
        let answers: Vec<LeaveResult> = request
            .members
            .iter()
            .map(|leaving| LeaveResult {
                member: leaving.member.clone(),
                instance: leaving.instance.clone(),
                result: self.leave_one(leaving, turn),
            })
            .collect();
        if answers.iter().any(|left| left.result.is_ok()) {
            match self.state {
                ClassicState::Stable | ClassicState::CompletingRebalance => self.rebalance_or_complete(turn),
                ClassicState::PreparingRebalance => self.maybe_complete_join(turn),
                ClassicState::Empty | ClassicState::Dead => {}
            }
        }
        Ok(answers)
    }

    fn leave_one(&mut self, leaving: &Leaving, turn: &mut Turn<'_>) -> Result<(), Error> {
        let instance = leaving.instance.as_deref();
        if leaving.member == UNKNOWN_MEMBER {
            // An administrator can remove a static member by its instance id alone.
            let holder = instance.and_then(|instance| self.statics.get(instance)).cloned();
            let holder = holder.ok_or_else(|| Error::UnknownMemberId {
                group: self.id.to_string(),
                member: instance.unwrap_or_default().to_owned(),
            })?;
            self.expel(&holder, turn);
            return Ok(());
        }
        if self.pending.contains(leaving.member.as_str()) {
            self.remove(&leaving.member, turn);
            return Ok(());
        }
        self.check_member(&leaving.member, instance)?;
        self.expel(&leaving.member, turn);
        Ok(())
    }

    /// Removes a member and answers its waiting requests, so that a client that is still alive joins again.
    pub(super) fn expel(&mut self, id: &str, turn: &mut Turn<'_>) {
        let Some(member) = self.remove(id, turn) else { return };
        let error = Error::UnknownMemberId { group: self.id.to_string(), member: id.to_owned() };
        if let Some(waiter) = member.joining {
            turn.refuse_join(waiter, UNKNOWN_MEMBER, error.clone());
        }
        if let Some(waiter) = member.syncing {
            turn.reply(waiter, Reply::Sync(Err(error)));
        }
    }

    pub(crate) fn session_expired(&mut self, id: &str, turn: &mut Turn<'_>) {
        if self.state == ClassicState::Dead {
            return;
        }
        if self.pending.contains(id) {
            self.remove(id, turn);
            if self.state == ClassicState::PreparingRebalance && self.has_all_joined() {
                self.complete_join(turn);
            }
            return;
        }
        // A member with a waiting request gets a new session with its response.
        if self.member(id).is_none_or(crate::member::Member::is_waiting) {
            return;
        }
        self.expel(id, turn);
        match self.state {
            ClassicState::Stable | ClassicState::CompletingRebalance => self.rebalance_or_complete(turn),
            ClassicState::PreparingRebalance if self.has_all_joined() => self.complete_join(turn),
            ClassicState::PreparingRebalance | ClassicState::Empty | ClassicState::Dead => {}
        }
    }
}
