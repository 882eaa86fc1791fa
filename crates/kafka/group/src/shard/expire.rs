//! Expiry of offsets and of empty groups.
//!
//! A group without offsets starts at the end of its topics, and skips all that was written while it
//! paused. So offsets stay as long as their topic, unless `offsets.retention.minutes` asks for
//! Kafka's expiry by age. A limit on empty groups bounds the memory instead.

use super::Shard;
use crate::classic::Classic;
use crate::effects::Effects;
use crate::group::{Group, Membership};
use crate::offsets::{self, is_expired};
use crate::request::GroupType;
use crate::state::ClassicState;
use crate::{Config, GroupState, deployment_of};
use millstream_types::internal_topics::OFFSETS_TOPIC;
use millstream_types::{Now, TimestampMs};
use std::sync::Arc;

/// Time for which an empty group is safe from the limit: Kafka's default retention. Otherwise a
/// burst of temporary groups would take the offsets of a service that pauses for a night.
const EMPTY_MS_MIN: i64 = 7 * 86_400_000;

impl Shard {
    /// Removes expired offsets, empty groups without offsets, and those above the limit.
    pub(super) fn expire_offsets(&mut self, now: Now) -> Effects {
        let mut effects = Effects::default();
        for id in self.surplus_groups(now) {
            effects.extend(self.with_group(&id, now, |group, context| {
                if group.delete(context).is_ok() {
                    context.effects.evicted.push(id.to_string());
                }
            }));
        }
        let ids: Vec<Arc<str>> = self.groups.keys().cloned().collect();
        for id in ids {
            let expired = self.with_group(&id, now, |group, context| {
                if group.state() != GroupState::Empty {
                    group.had_members_at = Some(now.wall);
                }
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

    /// Returns the groups that were empty longest, as far as they exceed this shard's equal part of
    /// the limit.
    fn surplus_groups(&self, now: Now) -> Vec<Arc<str>> {
        if self.config.offsets_retention_ms.is_some() {
            return Vec::new();
        }
        let topic = self.cluster.latest().topic(OFFSETS_TOPIC);
        let shards = topic.and_then(|topic| usize::try_from(topic.partitions).ok());
        let limit = self
            .config
            .empty_groups_max
            .div_ceil(shards.unwrap_or(1).max(1));
        let groups = self.groups.values();
        let mut empty: Vec<(TimestampMs, &Arc<str>)> = groups
            .filter_map(|group| Some((group.empty_since()?, &group.id)))
            .collect();
        empty.sort_unstable();
        empty.truncate(empty.len().saturating_sub(limit));
        empty.retain(|(since, _)| now.wall.0.saturating_sub(since.0) >= EMPTY_MS_MIN);
        empty.into_iter().map(|(_, id)| id.clone()).collect()
    }
}

impl Group {
    /// Returns the time of the last commit or member, if the group counts against the limit. The
    /// consumer protocol stores no time at which a group became empty.
    fn empty_since(&self) -> Option<TimestampMs> {
        if deployment_of(&self.id).is_some() || !self.is_unused_without(self.offsets.len()) {
            return None;
        }
        let committed_at = self.offsets.last_commit()?;
        let emptied_at = self.classic().and_then(Classic::state_since);
        Some(committed_at).max(emptied_at).max(self.had_members_at)
    }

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
