//! OffsetFetch: committed offsets of one group, or of several since version 8.

use crate::codes::Failure;
use crate::service::{Broker, Call};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopics;
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponse, OffsetFetchResponseGroup, OffsetFetchResponsePartition,
    OffsetFetchResponsePartitions, OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{GroupId, TopicName};
use millstream_coordinator::partition_of;
use millstream_group::{ByTopic, FetchRequest, FetchedOffset};
use millstream_metadata::Image;
use millstream_metadata::access::{Operation, Resource};
use millstream_protocol::ResponseError;
use millstream_protocol::messages::OffsetFetchRequest;
use millstream_types::internal_topics::OFFSETS_TOPIC;
use millstream_types::{LeaderEpoch, Offset, TopicId};
use std::time::Duration;

/// First version with several groups per request.
const BATCHED_SINCE: i16 = 8;
/// First version that identifies topics by id.
const TOPIC_IDS_SINCE: i16 = 10;
/// First version with a group-level error code. Earlier versions report the error for every
/// partition.
const GROUP_ERROR_SINCE: i16 = 2;
/// An open transaction may still change the offset.
const UNSTABLE: i16 = ResponseError::UnstableOffsetCommit.code();
/// Time that a node waits for metadata that may make it the coordinator, before it answers
/// NOT_COORDINATOR.
const METADATA_LAG_MAX: Duration = Duration::from_millis(500);

impl Broker {
    pub(crate) async fn offset_fetch(
        &self,
        call: &Call<'_>,
        request: OffsetFetchRequest,
    ) -> OffsetFetchResponse {
        let first = request
            .groups
            .first()
            .map_or(&request.group_id, |group| &group.group_id);
        let shutdown = self.runtime.tasks.shutdown();
        tokio::select! {
            biased;
            () = self.wait_for_takeover(first) => {}
            () = shutdown.requested() => {}
        }
        self.committed_offsets(call, request)
    }

    /// Waits while this node is about to coordinate `group`. Another node can name it as the
    /// coordinator before it has applied that metadata and loaded the group, and librdkafka passes
    /// the error of an OffsetFetch to its application.
    async fn wait_for_takeover(&self, group: &str) {
        let is_named = |image: &Image| {
            let topic = image.topic_named(OFFSETS_TOPIC);
            let partition = topic.and_then(|topic| {
                topic.partition(partition_of(
                    group,
                    i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
                ))
            });
            partition.is_some_and(|partition| partition.leader == self.settings.node)
        };
        let mut images = self.quorum.watch();
        tokio::select! {
            biased;
            _ = images.wait_for(|image| is_named(image) || !image.has_several_brokers()) => {}
            () = self.runtime.clock.sleep(METADATA_LAG_MAX) => {}
        }
        tokio::select! {
            biased;
            () = async { drop(images.wait_for(|image| !is_named(image)).await) } => {}
            // The fetch reports the same error.
            _ = self.coordinator.wait_until_loaded(group) => {}
        }
    }

    fn committed_offsets(
        &self,
        call: &Call<'_>,
        request: OffsetFetchRequest,
    ) -> OffsetFetchResponse {
        if call.version >= BATCHED_SINCE {
            return self.batched_offsets(call, request);
        }
        let topics = request.topics.map(|topics| {
            let topics = topics.into_iter();
            topics
                .map(|topic| ByTopic {
                    topic: topic.name.to_string(),
                    partitions: topic.partition_indexes,
                })
                .collect::<Vec<_>>()
        });
        let fetch = FetchRequest {
            group: request.group_id.to_string(),
            member: None,
            topics: topics.clone(),
            require_stable: request.require_stable,
        };
        match self.visible_offsets(call, fetch) {
            Ok(found) => OffsetFetchResponse::default().with_topics(
                found
                    .into_iter()
                    .map(|(topic, code)| single_result(topic, code))
                    .collect(),
            ),
            Err(failure) => {
                let code = failure.code.code();
                let response = OffsetFetchResponse::default().with_error_code(code);
                if call.version >= GROUP_ERROR_SINCE {
                    return response;
                }
                let failed = topics
                    .unwrap_or_default()
                    .into_iter()
                    .map(|topic| single_result(without_offsets(topic), code));
                OffsetFetchResponse::default().with_topics(failed.collect())
            }
        }
    }

    /// Handles the versions with several groups per request.
    fn batched_offsets(&self, call: &Call<'_>, request: OffsetFetchRequest) -> OffsetFetchResponse {
        let image = self.image();
        let groups = request.groups.into_iter().map(|group| {
            let mut fetch = FetchRequest {
                group: group.group_id.to_string(),
                member: group
                    .member_id
                    .map(|member| (member.to_string(), group.member_epoch)),
                topics: None,
                require_stable: request.require_stable,
            };
            let Some(topics) = group.topics else {
                return with_topic_ids(&image, self.group_offsets(call, group.group_id, fetch));
            };
            let (known, unknown) = if call.version >= TOPIC_IDS_SINCE {
                resolve_topic_ids(&image, topics)
            } else {
                (topics, Vec::new())
            };
            let requested = known.into_iter();
            let requested = requested.map(|topic| ByTopic {
                topic: topic.name.to_string(),
                partitions: topic.partition_indexes,
            });
            fetch.topics = Some(requested.collect());
            let mut found = with_topic_ids(&image, self.group_offsets(call, group.group_id, fetch));
            if found.error_code == 0 {
                found.topics.extend(unknown);
            }
            found
        });
        OffsetFetchResponse::default().with_groups(groups.collect())
    }

