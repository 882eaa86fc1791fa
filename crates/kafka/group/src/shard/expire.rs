//! Expiry of offsets and of empty groups (`offsets.retention.minutes`).

use super::Shard;
use crate::effects::Effects;
use crate::group::{Group, Membership};
use crate::offsets::{self, is_expired};
use crate::request::GroupType;
use crate::state::ClassicState;
use crate::{Config, GroupState, deployment_of};
use millstream_types::Now;
use std::sync::Arc;

impl Shard {
    /// Removes expired offsets, and empty groups without offsets.
    pub(super) fn expire_offsets(&mut self, now: Now) -> Effects {
        let mut effects = Effects::default();
        let ids: Vec<Arc<str>> = self.groups.keys().cloned().collect();
        for id in ids {
            let expired = self.with_group(&id, now, |group, context| {
                // After a failed write, the next check finds the same offsets and groups.
                let expired = group.expired_offsets(context.config, now);
                if group.is_unused_without(expired.len()) {
                    let _ = group.delete(context);
                } else {
                    let tombstones = expired
                        .into_iter()
                        .map(|(topic, partition)| offsets::tombstone(&id, &topic, partition));
                    let _ = group.try_write_offsets(tombstones.collect(), context);
                }
            });
            effects.extend(expired);
        }
        effects
    }
}

impl Group {
    /// Returns whether the group has no members and at most `expired` offsets.
    fn is_unused_without(&self, expired: usize) -> bool {
        self.group_type() != GroupType::Share
            && self.state() == GroupState::Empty
            && self.classic().is_none_or(|classic| !classic.has_pending())
            && self.offsets.len() == expired
    }

    /// Returns the expired offsets, by Kafka's rules. In an empty group, the retention time starts
    /// when the group became empty, or at the commit if the group never had members. In a stable
    /// group, only offsets of topics without subscribers expire.
    fn expired_offsets(&self, config: &Config, now: Now) -> Vec<(String, i32)> {
        // A deployment commits only when it has input. Without its offsets it would repeat or skip
        // records.
        if deployment_of(&self.id).is_some() {
            return Vec::new();
        }
        let retention_ms = config.offsets_retention_ms;
        let classic = match &self.membership {
            Membership::Classic(classic) => classic,
            Membership::Share(_) => return Vec::new(),
            Membership::Consumer(consumer) => {
                return self.offsets.expired(|topic, committed| {
                    !consumer.is_subscribed_to(topic)
                        && is_expired(committed, committed.committed_at, retention_ms, now.wall)
                });
            }
        };
        if classic.protocol_type().is_none() {
            self.offsets.expired(|_, committed| {
                is_expired(committed, committed.committed_at, retention_ms, now.wall)
            })
        } else if classic.state() == ClassicState::Empty {
            let since = classic.state_since();
            self.offsets.expired(|_, committed| {
                is_expired(
                    committed,
                    since.unwrap_or(committed.committed_at),
                    retention_ms,
                    now.wall,
                )
            })
        } else if classic.state() == ClassicState::Stable
            && classic.is_consumer()
            && classic.knows_subscriptions()
        {
            self.offsets.expired(|topic, committed| {
                !classic.is_subscribed_to(topic)
                    && is_expired(committed, committed.committed_at, retention_ms, now.wall)
            })
        } else {
            Vec::new()
        }
    }
}
