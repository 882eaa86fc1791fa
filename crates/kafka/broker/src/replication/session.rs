//! Fetch session of a follower (KIP-227): requests name only the partitions whose position has
//! changed.
//!
//! Cost of a fetch: the response is read into one buffer, which is used again as soon as its
//! records are in the logs. The records are slices of it.

use crate::fetch::followers::COPIES_TIERED_TAG;
use async_trait::async_trait;
use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::messages::fetch_request::{
    FetchPartition, FetchRequest, FetchTopic, ForgottenTopic, ReplicaState,
};
use kafka_protocol::messages::fetch_response::{FetchResponse, PartitionData};
use millstream_partition::{
    FetchPosition, LeaderSession, ReplicaFetch, ReplicaFetched, ReplicaRecords, ReplicaRefused,
};
use millstream_protocol::{ResponseError, decode_response, encode_request};
use millstream_runtime::Pause;
use millstream_types::{
    BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition,
};
use std::cmp::Ordering;
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Version of Fetch between brokers: topics by id, diverging epochs, and the follower's broker
/// epoch.
const VERSION: i16 = 17;
/// Limit of the records of one partition: Kafka's `replica.fetch.max.bytes`.
const PARTITION_BYTES: i32 = 1 << 20;
/// Limit of a response. The first batch can be larger than the limit of the request.
const FRAME_BYTES_MAX: usize = 1 << 30;
const LENGTH_BYTES: usize = 4;
/// Session epoch of a request that ends the session or needs none.
const FULL_FETCH: i32 = 0;

pub(super) struct Session<S> {
    stream: S,
    broker: BrokerId,
    broker_epoch: BrokerEpoch,
    correlation: i32,
    /// Session id of the leader, or 0 without a session.
    id: i32,
    epoch: i32,
    /// Positions that the leader knows, in the order of the partitions.
    known: Vec<FetchPosition>,
    buffer: BytesMut,
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Session<S> {
    pub(super) fn new(stream: S, broker: BrokerId, broker_epoch: BrokerEpoch) -> Self {
        let known = Vec::new();
        let buffer = BytesMut::new();
        Self {
            stream,
            broker,
            broker_epoch,
            correlation: 0,
            id: 0,
            epoch: FULL_FETCH,
            known,
            buffer,
        }
    }

    fn request(&mut self, fetch: ReplicaFetch) -> FetchRequest {
        let Difference { changed, forgotten } = difference(&self.known, &fetch.partitions);
        self.known = fetch.partitions;
        let state = ReplicaState::default()
            .with_replica_id(self.broker.0.into())
            .with_replica_epoch(self.broker_epoch.0);
        FetchRequest::default()
            .with_replica_state(state)
            .with_max_wait_ms(i32::try_from(fetch.max_wait.as_millis()).unwrap_or(i32::MAX))
            .with_min_bytes(1)
            .with_max_bytes(i32::try_from(fetch.max_bytes).unwrap_or(i32::MAX))
            .with_session_id(self.id)
            .with_session_epoch(self.epoch)
            .with_topics(topics(&changed))
            .with_forgotten_topics_data(forgotten_topics(&forgotten))
    }

    async fn exchange(&mut self, request: &FetchRequest) -> io::Result<FetchResponse> {
        self.correlation = self.correlation.wrapping_add(1);
        let frame =
            encode_request(request, VERSION, self.correlation, None).map_err(io::Error::other)?;
        self.stream.write_all(&frame).await?;
        self.stream.flush().await?;
        let frame = self.frame().await?;
        let (correlation, response) =
            decode_response::<FetchRequest>(frame, VERSION).map_err(io::Error::other)?;
        if correlation != self.correlation {
            return Err(io::Error::other(format!(
                "response {correlation} to request {}",
                self.correlation
            )));
        }
        Ok(response)
    }

    /// Reads a frame without its length.
    async fn frame(&mut self) -> io::Result<Bytes> {
        self.fill(LENGTH_BYTES).await?;
        let len = usize::try_from(self.buffer.get_i32())
            .ok()
            .filter(|len| *len <= FRAME_BYTES_MAX);
        let len =
            len.ok_or_else(|| io::Error::other("the leader sent a frame with an invalid length"))?;
        self.fill(len).await?;
        Ok(self.buffer.split_to(len).freeze())
    }

    /// Reads until the buffer has at least `len` bytes.
    async fn fill(&mut self, len: usize) -> io::Result<()> {
        self.buffer.reserve(len.saturating_sub(self.buffer.len()));
        while self.buffer.len() < len {
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                return Err(io::Error::new(
                    io::ErrorKind::UnexpectedEof,
                    "the leader closed the connection",
                ));
            }
        }
        Ok(())
    }

    /// Ends the session, so that the next request names all partitions.
    fn reset(&mut self) {
        (self.id, self.epoch) = (0, FULL_FETCH);
        self.known.clear();
    }

