//! Uncommitted progress of a deployment's tasks: it decides when to commit and which offsets, without I/O.
//!
//! ```text
//!            settle              take                       the commit succeeds
//!    idle ----------> open ------------> (committing) --------------------------> idle
//!                       |                       |
//!                       +------ break_off ------+---> broken: no more writes or commits;
//!                                                     the next attempt starts at the last commit
//! ```

use crate::Error;
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TopicPartition};
use std::collections::BTreeMap;
use std::time::Duration;

/// Position of a task in its input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct InputPosition {
    /// Next offset to read.
    pub offset: Offset,
    /// Leader epoch of the last batch read. It reveals whether the log was truncated before the task continues.
    pub epoch: LeaderEpoch,
}

/// Time of the next commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Due {
    /// No commit is due, because there is no uncommitted progress.
    Never,
    /// The commit is due at this time on the process clock.
    At(Duration),
    /// No further commit is possible.
    Broken,
}

/// Scope of an append error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ends {
    /// Only these records fail, and the error policy applies to them.
    Records,
    /// The transaction fails and is aborted. Its work is repeated from the last commit.
    Attempt,
    /// The deployment fails and waits for a user to intervene.
    Deployment,
}

/// Returns the scope of an append error by its kind. A fenced producer also retries: its coordinator may have aborted a
/// transaction that exceeded its timeout. If instead another node has taken over, the deployment is stopped anyway.
pub(crate) const fn ends(kind: ErrorKind) -> Ends {
    match kind {
        ErrorKind::Invalid => Ends::Records,
        ErrorKind::NotLeader
        | ErrorKind::Fenced
        | ErrorKind::Conflict
        | ErrorKind::Throttled
        | ErrorKind::Exhausted
        | ErrorKind::Unavailable
        | ErrorKind::Timeout => Ends::Attempt,
        ErrorKind::Unauthorized | ErrorKind::NotFound | ErrorKind::Corrupt | ErrorKind::Guest | ErrorKind::Internal => {
            Ends::Deployment
        }
    }
}

/// Uncommitted progress and the reason for a failed transaction, if any.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    moved: BTreeMap<TopicPartition, InputPosition>,
    /// Time of the first uncommitted progress.
    opened: Option<Duration>,
    broken: Option<Error>,
}

impl Ledger {
    /// Records that a task has written all results of its input before `place`. Returns whether this is the first
    /// progress since the last commit.
    pub fn settle(&mut self, partition: TopicPartition, place: InputPosition, now: Duration) -> bool {
        self.moved.insert(partition, place);
        let is_first = self.opened.is_none();
        self.opened.get_or_insert(now);
        is_first
    }

    /// Marks the work since the last commit as failed. The first error wins.
    pub fn break_off(&mut self, error: Error) {
        self.broken.get_or_insert(error);
    }

    /// Returns the error that prevents further commits.
    pub const fn broken(&self) -> Option<&Error> {
        self.broken.as_ref()
    }

    /// Returns the time of the next commit for this commit interval.
    pub fn due(&self, interval: Duration) -> Due {
        match (&self.broken, self.opened) {
            (Some(_), _) => Due::Broken,
            (None, Some(opened)) => Due::At(opened.saturating_add(interval)),
            (None, None) => Due::Never,
        }
    }

    /// Takes the offsets to commit, which may be none. The caller must commit them or call [`Self::break_off`].
    ///
    /// # Errors
    /// The error that prevents further commits.
    pub fn take(&mut self) -> Result<Vec<(TopicPartition, InputPosition)>, Error> {
        if let Some(error) = &self.broken {
            return Err(error.clone());
        }
        self.opened = None;
        Ok(std::mem::take(&mut self.moved).into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_types::{PartitionIndex, TopicId};

    const MS: Duration = Duration::from_millis(1);

    fn partition(index: i32) -> TopicPartition {
        TopicPartition::new(TopicId::ZERO, PartitionIndex(index))
    }

    const fn place(offset: i64) -> InputPosition {
        InputPosition { offset: Offset(offset), epoch: LeaderEpoch::FIRST }
    }

    fn failure(message: &str) -> Error {
        Error::new(ErrorKind::Unavailable, message)
    }

    #[test]
    fn nothing_is_due_until_something_was_done() {
        let mut ledger = Ledger::default();
        assert_eq!((ledger.due(MS), ledger.take()), (Due::Never, Ok(vec![])));
    }

    #[test]
    fn the_first_progress_sets_the_deadline_and_the_last_the_position() {
        let mut ledger = Ledger::default();
        assert!(ledger.settle(partition(1), place(5), MS * 10));
        assert!(!ledger.settle(partition(0), place(3), MS * 50));
        assert!(!ledger.settle(partition(1), place(9), MS * 90));
        assert_eq!(ledger.due(MS * 100), Due::At(MS * 110));
        assert_eq!(ledger.take(), Ok(vec![(partition(0), place(3)), (partition(1), place(9))]));
        assert_eq!((ledger.due(MS), ledger.take()), (Due::Never, Ok(vec![])));
    }

    #[test]
    fn a_broken_transaction_keeps_its_first_error() {
        let mut ledger = Ledger::default();
        ledger.settle(partition(0), place(1), MS);
        ledger.break_off(failure("first"));
        ledger.break_off(failure("second"));
        ledger.settle(partition(0), place(2), MS);
        assert_eq!((ledger.due(MS), ledger.take()), (Due::Broken, Err(failure("first"))));
        assert_eq!(ledger.broken(), Some(&failure("first")));
    }

    #[test]
    fn only_record_rejections_leave_the_transaction_usable() {
        assert_eq!(ends(ErrorKind::Invalid), Ends::Records);
        for kind in [
            ErrorKind::Fenced,
            ErrorKind::Conflict,
            ErrorKind::NotLeader,
            ErrorKind::Throttled,
            ErrorKind::Exhausted,
            ErrorKind::Unavailable,
            ErrorKind::Timeout,
        ] {
            assert_eq!(ends(kind), Ends::Attempt, "{kind:?}");
        }
        for kind in
            [ErrorKind::NotFound, ErrorKind::Unauthorized, ErrorKind::Corrupt, ErrorKind::Internal, ErrorKind::Guest]
        {
            assert_eq!(ends(kind), Ends::Deployment, "{kind:?}");
        }
    }
}
