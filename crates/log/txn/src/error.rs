//! Reasons to refuse a producer's batch or a transaction request. Each variant maps to one Kafka
//! error code.

use crate::state::TransactionState;
use millstream_types::{ErrorKind, ProducerEpoch, ProducerId};

/// A refused batch or transaction request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// OUT_OF_ORDER_SEQUENCE_NUMBER: an earlier batch is missing, or the batch is older than the
    /// remembered ones.
    #[error(
        "producer {producer} sent sequence {sent} in epoch {epoch}, expected {expected}: a batch before it is missing"
    )]
    OutOfOrderSequence {
        producer: ProducerId,
        epoch: ProducerEpoch,
        /// First sequence of the batch.
        sent: i32,
        /// Next sequence that the partition accepts.
        expected: i32,
    },
    /// INVALID_PRODUCER_EPOCH: a newer instance of the producer has written.
    #[error(
        "producer {producer} sent epoch {sent}, the partition has seen {current}: a newer instance of this producer took over"
    )]
    InvalidProducerEpoch {
        producer: ProducerId,
        /// Epoch of the batch.
        sent: ProducerEpoch,
        /// Newest epoch in the partition.
        current: ProducerEpoch,
    },
    /// INVALID_TXN_STATE: a non-transactional batch while the producer has an open transaction.
    #[error("producer {producer} has an open transaction, and sent a batch that is not part of it")]
    NotTransactional { producer: ProducerId },
    /// NOT_ENOUGH_REPLICAS, which clients retry: the first batch of a transaction has no valid
    /// verification.
    #[error(
        "producer {producer} sent a batch of a transaction in epoch {epoch}, which is not open in this partition: the transaction ended or the leader changed during the request; send the batch again"
    )]
    NotInTransaction {
        producer: ProducerId,
        epoch: ProducerEpoch,
    },
    /// UNKNOWN_PRODUCER_ID, after which clients abort and continue with a new epoch (KIP-360): the
    /// batch has the sequence numbers of one whose transaction has ended.
    #[error(
        "producer {producer} sent sequence {sent} in epoch {epoch}, which it has used in a transaction that has ended: abort the transaction and send the records again"
    )]
    SequenceReused {
        producer: ProducerId,
        epoch: ProducerEpoch,
        /// First sequence of the batch.
        sent: i32,
    },
    /// TRANSACTION_ABORTABLE: the client adds partitions itself and did not add this one.
    #[error(
        "partition {partition} of {topic:?} is not part of the open transaction of {id:?}: abort it and begin a new one"
    )]
    NotAdded {
        /// The transactional id.
        id: String,
        topic: String,
        partition: i32,
    },
    /// TRANSACTION_COORDINATOR_FENCED: a newer coordinator has written a marker.
    #[error(
        "a marker for producer {producer} came from a coordinator of epoch {sent}, the partition has seen {current}: another coordinator took over"
    )]
    CoordinatorFenced {
        producer: ProducerId,
        /// Coordinator epoch of the marker.
        sent: i32,
        /// Newest coordinator epoch in the partition.
        current: i32,
    },
    /// INVALID_REQUEST: an empty transactional id.
    #[error("the transactional id is empty: omit it or set a value")]
    EmptyTransactionalId,
    /// INVALID_TRANSACTION_TIMEOUT.
    #[error(
        "the transaction timeout is {sent_ms} ms, expected 1 to {max_ms} (transaction.max.timeout.ms)"
    )]
    InvalidTransactionTimeout { sent_ms: i32, max_ms: i32 },
    /// TRANSACTIONAL_ID_NOT_FOUND.
    #[error(
        "transactional id {id:?} is not known: no producer was initialized with it, or it has expired"
    )]
    TransactionalIdNotFound { id: String },
    /// INVALID_PRODUCER_ID_MAPPING: the id has another producer id.
    #[error(
        "transactional id {id:?} does not belong to producer {sent}: initialize the producer again"
    )]
    InvalidProducerIdMapping {
        id: String,
        /// Producer id in the request.
        sent: ProducerId,
    },
    /// PRODUCER_FENCED: a newer instance of the producer uses the transactional id.
    #[error(
        "the request has producer epoch {sent}, the current one is {current}: a newer instance of this producer took over"
    )]
    ProducerFenced {
        sent: ProducerEpoch,
        current: ProducerEpoch,
    },
    /// CONCURRENT_TRANSACTIONS: the previous step is not finished, so the client must retry.
    #[error(
        "transactional id {id:?} is busy with its last request or with the end of a transaction: try again"
    )]
    ConcurrentTransactions { id: String },
    /// INVALID_TXN_STATE.
    #[error("the transaction of {id:?} is {}: it can't {requested} now", state.name())]
    InvalidTxnState {
        id: String,
        state: TransactionState,
        /// Name of the refused request.
        requested: &'static str,
    },
    /// COORDINATOR_NOT_AVAILABLE: the log cannot be written at the moment.
    #[error("the state of transactional id {id:?} can't be written now: try again")]
    CoordinatorNotAvailable { id: String },
    /// NOT_COORDINATOR: another node coordinates the transactional id.
    #[error("transactional id {id:?} has another coordinator: find its coordinator again")]
    NotCoordinator { id: String },
    /// The state does not fit into a record of `__transaction_state`.
    #[error(
        "the state of transactional id {id:?} is larger than __transaction_state allows: use fewer partitions in one transaction"
    )]
    RecordTooLarge { id: String },
    /// A record of `__transaction_state` cannot be decoded.
    #[error("a record of __transaction_state can't be read at its {field}: {why}")]
    CorruptRecord {
        /// Field at which decoding failed.
        field: &'static str,
        why: &'static str,
    },
    /// The id block is used up: the broker must request another one from the controller.
    #[error("the block of producer ids is used up: ask the controller for another")]
    IdsExhausted,
}

impl Error {
    /// Kind of the failure, which decides whether the caller retries.
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::OutOfOrderSequence { .. }
            | Self::NotTransactional { .. }
            | Self::NotInTransaction { .. }
            | Self::SequenceReused { .. }
            | Self::NotAdded { .. }
            | Self::InvalidProducerIdMapping { .. }
            | Self::ConcurrentTransactions { .. }
            | Self::InvalidTxnState { .. } => ErrorKind::Conflict,
            Self::InvalidProducerEpoch { .. }
            | Self::CoordinatorFenced { .. }
            | Self::ProducerFenced { .. } => ErrorKind::Fenced,
            Self::EmptyTransactionalId | Self::InvalidTransactionTimeout { .. } => {
                ErrorKind::Invalid
            }
            Self::TransactionalIdNotFound { .. } => ErrorKind::NotFound,
            Self::RecordTooLarge { .. } => ErrorKind::Exhausted,
            Self::NotCoordinator { .. } => ErrorKind::NotLeader,
            Self::CorruptRecord { .. } => ErrorKind::Corrupt,
            Self::IdsExhausted | Self::CoordinatorNotAvailable { .. } => ErrorKind::Unavailable,
        }
    }
}
