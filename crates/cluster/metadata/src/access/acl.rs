//! Access control entries, the resources that they apply to, and filters that select them.

use super::{CLUSTER_NAME, Caller, Operation, PatternType, Permission, ResourceType, WILDCARD};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::IpAddr;

/// Target of an operation. It need not exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Resource<'a> {
    pub kind: ResourceType,
    pub name: &'a str,
}

impl<'a> Resource<'a> {
    pub const CLUSTER: Self = Self {
        kind: ResourceType::Cluster,
        name: CLUSTER_NAME,
    };

    #[must_use]
    pub const fn topic(name: &'a str) -> Self {
        Self {
            kind: ResourceType::Topic,
            name,
        }
    }

    #[must_use]
    pub const fn group(name: &'a str) -> Self {
        Self {
            kind: ResourceType::Group,
            name,
        }
    }

    #[must_use]
    pub const fn transactional_id(name: &'a str) -> Self {
        Self {
            kind: ResourceType::TransactionalId,
            name,
        }
    }
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind, self.name)
    }
}

/// Kafka's ACL binding. Stored: never rename its fields.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Acl {
    pub resource_type: ResourceType,
    pub pattern_type: PatternType,
    /// Name or prefix of resources. The literal `*` stands for all.
    pub name: String,
    /// `User:NAME`, or `User:*` for all users.
    pub principal: String,
    /// IP address of the client, or `*`.
    pub host: String,
    pub operation: Operation,
    pub permission: Permission,
}

impl Acl {
    /// Returns whether the ACL applies to the resource of its type with this name.
    pub(super) fn covers(&self, name: &str) -> bool {
        match self.pattern_type {
            PatternType::Literal => self.name == name || self.name == WILDCARD,
            PatternType::Prefixed => name.starts_with(&self.name),
        }
    }

    /// Returns whether the ACL applies to this operation of the caller. Only ACLs that allow have
    /// implied operations.
    pub(super) fn applies(&self, caller: &Caller, operation: Operation) -> bool {
        let is_implied = self.permission == Permission::Allow && self.operation.implies(operation);
        (self.operation == operation || self.operation == Operation::All || is_implied)
            && self
                .principal
                .strip_prefix("User:")
                .is_some_and(|user| user == caller.user || user == WILDCARD)
            && (self.host == WILDCARD
                || self
                    .host
                    .parse()
                    .is_ok_and(|host: IpAddr| host.to_canonical() == caller.host.to_canonical()))
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            resource_type,
            pattern_type,
            name,
            principal,
            host,
            operation,
            permission,
        } = self;
        write!(
            f,
            "{permission} {principal} from {host} to {operation} {pattern_type} {resource_type}:{name}"
        )
    }
}

/// Selects ACLs. A field without a value matches all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclFilter {
    pub resource_type: Option<ResourceType>,
    pub pattern_type: Option<PatternType>,
    pub name: Option<String>,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<Operation>,
    pub permission: Option<Permission>,
    /// Kafka's pattern type MATCH: `name` also selects the wildcard and the prefixes that apply to
    /// it.
    pub is_match: bool,
}

impl AclFilter {
    #[must_use]
    pub fn matches(&self, acl: &Acl) -> bool {
        self.resource_type
            .is_none_or(|kind| kind == acl.resource_type)
            && self
                .pattern_type
                .is_none_or(|pattern| pattern == acl.pattern_type)
            && self.name.as_ref().is_none_or(|name| {
                if self.is_match {
                    acl.covers(name)
                } else {
                    *name == acl.name
                }
            })
            && self
                .principal
                .as_ref()
                .is_none_or(|principal| *principal == acl.principal)
            && self.host.as_ref().is_none_or(|host| *host == acl.host)
            && self
                .operation
                .is_none_or(|operation| operation == acl.operation)
            && self
                .permission
                .is_none_or(|permission| permission == acl.permission)
    }
}

impl From<Acl> for AclFilter {
    fn from(acl: Acl) -> Self {
        Self {
            resource_type: Some(acl.resource_type),
            pattern_type: Some(acl.pattern_type),
            name: Some(acl.name),
            principal: Some(acl.principal),
            host: Some(acl.host),
            operation: Some(acl.operation),
            permission: Some(acl.permission),
            is_match: false,
        }
    }
}
