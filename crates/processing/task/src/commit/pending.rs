//! Uncommitted progress of a deployment's tasks: it decides which offsets to commit, without I/O.
//!
//! ```text
//!       record_progress          take                       the commit succeeds
//!    idle ----------> open ------------> (committing) --------------------------> idle
//!                       |                       |
//!                       +----- mark_failed -----+---> broken: no more writes or commits;
//!                                                     the next attempt starts at the last commit
//! ```

use crate::Error;
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TopicPartition};
use std::collections::BTreeMap;

/// Position of a task in its input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct InputPosition {
    /// Next offset to read.
    pub offset: Offset,
    /// A leader epoch in which the log reached `offset`. It reveals whether the log was truncated
    /// before the task continues.
    pub epoch: LeaderEpoch,
}

/// Scope of an append error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorScope {
    /// Only these records fail, and the error policy applies to them.
    Records,
    /// The transaction fails and is aborted. Its work is repeated from the last commit.
    Attempt,
    /// The deployment fails and waits for a user to intervene.
    Deployment,
}

/// Returns the scope of an append error by its kind. A fenced producer also retries: its
/// coordinator may have aborted a transaction that exceeded its timeout. If instead another node
/// has taken over, the deployment is stopped anyway.
pub(crate) const fn error_scope(kind: ErrorKind) -> ErrorScope {
    match kind {
        ErrorKind::Invalid => ErrorScope::Records,
        ErrorKind::NotLeader
        | ErrorKind::Fenced
        | ErrorKind::Conflict
        | ErrorKind::Throttled
        | ErrorKind::Exhausted
        | ErrorKind::Unavailable
        | ErrorKind::Timeout => ErrorScope::Attempt,
        ErrorKind::Unauthorized
        | ErrorKind::NotFound
        | ErrorKind::Corrupt
        | ErrorKind::Guest
        | ErrorKind::Internal => ErrorScope::Deployment,
    }
}

/// Uncommitted progress and the reason for a failed transaction, if any.
#[derive(Debug, Default)]
pub(crate) struct PendingCommit {
    positions: BTreeMap<TopicPartition, InputPosition>,
    failure_cause: Option<Error>,
}

impl PendingCommit {
    /// Records that a task has written all results of its input before `input_position`. Returns
    /// whether this is the first progress since the last commit.
    pub fn record_progress(
        &mut self,
        partition: TopicPartition,
        input_position: InputPosition,
    ) -> bool {
        let is_first = self.is_empty();
        self.positions.insert(partition, input_position);
        is_first
    }

    /// Marks the work since the last commit as failed. The first error wins.
    pub fn mark_failed(&mut self, error: Error) {
        self.failure_cause.get_or_insert(error);
    }

    /// Returns the error that prevents further commits.
    pub const fn failure_cause(&self) -> Option<&Error> {
        self.failure_cause.as_ref()
    }

    pub fn is_empty(&self) -> bool {
        self.positions.is_empty()
    }

    /// Takes the offsets to commit, which may be none. The caller must commit them or call
    /// [`Self::mark_failed`].
    ///
    /// # Errors
    /// The error that prevents further commits.
    pub fn take(&mut self) -> Result<Vec<(TopicPartition, InputPosition)>, Error> {
        if let Some(error) = &self.failure_cause {
            return Err(error.clone());
        }
        Ok(std::mem::take(&mut self.positions).into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_types::{PartitionIndex, TopicId};

    fn partition(index: i32) -> TopicPartition {
        TopicPartition::new(TopicId::ZERO, PartitionIndex(index))
    }

    const fn input_position(offset: i64) -> InputPosition {
        InputPosition {
            offset: Offset(offset),
            epoch: LeaderEpoch::FIRST,
        }
    }

    fn failure(message: &str) -> Error {
        Error::new(ErrorKind::Unavailable, message)
    }

    #[test]
    fn no_commit_is_due_without_progress() {
        let mut pending_commit = PendingCommit::default();
        assert_eq!(
            (pending_commit.is_empty(), pending_commit.take()),
            (true, Ok(vec![]))
        );
    }

    #[test]
    fn the_first_progress_is_reported_and_the_last_sets_the_position() {
        let mut pending_commit = PendingCommit::default();
        assert!(pending_commit.record_progress(partition(1), input_position(5)));
        assert!(!pending_commit.record_progress(partition(0), input_position(3)));
        assert!(!pending_commit.record_progress(partition(1), input_position(9)));
        assert!(!pending_commit.is_empty());
        assert_eq!(
            pending_commit.take(),
            Ok(vec![
                (partition(0), input_position(3)),
                (partition(1), input_position(9))
            ])
        );
        assert_eq!(
            (pending_commit.is_empty(), pending_commit.take()),
            (true, Ok(vec![]))
        );
    }

    #[test]
    fn a_broken_transaction_keeps_its_first_error() {
        let mut pending_commit = PendingCommit::default();
        pending_commit.record_progress(partition(0), input_position(1));
        pending_commit.mark_failed(failure("first"));
        pending_commit.mark_failed(failure("second"));
        pending_commit.record_progress(partition(0), input_position(2));
        assert_eq!(
            (pending_commit.is_empty(), pending_commit.take()),
            (false, Err(failure("first")))
        );
        assert_eq!(pending_commit.failure_cause(), Some(&failure("first")));
    }

    #[test]
    fn only_record_rejections_leave_the_transaction_usable() {
        assert_eq!(error_scope(ErrorKind::Invalid), ErrorScope::Records);
        for kind in [
            ErrorKind::Fenced,
            ErrorKind::Conflict,
            ErrorKind::NotLeader,
            ErrorKind::Throttled,
            ErrorKind::Exhausted,
            ErrorKind::Unavailable,
            ErrorKind::Timeout,
        ] {
            assert_eq!(error_scope(kind), ErrorScope::Attempt, "{kind:?}");
        }
        for kind in [
            ErrorKind::NotFound,
            ErrorKind::Unauthorized,
            ErrorKind::Corrupt,
            ErrorKind::Internal,
            ErrorKind::Guest,
        ] {
            assert_eq!(error_scope(kind), ErrorScope::Deployment, "{kind:?}");
        }
    }
}
