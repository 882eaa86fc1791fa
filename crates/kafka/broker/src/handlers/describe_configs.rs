//! DescribeConfigs: options of topics, brokers and groups, with the source of each value.

use crate::codes::Failure;
use crate::config_views::{self, View};
use crate::service::{Broker, Call};
use crate::topics;
use kafka_protocol::messages::describe_configs_request::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult,
    DescribeConfigsSynonym,
};
use millstream_metadata::access::Operation;
use millstream_protocol::{ResponseError, StrBytes};

/// Resource types in Kafka's protocol.
pub(crate) const TOPIC: i8 = 2;
pub(crate) const BROKER: i8 = 4;
pub(crate) const BROKER_LOGGER: i8 = 8;
pub(crate) const CLIENT_METRICS: i8 = 16;
pub(crate) const GROUP: i8 = 32;
const KINDS: [i8; 5] = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];

impl Broker {
    pub(crate) fn describe_configs(
        &self,
        call: &Call<'_>,
        request: DescribeConfigsRequest,
    ) -> DescribeConfigsResponse {
        if request
            .resources
            .iter()
            .any(|resource| !KINDS.contains(&resource.resource_type))
        {
            return refused(request);
        }
        let synonyms = request.include_synonyms;
        let docs = request.include_documentation;
        let results = request.resources.into_iter().map(|resource| {
            let result = DescribeConfigsResult::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name.clone());
            let allowed = call.access.configs(
                Operation::DescribeConfigs,
                resource.resource_type,
                &resource.resource_name,
            );
            let entries = allowed.and_then(|()| match resource.resource_type {
                BROKER_LOGGER => self.loggers(&resource.resource_name),
                _ => self.views(&resource).map(|views| {
                    views
                        .into_iter()
                        .map(|view| describe(view, synonyms, docs))
                        .collect::<Vec<_>>()
                }),
            });
            match entries {
                Ok(mut configs) => {
                    configs.retain(|config| is_wanted(&resource, config));
                    result.with_configs(configs)
                }
                Err(failure) => result
                    .with_error_code(failure.code.code())
                    .with_error_message(failure.text()),
            }
        });
        DescribeConfigsResponse::default().with_results(results.collect())
    }

    fn views(&self, resource: &DescribeConfigsResource) -> Result<Vec<View>, Failure> {
        let image = self.image();
        let name = resource.resource_name.as_str();
        match resource.resource_type {
            TOPIC => {
                millstream_metadata::topics::check_name(name)?;
                let topic = topics::named(&image, name)?;
                Ok(config_views::of_topic(
                    &image,
                    &self.partitions.overrides_in_effect(topic),
                    topic.replication_factor(),
                ))
            }
            BROKER if name.is_empty() => Ok(config_views::of_all_brokers(&image)),
            BROKER => {
                self.check_is_this_broker(name)?;
                Ok(config_views::of_broker(
                    &image,
                    self.settings.node,
                    &self.settings.given,
                    &self.settings.node_options,
                ))
            }
            CLIENT_METRICS if name.is_empty() => {
                let message = "subscription name can't be empty";
                Err(Failure::new(ResponseError::InvalidRequest, message))
            }
            CLIENT_METRICS => Ok(config_views::of_client_metrics(&image, name)),
            GROUP if name.is_empty() => Err(Failure::new(
                ResponseError::InvalidRequest,
                "group name can't be empty",
            )),
            GROUP => Ok(config_views::of_group(&image, name)),
            other => {
                let message = format!(
                    "unknown resource type {other}: expected {TOPIC} topic, {BROKER} broker or {GROUP} group"
                );
                Err(Failure::new(ResponseError::InvalidRequest, message))
            }
        }
    }

    /// A broker describes only itself.
    pub(crate) fn check_is_this_broker(&self, name: &str) -> Result<(), Failure> {
        let node = self.settings.node;
        match name.parse::<i32>() {
            Ok(id) if id == node.0 => Ok(()),
            Ok(id) => {
                let message = format!(
                    "unexpected broker id, expected {node}, but received {id}: ask broker {id}, or omit the id for all brokers"
                );
                Err(Failure::new(ResponseError::InvalidRequest, message))
            }
            Err(_) => Err(Failure::new(
                ResponseError::InvalidRequest,
                format!("node id must be an integer, but it is: {name}"),
            )),
        }
    }
}

/// Response to a request that names a resource without options. It fails every resource of the
/// request.
fn refused(request: DescribeConfigsRequest) -> DescribeConfigsResponse {
    let results = request.resources.into_iter().map(|resource| {
        let message = "the request names a resource type that has no options; expected 2 topic, 4 broker, 8 loggers, 16 client metrics or 32 group";
        DescribeConfigsResult::default()
            .with_resource_type(resource.resource_type)
            .with_resource_name(resource.resource_name)
            .with_error_code(ResponseError::InvalidRequest.code())
            .with_error_message(Some(message.into()))
    });
    DescribeConfigsResponse::default().with_results(results.collect())
}

fn is_wanted(resource: &DescribeConfigsResource, config: &DescribeConfigsResourceResult) -> bool {
    match &resource.configuration_keys {
        Some(keys) if !keys.is_empty() => keys.contains(&config.name),
        Some(_) | None => true,
    }
}

fn describe(view: View, synonyms: bool, docs: bool) -> DescribeConfigsResourceResult {
    let kind = config_views::kind(&view);
    let mut result = DescribeConfigsResourceResult::default()
        .with_name(StrBytes::from_string(view.definition_name.into_owned()))
        .with_is_sensitive(view.is_secret)
        .with_value(view.value.map(Into::into))
        .with_read_only(view.read_only)
        .with_config_source(view.source.wire())
        .with_config_type(kind)
        .with_documentation(docs.then(|| view.doc.into()));
    if synonyms {
        let entries = view.synonyms.into_iter().map(|(name, value, source)| {
            DescribeConfigsSynonym::default()
                .with_name(StrBytes::from_string(name.into_owned()))
                .with_value(Some(value.into()))
                .with_source(source.wire())
        });
        result.synonyms = entries.collect();
    }
    result
}
