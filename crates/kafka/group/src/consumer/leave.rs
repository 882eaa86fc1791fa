//! Removal of members: they leave, their session expires, or they do not revoke partitions in time.

use super::member::{Current, Owned, STATIC_LEAVE_EPOCH};
use super::stored::{ConsumerChange, GroupEpoch};
use super::{Consumer, member::MemberState};
use crate::Error;
use crate::context::Context;
use crate::request::{ConsumerHeartbeatRequest, HeartbeatResponse};
use std::collections::BTreeSet;
use std::sync::Arc;

impl Consumer {
    /// Handles a heartbeat with which a member leaves.
    pub(crate) fn leave(
        &mut self,
        request: &ConsumerHeartbeatRequest,
        context: &mut Context<'_>,
    ) -> Result<HeartbeatResponse, Error> {
        let id = match request.instance.as_deref() {
            None => self.dynamic_member(&request.member, false)?.id,
            Some(instance) => self.static_member(&request.member, instance)?.id,
        };
        if request.instance.is_some() && request.epoch == STATIC_LEAVE_EPOCH {
            let before = self.stored.current(&id);
            let epoch = STATIC_LEAVE_EPOCH;
            let away = Current {
                epoch,
                revoking: Owned::new(),
                ..(*before).clone()
            };
            self.change(ConsumerChange::Current(id, Some(Arc::new(away))));
        } else {
            self.fence_member([id].into_iter().collect(), context);
        }
        Ok(HeartbeatResponse {
            member: request.member.clone(),
            epoch: request.epoch,
            interval_ms: 0,
            assignment: None,
        })
    }

    /// Removes members and increments the group epoch. If only members of the classic protocol
    /// remain, the group returns to that protocol.
    pub(super) fn fence_member(&mut self, ids: BTreeSet<Arc<str>>, context: &mut Context<'_>) {
        if ids.is_empty() {
            return;
        }
        if self.downgrade_without(&ids, context) {
            return;
        }
        let patterns: Vec<Arc<str>> = ids
            .iter()
            .filter_map(|id| self.stored.member(id)?.1.pattern().map(Arc::from))
            .collect();
        for id in &ids {
            self.remove_member(id);
            self.cancel_timers(id, context);
        }
        for regex in patterns {
            if self.stored.subscribers_of(&regex) == 0 && self.stored.resolved(&regex).is_some() {
                self.change(ConsumerChange::Regex(regex, None));
            }
        }
        let metadata_hash = self.stored.hash_of_topics(context.cluster);
        let epoch = self.stored.epoch() + 1;
        self.change(ConsumerChange::Group(Some(GroupEpoch {
            epoch,
            metadata_hash,
        })));
    }

    /// Handles an expired session, join or sync timer.
    pub(crate) fn expired(&mut self, id: &Arc<str>, context: &mut Context<'_>) {
        if self.stored.has_member(id) {
            self.fence_member([id.clone()].into_iter().collect(), context);
        }
    }

    /// Handles a member that did not revoke its partitions within its rebalance timeout.
    pub(crate) fn revocation_expired(&mut self, id: &Arc<str>, context: &mut Context<'_>) {
        if self.stored.current(id).state == MemberState::Unrevoked {
            self.expired(id, context);
        }
    }
}
