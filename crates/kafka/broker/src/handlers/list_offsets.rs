//! ListOffsets: the offset for a timestamp, or at either end of the log.

use crate::codes::Failure;
use crate::handlers::fetch::isolation;
use crate::service::{Broker, Call};
use futures::future::join_all;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use millstream_metadata::access::{Operation, Resource};
use millstream_partition::{Isolation, OffsetAt, TimeQuery};
use millstream_protocol::ResponseError;
use millstream_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use millstream_types::{LeaderEpoch, TimestampMs};
use std::collections::BTreeSet;

/// First version with the leader epoch in responses.
const LEADER_EPOCH_SINCE: i16 = 4;
/// First version whose clients know OFFSET_NOT_AVAILABLE.
const OFFSET_NOT_AVAILABLE_SINCE: i16 = 5;
/// Replica id of tools that compare replicas. They get the log end offset, also from followers.
const DEBUGGING_REPLICA: i32 = -2;
// Special timestamps in the protocol: never renumber.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

impl Broker {
    pub(crate) async fn list_offsets(
        &self,
        call: &Call<'_>,
        request: ListOffsetsRequest,
    ) -> ListOffsetsResponse {
        let isolation = isolation(request.isolation_level);
        let replica = request.replica_id.0;
        let mut topics: Vec<ListOffsetsTopicResponse> = Vec::with_capacity(request.topics.len());
        let duplicated = duplicates(&request.topics);
        // Kafka validates the isolation level only if the client may describe some topic.
        let sees_none = !request
            .topics
            .iter()
            .any(|topic| call.access.can_describe(Resource::topic(&topic.name)));
        let mut reported = BTreeSet::new();
        for topic in request.topics {
            let name = &topic.name;
            if (isolation.is_ok() || sees_none)
                && let Err(failure) = call.access.topic(Operation::Describe, name)
            {
                let denied = topic
                    .partitions
                    .iter()
                    .map(|one| answer(call.version, one.partition_index, Err(failure.clone())));
                topics.push(topic_response(topic.name, denied.collect()));
                continue;
            }
            let is_again = |index| duplicated.contains(&(name.clone(), index));
            let isolation = &isolation;
            let reported = &mut reported;
            let answers: Vec<_> = topic
                .partitions
                .into_iter()
                // A repeated partition appears once in the response.
                .filter(|partition| {
                    isolation.is_err() || reported.insert((name.clone(), partition.partition_index))
                })
                .map(|partition| async move {
                    let index = partition.partition_index;
                    let found = match isolation {
                        Err(failure) => Err(failure.clone()),
                        Ok(_) if is_again(index) => Err(Failure::new(
                            ResponseError::InvalidRequest,
                            "the partition appears twice",
                        )),
                        Ok(isolation) => {
                            self.offset_at(call, name, partition, (*isolation, replica))
                                .await
                        }
                    };
                    answer(call.version, index, found)
                })
                .collect();
            let partitions = join_all(answers).await;
            // A topic without partitions is left out, unless the whole request is refused.
            if partitions.is_empty() && isolation.is_ok() {
                continue;
            }
            // The partitions of a repeated topic are added to its first entry, unless the whole
            // request is refused.
            match topics
                .iter_mut()
                .find(|known| isolation.is_ok() && known.name == topic.name)
            {
                Some(known) => known.partitions.extend(partitions),
                None => topics.push(topic_response(topic.name, partitions)),
            }
        }
        ListOffsetsResponse::default().with_topics(topics)
    }

