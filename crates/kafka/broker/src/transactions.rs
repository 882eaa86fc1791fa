//! Shared parts of the transaction handlers: producer identity, error codes for older clients, and
//! adding partitions on produce.

use crate::codes::{Failure, producer_code};
use crate::service::{Broker, Call};
use crate::topics;
use bytes::Bytes;
use kafka_protocol::messages::ProducerId as WireProducer;
use kafka_protocol::messages::produce_request::TopicProduceData;
use millstream_coordinator::{Error, TransactionalProducer};
use millstream_metadata::access::{Operation, Resource};
use millstream_metadata::{Image, Topic};
use millstream_partition::PartitionHandle;
use millstream_protocol::ResponseError;
use millstream_record::{BATCH_HEADER_BYTES, Batch};
use millstream_txn::{Guard, Identity, Partition, VerificationRequest, Version};
use millstream_types::{LeaderEpoch, ProducerEpoch, ProducerId, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// First version of Produce with TRANSACTION_ABORTABLE.
const PRODUCE_ABORTABLE_SINCE: i16 = 11;
/// First version of Produce in which the broker adds partitions to the transaction (KIP-890).
const PRODUCE_TRANSACTION_V2_SINCE: i16 = 12;
/// First version of Produce that identifies topics by id.
const PRODUCE_TOPIC_IDS_SINCE: i16 = 13;

/// Returns the transactional producer that sent a request.
pub(crate) fn transactional_producer(
    id: &str,
    (producer, epoch): (WireProducer, i16),
    version: Version,
) -> TransactionalProducer {
    let identity = Identity {
        producer: ProducerId(producer.0),
        epoch: ProducerEpoch(epoch),
    };
    TransactionalProducer {
        id: id.to_owned(),
        identity,
        version,
    }
}

/// Returns the code of an error. Versions without PRODUCER_FENCED get INVALID_PRODUCER_EPOCH
/// instead.
pub(crate) fn code(error: Error, supports_fenced: bool) -> i16 {
    downgrade_fenced(Failure::from(error).code, supports_fenced).code()
}

/// Replaces PRODUCER_FENCED for versions that do not have it.
pub(crate) const fn downgrade_fenced(code: ResponseError, supports_fenced: bool) -> ResponseError {
    match code {
        ResponseError::ProducerFenced if !supports_fenced => ResponseError::InvalidProducerEpoch,
        code => code,
    }
}

/// Result for each partition.
type Verifications = BTreeMap<(TopicId, i32), Result<Guard, Failure>>;

/// Partitions of a produce request that had to be verified or added to the transaction, with the
/// coordinator's result.
#[derive(Default)]
pub(crate) struct VerifiedPartitions(Verifications);

impl VerifiedPartitions {
    /// Returns the guard for an append to the partition, if it needs one.
    pub(crate) fn of<'a>(
        &'a self,
        topic: &Result<&Arc<Topic>, Failure>,
        index: i32,
    ) -> Result<Option<Guard>, &'a Failure> {
        let Ok(topic) = topic else { return Ok(None) };
        match self.0.get(&(topic.id, index)) {
            None => Ok(None),
            Some(Ok(guard)) => Ok(Some(*guard)),
            Some(Err(failure)) => Err(failure),
        }
    }
}

/// A partition whose producer state does not contain the transaction of a batch yet.
struct UnverifiedPartition {
    key: (TopicId, i32),
    handle: PartitionHandle,
    partition: Partition,
    guard: Guard,
    identity: Identity,
}

