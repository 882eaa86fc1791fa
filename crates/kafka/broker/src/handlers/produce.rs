//! Produce: validates each batch and appends it to its partition.
//!
//! Cost of one batch for one partition, besides the socket: the records are a slice of the frame
//! from the decoder to the page cache, copied once by the `pwritev` of the partition's writer. A
//! request with one batch makes 18 allocations, including those of a simulated disk: the future of
//! the request, which is the largest, the lists of the decoder and the response, the entry in the
//! writer's queue with its result and its drain, and the batch's new header (12 bytes; 61 with
//! LogAppendTime). `tests/handlers/allocations.rs` checks both limits. A sync, which appends share,
//! comes on top. Nothing is done per record except the validation of uncompressed records.

use crate::codes::Failure;
use crate::endpoints;
use crate::refusals::Sent;
use crate::service::{Broker, Call};
use crate::topics;
use crate::transactions::{VerifiedPartitions, is_transactional};
use bytes::Bytes;
use kafka_protocol::messages::BrokerId as WireBroker;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
    ProduceResponse, TopicProduceResponse,
};
use millstream_metadata::access::Operation;
use millstream_metadata::{Image, Topic};
use millstream_partition::{
    AppendOptions, Appended, Appending, CheckError, Origin, PartitionHandle,
};
use millstream_protocol::ResponseError;
use millstream_record::{Batch, Codec};
use millstream_replica::Acks;
use millstream_telemetry::catalogue::INVALID_BATCHES;
use millstream_txn::Guard;
use millstream_types::internal_topics::is_coordinator_topic;
use millstream_types::{Offset, PartitionIndex, ProducerId, TimestampMs, TopicId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// First version that identifies topics by id.
const TOPIC_IDS_SINCE: i16 = 13;
/// First version with zstd, and thus with every codec.
const ZSTD_SINCE: i16 = 7;
/// First version with the current leader in responses.
const CURRENT_LEADER_SINCE: i16 = 10;
/// Kafka's value for "no offset" and "no timestamp".
const NONE: i64 = -1;

/// Outcome of a produce request.
#[derive(Debug)]
pub(crate) enum Produced {
    Answer(ProduceResponse),
    /// No response, because of acks=0.
    Nothing,
    /// An error with acks=0. Closing the connection is the only way to report it.
    Close(String),
}

/// Parameters for appending a request's records.
#[derive(Clone, Copy)]
struct AppendParameters<'a> {
    options: Result<&'a AppendOptions, &'a Failure>,
    joined: &'a VerifiedPartitions,
}

/// A topic of a request with the appends that were started.
struct PendingTopic {
    name: TopicName,
    id: uuid::Uuid,
    partitions: Vec<PendingPartition>,
}

struct PendingPartition {
    index: i32,
    sent: Option<Sent>,
    found: Result<Appending, Refused>,
}

/// Error of one partition.
struct Refused {
    failure: Failure,
    /// Records that the topic refuses.
    records: Vec<BatchIndexAndErrorMessage>,
    /// Log start offset, for errors with which Kafka returns it.
    log_start: Option<Offset>,
}

impl<F: Into<Failure>> From<F> for Refused {
    fn from(failure: F) -> Self {
        Self {
            failure: failure.into(),
            records: Vec::new(),
            log_start: None,
        }
    }
}