    async fn offset_at(
        &self,
        call: &Call<'_>,
        topic: &str,
        partition: ListOffsetsPartition,
        (isolation, replica): (Isolation, i32),
    ) -> Result<Option<OffsetAt>, Failure> {
        let isolation = if replica == DEBUGGING_REPLICA {
            Isolation::LogEnd
        } else {
            isolation
        };
        let query = query(partition.timestamp, call.version, isolation)?;
        let handle = self.partition(topic, partition.partition_index)?;
        let epoch = LeaderEpoch(partition.current_leader_epoch);
        let Some(query) = query else {
            handle.check_leads(epoch)?;
            return Ok(None);
        };
        if replica == DEBUGGING_REPLICA && !handle.bounds().is_leader {
            return Ok(handle.offset_on_replica(query).await?);
        }
        // A new leader's high watermark may lag, which would make the latest offset decrease
        // (KIP-207).
        let check_latest = || match handle.check_high_watermark() {
            Ok(()) => Ok(()),
            Err(error) if call.version >= OFFSET_NOT_AVAILABLE_SINCE => Err(Failure::from(error)),
            Err(error) => Err(Failure::new(
                ResponseError::LeaderNotAvailable,
                error.to_string(),
            )),
        };
        if matches!(query, TimeQuery::Latest(_)) {
            handle.check_leads(epoch)?;
            check_latest()?;
        }
        let found = handle.offset_for_time(query, epoch).await?;
        // Offsets of records are returned only if the client could read the record now.
        let is_record = matches!(query, TimeQuery::At(_) | TimeQuery::MaxTimestamp);
        let end = handle.bounds().end(isolation);
        let found = found.filter(|found| !is_record || found.offset < end);
        if is_record && found.is_none() {
            check_latest()?;
        }
        Ok(found)
    }
}

fn duplicates(topics: &[ListOffsetsTopic]) -> BTreeSet<(TopicName, i32)> {
    let mut seen = BTreeSet::new();
    let named = topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|partition| (topic.name.clone(), partition.partition_index))
    });
    named.filter(|one| !seen.insert(one.clone())).collect()
}

/// Converts a timestamp to a query. Returns `None` for an offset that never exists here. Each
/// special timestamp has a minimum version.
fn query(timestamp: i64, version: i16, isolation: Isolation) -> Result<Option<TimeQuery>, Failure> {
    let (query, since) = match timestamp {
        LATEST => (Some(TimeQuery::Latest(isolation)), 0),
        EARLIEST => (Some(TimeQuery::Earliest), 0),
        MAX_TIMESTAMP => (Some(TimeQuery::MaxTimestamp), 7),
        EARLIEST_LOCAL => (Some(TimeQuery::EarliestLocal), 8),
        LATEST_TIERED => (Some(TimeQuery::LatestTiered), 9),
        // Only `tier` knows which records are waiting for their upload.
        EARLIEST_PENDING_UPLOAD => (None, 11),
        time if time < 0 => {
            return Err(Failure::new(
                ResponseError::UnsupportedVersion,
                format!("no offset has the special timestamp {time}"),
            ));
        }
        time => (Some(TimeQuery::At(TimestampMs(time))), 0),
    };
    if version < since {
        let message = format!(
            "the special timestamp {timestamp} needs version {since} or later; this request has {version}"
        );
        return Err(Failure::new(ResponseError::UnsupportedVersion, message));
    }
    Ok(query)
}

fn topic_response(
    name: TopicName,
    partitions: Vec<ListOffsetsPartitionResponse>,
) -> ListOffsetsTopicResponse {
    ListOffsetsTopicResponse::default()
        .with_name(name)
        .with_partitions(partitions)
}

fn answer(
    version: i16,
    index: i32,
    found: Result<Option<OffsetAt>, Failure>,
) -> ListOffsetsPartitionResponse {
    let response = ListOffsetsPartitionResponse::default().with_partition_index(index);
    match found {
        Ok(Some(OffsetAt {
            offset,
            timestamp,
            leader_epoch,
        })) => {
            let response = response.with_offset(offset.0).with_timestamp(timestamp.0);
            if version >= LEADER_EPOCH_SINCE {
                response.with_leader_epoch(leader_epoch.0)
            } else {
                response
            }
        }
        Ok(None) => response,
        Err(failure) => response.with_error_code(failure.code.code()),
    }
}
