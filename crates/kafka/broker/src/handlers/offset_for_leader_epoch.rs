//! OffsetForLeaderEpoch: the end offset of a leader epoch, by which a consumer detects that the log
//! was truncated.

use crate::codes::Failure;
use crate::service::{Broker, Call};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};
use millstream_metadata::access::{Operation, Resource};
use millstream_partition::EpochEnd;
use millstream_types::{LeaderEpoch, Offset};

impl Broker {
    pub(crate) fn offset_for_leader_epoch(
        &self,
        call: &Call<'_>,
        request: OffsetForLeaderEpochRequest,
    ) -> OffsetForLeaderEpochResponse {
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic
                .partitions
                .iter()
                .map(|partition| answer(partition, self.epoch_end(call, &topic.topic, partition)));
            let partitions = partitions.collect();
            OffsetForLeaderTopicResult::default()
                .with_topic(topic.topic)
                .with_partitions(partitions)
        });
        OffsetForLeaderEpochResponse::default().with_topics(topics.collect())
    }

    fn epoch_end(
        &self,
        call: &Call<'_>,
        topic: &str,
        partition: &OffsetForLeaderPartition,
    ) -> Result<EpochEnd, Failure> {
        call.access.cluster_or(
            Operation::ClusterAction,
            Operation::Describe,
            Resource::topic(topic),
        )?;
        let handle = self.partition(topic, partition.partition)?;
        let current = LeaderEpoch(partition.current_leader_epoch);
        let requested = LeaderEpoch(partition.leader_epoch);
        let found = handle.epoch_end(current, requested)?;
        // The request names no epoch.
        Ok(if requested == LeaderEpoch::NONE {
            EpochEnd {
                end_offset: Offset::NONE,
                ..found
            }
        } else {
            found
        })
    }
}

fn answer(
    partition: &OffsetForLeaderPartition,
    found: Result<EpochEnd, Failure>,
) -> EpochEndOffset {
    let response = EpochEndOffset::default().with_partition(partition.partition);
    match found {
        Ok(EpochEnd { epoch, end_offset }) => response
            .with_leader_epoch(epoch.0)
            .with_end_offset(end_offset.0),
        Err(failure) => response.with_error_code(failure.code.code()),
    }
}
