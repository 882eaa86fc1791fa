//! Removal of members: LeaveGroup and expired sessions.

use super::Classic;
use crate::Error;
use crate::context::Context;
use crate::effects::Reply;
use crate::request::{LeaveRequest, LeaveResult, LeavingMember, UNKNOWN_MEMBER};
use crate::state::ClassicState;

impl Classic {
    /// Removes members and rebalances the group.
    pub(crate) fn leave(
        &mut self,
        request: &LeaveRequest,
        context: &mut Context<'_>,
    ) -> Result<Vec<LeaveResult>, Error> {
        if self.state == ClassicState::Dead {
            return Err(self.not_available());
        }
        let answers: Vec<LeaveResult> = request
            .members
            .iter()
            .map(|leaving| LeaveResult {
                member: leaving.member.clone(),
                instance: leaving.instance.clone(),
                result: self.leave_one(leaving, context),
            })
            .collect();
        if answers.iter().any(|left| left.result.is_ok()) {
            match self.state {
                ClassicState::Stable | ClassicState::CompletingRebalance => {
                    self.rebalance_or_complete(context)
                }
                ClassicState::PreparingRebalance => self.maybe_complete_join(context),
                ClassicState::Empty | ClassicState::Dead => {}
            }
        }
        Ok(answers)
    }

    fn leave_one(
        &mut self,
        leaving: &LeavingMember,
        context: &mut Context<'_>,
    ) -> Result<(), Error> {
        let instance = leaving.instance.as_deref();
        if leaving.member == UNKNOWN_MEMBER {
            // An administrator can remove a static member by its instance id alone.
            let holder = instance
                .and_then(|instance| self.statics.get(instance))
                .cloned();
            let holder = holder.ok_or_else(|| Error::UnknownMemberId {
                group: self.id.to_string(),
                member: instance.unwrap_or_default().to_owned(),
            })?;
            self.fence_member(&holder, context);
            return Ok(());
        }
        if self.pending.contains(leaving.member.as_str()) {
            self.remove(&leaving.member, context);
            return Ok(());
        }
        self.check_member(&leaving.member, instance)?;
        self.fence_member(&leaving.member, context);
        Ok(())
    }

    /// Removes a member and answers its waiting requests, so that a client that is still alive
    /// joins again.
    pub(super) fn fence_member(&mut self, id: &str, context: &mut Context<'_>) {
        let Some(member) = self.remove(id, context) else {
            return;
        };
        let error = Error::UnknownMemberId {
            group: self.id.to_string(),
            member: id.to_owned(),
        };
        if let Some(waiter) = member.joining {
            context.refuse_join(waiter, UNKNOWN_MEMBER, error.clone());
        }
        if let Some(waiter) = member.syncing {
            context.reply(waiter, Reply::Sync(Err(error)));
        }
    }

    pub(crate) fn session_expired(&mut self, id: &str, context: &mut Context<'_>) {
        if self.state == ClassicState::Dead {
            return;
        }
        if self.pending.contains(id) {
            self.remove(id, context);
            if self.state == ClassicState::PreparingRebalance && self.has_all_joined() {
                self.complete_join(context);
            }
            return;
        }
        // A member with a waiting request gets a new session with its response.
        if self
            .member(id)
            .is_none_or(crate::member::Member::is_waiting)
        {
            return;
        }
        self.fence_member(id, context);
        match self.state {
            ClassicState::Stable | ClassicState::CompletingRebalance => {
                self.rebalance_or_complete(context)
            }
            ClassicState::PreparingRebalance if self.has_all_joined() => {
                self.complete_join(context)
            }
            ClassicState::PreparingRebalance | ClassicState::Empty | ClassicState::Dead => {}
        }
    }
}
