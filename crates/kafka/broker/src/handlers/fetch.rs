//! Fetch: sessions, the byte limit, and waiting for `min_bytes`.
//!
//! Cost of one batch from one partition: records are not copied here. They stay a range of a file
//! until the socket, where `sendfile` copies them within the kernel. Allocations: the decoder's two
//! lists, the list of targets, the list of results with one chunk, the response's two lists, the
//! frame of its header (about 100 bytes) and the list of frame parts. Nothing is done per record,
//! nor per batch of a chunk.
//!
//! A waiting fetch registers one waiter per partition, and reads all partitions again when one has
//! changed.

use crate::codes::Failure;
use crate::endpoints;
use crate::fetch::cold_reads::Source;
use crate::fetch::pass::{self, Budget, PartitionRead, Target};
use crate::fetch::response::{FetchResponseBuilder, session_outcome};
use crate::fetch::session::{Context, Key, PartitionFetch, Refused, Request, TopicKey};
use crate::quotas::{Client, QuotaType};
use crate::service::{Broker, Call};
use crate::topics;
use futures::StreamExt;
use futures::future::select_all;
use futures::stream::FuturesUnordered;
use kafka_protocol::messages::fetch_request::FetchRequest;
use millstream_metadata::access::{Operation, Resource};
use millstream_metadata::{CLUSTER_LISTENER, Image, Topic};
use millstream_partition::{Isolation, PartitionHandle};
use millstream_protocol::{
    FetchAnswer, NodeEndpoint, PartitionAnswer, ResponseError, StrBytes, TopicAnswer,
};
use millstream_telemetry::catalogue::{FETCH_SESSION_EVICTIONS, FETCH_SESSIONS};
use millstream_types::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// First version that identifies topics by id.
const TOPIC_IDS_SINCE: i16 = 13;
/// First version with the current leader and its endpoint in responses. Versions 12 to 15 have the
/// leader field, but Kafka leaves it empty.
const CURRENT_LEADER_SINCE: i16 = 16;
// Isolation levels in the protocol: never renumber.
const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;

/// Parses the isolation level. Kafka has no specific code for an unknown one.
pub(crate) fn isolation(level: i8) -> Result<Isolation, Failure> {
    match level {
        READ_UNCOMMITTED => Ok(Isolation::ReadUncommitted),
        READ_COMMITTED => Ok(Isolation::ReadCommitted),
        other => {
            let message = format!(
                "isolation level {other} is unknown; expected 0 read uncommitted or 1 read committed"
            );
            Err(Failure::new(ResponseError::UnknownServerError, message))
        }
    }
}

/// Response to an invalid request. Versions without a top-level error code report the error for
/// every partition.
fn refused(call: &Call<'_>, request: &FetchRequest, code: i16) -> FetchResponseBuilder {
    let answer = FetchAnswer {
        error_code: code,
        ..FetchAnswer::default()
    };
    let mut builder = FetchResponseBuilder::new(answer, Isolation::ReadUncommitted);
    if call.version < TOPIC_IDS_SINCE {
        for topic in &request.topics {
            let partitions = topic.partitions.iter();
            let partitions =
                partitions.map(|one| PartitionAnswer::empty(PartitionIndex(one.partition), code));
            let partitions = partitions.collect();
            builder.add_empty(TopicAnswer {
                name: topic.topic.0.clone(),
                id: TopicId::ZERO,
                partitions,
            });
        }
    }
    builder
}

/// Returns a topic that the client may fetch. Every fetch of a session checks again, so a
/// revocation applies at once.
fn readable<'a>(
    call: &Call<'_>,
    image: &'a Image,
    key: &TopicKey,
    is_replica: bool,
) -> Result<&'a Arc<Topic>, Failure> {
    if is_replica {
        let code = ResponseError::TopicAuthorizationFailed;
        call.access
            .cluster(Operation::ClusterAction)
            .map_err(|failure| Failure { code, ..failure })?;
    }
    match key {
        TopicKey::Id(id) if is_replica => topics::of_id(image, *id),
        TopicKey::Name(name) if is_replica => topics::named(image, name),
        TopicKey::Id(id) => call.access.of_id(Operation::Read, image, *id),
        TopicKey::Name(name) => call.access.named(Operation::Read, image, name),
    }
}

