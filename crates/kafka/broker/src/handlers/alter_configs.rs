//! IncrementalAlterConfigs, and its predecessor AlterConfigs, which replaces all options of a
//! resource.

use crate::client_metrics::subscription::check_patterns;
use crate::codes::Failure;
use crate::handlers::describe_configs::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};
use crate::service::{Broker, Call};
use crate::topics::{LINKED_OPTIONS, option_refusal};
use kafka_protocol::messages::alter_configs_request::AlterConfigsRequest;
use kafka_protocol::messages::alter_configs_response::{
    AlterConfigsResourceResponse as Replaced, AlterConfigsResponse,
};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use kafka_protocol::messages::incremental_alter_configs_response::{
    AlterConfigsResourceResponse as Altered, IncrementalAlterConfigsResponse,
};
use millstream_metadata::access::DEAD_LETTER_OPTION;
use millstream_metadata::access::Operation::{AlterConfigs, Write};
use millstream_metadata::client_metrics::{self, AlterSubscription, MATCH};
use millstream_metadata::configs::{
    Alter, IncrementalAlter, Operation, Replace, Resource, check_cluster_wide, check_lists,
    incremental_alter, replace,
};
use millstream_metadata::topics::{TopicRef, check_name};
use millstream_metadata::{Decision, Image};
use millstream_protocol::{ResponseError, StrBytes};
use millstream_types::ADMIN_OPTIONS;
use std::collections::{BTreeMap, BTreeSet};

impl Broker {
    pub(crate) async fn incremental_alter_configs(
        &self,
        call: &Call<'_>,
        request: IncrementalAlterConfigsRequest,
    ) -> IncrementalAlterConfigsResponse {
        let mut seen = BTreeSet::new();
        let duplicated: BTreeSet<(i8, StrBytes)> = request
            .resources
            .iter()
            .map(|resource| (resource.resource_type, resource.resource_name.clone()))
            .filter(|resource| !seen.insert(resource.clone()))
            .collect();
        let mut checked = Vec::with_capacity(request.resources.len());
        for resource in &request.resources {
            let is_duplicate =
                duplicated.contains(&(resource.resource_type, resource.resource_name.clone()));
            checked.push(if is_duplicate {
                Err(Failure::new(
                    ResponseError::InvalidRequest,
                    "each resource must appear at most once",
                ))
            } else {
                self.check_resource(call, resource).await
            });
        }
        // As in Kafka, one invalid operation fails all resources of the request except broker
        // loggers.
        let of_controller =
            |resource: &AlterConfigsResource| resource.resource_type != BROKER_LOGGER;
        let well = request.resources.iter().zip(&checked);
        let well = well.filter(|(resource, checked)| checked.is_ok() && of_controller(resource));
        let unknown = well
            .flat_map(|(resource, _)| &resource.configs)
            .find_map(|config| operation(config).err());
        let mut responses = Vec::with_capacity(request.resources.len());
        for (resource, checked) in request.resources.into_iter().zip(checked) {
            let kind = resource.resource_type;
            let name = resource.resource_name;
            let done = match (checked, &unknown) {
                (Err(failure), _) => Err(failure),
                (Ok(()), Some(failure)) if kind != BROKER_LOGGER => Err(failure.clone()),
                (Ok(()), _) => match self.check_broker_scope(kind, &name, &resource.configs) {
                    Ok(()) => {
                        self.alter(kind, &name, &resource.configs, request.validate_only)
                            .await
                    }
                    Err(failure) => Err(failure),
                },
            };
            if done.is_ok() && !request.validate_only {
                call.access.audit_configs(
                    kind,
                    &name,
                    resource.configs.iter().map(|config| config.name.as_str()),
                );
            }
            let response = Altered::default()
                .with_resource_type(kind)
                .with_resource_name(name);
            responses.push(match done {
                Ok(()) => response,
                Err(failure) => response
                    .with_error_code(failure.code.code())
                    .with_error_message(failure.text()),
            });
        }
        IncrementalAlterConfigsResponse::default().with_responses(responses)
    }