impl Broker {
    /// Handles a produce request. All its appends are started before the first is awaited, so that
    /// they run in parallel.
    pub(crate) async fn produce(&self, call: &Call<'_>, request: ProduceRequest) -> Produced {
        let image = self.image();
        let mut request = request;
        request
            .topic_data
            .retain(|topic| !topic.partition_data.is_empty());
        let options = options(request.acks, request.timeout_ms);
        if let Some(failure) = refusal(call, &request) {
            return refused(&request, &failure);
        }
        let joined = match &request.transactional_id {
            Some(id) => {
                Box::pin(self.join_transaction(call, &image, id, &request.topic_data)).await
            }
            None => VerifiedPartitions::default(),
        };
        let parameters = AppendParameters {
            options: options.as_ref(),
            joined: &joined,
        };
        let appends = self.append_gate.close();
        let mut pending: Vec<PendingTopic> = request
            .topic_data
            .into_iter()
            .map(|topic| self.begin_topic(call, &image, topic, parameters))
            .collect();
        if call.more {
            yield_once().await;
            let partitions = pending.iter_mut().flat_map(|topic| &mut topic.partitions);
            partitions
                .filter_map(|partition| partition.found.as_mut().ok())
                .for_each(Appending::write);
        }
        drop(appends);
        let mut responses = Vec::with_capacity(pending.len());
        for topic in pending {
            responses.push(self.finish(topic).await);
        }
        if request.acks == 0 {
            return without_response(&responses);
        }
        let mut response = ProduceResponse::default().with_responses(responses);
        if response.responses.iter().any(has_out_of_order) {
            Box::pin(self.confirm_sequence_errors(call, &image, &mut response)).await;
        }
        if call.version >= CURRENT_LEADER_SINCE {
            self.add_leader_hints(call, &mut response);
        }
        Produced::Answer(response)
    }

    fn begin_topic(
        &self,
        call: &Call<'_>,
        image: &Image,
        data: TopicProduceData,
        parameters: AppendParameters<'_>,
    ) -> PendingTopic {
        let topic = if call.version >= TOPIC_IDS_SINCE {
            call.access
                .of_id(Operation::Write, image, TopicId(data.topic_id))
        } else {
            call.access.named(Operation::Write, image, &data.name)
        };
        let partitions = data.partition_data.into_iter().map(|partition| {
            let index = partition.index;
            let place = (data.name.as_str(), data.topic_id, index);
            let records = partition.records.as_ref();
            let sent = records.and_then(|records| Sent::of(call.connection, place, records));
            let admitted = sent.map_or(Ok(()), |sent| self.refusals.admit(sent));
            let mut found = match (&topic, parameters.joined.of(&topic, index)) {
                (Err(failure), _) | (_, Err(failure)) => Err(Refused::from(failure.clone())),
                (Ok(topic), Ok(guard)) => admitted.map_err(Refused::from).and_then(|()| {
                    self.begin_partition(call, topic, partition, (parameters.options, guard))
                }),
            };
            if let (Err(refused), Some(sent)) = (&mut found, sent) {
                self.refusals.note(sent, &mut refused.failure);
            }
            if let (Ok(appending), false) = (&mut found, call.more) {
                // The append starts right after validation, while the batch is in the CPU cache.
                appending.write();
            }
            PendingPartition { index, sent, found }
        });
        PendingTopic {
            partitions: partitions.collect(),
            name: data.name,
            id: data.topic_id,
        }
    }

    fn begin_partition(
        &self,
        call: &Call<'_>,
        topic: &Arc<Topic>,
        data: PartitionProduceData,
        (options, guard): (Result<&AppendOptions, &Failure>, Option<Guard>),
    ) -> Result<Appending, Refused> {
        let handle = self.partition_of(topic, data.index)?;
        handle.meter().produce_requests.inc();
        let records = data.records.unwrap_or_default();
        if call.version < ZSTD_SINCE && is_zstd(&records) {
            let message = format!(
                "the batch is compressed with zstd, which needs version {ZSTD_SINCE} of Produce"
            );
            return Err(Failure::new(ResponseError::UnsupportedCompressionType, message).into());
        }
        let checked = millstream_record::check(records, &handle.producer_rules());
        let refuse_batch = |error: millstream_record::Error| {
            self.metrics.counter(&INVALID_BATCHES, &[&topic.name]).inc();
            Refused {
                records: record_errors(&error),
                ..refuse(&handle, error.into())
            }
        };
        // As in Kafka, anything other than a single batch is refused before all other checks.
        if let Err(error) = &checked
            && !is_one_batch(error, call.version)
        {
            return Err(Refused {
                log_start: None,
                ..refuse_batch(error.clone())
            });
        }
        let options = AppendOptions {
            guard,
            ..*options.map_err(Clone::clone)?
        };
        topics::check_writable(&self.image(), &topic.name)?;
        if topic.beginning.run.is_some() {
            // Rules would skip the records with the replay. Producers retry after this code.
            let message = "the topic's records are being replaced by `millstream reprocess`";
            return Err(Failure::new(ResponseError::NotEnoughReplicas, message.to_owned()).into());
        }
        if is_coordinator_topic(&topic.name) {
            let message = format!("only brokers write to {:?}", topic.name);
            return Err(Failure::new(ResponseError::InvalidTopicException, message).into());
        }
        let batches = checked.map_err(refuse_batch)?;
        if batches
            .iter()
            .any(|batch| batch.is_transactional() && batch.producer_id() == ProducerId::NONE)
        {
            let message = "the batch is transactional, but has no producer id";
            return Err(Failure::new(ResponseError::InvalidTxnState, message).into());
        }
        handle
            .begin_append(batches, options)
            .map_err(|error| refuse(&handle, error.into()))
    }

