//! Permissions of a request, with Kafka's error codes. `whole_request` checks the requests that
//! need a single permission. For all other requests, the handlers check each topic, group or
//! transactional id.

mod responses;
mod whole_request;

pub(crate) use whole_request::refusal;

use crate::codes::Failure;
use crate::handlers::describe_configs::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};
use crate::service::Broker;
use crate::topics;
use millstream_group::TopicFilter;
use millstream_metadata::access::{
    Caller, Operation, Outcome, Permissions, Resource, ResourceType,
};
use millstream_metadata::{CLUSTER_LISTENER, Image, Topic};
use millstream_net::ConnectionContext;
use millstream_protocol::{ApiKey, ResponseError};
use millstream_types::{ADMIN_OPTIONS, TopicConfig, TopicId};
use std::fmt::Display;
use std::sync::Arc;

/// Permissions of one request.
pub(crate) struct Access {
    /// `None` if there is nothing to check or audit.
    permissions: Option<Box<Permissions>>,
    api: ApiKey,
}

impl Broker {
    pub(crate) fn access(
        &self,
        image: &Image,
        connection: &ConnectionContext,
        user: &str,
        api: ApiKey,
    ) -> Access {
        let applies = match api {
            // Produce and Fetch make no changes that the audit log records.
            ApiKey::Produce | ApiKey::Fetch => self.authorizer.is_enforced(image),
            _ => self.authorizer.is_available(image) || image.has_users(),
        };
        let applies = &*connection.listener != CLUSTER_LISTENER
            && (applies || !self.authorizer.is_unlimited(image, user));
        Access {
            permissions: applies.then(|| Box::new(self.permissions(image, connection, user))),
            api,
        }
    }

    pub(crate) fn permissions(
        &self,
        image: &Image,
        connection: &ConnectionContext,
        user: &str,
    ) -> Permissions {
        self.authorizer.permissions(
            image,
            Caller {
                user: user.to_owned(),
                host: connection.peer.ip(),
                protocol: "kafka",
            },
        )
    }
}