    /// Runs the checks that a Kafka broker makes before it forwards a request to the controller.
    /// The broker checks its own options fully, and other resources only in part.
    async fn check_resource(
        &self,
        call: &Call<'_>,
        resource: &AlterConfigsResource,
    ) -> Result<(), Failure> {
        let kind = resource.resource_type;
        let name = &resource.resource_name;
        let configs = &resource.configs;
        let mut seen = BTreeSet::new();
        if let Some(duplicated) = configs.iter().find(|config| !seen.insert(&config.name)) {
            let message = format!("the option {:?} appears twice", duplicated.name);
            return Err(Failure::new(ResponseError::InvalidRequest, message));
        }
        if let Some(config) = configs
            .iter()
            .find(|config| config.config_operation != DELETE && config.value.is_none())
        {
            return Err(missing_value(&config.name));
        }
        self.check_permission(call, kind, name)?;
        for config in configs {
            let value = config
                .value
                .as_deref()
                .filter(|_| config.config_operation != DELETE);
            self.check_admin_option(call, kind, name, (config.name.as_str(), value))?;
        }
        match kind {
            TOPIC | CLIENT_METRICS | GROUP => Ok(()),
            BROKER_LOGGER => self.check_is_this_broker(name),
            BROKER => {
                let unknown = configs.iter().find_map(|config| operation(config).err());
                if let Some(failure) = unknown {
                    return Err(Failure {
                        code: ResponseError::InvalidRequest,
                        ..failure
                    });
                }
                self.alter(kind, name, configs, true).await
            }
            other => Err(unknown_resource_type(other)),
        }
    }

    /// Checks the broker's id, and then the permission. Unlike in Kafka, values are validated only
    /// after the permission check, because validation reads the files that the values name.
    fn check_permission(&self, call: &Call<'_>, kind: i8, name: &str) -> Result<(), Failure> {
        if kind == BROKER && !name.is_empty() {
            self.check_is_this_broker(name)?;
        }
        call.access.configs(AlterConfigs, kind, name)
    }

    /// Checks the permission for the new value of an option that makes the node read or write.
    fn check_admin_option(
        &self,
        call: &Call<'_>,
        kind: i8,
        name: &str,
        (option, value): (&str, Option<&str>),
    ) -> Result<(), Failure> {
        let image = self.image();
        let current = image
            .topic_named(name)
            .and_then(|topic| topic.overrides.get(option));
        match kind {
            TOPIC => call
                .access
                .check_option_change(option, current.map(String::as_str), value),
            GROUP if option == DEAD_LETTER_OPTION => value
                .map(str::trim)
                .filter(|topic| !topic.is_empty())
                .map_or(Ok(()), |topic| call.access.topic(Write, topic)),
            _ => Ok(()),
        }
    }

    /// Runs the check that a Kafka broker leaves to the controller: whether these options can be
    /// set on a single broker.
    fn check_broker_scope(
        &self,
        kind: i8,
        name: &str,
        configs: &[AlterableConfig],
    ) -> Result<(), Failure> {
        if kind != BROKER {
            return Ok(());
        }
        let broker = self.resource(kind, name)?;
        Ok(configs
            .iter()
            .try_for_each(|config| check_cluster_wide(&broker, &config.name))?)
    }

    pub(crate) async fn alter_configs(
        &self,
        call: &Call<'_>,
        request: AlterConfigsRequest,
    ) -> AlterConfigsResponse {
        let mut responses = Vec::with_capacity(request.resources.len());
        for resource in request.resources {
            let kind = resource.resource_type;
            let name = resource.resource_name;
            let options = resource
                .configs
                .iter()
                .map(|config| (config.name.clone(), config.value.clone()));
            let done = match resource
                .configs
                .iter()
                .find(|config| config.value.is_none())
            {
                Some(config) => Err(missing_value(&config.name)),
                None if kind == BROKER_LOGGER => Err(unknown_resource_type(kind)),
                None => self.check_permission(call, kind, &name),
            };
            // The last value of a repeated option wins, and a missing option gets its default.
            let check = |option: &str| {
                let last = resource
                    .configs
                    .iter()
                    .rfind(|config| config.name.as_str() == option);
                let value = last.and_then(|config| config.value.as_deref());
                self.check_admin_option(call, kind, &name, (option, value))
            };
            let mut guarded = ADMIN_OPTIONS.into_iter().chain([DEAD_LETTER_OPTION]);
            let allowed = done.and_then(|()| guarded.try_for_each(check));
            let done = match allowed {
                Ok(()) => {
                    self.replace(kind, &name, options.collect(), request.validate_only)
                        .await
                }
                refused => refused,
            };
            if done.is_ok() && !request.validate_only {
                call.access.audit_configs(
                    kind,
                    &name,
                    resource.configs.iter().map(|config| config.name.as_str()),
                );
            }
            let response = Replaced::default()
                .with_resource_type(kind)
                .with_resource_name(name);
            responses.push(match done {
                Ok(()) => response,
                Err(failure) => response
                    .with_error_code(failure.code.code())
                    .with_error_message(failure.text()),
            });
        }
        AlterConfigsResponse::default().with_responses(responses)
    }