    /// Awaits the appends of a topic and builds its response.
    async fn finish(&self, topic: PendingTopic) -> TopicProduceResponse {
        let mut responses = Vec::with_capacity(topic.partitions.len());
        for PendingPartition { index, sent, found } in topic.partitions {
            let found = match found {
                Ok(appending) => self.finish_append(appending, sent).await,
                Err(refused) => Err(refused),
            };
            responses.push(answer(index, found));
        }
        TopicProduceResponse::default()
            .with_name(topic.name)
            .with_topic_id(topic.id)
            .with_partition_responses(responses)
    }

    async fn finish_append(
        &self,
        appending: Appending,
        sent: Option<Sent>,
    ) -> Result<Appended, Refused> {
        let handle = appending.partition();
        let mut refused = match appending.done().await {
            Ok(appended) => return Ok(appended),
            Err(error) => refuse_append(&handle, error),
        };
        if let Some(sent) = sent {
            if refused.failure.code == ResponseError::OutOfOrderSequenceNumber {
                // Earlier requests of the connection note their failures first.
                yield_once().await;
            }
            self.refusals.note(sent, &mut refused.failure);
        }
        Err(refused)
    }

    /// Turns OUT_OF_ORDER_SEQUENCE_NUMBER into NOT_LEADER_OR_FOLLOWER, unless a majority confirms
    /// that the leader is still that of `before`. A deposed leader lacks the batches that its
    /// successor has acknowledged, and its error would make the producer fail or write duplicates.
    async fn confirm_sequence_errors(
        &self,
        call: &Call<'_>,
        before: &Image,
        response: &mut ProduceResponse,
    ) {
        let is_current = self.quorum.catch_up().await.is_ok();
        let now = self.image();
        for topic in &mut response.responses {
            let states = [before, &*now].map(|image| topic_of(call, image, topic));
            for partition in topic
                .partition_responses
                .iter_mut()
                .filter(|it| is_out_of_order(it))
            {
                let index = PartitionIndex(partition.index);
                let [before, now] = states.map(|topic| {
                    let state = topic?.partition(index)?;
                    (state.leader == self.quorum.node_id()).then_some(state.leader_epoch)
                });
                if !(is_current && now.is_some() && now == before) {
                    let message = "the batch is out of sequence here, but another node may lead the partition by now; send it again";
                    let failure = Failure::new(ResponseError::NotLeaderOrFollower, message);
                    *partition = answer(partition.index, Err(failure.into()));
                }
            }
        }
    }

    /// Adds the current leader for a producer that sent to the wrong broker (KIP-951).
    fn add_leader_hints(&self, call: &Call<'_>, response: &mut ProduceResponse) {
        let image = self.image();
        let mut endpoints = BTreeMap::new();
        for topic in &mut response.responses {
            let known = topic_of(call, &image, topic);
            for partition in &mut topic.partition_responses {
                if partition.error_code != ResponseError::NotLeaderOrFollower.code() {
                    continue;
                }
                let index = PartitionIndex(partition.index);
                let Some(state) = known.and_then(|topic| topic.partition(index)) else {
                    continue;
                };
                partition.current_leader = LeaderIdAndEpoch::default()
                    .with_leader_id(WireBroker(state.leader.0))
                    .with_leader_epoch(state.leader_epoch.0);
                if let Some(endpoint) = endpoints::of(&image, call.listener, state.leader) {
                    endpoints.insert(state.leader, endpoint);
                }
            }
        }
        let entries = endpoints.into_values().map(|endpoint| {
            NodeEndpoint::default()
                .with_node_id(WireBroker(endpoint.broker.0))
                .with_host(endpoint.host.to_owned().into())
                .with_port(i32::from(endpoint.port))
                .with_rack(endpoint.rack.map(|rack| rack.to_owned().into()))
        });
        response.node_endpoints = entries.collect();
    }
}

