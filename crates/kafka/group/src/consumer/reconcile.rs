//! One step of a member towards its target assignment (KIP-848). It revokes partitions before it
//! gets new ones, and it gets a partition only after its previous owner has revoked it.
//!
//! ```text
//!              target changed                         revoked
//!   Stable ------------------> Unrevoked (old epoch) -------------+
//!     ^  |                                                        v
//!     |  +--- nothing to revoke -----------> (target's epoch) all free? --no--> Unreleased --+
//!     |                                              | yes            ^                      |
//!     +----------------------------------------------+                +----------------------+
//! ```

use super::member::{Current, MemberState, Owned, Partitions};
use crate::Error;
use millstream_types::TopicId;
use std::collections::BTreeSet;

/// Input of a step.
pub(crate) struct Step<'a> {
    pub(crate) target_epoch: i32,
    pub(crate) target: &'a Partitions,
    /// Topics that the member subscribes to.
    pub(crate) subscribed: &'a BTreeSet<TopicId>,
    /// Set if the subscription changed: partitions of other topics are removed immediately.
    pub(crate) enforces_subscription: bool,
    /// Partitions that the member reports as owned, or `None` if the request omits them.
    pub(crate) owned: Option<&'a Partitions>,
}

impl Step<'_> {
    /// Next state of the member, or the current one if it must wait. `is_taken` returns whether
    /// another member owns a partition.
    pub(crate) fn next(
        &self,
        now: &Current,
        is_taken: impl Fn(TopicId, i32) -> bool,
    ) -> Result<Current, Error> {
        match now.state {
            MemberState::Stable if now.epoch != self.target_epoch => {
                Ok(self.advance(now, now.epoch, is_taken))
            }
            MemberState::Stable if self.enforces_subscription => Ok(self.shrink(now)),
            MemberState::Stable => Ok(now.clone()),
            MemberState::Unrevoked if self.still_owns(&now.revoking) => {
                Ok(if self.enforces_subscription {
                    self.shrink(now)
                } else {
                    now.clone()
                })
            }
            MemberState::Unrevoked | MemberState::Unreleased => {
                Ok(self.advance(now, now.epoch, is_taken))
            }
            MemberState::Unknown if self.owned.is_some_and(Partitions::is_empty) => {
                Ok(self.advance(now, self.target_epoch, is_taken))
            }
            MemberState::Unknown => Err(Error::FencedMemberEpoch {
                sent: now.epoch,
                current: self.target_epoch,
            }),
        }
    }

    /// Returns whether the member has not confirmed the revocation yet.
    fn still_owns(&self, revoking: &Owned) -> bool {
        let Some(owned) = self.owned else { return true };
        owned.iter().any(|(topic, partitions)| {
            revoking
                .get(topic)
                .is_some_and(|revoking| partitions.iter().any(|one| revoking.contains_key(one)))
        })
    }

    /// Removes partitions of unsubscribed topics without a new epoch.
    fn shrink(&self, now: &Current) -> Current {
        let (assigned, dropped): (Owned, Owned) = now
            .assigned
            .clone()
            .into_iter()
            .partition(|(topic, _)| self.subscribed.contains(topic));
        if dropped.is_empty() {
            return now.clone();
        }
        let mut revoking = now.revoking.clone();
        for (topic, partitions) in dropped {
            revoking.entry(topic).or_default().extend(partitions);
        }
        let mut next = now.clone();
        next.previous_epoch = now.epoch;
        next.assigned = assigned;
        if self.still_owns(&revoking) {
            next.state = MemberState::Unrevoked;
            next.revoking = revoking;
        }
        next
    }

    fn advance(
        &self,
        now: &Current,
        epoch: i32,
        is_taken: impl Fn(TopicId, i32) -> bool,
    ) -> Current {
        let is_target = |topic: &TopicId, partition: &i32| {
            self.subscribed.contains(topic)
                && self
                    .target
                    .get(topic)
                    .is_some_and(|wanted| wanted.contains(partition))
        };
        let mut assigned = Owned::new();
        let mut revoking = Owned::new();
        for (topic, partitions) in &now.assigned {
            for (partition, assigned_epoch) in partitions {
                let side = if is_target(topic, partition) {
                    &mut assigned
                } else {
                    &mut revoking
                };
                side.entry(*topic)
                    .or_default()
                    .insert(*partition, *assigned_epoch);
            }
        }
        if !revoking.is_empty() && self.still_owns(&revoking) {
            let previous_epoch = now.epoch;
            return Current {
                epoch,
                previous_epoch,
                state: MemberState::Unrevoked,
                assigned,
                revoking,
            };
        }
        let mut waits = false;
        for (topic, partitions) in self
            .target
            .iter()
            .filter(|(topic, _)| self.subscribed.contains(topic))
        {
            for partition in partitions {
                if assigned
                    .get(topic)
                    .is_some_and(|has| has.contains_key(partition))
                {
                    continue;
                }
                if is_taken(*topic, *partition) {
                    waits = true;
                } else {
                    assigned
                        .entry(*topic)
                        .or_default()
                        .insert(*partition, self.target_epoch);
                }
            }
        }
        let state = if waits {
            MemberState::Unreleased
        } else {
            MemberState::Stable
        };
        // A member that missed this response sends the previous epoch.
        Current {
            epoch: self.target_epoch,
            previous_epoch: now.epoch,
            state,
            assigned,
            revoking: Owned::new(),
        }
    }
}
