//! Metadata: brokers, and topics with their leaders. Missing topics are created if auto-creation is
//! enabled.

use crate::codes::Failure;
use crate::endpoints;
use crate::service::{Broker, Call};
use kafka_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use kafka_protocol::messages::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{BrokerId as WireBroker, TopicName};
use kafka_protocol::protocol::StrBytes;
use millstream_metadata::access::{Operation, Resource};
use millstream_metadata::{Image, Topic};
use millstream_protocol::ResponseError;
use millstream_types::internal_topics::is_coordinator_topic;
use millstream_types::{BrokerId, TopicId, TopicPartition};
use std::collections::BTreeSet;

/// First version in which requests may identify topics by id. The two versions before it have the
/// field, but do not support it.
const TOPIC_IDS_SINCE: i16 = 12;
const TOPIC_ID_FIELD_SINCE: i16 = 10;
const DENIED: ResponseError = ResponseError::TopicAuthorizationFailed;

impl Broker {
    pub(crate) async fn metadata(
        &self,
        call: &Call<'_>,
        request: MetadataRequest,
    ) -> MetadataResponse {
        let wanted = match request.topics {
            // In version 0, an empty list means all topics.
            Some(topics) if call.version == 0 && topics.is_empty() => None,
            topics => topics,
        };
        if let Some(code) = wanted
            .as_ref()
            .and_then(|wanted| refusal(call.version, wanted))
        {
            return refused(wanted.unwrap_or_default(), code);
        }
        let topics = match wanted {
            None => {
                let image = self.image();
                let visible = image
                    .topics()
                    .filter(|topic| call.access.can_describe(Resource::topic(&topic.name)));
                visible
                    .map(|topic| self.describe(&image, call, topic))
                    .collect()
            }
            Some(wanted) => {
                self.requested_topics(call, wanted, request.allow_auto_topic_creation)
                    .await
            }
        };
        let topics = topics
            .into_iter()
            .map(|topic: MetadataResponseTopic| match &topic.name {
                Some(name)
                    if request.include_topic_authorized_operations
                        && topic.error_code != DENIED.code() =>
                {
                    let operations = call.access.operations(Resource::topic(name));
                    topic.with_topic_authorized_operations(operations)
                }
                _ => topic,
            });
        let image = self.image();
        let mut response = MetadataResponse::default()
            .with_brokers(brokers(&image, call))
            .with_cluster_id(image.cluster_id().map(|id| id.to_string().into()))
            .with_controller_id(WireBroker(self.settings.node.0))
            .with_topics(topics.collect());
        if request.include_cluster_authorized_operations {
            response.cluster_authorized_operations = call.access.operations(Resource::CLUSTER);
        }
        response
    }

    /// Resolves the requested topics. If any topic is requested by id, names are ignored.
    async fn requested_topics(
        &self,
        call: &Call<'_>,
        wanted: Vec<MetadataRequestTopic>,
        create: bool,
    ) -> Vec<MetadataResponseTopic> {
        let by_id = wanted
            .iter()
            .any(|topic| TopicId(topic.topic_id) != TopicId::ZERO);
        let mut seen = BTreeSet::new();
        let mut topics = Vec::with_capacity(wanted.len());
        for topic in wanted {
            let id = TopicId(topic.topic_id);
            let key = (id, if by_id { None } else { topic.name.clone() });
            if !seen.insert(key) || (by_id && id == TopicId::ZERO) {
                continue;
            }
            topics.push(match topic.name {
                Some(name) if !by_id => self.by_name(call, name, create).await,
                _ => self.by_id(call, id),
            });
        }
        topics
    }

    fn by_id(&self, call: &Call<'_>, id: TopicId) -> MetadataResponseTopic {
        let image = self.image();
        match call.access.of_id(Operation::Describe, &image, id) {
            Ok(topic) => self.describe(&image, call, topic),
            Err(failure) => failed(None, id, failure.code),
        }
    }

