//! Failures of calls, and the conversion of other errors to those of the ports.

use millstream_coordinator::Error as CoordinatorError;
use millstream_partition::Error as PartitionError;
use millstream_peer::Error as CallError;
use millstream_task::Error;
use millstream_types::{BrokerId, ErrorKind};
use serde::{Deserialize, Serialize};
use std::fmt::Display;

/// Error of one attempt of a call. The variant decides whether the router makes another attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failure {
    /// The node could not take the call, and another attempt is safe.
    Refused(Error),
    /// The call has run and failed, possibly after a write.
    Failed(Error),
    /// No answer arrived. The call may have run, or may still run.
    Lost(Error),
}

impl Failure {
    /// Classifies the error of a call that has changed nothing yet.
    pub(crate) fn before_effect(error: Error) -> Self {
        match error.kind {
            ErrorKind::NotLeader => Self::Refused(error),
            _ => Self::Failed(error),
        }
    }

    pub(crate) fn unreachable(node: BrokerId, reason: impl Display) -> Self {
        Self::Refused(unavailable(format!("node {node} is missing: {reason}")))
    }

    pub(crate) fn lost(node: BrokerId, reason: impl Display) -> Self {
        let message = format!("node {node} did not answer, so the outcome is unknown: {reason}");
        Self::Lost(Error::new(ErrorKind::Timeout, message))
    }

    /// Classifies the reason why no outcome came from `node`.
    pub(crate) fn of_call(node: BrokerId, error: &CallError) -> Self {
        match error.kind() {
            ErrorKind::Unavailable => Self::unreachable(node, error),
            ErrorKind::Timeout => Self::lost(node, error),
            kind => Self::Failed(Error::new(kind, error.to_string())),
        }
    }

    pub(crate) fn allows_retry(&self, is_repeatable: bool) -> bool {
        match self {
            Self::Refused(_) => true,
            Self::Failed(error) => is_repeatable && error.kind == ErrorKind::NotLeader,
            Self::Lost(_) => is_repeatable,
        }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        let (Failure::Refused(error) | Failure::Failed(error) | Failure::Lost(error)) = failure;
        error
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

impl From<PartitionError> for Failure {
    fn from(error: PartitionError) -> Self {
        Self::Failed(partition_error(&error))
    }
}

impl From<CoordinatorError> for Failure {
    /// Kafka's clients also repeat a request while its coordinator moves.
    fn from(error: CoordinatorError) -> Self {
        match error {
            CoordinatorError::LoadInProgress { .. } => Self::Refused(coordinator_error(&error)),
            _ => Self::before_effect(coordinator_error(&error)),
        }
    }
}

pub(crate) fn unavailable(message: String) -> Error {
    Error::new(ErrorKind::Unavailable, message)
}

/// Converts an error of a partition to one of a task.
pub(crate) fn partition_error(error: &PartitionError) -> Error {
    match error.damaged_offsets() {
        Some(offsets) => Error::damaged(offsets, error.to_string()),
        None => Error::new(error.kind(), error.to_string()),
    }
}

/// Converts an error of a coordinator to one of a task.
pub(crate) fn coordinator_error(error: &CoordinatorError) -> Error {
    let kind = match error {
        // A client would retry after this error.
        CoordinatorError::Transaction(millstream_txn::Error::ConcurrentTransactions { .. }) => {
            ErrorKind::Unavailable
        }
        _ => error.kind(),
    };
    Error::new(kind, error.to_string())
}

/// Converts the reason why a topic refuses a batch to an error of a task.
pub(crate) fn refusal_error(topic: &str, error: &millstream_record::Error) -> Error {
    let message = match error {
        millstream_record::Error::TooLarge { bytes, option, .. } => {
            let needed = bytes.next_multiple_of(1 << 20);
            format!(
                "{error}; to raise it: millstream topic alter {topic} --config {option}={needed}"
            )
        }
        _ => error.to_string(),
    };
    Error::new(ErrorKind::Invalid, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_types::Offset;

    #[test]
    fn an_error_keeps_its_kind_and_damaged_offsets() {
        let failure = Failure::Failed(Error::damaged(Offset(3)..Offset(9), "bad CRC"));
        let json = serde_json::to_vec(&failure).unwrap();
        assert_eq!(serde_json::from_slice::<Failure>(&json).unwrap(), failure);
    }

    #[test]
    fn a_write_is_repeated_only_after_a_refusal() {
        let moved = || Error::new(ErrorKind::NotLeader, "");
        let invalid = Error::new(ErrorKind::Invalid, "");
        for (failure, repeats_write, repeats_read) in [
            (Failure::unreachable(BrokerId(2), ""), true, true),
            (Failure::before_effect(moved()), true, true),
            (Failure::from(moved()), false, true),
            (Failure::lost(BrokerId(2), ""), false, true),
            (Failure::before_effect(invalid), false, false),
        ] {
            assert_eq!(failure.allows_retry(false), repeats_write, "{failure:?}");
            assert_eq!(failure.allows_retry(true), repeats_read, "{failure:?}");
        }
    }
}