    fn take(&mut self, response: FetchResponse) -> Result<Vec<ReplicaFetched>, String> {
        match ResponseError::try_from_code(response.error_code) {
            None => {}
            Some(
                ResponseError::FetchSessionIdNotFound
                | ResponseError::InvalidFetchSessionEpoch
                | ResponseError::FetchSessionTopicIdError,
            ) => {
                self.reset();
                return Ok(Vec::new());
            }
            Some(error) => return Err(format!("the leader refused the fetch: {error}")),
        }
        self.id = response.session_id;
        if self.id == 0 {
            // The leader has no room for another session.
            self.reset();
        } else {
            // Epoch 0 stands for a full fetch, also after an overflow.
            self.epoch = if self.epoch == i32::MAX {
                1
            } else {
                self.epoch + 1
            };
        }
        let topics = response.responses.into_iter();
        Ok(topics
            .flat_map(|topic| {
                let id = TopicId(topic.topic_id);
                topic
                    .partitions
                    .into_iter()
                    .map(move |partition| fetched(id, partition))
            })
            .collect())
    }
}

#[async_trait]
impl<S: AsyncRead + AsyncWrite + Unpin + Send> LeaderSession for Session<S> {
    async fn fetch(&mut self, request: ReplicaFetch) -> Result<Vec<ReplicaFetched>, String> {
        let request = self.request(request);
        let response = self
            .exchange(&request)
            .await
            .map_err(|error| error.to_string())?;
        Pause::NodeCall.sometimes().await;
        self.take(response)
    }
}

/// Changes since the last request.
struct Difference {
    changed: Vec<FetchPosition>,
    forgotten: Vec<TopicPartition>,
}

/// Compares two lists that are in the order of their partitions.
fn difference(known: &[FetchPosition], wanted: &[FetchPosition]) -> Difference {
    let mut changed = Vec::new();
    let mut forgotten = Vec::new();
    let mut known = known.iter().peekable();
    for position in wanted {
        while let Some(gone) = known.next_if(|known| known.partition < position.partition) {
            forgotten.push(gone.partition);
        }
        let last =
            known.next_if(|known| known.partition.cmp(&position.partition) == Ordering::Equal);
        if last != Some(position) {
            changed.push(*position);
        }
    }
    forgotten.extend(known.map(|gone| gone.partition));
    Difference { changed, forgotten }
}

fn topics(positions: &[FetchPosition]) -> Vec<FetchTopic> {
    let of_topic = positions.chunk_by(|a, b| a.partition.topic == b.partition.topic);
    let topic = |positions: &[FetchPosition]| {
        let id = positions
            .first()
            .map_or(TopicId::ZERO, |position| position.partition.topic);
        FetchTopic::default()
            .with_topic_id(id.0)
            .with_partitions(positions.iter().map(partition).collect())
    };
    of_topic.map(topic).collect()
}

fn partition(position: &FetchPosition) -> FetchPartition {
    let tag = position
        .copies_tiered
        .then_some((COPIES_TIERED_TAG, Bytes::new()));
    FetchPartition::default()
        .with_partition(position.partition.partition.0)
        .with_current_leader_epoch(position.leader_epoch.0)
        .with_fetch_offset(position.offset.0)
        .with_last_fetched_epoch(position.last_fetched_epoch.0)
        .with_log_start_offset(position.log_start.0)
        .with_partition_max_bytes(PARTITION_BYTES)
        .with_unknown_tagged_fields(tag.into_iter().collect())
}

fn forgotten_topics(partitions: &[TopicPartition]) -> Vec<ForgottenTopic> {
    let of_topic = partitions.chunk_by(|a, b| a.topic == b.topic);
    let topic = |partitions: &[TopicPartition]| {
        let id = partitions
            .first()
            .map_or(TopicId::ZERO, |partition| partition.topic);
        let indexes = partitions
            .iter()
            .map(|partition| partition.partition.0)
            .collect();
        ForgottenTopic::default()
            .with_topic_id(id.0)
            .with_partitions(indexes)
    };
    of_topic.map(topic).collect()
}

fn fetched(topic: TopicId, data: PartitionData) -> ReplicaFetched {
    let partition = TopicPartition::new(topic, PartitionIndex(data.partition_index));
    let log_start = Offset(data.log_start_offset);
    let diverging = &data.diverging_epoch;
    let result = match ResponseError::try_from_code(data.error_code) {
        None if diverging.end_offset >= 0 => Err(ReplicaRefused::Diverged {
            epoch: LeaderEpoch(diverging.epoch),
            end_offset: Offset(diverging.end_offset),
        }),
        None => Ok(ReplicaRecords {
            records: data.records.unwrap_or_default(),
            high_watermark: Offset(data.high_watermark),
            log_start,
            // Followers need no last stable offset, so the leader sends its local start offset in
            // that field.
            local_start: Offset(data.last_stable_offset),
        }),
        Some(ResponseError::OffsetOutOfRange) if log_start >= Offset::ZERO => {
            Err(ReplicaRefused::OutOfRange { log_start })
        }
        Some(ResponseError::OffsetMovedToTieredStorage) => Err(ReplicaRefused::Tiered {
            log_start,
            tiered_to: Offset(data.last_stable_offset),
        }),
        // The leader may not have the newest metadata yet.
        Some(
            ResponseError::NotLeaderOrFollower
            | ResponseError::UnknownTopicId
            | ResponseError::UnknownTopicOrPartition,
        ) => Err(ReplicaRefused::NotLeader),
        Some(ResponseError::FencedLeaderEpoch) => Err(ReplicaRefused::Fenced),
        Some(ResponseError::UnknownLeaderEpoch) => Err(ReplicaRefused::UnknownEpoch),
        Some(error) => Err(ReplicaRefused::Other(error.to_string())),
    };
    ReplicaFetched { partition, result }
}

#[cfg(test)]
#[path = "session_tests.rs"]
mod tests;