    fn describe(&self, image: &Image, call: &Call<'_>, topic: &Topic) -> MetadataResponseTopic {
        let partitions = topic.partitions().map(|(index, state)| {
            let leadership = self.leadership(
                image,
                call.listener,
                TopicPartition::new(topic.id, index),
                state,
            );
            let code = match leadership.error {
                // Clients before version 6 do not know LISTENER_NOT_FOUND.
                Some(ResponseError::ListenerNotFound) if call.version < 6 => {
                    ResponseError::LeaderNotAvailable.code()
                }
                other => other.map_or(0, |code| code.code()),
            };
            let brokers =
                |ids: &[BrokerId]| ids.iter().map(|id| WireBroker(id.0)).collect::<Vec<_>>();
            MetadataResponsePartition::default()
                .with_error_code(code)
                .with_partition_index(index.0)
                .with_leader_id(WireBroker(leadership.leader.0))
                .with_leader_epoch(state.leader_epoch.0)
                .with_replica_nodes(brokers(&state.replicas))
                .with_isr_nodes(brokers(&state.isr))
                .with_offline_replicas(brokers(&leadership.offline))
        });
        MetadataResponseTopic::default()
            .with_name(Some(TopicName(StrBytes::from_string(
                topic.name.to_string(),
            ))))
            .with_topic_id(topic.id.0)
            .with_is_internal(is_coordinator_topic(&topic.name))
            .with_partitions(partitions.collect())
    }

    async fn by_name(
        &self,
        call: &Call<'_>,
        name: TopicName,
        create: bool,
    ) -> MetadataResponseTopic {
        if call.access.topic(Operation::Describe, &name).is_err() {
            return failed(Some(name), TopicId::ZERO, DENIED).with_is_internal(false);
        }
        let image = self.image();
        if let Some(topic) = image.topic_named(&name) {
            return self.describe(&image, call, topic);
        }
        let code = match millstream_metadata::topics::check_name(&name) {
            _ if create
                && self.settings.auto_create_topics
                && call.access.check_create(&name).is_err() =>
            {
                DENIED
            }
            Err(error) => Failure::from(error).code,
            // Clients give up on an unknown topic, but wait for a leader.
            Ok(()) if image.waits_for_restore() => ResponseError::LeaderNotAvailable,
            Ok(()) if create && self.settings.auto_create_topics => {
                match self.auto_create(call, &name).await {
                    Ok(()) => ResponseError::LeaderNotAvailable,
                    // The client retries, as with Kafka.
                    Err(failure) if failure.code == ResponseError::ThrottlingQuotaExceeded => {
                        ResponseError::UnknownTopicOrPartition
                    }
                    Err(failure) => failure.code,
                }
            }
            Ok(()) => ResponseError::UnknownTopicOrPartition,
        };
        let image = self.image();
        match image.topic_named(&name) {
            Some(topic) => self.describe(&image, call, topic),
            None => failed(Some(name), TopicId::ZERO, code),
        }
    }
}

fn brokers(image: &Image, call: &Call<'_>) -> Vec<MetadataResponseBroker> {
    let reachable = endpoints::of_all(image, call.listener);
    reachable
        .map(|endpoint| {
            MetadataResponseBroker::default()
                .with_node_id(WireBroker(endpoint.broker.0))
                .with_host(endpoint.host.to_owned().into())
                .with_port(i32::from(endpoint.port))
                .with_rack(endpoint.rack.map(|rack| rack.to_owned().into()))
        })
        .collect()
}

fn failed(name: Option<TopicName>, id: TopicId, code: ResponseError) -> MetadataResponseTopic {
    let is_internal = name.as_ref().is_some_and(|name| is_coordinator_topic(name));
    MetadataResponseTopic::default()
        .with_error_code(code.code())
        .with_name(name)
        .with_topic_id(id.0)
        .with_is_internal(is_internal)
}

/// Returns the error that applies to every topic of an invalid request. Kafka has no specific code
/// for a topic without a name.
fn refusal(version: i16, wanted: &[MetadataRequestTopic]) -> Option<ResponseError> {
    let has_ids = wanted
        .iter()
        .any(|topic| TopicId(topic.topic_id) != TopicId::ZERO);
    let lacks_names = wanted.iter().any(|topic| topic.name.is_none());
    match version {
        TOPIC_ID_FIELD_SINCE..TOPIC_IDS_SINCE if has_ids || lacks_names => {
            Some(ResponseError::InvalidRequest)
        }
        TOPIC_IDS_SINCE.. if lacks_names && !has_ids => Some(ResponseError::UnknownServerError),
        _ => None,
    }
}

/// Response with the same error for every topic.
fn refused(wanted: Vec<MetadataRequestTopic>, code: ResponseError) -> MetadataResponse {
    let topics = wanted.into_iter().map(|topic| {
        let name = Some(topic.name.unwrap_or_default());
        MetadataResponseTopic::default()
            .with_error_code(code.code())
            .with_name(name)
            .with_topic_id(topic.topic_id)
    });
    MetadataResponse::default().with_topics(topics.collect())
}
