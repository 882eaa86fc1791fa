//! DescribeAcls, CreateAcls and DeleteAcls. While permissions are not enforced, they respond like a
//! Kafka broker without an authorizer.

use crate::codes::Failure;
use crate::service::{Broker, Call};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl,
};
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse,
};
use millstream_metadata::access::{
    Acl, AclFilter, CreateAcls, DeleteAcls, Operation, PatternType, Permission, ResourceType,
};
use millstream_protocol::ResponseError;

// Codes that only filters have: never renumber.
const ANY: i8 = 1;
const MATCH: i8 = 2;

impl Broker {
    pub(crate) fn describe_acls(
        &self,
        call: &Call<'_>,
        request: DescribeAclsRequest,
    ) -> DescribeAclsResponse {
        let response = DescribeAclsResponse::default();
        let filter = match self
            .check_acl_request(call, Operation::Describe)
            .and_then(|()| filter(&as_filter(request)))
        {
            Ok(filter) => filter,
            Err(failure) => {
                return response
                    .with_error_code(failure.code.code())
                    .with_error_message(failure.text());
            }
        };
        let image = self.image();
        let acls: Vec<&Acl> = image
            .access()
            .acls()
            .filter(|acl| filter.matches(acl))
            .collect();
        let by_pattern = acls.chunk_by(|a, b| {
            (a.resource_type, a.pattern_type, &a.name) == (b.resource_type, b.pattern_type, &b.name)
        });
        response.with_resources(by_pattern.map(described).collect())
    }

    pub(crate) async fn create_acls(
        &self,
        call: &Call<'_>,
        request: CreateAclsRequest,
    ) -> CreateAclsResponse {
        let result = AclCreationResult::default;
        let failed = |failure: Failure| {
            result()
                .with_error_code(failure.code.code())
                .with_error_message(failure.text())
        };
        CreateAclsResponse::default().with_results(
            match self.add_acls(call, &request.creations).await {
                Ok(outcomes) => outcomes
                    .into_iter()
                    .map(|outcome| outcome.map_or_else(failed, |()| result()))
                    .collect(),
                Err(failure) => vec![failed(failure); request.creations.len()],
            },
        )
    }

    pub(crate) async fn delete_acls(
        &self,
        call: &Call<'_>,
        request: DeleteAclsRequest,
    ) -> DeleteAclsResponse {
        let result = DeleteAclsFilterResult::default;
        let matched =
            |acls: Vec<Acl>| result().with_matching_acls(acls.into_iter().map(deleted).collect());
        DeleteAclsResponse::default().with_filter_results(
            match self.remove_acls(call, &request.filters).await {
                Ok(matches) => matches.into_iter().map(matched).collect(),
                Err(failure) => {
                    let failed = result()
                        .with_error_code(failure.code.code())
                        .with_error_message(failure.text());
                    vec![failed; request.filters.len()]
                }
            },
        )
    }

    async fn add_acls(
        &self,
        call: &Call<'_>,
        creations: &[AclCreation],
    ) -> Result<Vec<Result<(), Failure>>, Failure> {
        self.check_acl_request(call, Operation::Alter)?;
        let acls: Vec<Acl> = creations.iter().map(acl).collect::<Result<_, _>>()?;
        let outcomes = self
            .quorum
            .ask(CreateAcls(acls.clone()))
            .await?
            .into_iter()
            .zip(acls);
        Ok(outcomes
            .map(|(outcome, acl)| {
                outcome
                    .map(|()| call.access.audit(acl))
                    .map_err(Failure::from)
            })
            .collect())
    }

    async fn remove_acls(
        &self,
        call: &Call<'_>,
        filters: &[DeleteAclsFilter],
    ) -> Result<Vec<Vec<Acl>>, Failure> {
        self.check_acl_request(call, Operation::Alter)?;
        let filters = filters.iter().map(filter).collect::<Result<_, _>>()?;
        let matches = self.quorum.ask(DeleteAcls(filters)).await?;
        matches
            .iter()
            .flatten()
            .for_each(|acl| call.access.audit(acl));
        Ok(matches)
    }