    fn group_offsets(
        &self,
        call: &Call<'_>,
        id: GroupId,
        fetch: FetchRequest,
    ) -> OffsetFetchResponseGroup {
        let response = OffsetFetchResponseGroup::default().with_group_id(id);
        match self.visible_offsets(call, fetch) {
            Ok(found) => response.with_topics(
                found
                    .into_iter()
                    .map(|(topic, code)| batched_result(topic, code))
                    .collect(),
            ),
            Err(failure) => response.with_error_code(failure.code.code()),
        }
    }

    /// Returns offsets with an error code per topic. Hidden topics are left out, unless the request
    /// names them.
    fn visible_offsets(
        &self,
        call: &Call<'_>,
        mut fetch: FetchRequest,
    ) -> Result<Vec<(ByTopic<FetchedOffset>, i16)>, Failure> {
        call.access.group(Operation::Describe, &fetch.group)?;
        let is_denied = |topic: &mut ByTopic<i32>| {
            call.access
                .topic(Operation::Describe, &topic.topic)
                .is_err()
        };
        let denied = fetch
            .topics
            .iter_mut()
            .flat_map(|topics| topics.extract_if(.., is_denied));
        let denied: Vec<_> = denied
            .map(|topic| {
                (
                    without_offsets(topic),
                    ResponseError::TopicAuthorizationFailed.code(),
                )
            })
            .collect();
        let found = self.coordinator.fetch(&fetch)?.into_iter();
        let visible = found.filter(|topic| call.access.can_describe(Resource::topic(&topic.topic)));
        Ok(visible.map(|topic| (topic, 0)).chain(denied).collect())
    }
}

/// Resolves topic ids to names. The second list contains the errors for topics that do not exist.
fn resolve_topic_ids(
    image: &Image,
    topics: Vec<OffsetFetchRequestTopics>,
) -> (
    Vec<OffsetFetchRequestTopics>,
    Vec<OffsetFetchResponseTopics>,
) {
    let mut known = Vec::new();
    let mut unknown = Vec::new();
    for topic in topics {
        match image.topic(TopicId(topic.topic_id)) {
            Some(found) => known.push(topic.with_name(TopicName(found.name.to_string().into()))),
            None => {
                let none = without_offsets(ByTopic {
                    topic: String::new(),
                    partitions: topic.partition_indexes,
                });
                unknown.push(
                    batched_result(none, ResponseError::UnknownTopicId.code())
                        .with_topic_id(topic.topic_id),
                );
            }
        }
    }
    (known, unknown)
}

/// Adds the topics' ids. A deleted topic gets the zero id until its offsets are deleted too.
fn with_topic_ids(image: &Image, group: OffsetFetchResponseGroup) -> OffsetFetchResponseGroup {
    let mut group = group;
    for topic in &mut group.topics {
        topic.topic_id = image.topic_id(&topic.name).unwrap_or(TopicId::ZERO).0;
    }
    group
}

fn without_offsets(topic: ByTopic<i32>) -> ByTopic<FetchedOffset> {
    let none = |partition| FetchedOffset {
        partition,
        offset: Offset::NONE,
        leader_epoch: LeaderEpoch::NONE,
        metadata: String::new(),
        is_unstable: false,
    };
    ByTopic {
        topic: topic.topic,
        partitions: topic.partitions.into_iter().map(none).collect(),
    }
}

fn single_result(topic: ByTopic<FetchedOffset>, code: i16) -> OffsetFetchResponseTopic {
    let partitions = topic.partitions.into_iter().map(|found| {
        OffsetFetchResponsePartition::default()
            .with_partition_index(found.partition)
            .with_committed_offset(found.offset.0)
            .with_committed_leader_epoch(found.leader_epoch.0)
            .with_error_code(if found.is_unstable { UNSTABLE } else { code })
            .with_metadata(Some(found.metadata.into()))
    });
    let partitions = partitions.collect();
    OffsetFetchResponseTopic::default()
        .with_name(TopicName(topic.topic.into()))
        .with_partitions(partitions)
}

fn batched_result(topic: ByTopic<FetchedOffset>, code: i16) -> OffsetFetchResponseTopics {
    let partitions = topic.partitions.into_iter().map(|found| {
        OffsetFetchResponsePartitions::default()
            .with_partition_index(found.partition)
            .with_committed_offset(found.offset.0)
            .with_committed_leader_epoch(found.leader_epoch.0)
            .with_error_code(if found.is_unstable { UNSTABLE } else { code })
            .with_metadata(Some(found.metadata.into()))
    });
    let partitions = partitions.collect();
    OffsetFetchResponseTopics::default()
        .with_name(TopicName(topic.topic.into()))
        .with_partitions(partitions)
}