    async fn alter(
        &self,
        kind: i8,
        name: &str,
        configs: &[AlterableConfig],
        validate_only: bool,
    ) -> Result<(), Failure> {
        let changes: Vec<Alter> = configs.iter().map(change).collect::<Result<_, _>>()?;
        if kind == BROKER_LOGGER {
            return Self::alter_loggers(changes, validate_only);
        }
        if kind == CLIENT_METRICS {
            return self
                .alter_client_metrics(name, changes, validate_only)
                .await;
        }
        let resource = self.resource(kind, name)?;
        check_lists(&resource, &changes)?;
        for change in &changes {
            self.check_not_linked(kind, name, &change.name)?;
        }
        // Unsetting an option that cannot be set is a no-op, as in Kafka.
        let set = configs
            .iter()
            .filter(|config| config.config_operation != DELETE);
        self.check_named(
            &resource,
            name,
            set.clone().map(|config| config.name.as_str()),
        )?;
        if kind == BROKER {
            let set =
                set.filter_map(|config| Some((config.name.as_str(), config.value.as_deref()?)));
            self.check_dynamic_values(name, &set.collect::<Vec<_>>())
                .await?;
        }
        if kind == TOPIC {
            self.check_owner(name, |image| {
                incremental_alter(image, &resource, &changes, false).ok()
            })?;
        }
        Ok(self
            .quorum
            .ask(IncrementalAlter {
                resource,
                changes,
                validate_only,
            })
            .await?)
    }

    async fn replace(
        &self,
        kind: i8,
        name: &str,
        options: Vec<(StrBytes, Option<StrBytes>)>,
        validate_only: bool,
    ) -> Result<(), Failure> {
        let mut values = BTreeMap::new();
        for (name, value) in &options {
            let value = value.as_ref().ok_or_else(|| missing_value(name))?;
            values.insert(name.to_string(), value.to_string());
        }
        if kind == CLIENT_METRICS {
            let set = values.into_iter().map(|(name, value)| Alter {
                name,
                operation: Operation::Set(value),
            });
            let image = self.image();
            let before = image
                .client_metrics()
                .get(name)
                .map(|options| (**options).clone())
                .unwrap_or_default();
            let unset = before
                .into_keys()
                .filter(|name| !options.iter().any(|(option, _)| option.as_str() == name));
            let unset = unset.map(|name| Alter {
                name,
                operation: Operation::Delete,
            });
            return self
                .alter_client_metrics(name, set.chain(unset).collect(), validate_only)
                .await;
        }
        let resource = self.resource(kind, name)?;
        // This request also removes the options that it does not name.
        self.check_not_linked(kind, name, LINKED_OPTIONS[0])?;
        self.check_named(
            &resource,
            name,
            options.iter().map(|(name, _)| name.as_str()),
        )?;
        if kind == BROKER {
            let set = values
                .iter()
                .map(|(name, value)| (name.as_str(), value.as_str()));
            self.check_dynamic_values(name, &set.collect::<Vec<_>>())
                .await?;
        }
        if kind == TOPIC {
            self.check_owner(name, |image| replace(image, &resource, &values, false).ok())?;
        }
        Ok(self
            .quorum
            .ask(Replace {
                resource,
                options: values,
                validate_only,
            })
            .await?)
    }