impl Broker {
    /// Verifies or adds all partitions of a produce request that do not know its transaction yet,
    /// with one call to the coordinator.
    pub(crate) async fn join_transaction(
        &self,
        call: &Call<'_>,
        image: &Image,
        id: &str,
        topics: &[TopicProduceData],
    ) -> VerifiedPartitions {
        let version = if call.version >= PRODUCE_TRANSACTION_V2_SINCE {
            Version::EpochBump
        } else {
            Version::Classic
        };
        let (unverified, mut answers) = self.unverified(call, image, topics, version);
        let Some(identity) = unverified.first().map(|first| first.identity) else {
            return VerifiedPartitions(answers);
        };
        let (own, strange): (Vec<UnverifiedPartition>, Vec<UnverifiedPartition>) = unverified
            .into_iter()
            .partition(|one| one.identity == identity);
        for UnverifiedPartition { key, .. } in strange {
            let message = "a produce request has batches of one transactional producer only";
            answers.insert(
                key,
                Err(Failure::new(ResponseError::InvalidRequest, message)),
            );
        }
        let partitions: BTreeSet<Partition> = own.iter().map(|one| one.partition.clone()).collect();
        let transactional_producer = TransactionalProducer {
            id: id.to_owned(),
            identity,
            version,
        };
        let answer = self
            .coordinator
            .join_transaction(&transactional_producer, &partitions)
            .await;
        let answer = answer.map_err(|error| refusal(error.into(), call.version));
        // If this node has lost its leadership meanwhile, the append tells the client to look for
        // the new leader, whereas the coordinator's error would make the client retry here.
        let answered = own
            .into_iter()
            .filter(|one| answer.is_ok() || one.handle.check_leads(LeaderEpoch::NONE).is_ok());
        answers.extend(answered.map(|one| (one.key, answer.clone().map(|()| one.guard))));
        VerifiedPartitions(answers)
    }

    /// Returns the partitions that the coordinator must verify, and the errors of partitions that
    /// refuse the producer.
    fn unverified(
        &self,
        call: &Call<'_>,
        image: &Image,
        data: &[TopicProduceData],
        version: Version,
    ) -> (Vec<UnverifiedPartition>, Verifications) {
        let mut unverified = Vec::new();
        let mut refused = Verifications::new();
        for topic in data {
            let found = if call.version >= PRODUCE_TOPIC_IDS_SINCE {
                topics::of_id(image, TopicId(topic.topic_id))
            } else {
                topics::named(image, &topic.name)
            };
            let Ok(found) = found else { continue };
            if !call
                .access
                .allows(Operation::Write, Resource::topic(&found.name))
            {
                continue;
            }
            for partition in &topic.partition_data {
                let Some(first) = partition.records.as_ref().and_then(transactional) else {
                    continue;
                };
                let Ok(handle) = self.partition_of(found, partition.index) else {
                    continue;
                };
                if handle.check_leads(LeaderEpoch::NONE).is_err() {
                    continue;
                }
                let identity = Identity {
                    producer: first.producer_id(),
                    epoch: first.producer_epoch(),
                };
                let request = VerificationRequest {
                    producer: identity.producer,
                    epoch: identity.epoch,
                    first_sequence: first.base_sequence(),
                    bumps: version.bumps(),
                };
                let partition = Partition {
                    topic: found.name.to_string(),
                    index: partition.index,
                };
                let key = (found.id, partition.index);
                match handle.verify(&request) {
                    Ok(guard) => unverified.extend(guard.map(|guard| UnverifiedPartition {
                        key,
                        handle,
                        partition,
                        guard,
                        identity,
                    })),
                    Err(error) => drop(refused.insert(
                        key,
                        Err(Failure::new(producer_code(&error), error.to_string())),
                    )),
                }
            }
        }
        (unverified, refused)
    }
}

/// Returns the header of the first batch if it is transactional. The batch is fully validated
/// later, by the append.
fn transactional(records: &bytes::Bytes) -> Option<Batch> {
    let header = records
        .get(..BATCH_HEADER_BYTES)
        .map(|_| records.slice(..BATCH_HEADER_BYTES))?;
    Batch::header(&header).ok().filter(Batch::is_transactional)
}

/// Returns whether the first batch is transactional. The batch is fully validated later, by the
/// append.
pub(crate) fn is_transactional(records: &Bytes) -> bool {
    Batch::header(records).is_ok_and(|first| first.is_transactional())
}

/// Converts the error of a partition that could not be added to the transaction. The codes are
/// Kafka's choice, so that producers react correctly.
fn refusal(failure: Failure, version: i16) -> Failure {
    use ResponseError as E;
    let code = match failure.code {
        E::ConcurrentTransactions if version >= PRODUCE_TRANSACTION_V2_SINCE => {
            E::ConcurrentTransactions
        }
        // Older clients retry after this code without refreshing their metadata first.
        E::ConcurrentTransactions
        | E::CoordinatorLoadInProgress
        | E::CoordinatorNotAvailable
        | E::NotCoordinator => E::NotEnoughReplicas,
        E::ProducerFenced => E::InvalidProducerEpoch,
        E::TransactionAbortable if version < PRODUCE_ABORTABLE_SINCE => E::InvalidTxnState,
        code => code,
    };
    Failure { code, ..failure }
}