    fn check_acl_request(&self, call: &Call<'_>, operation: Operation) -> Result<(), Failure> {
        if self.authorizer.is_enforced(&self.image()) {
            return call.access.cluster(operation);
        }
        let message = "No Authorizer is configured. Every client has all permissions; to limit them, start the node with super.users=User:NAME";
        Err(Failure::new(ResponseError::SecurityDisabled, message))
    }
}

fn acl(sent: &AclCreation) -> Result<Acl, Failure> {
    Ok(Acl {
        resource_type: parse_code("resource type", sent.resource_type, ResourceType::from_code)?,
        pattern_type: parse_code(
            "pattern type",
            sent.resource_pattern_type,
            PatternType::from_code,
        )?,
        name: sent.resource_name.to_string(),
        principal: sent.principal.to_string(),
        host: sent.host.to_string(),
        operation: parse_code("operation", sent.operation, Operation::from_code)?,
        permission: parse_code(
            "permission type",
            sent.permission_type,
            Permission::from_code,
        )?,
    })
}

fn filter(sent: &DeleteAclsFilter) -> Result<AclFilter, Failure> {
    let is_match = sent.pattern_type_filter == MATCH;
    let pattern = if is_match {
        ANY
    } else {
        sent.pattern_type_filter
    };
    Ok(AclFilter {
        resource_type: parse_code_or_any(
            "resource type",
            sent.resource_type_filter,
            ResourceType::from_code,
        )?,
        pattern_type: parse_code_or_any("pattern type", pattern, PatternType::from_code)?,
        name: sent.resource_name_filter.as_ref().map(ToString::to_string),
        principal: sent.principal_filter.as_ref().map(ToString::to_string),
        host: sent.host_filter.as_ref().map(ToString::to_string),
        operation: parse_code_or_any("operation", sent.operation, Operation::from_code)?,
        permission: parse_code_or_any(
            "permission type",
            sent.permission_type,
            Permission::from_code,
        )?,
        is_match,
    })
}

fn as_filter(request: DescribeAclsRequest) -> DeleteAclsFilter {
    DeleteAclsFilter::default()
        .with_resource_type_filter(request.resource_type_filter)
        .with_pattern_type_filter(request.pattern_type_filter)
        .with_resource_name_filter(request.resource_name_filter)
        .with_principal_filter(request.principal_filter)
        .with_host_filter(request.host_filter)
        .with_operation(request.operation)
        .with_permission_type(request.permission_type)
}

fn parse_code<T>(what: &str, code: i8, parse: fn(i8) -> Option<T>) -> Result<T, Failure> {
    parse(code).ok_or_else(|| {
        Failure::new(
            ResponseError::InvalidRequest,
            format!("an ACL can't have the {what} {code}"),
        )
    })
}

fn parse_code_or_any<T>(
    what: &str,
    code: i8,
    parse: fn(i8) -> Option<T>,
) -> Result<Option<T>, Failure> {
    (code != ANY)
        .then(|| parse_code(what, code, parse))
        .transpose()
}

/// Describes the ACLs of one resource pattern. `acls` is never empty.
fn described(acls: &[&Acl]) -> DescribeAclsResource {
    let entries = acls.iter().map(|acl| {
        AclDescription::default()
            .with_principal(acl.principal.clone().into())
            .with_host(acl.host.clone().into())
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code())
    });
    DescribeAclsResource::default()
        .with_resource_type(acls[0].resource_type.code())
        .with_pattern_type(acls[0].pattern_type.code())
        .with_resource_name(acls[0].name.clone().into())
        .with_acls(entries.collect())
}

fn deleted(acl: Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_resource_type(acl.resource_type.code())
        .with_pattern_type(acl.pattern_type.code())
        .with_resource_name(acl.name.into())
        .with_principal(acl.principal.into())
        .with_host(acl.host.into())
        .with_operation(acl.operation.code())
        .with_permission_type(acl.permission.code())
}
