//! Requests of share groups (KIP-932).

use super::Shard;
use crate::Error;
use crate::effects::{Effects, Reply};
use crate::group::{Membership, MembershipEvent};
use crate::request::{
    AlterShares, ConsumerDescription, GroupType, PersisterResponse, ShareHeartbeatRequest,
};
use crate::{GroupState, Partitions};
use millstream_types::{Now, Waiter};
use std::sync::Arc;

impl Shard {
    /// ShareGroupHeartbeat.
    pub fn share_heartbeat(
        &mut self,
        request: ShareHeartbeatRequest,
        waiter: Waiter,
        now: Now,
    ) -> Effects {
        let joins = request.epoch == crate::JOIN_EPOCH;
        let refused = match request.check() {
            Err(error) => Some(error),
            Ok(()) if joins || self.groups.contains_key(request.group.as_str()) => None,
            Ok(()) => Some(Error::GroupIdNotFound {
                group: request.group.clone(),
            }),
        };
        if let Some(error) = refused {
            return Effects::answer(waiter, Reply::Heartbeat(Err(error)));
        }
        let id = self.group_or_new(&request.group, Some(now)).id.clone();
        self.with_group(&id, now, |group, context| {
            group.handle_event(MembershipEvent::Share(request, waiter), context)
        })
    }

    /// Takes the share coordinator's result for a group, see [`Effects::shares`].
    pub fn persister_completed(
        &mut self,
        group: &Arc<str>,
        response: PersisterResponse,
        now: Now,
    ) -> Effects {
        self.with_group(group, now, |group, context| {
            group.handle_event(MembershipEvent::PersisterCompleted(response), context)
        })
    }

    /// AlterShareGroupOffsets.
    pub fn alter_shares(&mut self, request: AlterShares, waiter: Waiter, now: Now) -> Effects {
        if request.group.is_empty() {
            return Effects::answer(waiter, Reply::SharesAltered(Err(Error::InvalidGroupId)));
        }
        let id = self.group_or_new(&request.group, Some(now)).id.clone();
        self.with_group(&id, now, |group, context| {
            group.handle_event(MembershipEvent::AlterShares(request, waiter), context)
        })
    }

    /// Deletes the share states of `topics`, or all: DeleteShareGroupOffsets, and the first step of
    /// deleting a share group.
    pub fn delete_shares(
        &mut self,
        group: &str,
        topics: Option<Vec<String>>,
        waiter: Waiter,
        now: Now,
    ) -> Effects {
        let error = match self.groups.get_key_value(group) {
            _ if group.is_empty() => Error::InvalidGroupId,
            None => Error::GroupIdNotFound {
                group: group.to_owned(),
            },
            Some((id, _)) => {
                let id = id.clone();
                return self.with_group(&id, now, |group, context| {
                    group.handle_event(MembershipEvent::DeleteShares(topics, waiter), context)
                });
            }
        };
        Effects::answer(waiter, Reply::SharesDeleted(Err(error)))
    }

    /// Returns whether `group` is a share group.
    #[must_use]
    pub fn is_share(&self, group: &str) -> bool {
        self.groups
            .get(group)
            .is_some_and(|group| group.group_type() == GroupType::Share)
    }

    /// Partitions of a share group that have a state. Empty for an unknown group.
    #[must_use]
    pub fn shared_partitions(&self, group: &str) -> Partitions {
        let Some(Membership::Share(share)) = self.groups.get(group).map(|group| &group.membership)
        else {
            return Partitions::new();
        };
        let shares = share.stored.shares();
        shares
            .initialized
            .iter()
            .map(|(topic, shared)| (*topic, shared.partitions.clone()))
            .collect()
    }

    /// ShareGroupDescribe for one group.
    ///
    /// # Errors
    /// `InvalidGroupId` without a name, `GroupIdNotFound`, or `OtherProtocol` for a consumer group.
    pub fn describe_share(&self, group: &str) -> Result<ConsumerDescription, Error> {
        if group.is_empty() {
            return Err(Error::InvalidGroupId);
        }
        match self.groups.get(group) {
            Some(found) if found.state() != GroupState::Dead => match &found.membership {
                Membership::Share(share) => Ok(share.describe()),
                Membership::Classic(_) | Membership::Consumer(_) => Err(Error::OtherProtocol {
                    group: group.to_owned(),
                    wanted: GroupType::Share.name(),
                }),
            },
            Some(_) | None => Err(Error::GroupIdNotFound {
                group: group.to_owned(),
            }),
        }
    }
}
