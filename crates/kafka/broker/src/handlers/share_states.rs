//! The five APIs of the share coordinator (KIP-932), which stores the state of share partitions for
//! partition leaders and group coordinators. A single node calls the coordinator directly; these
//! handlers behave the same over the network. As in Kafka, a request that lists a topic without
//! partitions does nothing, except for InitializeShareGroupState, and a missing state is reported
//! before a missing partition.

use crate::codes::Failure;
use crate::service::{Broker, Call};
use crate::topics;
use futures::future::join_all;
use kafka_protocol::messages::{
    DeleteShareGroupStateRequest, DeleteShareGroupStateResponse, InitializeShareGroupStateRequest,
    InitializeShareGroupStateResponse, ReadShareGroupStateRequest, ReadShareGroupStateResponse,
    delete_share_group_state_response as deleted,
    initialize_share_group_state_response as initialized, read_share_group_state_response as read,
    read_share_group_state_summary_response as summary,
    write_share_group_state_request as write_request, write_share_group_state_response as written,
};
use millstream_group::share::{Delivery, ShareKey, StateBatch, WriteState};
use millstream_metadata::access::{Operation, Resource};
use millstream_protocol::messages::{
    ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse,
    WriteShareGroupStateRequest, WriteShareGroupStateResponse,
};
use millstream_protocol::{ApiKey, ResponseError, StrBytes};
use millstream_types::TopicId;
use std::future::Future;
use std::sync::Arc;

/// Result of each partition, by topic.
type PartitionResults<T> = Vec<(uuid::Uuid, Vec<(i32, Result<T, Failure>)>)>;

impl Broker {
    pub(crate) async fn initialize_share_states(
        &self,
        call: &Call<'_>,
        request: InitializeShareGroupStateRequest,
    ) -> InitializeShareGroupStateResponse {
        // Topics without partitions are left out, unless the request is refused.
        let is_refused = !call
            .access
            .allows(Operation::ClusterAction, Resource::CLUSTER);
        let named = request
            .topics
            .into_iter()
            .filter(|topic| is_refused || !topic.partitions.is_empty());
        let topics = named.map(|topic| (topic.topic_id, topic.partitions));
        let results = for_each_partition(
            call,
            &request.group_id,
            topics,
            |partition| partition.partition,
            |key, requested| async move {
                self.check_share_partition(&key)?;
                Ok(self
                    .coordinator
                    .initialize_share(&key, requested.state_epoch, requested.start_offset)
                    .await?)
            },
        );
        let results = results.await.into_iter().map(|(topic, partitions)| {
            let partitions = partitions.into_iter().map(|(partition, outcome)| {
                let (code, message) = refusal(outcome.err());
                let result = initialized::PartitionResult::default().with_partition(partition);
                result.with_error_code(code).with_error_message(message)
            });
            initialized::InitializeStateResult::default()
                .with_topic_id(topic)
                .with_partitions(partitions.collect())
        });
        InitializeShareGroupStateResponse::default().with_results(results.collect())
    }

    pub(crate) async fn write_share_states(
        &self,
        call: &Call<'_>,
        request: WriteShareGroupStateRequest,
    ) -> WriteShareGroupStateResponse {
        let topics = request
            .topics
            .into_iter()
            .map(|topic| (topic.topic_id, topic.partitions));
        let results = for_each_partition(
            call,
            &request.group_id,
            topics,
            |partition| partition.partition,
            |key, requested| async move {
                check_partition_index(&key)?;
                self.coordinator
                    .write_share(&key, &write_state(&requested)?)
                    .await?;
                self.check_share_partition(&key)
            },
        );
        let results = results.await.into_iter().map(|(topic, partitions)| {
            let partitions = partitions.into_iter().map(|(partition, outcome)| {
                let (code, message) = refusal(outcome.err());
                let result = written::PartitionResult::default().with_partition(partition);
                result.with_error_code(code).with_error_message(message)
            });
            written::WriteStateResult::default()
                .with_topic_id(topic)
                .with_partitions(partitions.collect())
        });
        WriteShareGroupStateResponse::default().with_results(results.collect())
    }