impl Broker {
    pub(crate) async fn fetch(
        &self,
        call: &Call<'_>,
        request: FetchRequest,
    ) -> FetchResponseBuilder {
        if call.listener == CLUSTER_LISTENER && follower(&request).is_some() {
            return Box::pin(self.replica_fetch(call, request)).await;
        }
        let isolation = match isolation(request.isolation_level) {
            Ok(isolation) => isolation,
            // Kafka validates the isolation level only if the request reads some partition.
            Err(failure) if self.has_known_partition(call, &request) => {
                return refused(call, &request, failure.code.code());
            }
            Err(_) => Isolation::ReadUncommitted,
        };
        let limits = FetchLimits::new(&request, self.fetch_max_bytes(call));
        let context = match self.session(call, request) {
            Ok(context) => context,
            Err(refused) => {
                let answer = FetchAnswer {
                    error_code: code(refused).code(),
                    ..FetchAnswer::default()
                };
                return FetchResponseBuilder::new(answer, isolation);
            }
        };
        let mut targets = self.targets(call, &limits, &context);
        let found = self
            .read_until_min_bytes(&limits, &mut targets, isolation)
            .await;
        let mut builder = FetchResponseBuilder::new(
            FetchAnswer {
                session_id: context.session,
                ..FetchAnswer::default()
            },
            isolation,
        );
        self.add_results(&mut builder, &context, &targets, found);
        self.add_fetch_leader_hints(call, &mut builder.answer);
        builder
    }