    async fn alter_client_metrics(
        &self,
        name: &str,
        changes: Vec<Alter>,
        validate_only: bool,
    ) -> Result<(), Failure> {
        // Patterns are validated last, as in Kafka.
        client_metrics::alter(&self.image(), name, &changes, true)?;
        let patterns = changes.iter().filter(|change| change.name == MATCH);
        for change in patterns {
            if let Operation::Set(text) = &change.operation {
                check_patterns(text)
                    .map_err(|reason| Failure::new(ResponseError::InvalidConfig, reason))?;
            }
        }
        let name = name.to_owned();
        Ok(self
            .quorum
            .ask(AlterSubscription {
                name,
                changes,
                validate_only,
            })
            .await?)
    }

    /// Parses the resource, even if it cannot have options.
    fn resource(&self, kind: i8, name: &str) -> Result<Resource, Failure> {
        match kind {
            TOPIC => Ok(Resource::Topic(TopicRef::Name(name.to_owned()))),
            BROKER => Ok(Resource::Broker(
                (!name.is_empty()).then_some(self.settings.node),
            )),
            GROUP => Ok(Resource::Group(name.to_owned())),
            other => Err(unknown_resource_type(other)),
        }
    }

    /// Refuses options that break the owner of a topic. The controller refuses invalid ones.
    fn check_owner(
        &self,
        name: &str,
        decide: impl FnOnce(&Image) -> Option<Decision<()>>,
    ) -> Result<(), Failure> {
        let image = self.image();
        let owners = self.owners.as_ref();
        match owners.and_then(|owners| owners.refusal_of(&image, name, &decide(&image)?)) {
            Some(reason) => Err(Failure::new(ResponseError::PolicyViolation, reason)),
            None => Ok(()),
        }
    }

    fn check_not_linked(&self, kind: i8, name: &str, option: &str) -> Result<(), Failure> {
        match option_refusal(&self.image(), name, option) {
            Some(reason) if kind == TOPIC => {
                Err(Failure::new(ResponseError::PolicyViolation, reason))
            }
            _ => Ok(()),
        }
    }

    fn check_named<'a>(
        &self,
        resource: &Resource,
        name: &str,
        options: impl Iterator<Item = &'a str>,
    ) -> Result<(), Failure> {
        match resource {
            Resource::Topic(_) if name.is_empty() => {
                let message = "default topic resources are not allowed: name a topic, or set its brokers' default";
                Err(Failure::new(ResponseError::InvalidRequest, message))
            }
            Resource::Topic(_) => Ok(check_name(name)?),
            Resource::Broker(_) => self.check_broker_options(name, options),
            Resource::Group(_) if name.is_empty() => Err(Failure::new(
                ResponseError::InvalidRequest,
                "group name can't be empty",
            )),
            Resource::Group(_) => Ok(()),
        }
    }
}

fn unknown_resource_type(kind: i8) -> Failure {
    let message = format!(
        "unknown resource type {kind}: expected {TOPIC} topic, {BROKER} broker or {GROUP} group"
    );
    Failure::new(ResponseError::InvalidRequest, message)
}

fn missing_value(name: &str) -> Failure {
    Failure::new(
        ResponseError::InvalidRequest,
        format!("null value not supported for {name}: set a value, or delete the option"),
    )
}

/// Operation numbers in the protocol: never renumber.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

fn operation(config: &AlterableConfig) -> Result<i8, Failure> {
    match config.config_operation {
        known @ (SET | DELETE | APPEND | SUBTRACT) => Ok(known),
        other => {
            let message = format!(
                "unknown operations type {other} for {}: expected 0 set, 1 delete, 2 append or 3 subtract",
                config.name
            );
            // Kafka has no specific code for an unknown operation.
            Err(Failure::new(ResponseError::UnknownServerError, message))
        }
    }
}

fn change(config: &AlterableConfig) -> Result<Alter, Failure> {
    let value = || {
        config
            .value
            .as_ref()
            .map(ToString::to_string)
            .ok_or_else(|| missing_value(&config.name))
    };
    let operation = match operation(config)? {
        SET => Operation::Set(value()?),
        APPEND => Operation::Append(value()?),
        SUBTRACT => Operation::Subtract(value()?),
        _ => Operation::Delete,
    };
    Ok(Alter {
        name: config.name.to_string(),
        operation,
    })
}