impl Access {
    /// Returns whether the operation is allowed, without auditing a refusal.
    pub(crate) fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.permissions
            .as_ref()
            .is_none_or(|permissions| permissions.allows(operation, resource))
    }

    /// Returns whether listings may contain the resource.
    pub(crate) fn can_describe(&self, resource: Resource<'_>) -> bool {
        self.allows(Operation::Describe, resource)
    }

    /// Checks an operation and audits a refusal.
    pub(crate) fn check(
        &self,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), Failure> {
        self.permissions.as_ref().map_or(Ok(()), |permissions| {
            Ok(permissions.check(operation, resource)?)
        })
    }

    pub(crate) fn topic(&self, operation: Operation, name: &str) -> Result<(), Failure> {
        self.check(operation, Resource::topic(name))
    }

    pub(crate) fn group(&self, operation: Operation, name: &str) -> Result<(), Failure> {
        self.check(operation, Resource::group(name))
    }

    /// Checks that the client may take records as a member of a share group.
    pub(crate) fn share_group(&self, name: &str) -> Result<(), Failure> {
        self.permissions.as_ref().map_or(Ok(()), |permissions| {
            Ok(permissions.check_share_group(name)?)
        })
    }

    pub(crate) fn transactional_id(&self, operation: Operation, id: &str) -> Result<(), Failure> {
        self.check(operation, Resource::transactional_id(id))
    }

    pub(crate) fn cluster(&self, operation: Operation) -> Result<(), Failure> {
        self.check(operation, Resource::CLUSTER)
    }

    /// Checks an operation on a resource. The permission `on_cluster` on the cluster also allows
    /// the operation.
    pub(crate) fn cluster_or(
        &self,
        on_cluster: Operation,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), Failure> {
        if self.allows(on_cluster, Resource::CLUSTER) {
            Ok(())
        } else {
            self.check(operation, resource)
        }
    }

    /// Checks that the client may create the topic.
    pub(crate) fn check_create(&self, name: &str) -> Result<(), Failure> {
        self.cluster_or(Operation::Create, Operation::Create, Resource::topic(name))
    }

    /// Checks that only an administrator changes one of [`ADMIN_OPTIONS`]. Kafka has no such rule.
    /// `None` stands for the default value.
    pub(crate) fn check_option_change(
        &self,
        option: &str,
        current: Option<&str>,
        value: Option<&str>,
    ) -> Result<(), Failure> {
        let normal = |value: Option<&str>| {
            let definition = TopicConfig::definition(option).ok()?;
            definition
                .normalize(value.unwrap_or(definition.default))
                .ok()
        };
        if !ADMIN_OPTIONS.contains(&option) || normal(current) == normal(value) {
            return Ok(());
        }
        self.cluster(Operation::Alter).map_err(|failure| {
            Failure::new(
                failure.code,
                format!(
                    "changing {option} needs an administrator: {}",
                    failure.message
                ),
            )
        })
    }

    /// Checks that the client may get a producer id without a transactional id (KIP-679).
    pub(crate) fn check_idempotent_write(&self) -> Result<(), Failure> {
        let writes = self
            .permissions
            .as_ref()
            .is_none_or(|it| it.allows_any(Operation::Write, ResourceType::Topic));
        if writes {
            Ok(())
        } else {
            self.cluster(Operation::IdempotentWrite)
        }
    }

    /// Checks an operation on a resource of the config APIs. Their handlers refuse unknown kinds.
    pub(crate) fn configs(
        &self,
        operation: Operation,
        kind: i8,
        name: &str,
    ) -> Result<(), Failure> {
        config_resource(kind, name).map_or(Ok(()), |resource| self.check(operation, resource))
    }

    /// Returns a topic by name. A refusal does not reveal whether the topic exists.
    pub(crate) fn named<'a>(
        &self,
        operation: Operation,
        image: &'a Image,
        name: &str,
    ) -> Result<&'a Arc<Topic>, Failure> {
        self.topic(operation, name)?;
        topics::named(image, name)
    }

    /// Returns a topic by id. A refusal does not reveal its name.
    pub(crate) fn of_id<'a>(
        &self,
        operation: Operation,
        image: &'a Image,
        id: TopicId,
    ) -> Result<&'a Arc<Topic>, Failure> {
        let topic = topics::of_id(image, id)?;
        match self.topic(operation, &topic.name) {
            Ok(()) => Ok(topic),
            Err(failure) if self.can_describe(Resource::topic(&topic.name)) => Err(failure),
            Err(failure) => Err(Failure::new(
                failure.code,
                format!("the user lacks the permission {operation} on topic {id}"),
            )),
        }
    }

    /// Checks that the description of a group reveals no hidden topic.
    pub(crate) fn check_assigned_topics<'a>(
        &self,
        image: &Image,
        ids: impl Iterator<Item = &'a TopicId>,
    ) -> Result<(), Failure> {
        let checked = ids
            .filter_map(|id| image.topic(*id))
            .try_for_each(|topic| self.topic(Operation::Describe, &topic.name));
        let message = "the group has topics that the user lacks the permission to describe";
        checked.map_err(|_| Failure::new(ResponseError::TopicAuthorizationFailed, message))
    }

    /// Returns the topics that the client's subscription by pattern may match.
    pub(crate) fn visible_topics(&self) -> TopicFilter {
        self.permissions
            .clone()
            .map_or_else(TopicFilter::default, |permissions| {
                TopicFilter::new(move |name| {
                    permissions.allows(Operation::Describe, Resource::topic(name))
                })
            })
    }

    /// Returns the bit field of the operations that the client may do on a resource (KIP-430).
    pub(crate) fn operations(&self, resource: Resource<'_>) -> i32 {
        use Operation as O;
        let own: &[Operation] = match resource.kind {
            ResourceType::Topic => &[O::Read, O::Write, O::Create, O::Delete, O::Alter],
            ResourceType::Group => &[O::Read, O::Delete],
            ResourceType::Cluster if self.can_describe(resource) => {
                &[O::Create, O::Alter, O::ClusterAction, O::IdempotentWrite]
            }
            _ => return 0,
        };
        let all = own
            .iter()
            .chain(&[O::Describe, O::DescribeConfigs, O::AlterConfigs]);
        all.filter(|operation| self.allows(**operation, resource))
            .map(|operation| 1 << operation.code())
            .sum()
    }

    /// Adds a change that the request has made to the audit log.
    pub(crate) fn audit(&self, resource: impl Display) {
        if let Some(permissions) = &self.permissions {
            permissions.audit(
                Outcome::Changed,
                &format!("{:?}", self.api),
                &resource.to_string(),
            );
        }
    }

    pub(crate) const fn api(&self) -> ApiKey {
        self.api
    }

    /// Audits changed options by their names. Values may be secret.
    pub(crate) fn audit_configs<'a>(
        &self,
        kind: i8,
        name: &str,
        options: impl Iterator<Item = &'a str>,
    ) {
        if let Some(resource) = config_resource(kind, name) {
            self.audit(format_args!(
                "{resource} {}",
                options.collect::<Vec<_>>().join(",")
            ));
        }
    }
}

const fn config_resource(kind: i8, name: &str) -> Option<Resource<'_>> {
    match kind {
        TOPIC => Some(Resource::topic(name)),
        GROUP => Some(Resource::group(name)),
        BROKER | BROKER_LOGGER | CLIENT_METRICS => Some(Resource::CLUSTER),
        _ => None,
    }
}