    /// Deletes states on request. States of deleted topics are deleted automatically.
    pub(crate) async fn delete_share_states(
        &self,
        call: &Call<'_>,
        request: DeleteShareGroupStateRequest,
    ) -> DeleteShareGroupStateResponse {
        let topics = request
            .topics
            .into_iter()
            .map(|topic| (topic.topic_id, topic.partitions));
        let results = for_each_partition(
            call,
            &request.group_id,
            topics,
            |partition| partition.partition,
            |key, _| async move {
                self.check_share_partition(&key)?;
                Ok(self.coordinator.delete_share(&key).await?)
            },
        );
        let results = results.await.into_iter().map(|(topic, partitions)| {
            let partitions = partitions.into_iter().map(|(partition, outcome)| {
                let (code, message) = refusal(outcome.err());
                let result = deleted::PartitionResult::default().with_partition(partition);
                result.with_error_code(code).with_error_message(message)
            });
            deleted::DeleteStateResult::default()
                .with_topic_id(topic)
                .with_partitions(partitions.collect())
        });
        DeleteShareGroupStateResponse::default().with_results(results.collect())
    }

    pub(crate) async fn read_share_states(
        &self,
        call: &Call<'_>,
        request: ReadShareGroupStateRequest,
    ) -> ReadShareGroupStateResponse {
        let topics = request
            .topics
            .into_iter()
            .map(|topic| (topic.topic_id, topic.partitions));
        let results = for_each_partition(
            call,
            &request.group_id,
            topics,
            |partition| partition.partition,
            |key, requested| async move {
                check_partition_index(&key)?;
                let state = self
                    .coordinator
                    .read_share(&key, requested.leader_epoch)
                    .await?;
                self.check_share_partition(&key).map(|()| state)
            },
        );
        let results = results.await.into_iter().map(|(topic, partitions)| {
            let partitions = partitions.into_iter().map(|(partition, outcome)| {
                let result = read::PartitionResult::default().with_partition(partition);
                match outcome {
                    Ok(state) => result
                        .with_state_epoch(state.state_epoch)
                        .with_start_offset(state.start)
                        .with_state_batches(state.batches.iter().map(wire_batch).collect()),
                    Err(failure) => result
                        .with_error_code(failure.code.code())
                        .with_error_message(failure.text()),
                }
            });
            read::ReadStateResult::default()
                .with_topic_id(topic)
                .with_partitions(partitions.collect())
        });
        ReadShareGroupStateResponse::default().with_results(results.collect())
    }

    pub(crate) async fn share_state_summaries(
        &self,
        call: &Call<'_>,
        request: ReadShareGroupStateSummaryRequest,
    ) -> ReadShareGroupStateSummaryResponse {
        let topics = request
            .topics
            .into_iter()
            .map(|topic| (topic.topic_id, topic.partitions));
        let results = for_each_partition(
            call,
            &request.group_id,
            topics,
            |partition| partition.partition,
            |key, _| async move {
                self.check_share_partition(&key)?;
                Ok(self.coordinator.share_summary(&key)?)
            },
        );
        let results = results.await.into_iter().map(|(topic, partitions)| {
            let partitions = partitions.into_iter().map(|(partition, outcome)| {
                let result = summary::PartitionResult::default().with_partition(partition);
                match outcome {
                    Ok(summary) => result
                        .with_state_epoch(summary.state_epoch)
                        .with_leader_epoch(summary.leader_epoch)
                        .with_start_offset(summary.start)
                        .with_delivery_complete_count(summary.complete),
                    Err(failure) => result
                        .with_error_code(failure.code.code())
                        .with_error_message(failure.text()),
                }
            });
            summary::ReadStateSummaryResult::default()
                .with_topic_id(topic)
                .with_partitions(partitions.collect())
        });
        ReadShareGroupStateSummaryResponse::default().with_results(results.collect())
    }

