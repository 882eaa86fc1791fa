//! CreateTopics. Each topic of a request is a separate decision.

use crate::codes::Failure;
use crate::config_views::{self, View};
use crate::service::{Broker, Call};
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use kafka_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult, CreateTopicsResponse,
};
use millstream_metadata::access::{Operation, Resource};
use millstream_metadata::topics::{Create, Created, Layout, check_new};
use millstream_protocol::{ResponseError, StrBytes};
use millstream_types::internal_topics::METADATA_TOPIC;
use millstream_types::{ADMIN_OPTIONS, BrokerId};
use std::collections::{BTreeMap, BTreeSet};

/// First version in which requests above the quota are refused (KIP-599).
const STRICT_QUOTA_SINCE: i16 = 6;
/// Kafka's number for "use the broker's default".
const DEFAULT: i32 = -1;

impl Broker {
    pub(crate) async fn create_topics(
        &self,
        call: &Call<'_>,
        request: CreateTopicsRequest,
    ) -> CreateTopicsResponse {
        let duplicated = duplicates(&request.topics);
        let mut results = Vec::with_capacity(request.topics.len());
        let mut answered = BTreeSet::new();
        for topic in request.topics {
            let name = topic.name.clone();
            if duplicated.contains(&name) {
                if answered.insert(name.clone()) {
                    let failure = Failure::new(
                        ResponseError::InvalidRequest,
                        "duplicate topic name: each topic can appear once in a request",
                    );
                    results.push(failed(name, failure));
                }
                continue;
            }
            results.push(
                match self.create_one(call, topic, request.validate_only).await {
                    Ok(result) => result,
                    Err(failure) => failed(name, failure),
                },
            );
        }
        CreateTopicsResponse::default().with_topics(results)
    }

    async fn create_one(
        &self,
        call: &Call<'_>,
        topic: CreatableTopic,
        validate_only: bool,
    ) -> Result<CreatableTopicResult, Failure> {
        // The reserved name is invalid for everyone.
        if topic.name.as_str() != METADATA_TOPIC {
            call.access.check_create(&topic.name)?;
        }
        crate::topics::check_not_reserved(&topic.name)?;
        let configs = options(&topic);
        for option in ADMIN_OPTIONS {
            let value = configs.get(option).and_then(Option::as_deref);
            call.access.check_option_change(option, None, value)?;
        }
        let layout = match self.layout(&topic) {
            Ok(layout) => layout,
            // An invalid name or option takes precedence over an invalid layout.
            Err(failure) => {
                check_new(&self.image(), &topic.name, &configs)?;
                return Err(failure);
            }
        };
        let overrides: BTreeMap<String, String> = configs
            .iter()
            .filter_map(|(name, value)| Some((name.clone(), value.clone()?)))
            .collect();
        let create = Create {
            name: topic.name.to_string(),
            id: self.new_topic_id(),
            layout,
            configs,
            validate_only,
        };
        let Created {
            id,
            partitions,
            replication_factor,
        } = self
            .create_topic(call, create, call.version >= STRICT_QUOTA_SINCE)
            .await?;
        if !call
            .access
            .allows(Operation::DescribeConfigs, Resource::topic(&topic.name))
        {
            let result = CreatableTopicResult::default()
                .with_name(topic.name)
                .with_topic_id(id.0);
            return Ok(
                result.with_topic_config_error_code(ResponseError::TopicAuthorizationFailed.code())
            );
        }
        let views = config_views::of_topic(
            &self.image(),
            &overrides,
            usize::from(replication_factor.unsigned_abs()),
        );
        Ok(CreatableTopicResult::default()
            .with_name(topic.name)
            .with_topic_id(id.0)
            .with_num_partitions(partitions)
            .with_replication_factor(replication_factor)
            .with_configs(Some(views.into_iter().map(config).collect())))
    }

    fn layout(&self, topic: &CreatableTopic) -> Result<Layout, Failure> {
        let partitions = topic.num_partitions;
        let factor = topic.replication_factor;
        if topic.assignments.is_empty() {
            let partitions = if partitions == DEFAULT {
                self.settings.num_partitions
            } else {
                partitions
            };
            let factor = if i32::from(factor) == DEFAULT {
                self.settings.replication_factor
            } else {
                factor
            };
            return Ok(self.default_layout(partitions, factor));
        }
        if partitions != DEFAULT || i32::from(factor) != DEFAULT {
            let set = if i32::from(factor) == DEFAULT {
                "numPartitions"
            } else {
                "replication factor"
            };
            let message = format!(
                "a manual partition assignment was specified, but {set} was not set to -1."
            );
            return Err(Failure::new(ResponseError::InvalidRequest, message));
        }
        let mut assigned = BTreeMap::new();
        for assignment in &topic.assignments {
            let brokers: Vec<BrokerId> = assignment
                .broker_ids
                .iter()
                .map(|broker| BrokerId(broker.0))
                .collect();
            if assigned
                .insert(assignment.partition_index, brokers)
                .is_some()
            {
                let message = format!(
                    "found multiple manual partition assignments for partition {}",
                    assignment.partition_index
                );
                return Err(Failure::new(
                    ResponseError::InvalidReplicaAssignment,
                    message,
                ));
            }
        }
        Ok(Layout::Assigned(assigned))
    }
}

/// Returns the options by name. As in Kafka, the last value of a repeated option wins. If any entry
/// of the option is null, the option has no value.
fn options(topic: &CreatableTopic) -> BTreeMap<String, Option<String>> {
    let mut options = BTreeMap::new();
    for config in &topic.configs {
        let value = config.value.as_ref().map(ToString::to_string);
        let option = options
            .entry(config.name.to_string())
            .or_insert_with(|| value.clone());
        *option = option.take().and(value);
    }
    options
}

fn duplicates(topics: &[CreatableTopic]) -> BTreeSet<TopicName> {
    let mut seen = BTreeSet::new();
    topics
        .iter()
        .filter(|topic| !seen.insert(&topic.name))
        .map(|topic| topic.name.clone())
        .collect()
}

fn failed(name: TopicName, failure: Failure) -> CreatableTopicResult {
    let code = failure.code.code();
    CreatableTopicResult::default()
        .with_name(name)
        .with_error_code(code)
        .with_error_message(failure.text())
}

fn config(view: View) -> CreatableTopicConfigs {
    CreatableTopicConfigs::default()
        .with_name(StrBytes::from_string(view.definition_name.into_owned()))
        .with_value(view.value.map(Into::into))
        .with_read_only(view.read_only)
        .with_config_source(view.source.wire())
}
