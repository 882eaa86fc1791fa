//! The states of a transactional id. Stored: never renumber.
//!
//! ```text
//!            add partitions            end                    every marker written
//!   Empty ------------------> Ongoing ------> PrepareCommit ------------------------> CompleteCommit --+
//!     ^                        ^  |                                                                    |
//!     |                        |  +---------> PrepareAbort  ------------------------> CompleteAbort ---+
//!     +--- init producer id ---|---- timeout, or fenced by init producer id (PrepareEpochFence) --+    |
//!                              +------------------------ add partitions ---------------------------+---+
//!   Dead: expired, its tombstone is being written.
//! ```

/// State of a transactional id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TransactionState {
    /// No transaction since the producer was initialized.
    Empty,
    /// The transaction has partitions.
    Ongoing,
    /// The commit is stored and cannot change.
    PrepareCommit,
    /// The abort is stored and cannot change.
    PrepareAbort,
    /// The transaction is committed, and every partition has the marker.
    CompleteCommit,
    /// The transaction is aborted, and every partition has the marker.
    CompleteAbort,
    /// The id expires.
    Dead,
    /// The producer is being fenced, and its transaction aborted.
    PrepareEpochFence,
}

impl TransactionState {
    /// Every state, sorted by number.
    pub const ALL: [Self; 8] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
        Self::Dead,
        Self::PrepareEpochFence,
    ];

    /// Stored number.
    #[must_use]
    pub const fn id(self) -> i8 {
        match self {
            Self::Empty => 0,
            Self::Ongoing => 1,
            Self::PrepareCommit => 2,
            Self::PrepareAbort => 3,
            Self::CompleteCommit => 4,
            Self::CompleteAbort => 5,
            Self::Dead => 6,
            Self::PrepareEpochFence => 7,
        }
    }

    /// State for a stored number.
    #[must_use]
    pub fn of_id(id: i8) -> Option<Self> {
        usize::try_from(id)
            .ok()
            .and_then(|id| Self::ALL.get(id).copied())
    }

    /// Name in Kafka's tools.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
            Self::Dead => "Dead",
            Self::PrepareEpochFence => "PrepareEpochFence",
        }
    }

    /// State for a name.
    #[must_use]
    pub fn of_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.name() == name)
    }

    /// Returns whether the next transaction can begin from this state.
    #[must_use]
    pub const fn is_over(self) -> bool {
        matches!(
            self,
            Self::Empty | Self::CompleteCommit | Self::CompleteAbort
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_ids_and_names_round_trip() {
        for state in TransactionState::ALL {
            assert_eq!(TransactionState::of_id(state.id()), Some(state));
            assert_eq!(TransactionState::of_name(state.name()), Some(state));
        }
        assert_eq!(
            (TransactionState::of_id(-1), TransactionState::of_id(8)),
            (None, None)
        );
    }
}
