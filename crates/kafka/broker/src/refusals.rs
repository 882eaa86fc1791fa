//! Batches of idempotent producers that were refused with an error after which clients retry.
//!
//! A producer has several batches in flight. If one is refused, for example by a full disk, those
//! behind it on the connection get the same error. Each other answer does harm:
//!
//! - After OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka bumps its epoch and renumbers the unacknowledged
//!   batches of all partitions. Those that are in a log already are then written twice.
//! - A partition that does not know the producer accepts any sequence. librdkafka takes that success
//!   as an acknowledgement of the refused batch, which is then lost.
//!
//! The next batch that does not continue the refused ones ends the refusal. It is normally the
//! retry. So a producer that has really skipped a batch gets the sequence error at its next attempt.

use crate::codes::Failure;
use bytes::Bytes;
use millstream_protocol::ResponseError;
use millstream_record::Batch;
use millstream_txn::{last_sequence, next_sequence};
use millstream_types::ProducerId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

/// Limit of a node's refusals. Beyond it, those of the oldest connection are forgotten.
const REFUSALS_MAX: usize = 16_384;

/// A batch of an idempotent producer, as one connection has sent it.
#[derive(Clone, Copy)]
pub(crate) struct Sent {
    /// The connection, and a hash of the partition, the producer and its epoch. A collision costs a
    /// retry.
    key: (u64, u64),
    first_sequence: i32,
    next_sequence: i32,
}

impl Sent {
    /// Returns `None` without a producer, and in a transaction: there, a gap aborts, and the
    /// verification checks the first sequence.
    pub(crate) fn of(connection: u64, partition: impl Hash, records: &Bytes) -> Option<Self> {
        let batch = Batch::header(records).ok()?;
        if batch.producer_id() == ProducerId::NONE || batch.is_transactional() {
            return None;
        }
        let mut hasher = DefaultHasher::new();
        (partition, batch.producer_id().0, batch.producer_epoch().0).hash(&mut hasher);
        let records = batch.last_offset_delta().saturating_add(1);
        Some(Self {
            key: (connection, hasher.finish()),
            first_sequence: batch.base_sequence(),
            next_sequence: next_sequence(last_sequence(batch.base_sequence(), records)),
        })
    }
}

#[derive(Default)]
pub(crate) struct Refusals(Mutex<BTreeMap<(u64, u64), Refusal>>);

struct Refusal {
    code: ResponseError,
    /// Sequence after the last refused batch.
    next_sequence: i32,
}

impl Refusals {
    /// Checks that a batch does not continue refused ones, before it is appended.
    pub(crate) fn admit(&self, sent: Sent) -> Result<(), Failure> {
        match self.0.lock().remove(&sent.key) {
            Some(refusal) if refusal.next_sequence == sent.first_sequence => Err(refusal.failure()),
            _ => Ok(()),
        }
    }

    /// Records the failure of a batch. Replaces a sequence error if another batch was refused since
    /// this one was admitted.
    pub(crate) fn note(&self, sent: Sent, failure: &mut Failure) {
        let mut refusals = self.0.lock();
        let known = refusals.get(&sent.key);
        if let Some(known) = known
            && failure.code == ResponseError::OutOfOrderSequenceNumber
        {
            *failure = known.failure();
        }
        // A batch that waits for its replicas can fail after the batches behind it.
        let is_last = known.is_none_or(|known| is_after(sent.next_sequence, known.next_sequence));
        if is_last && is_retried(failure.code) {
            let refusal = Refusal {
                code: failure.code,
                next_sequence: sent.next_sequence,
            };
            refusals.insert(sent.key, refusal);
        }
        if refusals.len() > REFUSALS_MAX {
            refusals.pop_first();
        }
    }

    /// Forgets the refusals of a closed connection.
    pub(crate) fn forget(&self, connection: u64) {
        self.0.lock().retain(|key, _| key.0 != connection);
    }
}

impl Refusal {
    fn failure(&self) -> Failure {
        let message = "an earlier batch of this producer has failed with this error; send both again, in order";
        Failure::new(self.code, message)
    }
}

/// Sequences wrap to 0 after `i32::MAX`.
const fn is_after(sequence: i32, other: i32) -> bool {
    (sequence.wrapping_sub(other) & i32::MAX) < i32::MAX / 2
}

/// Kafka calls two more codes retriable, after which librdkafka drops the batch.
const fn is_retried(code: ResponseError) -> bool {
    use ResponseError as E;
    code.is_retriable() && !matches!(code, E::CorruptMessage | E::ThrottlingQuotaExceeded)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ResponseError as E;

    fn sent(first_sequence: i32) -> Sent {
        Sent {
            key: (1, 1),
            first_sequence,
            next_sequence: first_sequence + 1,
        }
    }

    /// Batch 0 waits for its replicas, the disk refuses batch 1, and batch 2 finds the gap.
    #[test]
    fn overlapping_batches_fail_in_any_order_without_a_sequence_error() {
        let codes = [
            E::RequestTimedOut,
            E::KafkaStorageError,
            E::OutOfOrderSequenceNumber,
        ];
        for order in [[0_u8, 1, 2], [1, 0, 2], [1, 2, 0]] {
            let refusals = Refusals::default();
            for at in order {
                let mut failure = Failure::new(codes[usize::from(at)], "");
                refusals.note(sent(at.into()), &mut failure);
                assert!(is_retried(failure.code), "{order:?}");
            }
            assert!(refusals.admit(sent(3)).is_err(), "{order:?}");
            assert_eq!(refusals.admit(sent(0)), Ok(()));
        }
    }
}
