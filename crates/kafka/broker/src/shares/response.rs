//! Share fetch response, and its records, which are still in their files.

use crate::codes::Failure;
use crate::fetch::response::fill_slots;
use crate::shares::fetch::AcquireResult;
use crate::shares::session::Partition;
use bytes::Bytes;
use kafka_protocol::messages::share_fetch_response::{
    AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchResponse,
    ShareFetchableTopicResponse,
};
use millstream_group::share::Acquired;
use millstream_net::Part;
use millstream_partition::Chunk;
use millstream_protocol::{Error, ShareFetchAnswer, StrBytes, encode_share_fetch};
use millstream_types::{BrokerId, LeaderEpoch};

/// A response under construction.
#[derive(Debug, Default)]
pub(crate) struct ShareFetchResponseBuilder {
    pub(crate) answer: ShareFetchAnswer,
    /// Records by topic and partition of the response.
    records: Vec<Vec<Vec<Chunk>>>,
}

impl ShareFetchResponseBuilder {
    /// Creates an error response for the whole request.
    pub(crate) fn refused(failure: Failure) -> Self {
        let code = failure.code.code();
        let message = ShareFetchResponse::default()
            .with_error_code(code)
            .with_error_message(failure.text());
        Self {
            answer: ShareFetchAnswer {
                message,
                records_len: Vec::new(),
            },
            records: Vec::new(),
        }
    }

    /// Creates a response without partitions. `lock_ms` is the duration of acquisition locks.
    pub(crate) fn new(lock_ms: u64) -> Self {
        let lock_ms = i32::try_from(lock_ms).unwrap_or(i32::MAX);
        let message = ShareFetchResponse::default().with_acquisition_lock_timeout_ms(lock_ms);
        Self {
            answer: ShareFetchAnswer {
                message,
                records_len: Vec::new(),
            },
            records: Vec::new(),
        }
    }

    /// Adds the acquired records of a partition and the result of its acknowledgements.
    pub(crate) fn add(
        &mut self,
        partition: Partition,
        got: AcquireResult,
        acknowledged: Option<Failure>,
    ) {
        let mut data = PartitionData::default()
            .with_partition_index(partition.1)
            .with_records(Some(Bytes::new()));
        let mut chunks = Vec::new();
        let mut records_len = 0;
        match got {
            AcquireResult::Nothing => {}
            AcquireResult::Records {
                chunks: found,
                len,
                acquired,
            } => {
                (chunks, records_len) = (found, len);
                data.acquired_records = acquired.into_iter().map(acquired_records).collect();
            }
            AcquireResult::Failed(failure) => {
                data.error_code = failure.code.code();
                data.error_message = failure.text();
            }
        }
        if let Some(failure) = acknowledged {
            data.acknowledge_error_code = failure.code.code();
            data.acknowledge_error_message = failure.text();
        }
        let topics = &mut self.answer.message.responses;
        if topics
            .last()
            .is_none_or(|topic| topic.topic_id != partition.0.0)
        {
            topics.push(ShareFetchableTopicResponse::default().with_topic_id(partition.0.0));
            self.answer.records_len.push(Vec::new());
            self.records.push(Vec::new());
        }
        if let (Some(topic), Some(lens), Some(records)) = (
            topics.last_mut(),
            self.answer.records_len.last_mut(),
            self.records.last_mut(),
        ) {
            topic.partitions.push(data);
            lens.push(records_len);
            records.push(chunks);
        }
    }

    /// Returns the partitions of the response by topic.
    pub(crate) fn partitions(&mut self) -> impl Iterator<Item = (uuid::Uuid, &mut PartitionData)> {
        let topics = self.answer.message.responses.iter_mut();
        topics.flat_map(|topic| {
            topic
                .partitions
                .iter_mut()
                .map(|partition| (topic.topic_id, partition))
        })
    }

    /// Sets the endpoints of the leaders in the response.
    pub(crate) fn set_endpoints(&mut self, endpoints: Vec<NodeEndpoint>) {
        self.answer.message.node_endpoints = endpoints;
    }

    /// Total size of the records in bytes.
    pub(crate) fn records_len(&self) -> usize {
        self.answer.records_len.iter().flatten().sum()
    }

    /// Encodes the frame. The records stay in their files.
    pub(crate) fn encode(self, version: i16, correlation_id: i32) -> Result<Vec<Part>, Error> {
        Ok(fill_slots(
            encode_share_fetch(&self.answer, version, correlation_id)?,
            self.records,
        ))
    }
}

/// Encodes a leader with its epoch.
pub(crate) fn leader(leader: BrokerId, epoch: LeaderEpoch) -> LeaderIdAndEpoch {
    LeaderIdAndEpoch::default()
        .with_leader_id(leader.0)
        .with_leader_epoch(epoch.0)
}

/// Encodes the endpoint of a leader.
pub(crate) fn endpoint(
    broker: BrokerId,
    host: &str,
    port: u16,
    rack: Option<&str>,
) -> NodeEndpoint {
    NodeEndpoint::default()
        .with_node_id(kafka_protocol::messages::BrokerId(broker.0))
        .with_host(StrBytes::from_string(host.to_owned()))
        .with_port(i32::from(port))
        .with_rack(rack.map(|rack| StrBytes::from_string(rack.to_owned())))
}

fn acquired_records(acquired: Acquired) -> AcquiredRecords {
    AcquiredRecords::default()
        .with_first_offset(acquired.first)
        .with_last_offset(acquired.last)
        .with_delivery_count(acquired.count)
}
