//! DeleteRecords: advances the log start offset of partitions.

use crate::codes::Failure;
use crate::service::{Broker, Call};
use futures::future::join_all;
use kafka_protocol::messages::delete_records_request::DeleteRecordsRequest;
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use millstream_metadata::access::Operation;
use millstream_protocol::ResponseError;
use millstream_types::Offset;
use millstream_types::internal_topics::is_coordinator_topic;
use std::time::Duration;

/// Kafka's value for "no low watermark".
const NONE: i64 = -1;

impl Broker {
    pub(crate) async fn delete_records(
        &self,
        call: &Call<'_>,
        request: DeleteRecordsRequest,
    ) -> DeleteRecordsResponse {
        let limit = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
        let mut topics = Vec::with_capacity(request.topics.len());
        for topic in request.topics {
            let name = &topic.name;
            let partitions = topic.partitions.iter().map(|partition| async move {
                let result = DeleteRecordsPartitionResult::default()
                    .with_partition_index(partition.partition_index);
                match self
                    .delete_before(
                        call,
                        (name, partition.partition_index),
                        Offset(partition.offset),
                        limit,
                    )
                    .await
                {
                    Ok(start) => result.with_low_watermark(start.0),
                    Err(failure) => result
                        .with_low_watermark(NONE)
                        .with_error_code(failure.code.code()),
                }
            });
            let partitions = join_all(partitions).await;
            if partitions.is_empty() {
                continue;
            }
            topics.push(
                DeleteRecordsTopicResult::default()
                    .with_name(topic.name)
                    .with_partitions(partitions),
            );
        }
        DeleteRecordsResponse::default().with_topics(topics)
    }

    /// Returns the low watermark: the lowest log start offset of all running replicas.
    async fn delete_before(
        &self,
        call: &Call<'_>,
        (topic, partition): (&str, i32),
        before: Offset,
        limit: Duration,
    ) -> Result<Offset, Failure> {
        call.access.topic(Operation::Delete, topic)?;
        let handle = self.partition(topic, partition)?;
        crate::topics::check_writable(&self.image(), topic)?;
        if is_coordinator_topic(topic) {
            let message =
                format!("records of the internal topic {topic:?} can't be deleted by offset");
            return Err(Failure::new(ResponseError::InvalidTopicException, message));
        }
        let start = handle.delete_records(before).await?;
        call.access.audit(format_args!(
            "topic:{topic} partition {partition} before {start}"
        ));
        Ok(handle.wait_for_low_watermark(start, limit).await?)
    }
}
