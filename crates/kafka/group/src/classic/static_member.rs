//! A static member that returns without a member id replaces its old instance, without a rebalance
//! if nothing else changes.

use super::Classic;
use super::join::new_member_id;
use crate::Error;
use crate::context::{Context, Continuation, Replaced, write_error};
use crate::effects::{Reply, WriteError};
use crate::layout::Change;
use crate::member::Member;
use crate::request::{JoinRequest, UNKNOWN_MEMBER};
use crate::state::ClassicState;
use millstream_types::Waiter;
use std::sync::Arc;

impl Classic {
    /// Replaces the member id `old` of a static member with a new id.
    pub(super) fn replace_static(
        &mut self,
        old: &str,
        request: &JoinRequest,
        waiter: Waiter,
        context: &mut Context<'_>,
    ) {
        let new = new_member_id(request);
        let leader_before = self.leader.clone();
        let Some(before) = self.rename(old, &new, context) else {
            return;
        };
        self.renew_session(&new, context);
        self.update(&new, request, Some(waiter), context);
        match self.state {
            ClassicState::Stable if self.select_protocol() == self.protocol => {
                let group = self.id.clone();
                let supports_skipping_assignment = request.supports_skipping_assignment;
                let then = Replaced {
                    group,
                    old: before,
                    new_id: new,
                    waiter,
                    leader_before,
                    supports_skipping_assignment,
                };
                let stored = Some(self.to_stored(|member| member.assignment.clone()));
                let change = Change::Group {
                    group: self.id.to_string(),
                    stored,
                };
                if let Err(Continuation::Replaced(then)) =
                    context.write(vec![change], Continuation::Replaced(Box::new(then)))
                {
                    self.replacement_written(&then, Err(WriteError::TooLarge), context);
                }
            }
            ClassicState::Stable => self.rebalance_or_complete(context),
            // The leader may already be computing an assignment for the old id.
            ClassicState::CompletingRebalance => self.prepare_rebalance(context),
            ClassicState::PreparingRebalance => self.maybe_complete_join(context),
            ClassicState::Empty | ClassicState::Dead => {}
        }
    }

    /// Renames a static member and fences the waiting requests of the old id. Returns the member
    /// before the change.
    fn rename(&mut self, old: &str, new: &Arc<str>, context: &mut Context<'_>) -> Option<Member> {
        let was_leader = self.is_leader(old);
        let mut before = self.remove(old, context)?;
        let instance = before.instance.clone().unwrap_or_default();
        let fenced = Error::FencedInstanceId {
            group: self.id.to_string(),
            instance,
            sent: old.to_owned(),
            current: new.to_string(),
        };
        if let Some(waiter) = before.joining.take() {
            context.refuse_join(waiter, old, fenced.clone());
        }
        if let Some(waiter) = before.syncing.take() {
            context.reply(waiter, Reply::Sync(Err(fenced)));
        }
        let mut renamed = before.clone();
        renamed.id = new.clone();
        let protocol_type = self.protocol_type.clone().unwrap_or_default();
        self.add(renamed, &protocol_type);
        if was_leader {
            self.leader = Some(new.clone());
        }
        Some(before)
    }

    /// Handles the outcome of the write that replaces a static member's id. After a failure the old
    /// id stays.
    pub(crate) fn replacement_written(
        &mut self,
        replaced: &Replaced,
        outcome: Result<(), WriteError>,
        context: &mut Context<'_>,
    ) {
        let new = &replaced.new_id;
        // A later join with the same instance id, or a rebalance, may already have answered the
        // waiting join.
        if self
            .member(new)
            .is_none_or(|member| member.joining != Some(replaced.waiter))
        {
            return;
        }
        if self.state != ClassicState::Stable {
            return;
        }
        self.set_joining(new, None);
        if let Err(cause) = outcome {
            context.refuse_join(
                replaced.waiter,
                UNKNOWN_MEMBER,
                write_error(&self.id, cause),
            );
            self.restore_static(replaced, context);
            return;
        }
        let is_leader = self.is_leader(new);
        let mut joined =
            self.join_response(new, is_leader && replaced.supports_skipping_assignment);
        if replaced.supports_skipping_assignment {
            joined.skip_assignment = is_leader;
        } else {
            // An old client that learns that it is the leader would assign partitions again, so the
            // response names the previous leader.
            joined.leader = replaced
                .leader_before
                .as_deref()
                .unwrap_or_default()
                .to_owned();
        }
        context.reply(replaced.waiter, Reply::Join(Ok(joined)));
        self.renew_session(new, context);
    }

    fn restore_static(&mut self, replaced: &Replaced, context: &mut Context<'_>) {
        let was_leader = self.is_leader(&replaced.new_id);
        self.remove(&replaced.new_id, context);
        let protocol_type = self.protocol_type.clone().unwrap_or_default();
        self.add(replaced.old.clone(), &protocol_type);
        if was_leader {
            self.leader = Some(replaced.old.id.clone());
        }
        self.renew_session(&replaced.old.id, context);
    }
}