fn topic_of<'a>(
    call: &Call<'_>,
    image: &'a Image,
    topic: &TopicProduceResponse,
) -> Option<&'a Arc<Topic>> {
    if call.version >= TOPIC_IDS_SINCE {
        image.topic(TopicId(topic.topic_id))
    } else {
        image.topic_named(&topic.name)
    }
}

fn has_out_of_order(topic: &TopicProduceResponse) -> bool {
    topic.partition_responses.iter().any(is_out_of_order)
}

fn is_out_of_order(partition: &PartitionProduceResponse) -> bool {
    partition.error_code == ResponseError::OutOfOrderSequenceNumber.code()
}

/// Yields once to the executor, so that requests that arrived together start their appends and
/// share a write.
async fn yield_once() {
    let mut has_waited = false;
    std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Converts the error of an append, and names the records that the check on produce has rejected.
fn refuse_append(handle: &PartitionHandle, error: millstream_partition::Error) -> Refused {
    let records = match &error {
        millstream_partition::Error::Check {
            source: CheckError::Rejected(rejected),
            ..
        } => record_errors(rejected),
        _ => Vec::new(),
    };
    Refused {
        records,
        ..refuse(handle, error.into())
    }
}

/// Counts a failed request, and adds the log start offset where Kafka returns it.
fn refuse(handle: &PartitionHandle, failure: Failure) -> Refused {
    handle.meter().failed_produce_requests.inc();
    let log_start = includes_log_start(failure.code).then(|| handle.bounds().log_start);
    Refused {
        log_start,
        ..failure.into()
    }
}

/// Returns the records of a batch that the topic refuses, each with the reason.
fn record_errors(error: &millstream_record::Error) -> Vec<BatchIndexAndErrorMessage> {
    let millstream_record::Error::Records(broken) = error else {
        return Vec::new();
    };
    let entries = broken.iter().map(|record| {
        BatchIndexAndErrorMessage::default()
            .with_batch_index(i32::try_from(record.index()).unwrap_or(i32::MAX))
            .with_batch_index_error_message(Some(record.to_string().into()))
    });
    entries.collect()
}

/// Returns whether any records of a topic belong to a transaction.
fn has_transactional(topic: &TopicProduceData) -> bool {
    topic
        .partition_data
        .iter()
        .any(|partition| partition.records.as_ref().is_some_and(is_transactional))
}

/// Returns the error that fails the whole request: malformed batches, or transactional records
/// without a transactional id.
fn refusal(call: &Call<'_>, request: &ProduceRequest) -> Option<Failure> {
    let mut records = request
        .topic_data
        .iter()
        .flat_map(|topic| &topic.partition_data)
        .filter_map(|one| one.records.as_ref());
    if let Some(problem) = records.find_map(|records| header_error(records)) {
        return Some(Failure::new(ResponseError::CorruptMessage, problem));
    }
    if !request.topic_data.iter().any(has_transactional) {
        return None;
    }
    let Some(id) = &request.transactional_id else {
        let message = "the request has transactional records, but no transactional id; set it";
        return Some(Failure::new(
            ResponseError::TransactionalIdAuthorizationFailed,
            message,
        ));
    };
    call.access.transactional_id(Operation::Write, id).err()
}

/// Returns an error if the header of the first batch is invalid in every record format.
fn header_error(records: &[u8]) -> Option<String> {
    /// Minimum batch length in the oldest format, excluding the fields up to the length.
    const SIZE_MIN: i32 = 14;
    const MAGIC_MAX: u8 = 2;
    let size = records
        .get(8..12)
        .and_then(|bytes| bytes.try_into().ok())
        .map(i32::from_be_bytes)?;
    if size < SIZE_MIN {
        return Some(format!(
            "a batch says that {size} bytes follow its length; there are at least {SIZE_MIN} in any format"
        ));
    }
    let magic = *records.get(16)?;
    (magic > MAGIC_MAX).then(|| {
        format!("a batch has magic {magic}; expected {MAGIC_MAX}, as clients since Kafka 0.11 send")
    })
}

/// Returns whether the first batch is compressed with zstd, which old clients cannot read.
fn is_zstd(records: &Bytes) -> bool {
    Batch::header(records).is_ok_and(|first| first.codec() == Codec::Zstd)
}

/// Returns whether the error concerns the content of a single batch in the record format of this
/// version.
const fn is_one_batch(error: &millstream_record::Error, version: i16) -> bool {
    use millstream_record::Error as E;
    match error {
        E::Truncated { .. } | E::Length { .. } | E::Magic { .. } | E::BatchCount { .. } => false,
        E::UnknownCodec { .. } => version >= ZSTD_SINCE,
        _ => true,
    }
}

/// Returns whether Kafka includes the log start offset with this error. Kafka omits the offset if
/// the log is missing or has failed, or if the batch is too large or corrupt.
const fn includes_log_start(code: ResponseError) -> bool {
    !matches!(
        code,
        ResponseError::UnknownTopicOrPartition
            | ResponseError::NotLeaderOrFollower
            | ResponseError::MessageTooLarge
            | ResponseError::RecordListTooLarge
            | ResponseError::CorruptMessage
            | ResponseError::KafkaStorageError
    )
}

/// Response with the same error for every partition.
fn refused(request: &ProduceRequest, failure: &Failure) -> Produced {
    let responses = request.topic_data.iter().map(|topic| {
        let partitions = topic
            .partition_data
            .iter()
            .map(|partition| answer(partition.index, Err(failure.clone().into())));
        TopicProduceResponse::default()
            .with_name(topic.name.clone())
            .with_topic_id(topic.topic_id)
            .with_partition_responses(partitions.collect())
    });
    let responses: Vec<TopicProduceResponse> = responses.collect();
    match request.acks {
        0 => without_response(&responses),
        _ => Produced::Answer(ProduceResponse::default().with_responses(responses)),
    }
}

fn options(acks: i16, timeout_ms: i32) -> Result<AppendOptions, Failure> {
    let acks = match acks {
        -1 => Acks::All,
        0 => Acks::None,
        1 => Acks::Leader,
        other => {
            let message = format!("acks {other} is unknown; expected -1 all, 0 none or 1 leader");
            return Err(Failure::new(ResponseError::InvalidRequiredAcks, message));
        }
    };
    let timeout = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
    Ok(AppendOptions {
        acks,
        timeout,
        ..AppendOptions::new(Origin::Client)
    })
}

fn answer(index: i32, found: Result<Appended, Refused>) -> PartitionProduceResponse {
    let response = PartitionProduceResponse::default().with_index(index);
    match found {
        Ok(appended) => response
            .with_base_offset(appended.base_offset.0)
            .with_log_append_time_ms(appended.append_time.unwrap_or(TimestampMs::NONE).0)
            .with_log_start_offset(appended.log_start.0),
        Err(Refused {
            failure,
            records,
            log_start,
        }) => response
            .with_error_code(failure.code.code())
            .with_base_offset(NONE)
            .with_log_append_time_ms(NONE)
            .with_log_start_offset(log_start.map_or(NONE, |offset| offset.0))
            .with_record_errors(records)
            .with_error_message(failure.text()),
    }
}

fn without_response(responses: &[TopicProduceResponse]) -> Produced {
    let partitions = responses
        .iter()
        .flat_map(|topic| &topic.partition_responses);
    match partitions
        .into_iter()
        .find(|partition| partition.error_code != 0)
    {
        None => Produced::Nothing,
        Some(failed) => {
            let message = failed
                .error_message
                .as_ref()
                .map(ToString::to_string)
                .unwrap_or_default();
            Produced::Close(format!(
                "a produce request with acks=0 failed, so the connection is closed: {message}"
            ))
        }
    }
}
