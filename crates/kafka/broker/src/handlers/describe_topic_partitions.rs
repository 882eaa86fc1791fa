//! DescribeTopicPartitions: topics with their partitions, in pages (KIP-966).

use crate::codes::Failure;
use crate::service::{Broker, Call};
use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use kafka_protocol::messages::{
    BrokerId as WireBroker, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    TopicName,
};
use millstream_metadata::access::{Operation, Resource};
use millstream_metadata::{Image, Partition, Topic};
use millstream_protocol::{ResponseError, StrBytes};
use millstream_types::internal_topics::is_coordinator_topic;
use millstream_types::{BrokerId, TopicPartition};
use std::collections::BTreeSet;

/// Maximum number of partitions per response, regardless of the request (Kafka's
/// `max.request.partition.size.limit`).
const PARTITIONS_MAX: usize = 2_000;

impl Broker {
    pub(crate) fn describe_topic_partitions(
        &self,
        call: &Call<'_>,
        request: DescribeTopicPartitionsRequest,
    ) -> DescribeTopicPartitionsResponse {
        let cursor = request
            .cursor
            .map(|cursor| (cursor.topic_name.to_string(), cursor.partition_index));
        let named: BTreeSet<String> = request
            .topics
            .iter()
            .map(|topic| topic.name.to_string())
            .collect();
        let all = named.is_empty();
        let image = self.image();
        let mut names = if all {
            image.topics().map(|topic| topic.name.to_string()).collect()
        } else {
            named.clone()
        };
        if let Some((first, partition)) = &cursor {
            if *partition < 0 || !(all || named.contains(first)) {
                return refused(named);
            }
            names = names.split_off(first);
        }
        let mut denied = Vec::new();
        if all {
            names.retain(|name| call.access.can_describe(Resource::topic(name)));
        } else {
            denied.extend(names.extract_if(.., |name| {
                call.access.topic(Operation::Describe, name).is_err()
            }));
        }
        let start = cursor
            .filter(|(name, _)| names.first() == Some(name))
            .map_or(0, |(_, partition)| partition);
        let limit = usize::try_from(request.response_partition_limit)
            .unwrap_or(0)
            .clamp(1, PARTITIONS_MAX);
        let mut page = Page {
            broker: self,
            image: &image,
            listener: call.listener,
            left: limit,
            topics: Vec::new(),
            next: None,
        };
        page.fill(names, start, all);
        for topic in &mut page.topics {
            let name = topic.name.as_ref().map_or("", |name| name.as_str());
            topic.topic_authorized_operations = call.access.operations(Resource::topic(name));
        }
        let code = ResponseError::TopicAuthorizationFailed;
        page.topics.extend(
            denied
                .iter()
                .map(|name| failed(name, code).with_is_internal(false)),
        );
        DescribeTopicPartitionsResponse::default()
            .with_topics(page.topics)
            .with_next_cursor(page.next)
    }
}

/// One page of topics.
struct Page<'a> {
    broker: &'a Broker,
    image: &'a Image,
    listener: &'a str,
    left: usize,
    topics: Vec<DescribeTopicPartitionsResponseTopic>,
    next: Option<Cursor>,
}

impl Page<'_> {
    fn fill(&mut self, names: BTreeSet<String>, start: i32, skip_missing: bool) {
        let mut start = start;
        for name in names {
            if self.left == 0 {
                self.next = Some(cursor(&name, 0));
                return;
            }
            match self.image.topic_named(&name) {
                Some(topic) => {
                    if let Some(next) = self.topic(topic, start) {
                        self.next = Some(cursor(&name, next));
                        return;
                    }
                }
                None if skip_missing => {}
                None => self.topics.push(missing(&name)),
            }
            start = 0;
        }
    }

    /// Adds a topic from partition `start`. Returns the next partition if the page is full.
    fn topic(&mut self, topic: &Topic, start: i32) -> Option<i32> {
        let rest: Vec<_> = topic
            .partitions()
            .filter(|(index, _)| index.0 >= start)
            .take(self.left + 1)
            .collect();
        let entries = rest
            .iter()
            .take(self.left)
            .map(|(index, state)| self.partition(TopicPartition::new(topic.id, *index), state))
            .collect();
        let next = rest.get(self.left).map(|(index, _)| index.0);
        self.left = self.left.saturating_sub(rest.len());
        self.topics.push(
            DescribeTopicPartitionsResponseTopic::default()
                .with_name(Some(TopicName(StrBytes::from_string(
                    topic.name.to_string(),
                ))))
                .with_topic_id(topic.id.0)
                .with_is_internal(is_coordinator_topic(&topic.name))
                .with_partitions(entries),
        );
        next
    }

    fn partition(
        &self,
        id: TopicPartition,
        state: &Partition,
    ) -> DescribeTopicPartitionsResponsePartition {
        let leadership = self.broker.leadership(self.image, self.listener, id, state);
        let brokers = |ids: &[BrokerId]| ids.iter().map(|id| WireBroker(id.0)).collect::<Vec<_>>();
        DescribeTopicPartitionsResponsePartition::default()
            .with_error_code(leadership.error.map_or(0, |code| code.code()))
            .with_partition_index(id.partition.0)
            .with_leader_id(WireBroker(leadership.leader.0))
            .with_leader_epoch(state.leader_epoch.0)
            .with_replica_nodes(brokers(&state.replicas))
            .with_isr_nodes(brokers(&state.isr))
            .with_eligible_leader_replicas(Some(brokers(&state.elr)))
            .with_last_known_elr(Some(Vec::new()))
            .with_offline_replicas(brokers(&leadership.offline))
    }
}

fn cursor(topic: &str, partition: i32) -> Cursor {
    Cursor::default()
        .with_topic_name(TopicName(StrBytes::from_string(topic.to_owned())))
        .with_partition_index(partition)
}

fn failed(name: &str, code: ResponseError) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic::default()
        .with_error_code(code.code())
        .with_name(Some(TopicName(StrBytes::from_string(name.to_owned()))))
        .with_is_internal(is_coordinator_topic(name))
}

fn missing(name: &str) -> DescribeTopicPartitionsResponseTopic {
    let code = match millstream_metadata::topics::check_name(name) {
        Err(error) => Failure::from(error).code,
        Ok(()) => ResponseError::UnknownTopicOrPartition,
    };
    failed(name, code).with_is_internal(false)
}

/// Response to an invalid cursor. The protocol has no top-level error code, so every topic gets the
/// error.
fn refused(named: BTreeSet<String>) -> DescribeTopicPartitionsResponse {
    let topics = named
        .iter()
        .map(|name| failed(name, ResponseError::InvalidRequest).with_is_internal(false));
    DescribeTopicPartitionsResponse::default().with_topics(topics.collect())
}