    /// Maximum size of the records in a response: at most the client's quota for a burst. A larger
    /// response would be throttled for longer than the quota window, so that the client would
    /// exceed its quota.
    pub(crate) fn fetch_max_bytes(&self, call: &Call<'_>) -> usize {
        let burst = Client {
            user: call.user,
            id: call.client_id,
        }
        .burst(&self.image(), QuotaType::Fetched);
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a conversion from floats is saturating"
        )]
        burst.map_or(self.settings.fetch_max_bytes, |bytes| {
            self.settings.fetch_max_bytes.min(bytes as usize)
        })
    }

    /// Returns whether at least one of the requested partitions exists.
    fn has_known_partition(&self, call: &Call<'_>, request: &FetchRequest) -> bool {
        let image = self.image();
        request.topics.iter().any(|topic| {
            let found = if call.version >= TOPIC_IDS_SINCE {
                image.topic(TopicId(topic.topic_id))
            } else {
                image.topic_named(&topic.topic)
            };
            let found = found.filter(|topic| {
                call.access
                    .allows(Operation::Read, Resource::topic(&topic.name))
            });
            let exists =
                |index| found.is_some_and(|topic| topic.partition(PartitionIndex(index)).is_some());
            topic
                .partitions
                .iter()
                .any(|partition| exists(partition.partition))
        })
    }

    fn session(&self, call: &Call<'_>, request: FetchRequest) -> Result<Context, Refused> {
        let by_id = call.version >= TOPIC_IDS_SINCE;
        let key = |name: &str, id| {
            if by_id {
                TopicKey::Id(TopicId(id))
            } else {
                TopicKey::Name(Arc::from(name))
            }
        };
        let mut wanted: Vec<(Key, PartitionFetch)> = Vec::with_capacity(
            request
                .topics
                .iter()
                .map(|topic| topic.partitions.len())
                .sum(),
        );
        for topic in request.topics {
            let key = key(&topic.topic, topic.topic_id);
            wanted.extend(topic.partitions.into_iter().map(|partition| {
                let wanted = PartitionFetch {
                    offset: Offset(partition.fetch_offset),
                    max_bytes: partition.partition_max_bytes,
                    leader_epoch: LeaderEpoch(partition.current_leader_epoch),
                    last_fetched_epoch: LeaderEpoch(partition.last_fetched_epoch),
                };
                ((key.clone(), partition.partition), wanted)
            }));
        }
        let forgotten = request.forgotten_topics_data.into_iter().flat_map(|topic| {
            let key = key(&topic.topic, topic.topic_id);
            topic
                .partitions
                .into_iter()
                .map(move |partition| (key.clone(), partition))
        });
        let forgotten = forgotten.collect();
        let request = Request {
            id: request.session_id,
            epoch: request.session_epoch,
            by_id,
            wanted,
            forgotten,
        };
        // A session id is any unused positive number.
        let candidate = i32::try_from(self.runtime.random.below(i32::MAX.unsigned_abs().into()))
            .unwrap_or(0)
            + 1;
        let mut sessions = self.sessions.lock();
        let context = sessions.open(request, candidate, self.runtime.clock.elapsed());
        self.metrics
            .gauge(&FETCH_SESSIONS, &[])
            .set(i64::try_from(sessions.len()).unwrap_or(i64::MAX));
        self.metrics
            .counter(&FETCH_SESSION_EVICTIONS, &[])
            .add(sessions.take_evicted());
        context
    }

    fn targets(&self, call: &Call<'_>, limits: &FetchLimits, context: &Context) -> Vec<Target> {
        let image = self.image();
        let mut last: Option<(TopicKey, _)> = None;
        let mut targets = Vec::with_capacity(context.partitions.len());
        for (key, wanted) in &context.partitions {
            let topic = match &last {
                Some((known, topic)) if *known == key.0 => topic,
                _ => {
                    let topic = readable(call, &image, &key.0, limits.replica.is_some());
                    &last.insert((key.0.clone(), topic)).1
                }
            };
            let handle = match topic {
                Ok(topic) => self.partition_of(topic, key.1),
                Err(failure) => Err(failure.clone()),
            };
            let source = handle.as_ref().map_or(Source::Local, |handle| {
                self.source_in_rack(call, &limits.rack, handle, wanted)
            });
            targets.push(Target {
                key: key.clone(),
                wanted: *wanted,
                handle: limits.check_not_follower(handle),
                source,
            });
        }
        targets
    }

    /// Reads until there are `min_bytes` or the wait time is over.
    async fn read_until_min_bytes(
        &self,
        limits: &FetchLimits,
        targets: &mut [Target],
        isolation: Isolation,
    ) -> Vec<PartitionRead> {
        let deadline = self.runtime.clock.elapsed() + limits.max_wait;
        let budget = Budget {
            max_bytes: limits.max_bytes,
            isolation,
        };
        self.cold_reads.start(&self.runtime, targets, budget).await;
        let targets = &*targets;
        let mut cold = FuturesUnordered::new();
        for target in targets {
            if let Source::Cold(read) = &target.source {
                cold.push(read.ended());
            }
        }
        let mut found = pass::run(targets, budget).await;
        while !targets.is_empty() && !pass::is_enough(&found, limits.min_bytes) {
            let left = deadline.saturating_sub(self.runtime.clock.elapsed());
            if left.is_zero() {
                break;
            }
            let has_changed = tokio::select! {
                biased;
                Some(()) = cold.next() => true,
                has_changed = self.wait_for_records(targets, &found, left) => has_changed,
            };
            if !has_changed {
                break;
            }
            found = pass::run(targets, budget).await;
        }
        found
    }

    /// Waits at most `limit` until one of the partitions has moved past its last result. Returns
    /// whether one has.
    async fn wait_for_records(
        &self,
        targets: &[Target],
        found: &[PartitionRead],
        limit: Duration,
    ) -> bool {
        let waits =
            targets
                .iter()
                .zip(found)
                .filter_map(|(target, found)| match (&target.handle, found) {
                    (Ok(handle), PartitionRead::Read(read)) => Some(Box::pin(
                        high_watermark_changed(handle, read.bounds.high_watermark),
                    )),
                    _ => None,
                });
        let waits: Vec<_> = waits.collect();
        if waits.is_empty() {
            return false;
        }
        let shutdown = self.runtime.tasks.shutdown();
        tokio::select! {
            biased;
            _ = select_all(waits) => true,
            () = self.runtime.clock.sleep(limit) => false,
            () = shutdown.requested() => false,
        }
    }

    fn add_results(
        &self,
        builder: &mut FetchResponseBuilder,
        context: &Context,
        targets: &[Target],
        found: Vec<PartitionRead>,
    ) {
        let mut sessions = self.sessions.lock();
        for (target, found) in targets.iter().zip(found) {
            if let Ok(handle) = &target.handle {
                handle.meter().bytes_out.add(found.bytes() as u64);
            }
            if let Source::Cold(read) = &target.source
                && (found.bytes() > 0 || matches!(found, PartitionRead::Failed(_)))
            {
                self.cold_reads.remove(read);
            }
            if sessions.record_response(context, &target.key, session_outcome(&found)) {
                builder.add(&target.key, found);
            }
        }
    }

    /// Adds the current leader for a consumer that fetched from the wrong broker or with an old
    /// leader epoch (KIP-951).
    fn add_fetch_leader_hints(&self, call: &Call<'_>, answer: &mut FetchAnswer) {
        let stale = [
            ResponseError::NotLeaderOrFollower.code(),
            ResponseError::FencedLeaderEpoch.code(),
        ];
        if call.version < CURRENT_LEADER_SINCE {
            return;
        }
        let image = self.image();
        let mut endpoints = BTreeMap::new();
        for topic in &mut answer.topics {
            let known = image
                .topic(topic.id)
                .or_else(|| image.topic_named(&topic.name));
            for partition in topic
                .partitions
                .iter_mut()
                .filter(|partition| stale.contains(&partition.error_code))
            {
                let Some(state) =
                    known.and_then(|topic| topic.partition(PartitionIndex(partition.partition.0)))
                else {
                    continue;
                };
                partition.current_leader = Some((state.leader, state.leader_epoch));
                if let Some(endpoint) = endpoints::of(&image, call.listener, state.leader) {
                    endpoints.insert(state.leader, endpoint);
                }
            }
        }
        let node_endpoints = endpoints.into_values().map(|endpoint| NodeEndpoint {
            node: endpoint.broker,
            host: endpoint.host.to_owned().into(),
            port: i32::from(endpoint.port),
            rack: endpoint.rack.map(|rack| rack.to_owned().into()),
        });
        answer.node_endpoints = node_endpoints.collect();
    }
}