    /// Checks that this broker stores the state of the share partition, and that the partition
    /// exists.
    fn check_share_partition(&self, key: &ShareKey) -> Result<(), Failure> {
        check_partition_index(key)?;
        self.coordinator.share_summary(key)?;
        let image = self.image();
        if image
            .topic(key.topic)
            .is_some_and(|topic| topics::has_partition(&image, &topic.name, key.partition))
        {
            return Ok(());
        }
        let message = format!(
            "topic {} has no partition {}, or there is no such topic",
            key.topic, key.partition
        );
        Err(Failure::new(
            ResponseError::UnknownTopicOrPartition,
            message,
        ))
    }
}

/// Calls `handle` for all partitions concurrently, and returns the results in the order of the
/// request. The result is empty if the group id is empty or if any topic lists no partitions.
async fn for_each_partition<P, T, F: Future<Output = Result<T, Failure>>>(
    call: &Call<'_>,
    group: &str,
    topics: impl Iterator<Item = (uuid::Uuid, Vec<P>)>,
    index: impl Fn(&P) -> i32,
    handle: impl Fn(ShareKey, P) -> F,
) -> PartitionResults<T> {
    if let Err(failure) = call.access.cluster(Operation::ClusterAction) {
        let refused = |requested: &P| (index(requested), Err(failure.clone()));
        return topics
            .map(|(topic, partitions)| (topic, partitions.iter().map(refused).collect()))
            .collect();
    }
    let topics: Vec<(uuid::Uuid, Vec<P>)> = topics.collect();
    if group.is_empty() || topics.iter().any(|(_, partitions)| partitions.is_empty()) {
        return Vec::new();
    }
    let group: Arc<str> = Arc::from(group);
    let index = &index;
    let handle = &handle;
    let pending = topics.into_iter().map(|(topic, partitions)| {
        let pending = partitions.into_iter().map(|requested| {
            let partition = index(&requested);
            let key = ShareKey {
                group: group.clone(),
                topic: TopicId(topic),
                partition,
            };
            let answer = handle(key, requested);
            async move { (partition, answer.await) }
        });
        let pending: Vec<_> = pending.collect();
        async move { (topic, join_all(pending).await) }
    });
    let pending: Vec<_> = pending.collect();
    let results = join_all(pending).await;
    let discards_state = matches!(
        call.access.api(),
        ApiKey::InitializeShareGroupState | ApiKey::DeleteShareGroupState
    );
    let has_changed = results
        .iter()
        .flat_map(|topic| &topic.1)
        .any(|one| one.1.is_ok());
    if discards_state && has_changed {
        call.access.audit(Resource::group(&group));
    }
    results
}

fn check_partition_index(key: &ShareKey) -> Result<(), Failure> {
    if key.partition >= 0 {
        return Ok(());
    }
    Err(Failure::new(
        ResponseError::InvalidRequest,
        "a partition is a number from 0",
    ))
}

fn refusal(failure: Option<Failure>) -> (i16, Option<StrBytes>) {
    failure.map_or((0, None), |failure| (failure.code.code(), failure.text()))
}

fn write_state(requested: &write_request::PartitionData) -> Result<WriteState, Failure> {
    let batch = |batch: &write_request::StateBatch| {
        let first = batch.first_offset;
        let last = batch.last_offset;
        let count = batch.delivery_count;
        let delivery = Delivery::of_id(batch.delivery_state)
            .filter(|_| first >= 0 && first <= last && last < i64::MAX);
        let why = || {
            format!(
                "records {first} to {last} have the invalid state {}",
                batch.delivery_state
            )
        };
        let delivery =
            delivery.ok_or_else(|| Failure::new(ResponseError::InvalidRequest, why()))?;
        Ok(StateBatch {
            first,
            last,
            delivery,
            count,
        })
    };
    Ok(WriteState {
        state_epoch: requested.state_epoch,
        leader_epoch: requested.leader_epoch,
        start: requested.start_offset,
        complete: requested.delivery_complete_count,
        batches: requested
            .state_batches
            .iter()
            .map(batch)
            .collect::<Result<_, Failure>>()?,
    })
}

fn wire_batch(batch: &StateBatch) -> read::StateBatch {
    read::StateBatch::default()
        .with_first_offset(batch.first)
        .with_last_offset(batch.last)
        .with_delivery_state(batch.delivery.id())
        .with_delivery_count(batch.count)
}
