//! AddPartitionsToTxn. Clients send one transaction; since version 4, brokers send several, either
//! to add or only to verify partitions.

use crate::service::{Broker, Call};
use crate::topics;
use crate::transactions::{code, transactional_producer};
use kafka_protocol::messages::TransactionalId;
use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResponse, AddPartitionsToTxnResult,
    AddPartitionsToTxnTopicResult,
};
use millstream_coordinator::{Error, TransactionalProducer};
use millstream_metadata::access::Operation;
use millstream_protocol::ResponseError;
use millstream_txn::{Partition, Version};
use millstream_types::internal_topics::is_coordinator_topic;
use std::collections::BTreeSet;

/// First version with several transactions per request, which only brokers send.
const BATCHED_SINCE: i16 = 4;
/// First version with PRODUCER_FENCED.
const PRODUCER_FENCED_SINCE: i16 = 2;
/// First version with TRANSACTION_ABORTABLE.
const ABORTABLE_SINCE: i16 = 5;

impl Broker {
    /// Responds after the added partitions are written.
    pub(crate) async fn add_partitions_to_txn(
        &self,
        call: &Call<'_>,
        request: AddPartitionsToTxnRequest,
    ) -> AddPartitionsToTxnResponse {
        if call.version < BATCHED_SINCE {
            let transaction = AddPartitionsToTxnTransaction::default()
                .with_transactional_id(request.v3_and_below_transactional_id)
                .with_producer_id(request.v3_and_below_producer_id)
                .with_producer_epoch(request.v3_and_below_producer_epoch)
                .with_topics(request.v3_and_below_topics);
            let results = match call
                .access
                .transactional_id(Operation::Write, &transaction.transactional_id)
            {
                Ok(()) => {
                    self.add_to_transaction(call, &transaction, Version::Classic)
                        .await
                }
                Err(failure) => results(&transaction.topics, |_, _| failure.code.code()),
            };
            return AddPartitionsToTxnResponse::default()
                .with_results_by_topic_v3_and_below(results);
        }
        if let Err(failure) = call.access.cluster(Operation::ClusterAction) {
            return AddPartitionsToTxnResponse::default().with_error_code(failure.code.code());
        }
        let mut seen: BTreeSet<&TransactionalId> = BTreeSet::new();
        if !request
            .transactions
            .iter()
            .all(|transaction| seen.insert(&transaction.transactional_id))
        {
            return AddPartitionsToTxnResponse::default()
                .with_error_code(ResponseError::InvalidRequest.code());
        }
        let mut results = Vec::with_capacity(request.transactions.len());
        for transaction in request.transactions {
            let topic_results = if transaction.verify_only {
                self.verify_one(call, &transaction)
            } else {
                self.add_to_transaction(call, &transaction, Version::EpochBump)
                    .await
            };
            results.push(
                AddPartitionsToTxnResult::default()
                    .with_transactional_id(transaction.transactional_id)
                    .with_topic_results(topic_results),
            );
        }
        AddPartitionsToTxnResponse::default().with_results_by_transaction(results)
    }

    /// Adds all partitions or none: if one is unknown, the others get OPERATION_NOT_ATTEMPTED.
    async fn add_to_transaction(
        &self,
        call: &Call<'_>,
        transaction: &AddPartitionsToTxnTransaction,
        version: Version,
    ) -> Vec<AddPartitionsToTxnTopicResult> {
        if let Some(refused) = self.refused(call, transaction) {
            return refused;
        }
        let answer = self
            .coordinator
            .add_partitions(&producer_of(transaction, version), partitions(transaction))
            .await;
        let code = answer.map_or_else(
            |error| code(error, call.version >= PRODUCER_FENCED_SINCE),
            |()| 0,
        );
        results(&transaction.topics, |_, _| code)
    }

    /// Returns the errors if some partition cannot be part of a transaction.
    fn refused(
        &self,
        call: &Call<'_>,
        transaction: &AddPartitionsToTxnTransaction,
    ) -> Option<Vec<AddPartitionsToTxnTopicResult>> {
        let image = self.image();
        let refusal = |topic: &AddPartitionsToTxnTopic, index: i32| match () {
            // Only brokers write to internal topics. Kafka reports an authorization error to
            // clients.
            () if call.version < BATCHED_SINCE && is_coordinator_topic(&topic.name) => {
                Some(ResponseError::TopicAuthorizationFailed)
            }
            () if call.version < BATCHED_SINCE
                && call.access.topic(Operation::Write, &topic.name).is_err() =>
            {
                Some(ResponseError::TopicAuthorizationFailed)
            }
            () if !topics::has_partition(&image, &topic.name, index) => {
                Some(ResponseError::UnknownTopicOrPartition)
            }
            () => None,
        };
        let is_refused = |topic: &AddPartitionsToTxnTopic| {
            topic
                .partitions
                .iter()
                .any(|index| refusal(topic, *index).is_some())
        };
        transaction.topics.iter().any(is_refused).then(|| {
            results(&transaction.topics, |topic, index| {
                refusal(topic, index)
                    .unwrap_or(ResponseError::OperationNotAttempted)
                    .code()
            })
        })
    }

    fn verify_one(
        &self,
        call: &Call<'_>,
        transaction: &AddPartitionsToTxnTransaction,
    ) -> Vec<AddPartitionsToTxnTopicResult> {
        if let Some(refused) = self.refused(call, transaction) {
            return refused;
        }
        let requested = partitions(transaction);
        let added: Result<BTreeSet<Partition>, Error> = self
            .coordinator
            .added_partitions(&producer_of(transaction, Version::Classic), &requested);
        match added {
            Err(error) => {
                let code = code(error, true);
                results(&transaction.topics, |_, _| code)
            }
            Ok(added) => results(&transaction.topics, |topic, index| {
                let partition = Partition {
                    topic: topic.name.to_string(),
                    index,
                };
                if added.contains(&partition) {
                    0
                } else if call.version >= ABORTABLE_SINCE {
                    ResponseError::TransactionAbortable.code()
                } else {
                    ResponseError::InvalidTxnState.code()
                }
            }),
        }
    }
}

fn producer_of(
    transaction: &AddPartitionsToTxnTransaction,
    version: Version,
) -> TransactionalProducer {
    transactional_producer(
        &transaction.transactional_id,
        (transaction.producer_id, transaction.producer_epoch),
        version,
    )
}

fn partitions(transaction: &AddPartitionsToTxnTransaction) -> BTreeSet<Partition> {
    let of_topic = |topic: &AddPartitionsToTxnTopic| {
        let name = topic.name.to_string();
        topic
            .partitions
            .clone()
            .into_iter()
            .map(move |index| Partition {
                topic: name.clone(),
                index,
            })
    };
    transaction.topics.iter().flat_map(of_topic).collect()
}

fn results(
    topics: &[AddPartitionsToTxnTopic],
    code: impl Fn(&AddPartitionsToTxnTopic, i32) -> i16,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let of_topic = |topic: &AddPartitionsToTxnTopic| {
        let partitions = topic.partitions.iter().map(|index| {
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(*index)
                .with_partition_error_code(code(topic, *index))
        });
        AddPartitionsToTxnTopicResult::default()
            .with_name(topic.name.clone())
            .with_results_by_partition(partitions.collect())
    };
    topics
        .iter()
        .filter(|topic| !topic.partitions.is_empty())
        .map(of_topic)
        .collect()
}
