//! Stored state of a member of the consumer protocol: its subscription and its partitions.

use crate::request::Protocol;
use millstream_types::TopicId;
use std::collections::{BTreeMap, BTreeSet};

/// Partitions by topic.
pub type Partitions = BTreeMap<TopicId, BTreeSet<i32>>;

/// Partitions by topic, each with the member epoch in which it was assigned (KIP-1251).
pub type Owned = BTreeMap<TopicId, BTreeMap<i32, i32>>;

/// Member epoch of a request to join.
pub const JOIN_EPOCH: i32 = 0;
/// Member epoch of a request to leave.
pub const LEAVE_EPOCH: i32 = -1;
/// Member epoch of a static member that leaves temporarily.
pub const STATIC_LEAVE_EPOCH: i32 = -2;

/// Additional data of a member that uses the classic protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicMember {
    pub session_timeout_ms: i32,
    /// Supported protocols, in order of preference.
    pub protocols: Vec<Protocol>,
}

/// Subscription and client data of a member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberMetadata {
    /// Instance id of a static member.
    pub instance: Option<String>,
    pub rack: Option<String>,
    pub client_id: String,
    pub client_host: String,
    /// Topics subscribed to by name.
    pub topics: BTreeSet<String>,
    /// Topic pattern; `None` or empty without one.
    pub regex: Option<String>,
    /// Maximum time to revoke partitions, -1 if unset.
    pub rebalance_timeout_ms: i32,
    /// Requested server-side assignor.
    pub assignor: Option<String>,
    /// Set for members of the classic protocol.
    pub classic: Option<ClassicMember>,
}

impl MemberMetadata {
    /// Topic pattern, if any.
    #[must_use]
    pub fn pattern(&self) -> Option<&str> {
        self.regex.as_deref().filter(|regex| !regex.is_empty())
    }
}

/// Progress of a member towards its target assignment. Stored: never renumber.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberState {
    /// The member has its target assignment.
    Stable,
    /// The member must revoke partitions first.
    Unrevoked,
    /// The member waits for partitions that others have not revoked.
    Unreleased,
    /// Written by a newer version.
    Unknown,
}

impl MemberState {
    /// Stored number.
    #[must_use]
    pub const fn id(self) -> i8 {
        match self {
            Self::Stable => 0,
            Self::Unrevoked => 1,
            Self::Unreleased => 2,
            Self::Unknown => 127,
        }
    }

    /// State for a stored number.
    #[must_use]
    pub const fn of_id(id: i8) -> Self {
        match id {
            0 => Self::Stable,
            1 => Self::Unrevoked,
            2 => Self::Unreleased,
            _ => Self::Unknown,
        }
    }
}

/// Current assignment of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Current {
    /// Member epoch.
    pub epoch: i32,
    /// Previous epoch, which the member sends if it missed the last response.
    pub previous_epoch: i32,
    pub state: MemberState,
    /// Assigned partitions.
    pub assigned: Owned,
    /// Partitions that the member must revoke.
    pub revoking: Owned,
}

impl Default for Current {
    fn default() -> Self {
        Self {
            epoch: JOIN_EPOCH,
            previous_epoch: -1,
            state: MemberState::Stable,
            assigned: Owned::new(),
            revoking: Owned::new(),
        }
    }
}

impl Current {
    /// Returns whether the member has its complete target assignment of `target_epoch`.
    #[must_use]
    pub fn is_reconciled_to(&self, target_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == target_epoch
    }

    /// Epoch in which the partition was assigned to the member, if it owns it.
    #[must_use]
    pub fn assigned_epoch(&self, topic: TopicId, partition: i32) -> Option<i32> {
        self.assigned.get(&topic)?.get(&partition).copied()
    }

    /// Epoch in which the partition was assigned to the member, including partitions that it has
    /// not revoked yet.
    #[must_use]
    pub fn owned_epoch(&self, topic: TopicId, partition: i32) -> Option<i32> {
        self.assigned_epoch(topic, partition)
            .or_else(|| self.revoking.get(&topic)?.get(&partition).copied())
    }
}

/// Partitions without their epochs.
#[must_use]
pub fn without_epochs(owned: &Owned) -> Partitions {
    owned
        .iter()
        .map(|(topic, partitions)| (*topic, partitions.keys().copied().collect()))
        .collect()
}
