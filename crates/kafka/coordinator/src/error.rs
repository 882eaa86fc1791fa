//! Errors of coordinator requests.

use crate::ControllerError;
use millstream_types::{BrokerId, ErrorKind, PartitionIndex};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Group(#[from] millstream_group::Error),
    /// NOT_COORDINATOR: another node leads the group's partition, or this node has not taken it
    /// over yet.
    #[error(
        "partition {partition} of __consumer_offsets, which holds group {group:?}, is not led by this node: find its coordinator again"
    )]
    NotCoordinator {
        group: String,
        /// Partition of the offsets topic that holds the group.
        partition: PartitionIndex,
    },
    /// COORDINATOR_LOAD_IN_PROGRESS: the group's partition is still loading.
    #[error(
        "partition {partition} of __consumer_offsets{} is still being loaded: try again; if that lasts, the node's log has the cause",
        name_clause("group", group)
    )]
    LoadInProgress {
        group: String,
        /// Partition of the offsets topic that holds the group.
        partition: PartitionIndex,
    },
    /// COORDINATOR_NOT_AVAILABLE: the partition cannot be loaded because its log is damaged. Other
    /// partitions are available.
    #[error(
        "partition {partition} of {topic} can't be loaded because its log is damaged: {cause}; to go on without the damaged records, stop the node and run `millstream log repair` on the partition's folder"
    )]
    Damaged {
        /// Internal topic.
        topic: &'static str,
        partition: PartitionIndex,
        cause: String,
    },
    /// NOT_COORDINATOR: the offsets topic does not exist yet.
    #[error(
        "there is no __consumer_offsets yet: find the coordinator of group {group:?} first, which creates it"
    )]
    NoOffsetsTopic { group: String },
    /// COORDINATOR_NOT_AVAILABLE, which clients retry after a delay: the write queue is full.
    #[error(
        "{queued_bytes} bytes of records wait to be written, the limit is {limit_bytes}: send less, or retry later"
    )]
    Busy {
        queued_bytes: usize,
        limit_bytes: usize,
    },
    /// COORDINATOR_NOT_AVAILABLE: a request to the controller failed.
    #[error(transparent)]
    Controller(#[from] ControllerError),
    #[error(transparent)]
    Transaction(#[from] millstream_txn::Error),
    /// NOT_COORDINATOR: another node leads the transactional id's partition, or this node has not
    /// taken it over yet.
    #[error(
        "partition {partition} of __transaction_state, which holds transactional id {id:?}, is not led by this node: find its coordinator again"
    )]
    NotTxnCoordinator {
        /// Transactional id.
        id: String,
        /// Partition of `__transaction_state` that holds the id.
        partition: PartitionIndex,
    },
    /// COORDINATOR_LOAD_IN_PROGRESS: the transactional id's partition is still loading.
    #[error(
        "partition {partition} of __transaction_state{} is still being loaded: try again; if that lasts, the node's log has the cause",
        name_clause("transactional id", id)
    )]
    TxnLoadInProgress {
        /// Transactional id, or empty for a request about all transactions.
        id: String,
        /// Partition of `__transaction_state` that is loading.
        partition: PartitionIndex,
    },
    /// NOT_COORDINATOR: the topic does not exist yet.
    #[error(
        "there is no __transaction_state yet: find the coordinator of transactional id {id:?} first, which creates it"
    )]
    NoTransactionsTopic {
        /// Transactional id.
        id: String,
    },
    /// NOT_COORDINATOR: another node leads the partition with the state of the share partition, or
    /// this node has not taken it over yet.
    #[error(
        "partition {partition} of __share_group_state, which holds {key:?}, is not led by this node: find its coordinator again"
    )]
    NotShareCoordinator {
        /// Key of the share partition.
        key: String,
        /// Partition of `__share_group_state` that holds its state.
        partition: PartitionIndex,
    },
    /// COORDINATOR_LOAD_IN_PROGRESS: the state of the share partition is still loading.
    #[error(
        "partition {partition} of __share_group_state, which holds {key:?}, is still being loaded: try again"
    )]
    ShareLoadInProgress {
        /// Key of the share partition.
        key: String,
        /// Partition of `__share_group_state` that holds its state.
        partition: PartitionIndex,
    },
    /// NOT_COORDINATOR: the topic does not exist yet.
    #[error(
        "there is no __share_group_state yet: find the coordinator of share partition {key:?} first, which creates it"
    )]
    NoShareTopic {
        /// Key of the share partition.
        key: String,
    },
    /// GROUP_AUTHORIZATION_FAILED: the group stores the progress of a deployment.
    #[error(
        "group {group:?} is reserved for the progress of a {kind}: use another group id, or reset or delete the {kind} itself"
    )]
    ReservedGroup { group: String, kind: String },
    /// TRANSACTIONAL_ID_AUTHORIZATION_FAILED: a producer with this id would fence a deployment.
    #[error("transactional id {id:?} is reserved for a {kind}: use another transactional id")]
    ReservedTransactionalId { id: String, kind: String },
    /// COORDINATOR_NOT_AVAILABLE: a node did not answer, or does not serve the request now. The
    /// outcome is unknown.
    #[error("node {node} did not serve a request of the coordinators: {why}")]
    NotServed { node: BrokerId, why: String },
    /// Any other error of a coordinator on another node.
    #[error("node {node}: {why}")]
    Remote {
        node: BrokerId,
        kind: ErrorKind,
        why: String,
    },
    /// A broken invariant: the reply does not match the request.
    #[error(
        "the coordinator sent the wrong kind of reply to {expected}; this is a bug in Millstream"
    )]
    WrongReply { expected: &'static str },
}

