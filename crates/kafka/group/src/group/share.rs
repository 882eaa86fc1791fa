//! Requests to a share group (KIP-932). The first heartbeat or offset change for an unused group id
//! creates a share group. A consumer group never becomes a share group.

use super::{Group, Membership, MembershipEvent};
use crate::Error;
use crate::classic::Classic;
use crate::consumer::Consumer;
use crate::context::Context;
use crate::effects::Reply;
use crate::request::GroupType;

impl Group {
    /// Handles a request to a share group.
    pub(super) fn decide_share(&mut self, event: MembershipEvent, context: &mut Context<'_>) {
        let makes = matches!(
            &event,
            MembershipEvent::Share(..) | MembershipEvent::AlterShares(..)
        );
        if makes && self.offsets.is_empty() && self.classic().is_some_and(Classic::has_no_state) {
            // If the request is refused or not written, the group stays blank and is removed.
            self.membership =
                Membership::Share(Box::new(Consumer::new(self.id.clone(), GroupType::Share)));
        }
        let Membership::Share(share) = &mut self.membership else {
            let error = Error::OtherProtocol {
                group: self.id.to_string(),
                wanted: GroupType::Share.name(),
            };
            if let Some((waiter, reply)) = event.refused(&error) {
                context.reply(waiter, reply);
            }
            return;
        };
        match event {
            MembershipEvent::Share(request, waiter)
                if share.stored.is_blank() && request.epoch != crate::JOIN_EPOCH =>
            {
                let error = Error::GroupIdNotFound {
                    group: request.group,
                };
                share.answer(waiter, Reply::Heartbeat(Err(error)));
            }
            MembershipEvent::Share(request, waiter) => {
                share.share_heartbeat(request, waiter, context)
            }
            MembershipEvent::AlterShares(request, waiter) => {
                share.alter_shares(&request, waiter, context)
            }
            MembershipEvent::DeleteShares(topics, waiter) => {
                share.delete_shares(topics.as_deref(), waiter, context)
            }
            MembershipEvent::PersisterCompleted(response) => {
                share.persister_completed(&response, context)
            }
            MembershipEvent::TopicsDeleted(topics) => share.share_topics_deleted(&topics, context),
            MembershipEvent::Heartbeat(..)
            | MembershipEvent::Join(..)
            | MembershipEvent::Sync(..)
            | MembershipEvent::Leave(..)
            | MembershipEvent::Timeout(_)
            | MembershipEvent::Resolved(_) => {}
        }
    }
}