/// Limits of a request.
struct FetchLimits {
    max_wait: Duration,
    min_bytes: usize,
    max_bytes: usize,
    /// Broker id of a follower that fetches.
    replica: Option<i32>,
    /// The consumer's `client.rack`, or empty.
    rack: StrBytes,
}

impl FetchLimits {
    fn new(request: &FetchRequest, max_bytes: usize) -> Self {
        let positive = |number: i32| usize::try_from(number).unwrap_or(0);
        Self {
            max_wait: Duration::from_millis(positive(request.max_wait_ms) as u64),
            min_bytes: positive(request.min_bytes),
            max_bytes: positive(request.max_bytes).min(max_bytes),
            replica: follower(request),
            rack: request.rack_id.clone(),
        }
    }

    /// Followers may read past the high watermark, so they must use the listener between brokers.
    fn check_not_follower(
        &self,
        handle: Result<PartitionHandle, Failure>,
    ) -> Result<PartitionHandle, Failure> {
        match (self.replica, handle) {
            (Some(broker), Ok(handle)) => {
                let message = format!(
                    "broker {broker} is not a replica of {}-{}",
                    handle.topic(),
                    handle.id().partition
                );
                Err(Failure::new(ResponseError::NotLeaderOrFollower, message))
            }
            (_, handle) => handle,
        }
    }
}

/// Broker id of the follower that sent the request, or `None` for a consumer.
fn follower(request: &FetchRequest) -> Option<i32> {
    let replica = request.replica_id.0.max(request.replica_state.replica_id.0);
    (replica >= 0).then_some(replica)
}

/// Returns when the high watermark differs from `known` or the partition is closed.
async fn high_watermark_changed(handle: &PartitionHandle, known: Offset) {
    let mut high_watermark = handle.high_watermark();
    // An error means that the partition is closed. The next read reports that with a better
    // message.
    let _ = high_watermark.wait_for(|now| *now != known).await;
}

const fn code(refused: Refused) -> ResponseError {
    match refused {
        Refused::NotFound => ResponseError::FetchSessionIdNotFound,
        Refused::Epoch => ResponseError::InvalidFetchSessionEpoch,
        Refused::TopicIds => ResponseError::FetchSessionTopicIdError,
    }
}