impl Error {
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::Group(error) => error.kind(),
            Self::Transaction(error) => error.kind(),
            Self::NotCoordinator { .. }
            | Self::NotTxnCoordinator { .. }
            | Self::NotShareCoordinator { .. } => ErrorKind::NotLeader,
            Self::LoadInProgress { .. }
            | Self::NoOffsetsTopic { .. }
            | Self::TxnLoadInProgress { .. }
            | Self::NoTransactionsTopic { .. }
            | Self::ShareLoadInProgress { .. }
            | Self::NoShareTopic { .. }
            | Self::NotServed { .. } => ErrorKind::Unavailable,
            Self::Damaged { .. } => ErrorKind::Corrupt,
            Self::Busy { .. } => ErrorKind::Throttled,
            Self::Controller(error) => error.kind,
            Self::ReservedGroup { .. } | Self::ReservedTransactionalId { .. } => ErrorKind::Invalid,
            Self::WrongReply { .. } => ErrorKind::Internal,
            Self::Remote { kind, .. } => *kind,
        }
    }

    /// Returns whether the error ends once a coordinator is elected, known and loaded.
    pub(crate) fn is_coordinator_change(&self) -> bool {
        self.kind() == ErrorKind::NotLeader
            || matches!(
                self,
                Self::LoadInProgress { .. }
                    | Self::TxnLoadInProgress { .. }
                    | Self::ShareLoadInProgress { .. }
                    | Self::NoOffsetsTopic { .. }
                    | Self::NoTransactionsTopic { .. }
                    | Self::NoShareTopic { .. }
                    | Self::NotServed { .. }
            )
    }

    /// Returns whether the previous transaction is still completing.
    pub(crate) const fn is_concurrent(&self) -> bool {
        matches!(
            self,
            Self::Transaction(millstream_txn::Error::ConcurrentTransactions { .. })
        )
    }
}

/// Error of a join, with the member id that Kafka returns next to the error code.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{error}")]
pub struct JoinRefused {
    /// Member id of the response. After `MemberIdRequired`, the client joins with this id.
    pub member: String,
    pub error: Error,
}

/// Names the requested group or transactional id for an error message. List requests have no name.
fn name_clause(what: &str, name: &str) -> String {
    if name.is_empty() {
        String::new()
    } else {
        format!(", which holds {what} {name:?},")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loading_error_names_the_group() {
        let text = |group: &str| {
            Error::LoadInProgress {
                group: group.into(),
                partition: PartitionIndex(14),
            }
            .to_string()
        };
        assert!(text("bills").starts_with(
            "partition 14 of __consumer_offsets, which holds group \"bills\", is still"
        ));
        assert!(
            text("").starts_with("partition 14 of __consumer_offsets is still"),
            "{}",
            text("")
        );
    }
}
