//! The states of a group. A classic group has these transitions:
//!
//! ```text
//!            join                 all joined / timeout           leader's sync written
//!   Empty ----------> Preparing ----------------------> Completing ------------------> Stable
//!     ^               Rebalance <---------------------- Rebalance                        |
//!     |                 |   ^      join, leave, expiry                                   |
//!     +-----------------+   +------------------------------------------------------------+
//!       nobody joined                              join, leave, expiry
//!   any --delete, unload--> Dead
//! ```

use std::fmt;

/// State of a classic group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClassicState {
    /// No members; it may still have committed offsets.
    Empty,
    /// Waiting for members to join the next generation.
    PreparingRebalance,
    /// Waiting for the leader's assignment.
    CompletingRebalance,
    /// The assignment is available to every member.
    Stable,
    /// Being deleted, or unloaded from this node.
    Dead,
}

impl From<ClassicState> for GroupState {
    fn from(state: ClassicState) -> Self {
        match state {
            ClassicState::Empty => Self::Empty,
            ClassicState::PreparingRebalance => Self::PreparingRebalance,
            ClassicState::CompletingRebalance => Self::CompletingRebalance,
            ClassicState::Stable => Self::Stable,
            ClassicState::Dead => Self::Dead,
        }
    }
}

/// State of a group of any protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum GroupState {
    /// No members; it may still have committed offsets.
    Empty,
    /// Classic protocol: waiting for members to join the next generation.
    PreparingRebalance,
    /// Classic protocol: waiting for the leader's assignment.
    CompletingRebalance,
    /// Consumer protocol: a new target assignment is due.
    Assigning,
    /// Consumer protocol: members move towards their target assignments.
    Reconciling,
    /// Every member has its assignment, or can fetch it.
    Stable,
    /// Being deleted, or unloaded from this node.
    Dead,
}

impl GroupState {
    pub const ALL: [Self; 7] = [
        Self::Empty,
        Self::PreparingRebalance,
        Self::CompletingRebalance,
        Self::Assigning,
        Self::Reconciling,
        Self::Stable,
        Self::Dead,
    ];

    /// Kafka's name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
            Self::Dead => "Dead",
        }
    }

    /// Returns whether the group has members or expects them.
    #[must_use]
    pub const fn is_active(self) -> bool {
        !matches!(self, Self::Empty | Self::Dead)
    }
}

impl fmt::Display for GroupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
