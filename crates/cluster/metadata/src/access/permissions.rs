//! Decides what one caller may do, by the rules of Kafka's StandardAuthorizer and by roles.

use super::{
    ANONYMOUS, AccessState, Acl, AuditEvent, Authorizer, Operation, Outcome, PatternType,
    Permission, Resource, ResourceType, Role, WILDCARD,
};
use crate::Map;
use millstream_sasl::{Credential, Scram};
use millstream_types::internal_topics::{AUDIT_TOPIC, is_reserved};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// Origin of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// User name without the prefix `User:`.
    pub user: String,
    pub host: IpAddr,
    /// `kafka`, `http`, `postgres` or `cluster`.
    pub protocol: &'static str,
}

/// Refusal of an operation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("user {user:?} lacks the permission {operation} on {kind} {name:?}: {}", self.advice())]
pub struct Denied {
    pub user: String,
    pub operation: Operation,
    pub kind: ResourceType,
    pub name: String,
    /// Set if the user may read the topic itself, but not one whose records it has.
    is_for_origin: bool,
}

impl Denied {
    fn advice(&self) -> &'static str {
        let resource = Resource {
            kind: self.kind,
            name: &self.name,
        };
        if changes_audit_log(self.operation, resource) {
            "only the node changes the audit log"
        } else if self.is_for_origin {
            "it has records of other topics, such as their dead letters; ask an administrator for Read on those too"
        } else if self.user == ANONYMOUS {
            "log in, or ask an administrator for a role or an ACL that allows it"
        } else {
            "ask an administrator for a role or an ACL that allows it"
        }
    }
}

/// Permissions of one caller at one moment.
#[derive(Clone)]
pub struct Permissions {
    pub(super) authorizer: Authorizer,
    pub(super) state: AccessState,
    pub(super) credentials: Map<(String, Scram), Arc<Credential>>,
    pub(super) caller: Caller,
    pub(super) role: Option<Role>,
    /// See [`Authorizer::is_unlimited`].
    pub(super) is_unlimited: bool,
    pub(super) is_audited: bool,
    pub(super) token: Option<Arc<str>>,
}

impl Permissions {
    #[must_use]
    pub const fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Names the caller's token in the audit events.
    #[must_use]
    pub fn with_token(self, token: Option<Arc<str>>) -> Self {
        Self { token, ..self }
    }

    /// Returns whether the operation is allowed. A refusal is not audited, so this suits the
    /// filtering of listings.
    #[must_use]
    pub fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        if changes_audit_log(operation, resource) {
            return false;
        }
        self.is_unlimited
            || self.allows_itself(operation, resource) && self.origins_allow(operation, resource)
    }

    /// Decides by the ACLs of the resource and by the role.
    pub(super) fn allows_itself(&self, operation: Operation, resource: Resource<'_>) -> bool {
        // The node's own topics hold copies of records, which a wildcard or the default would
        // reveal despite a denial.
        let is_own = resource.kind == ResourceType::Topic && is_reserved(resource.name);
        let mut is_allowed = false;
        for acl in self.acls_of(resource) {
            match acl.permission {
                _ if !acl.applies(&self.caller, operation) => {}
                Permission::Deny => return false,
                Permission::Allow => is_allowed |= !is_own || acl.name != WILDCARD,
            }
        }
        let is_open = || {
            !is_own
                && self.authorizer.policy.allows_without_acl
                && self.state.acls_of(resource).next().is_none()
        };
        is_allowed
            || self
                .role
                .map_or_else(is_open, |role| self.role_allows(role, operation, resource))
    }

    /// Read on a group commits its offsets, and wrong offsets make its owner skip records. So the
    /// role `read-only` has it only for its user's own groups.
    fn role_allows(&self, role: Role, operation: Operation, resource: Resource<'_>) -> bool {
        let user = self.caller.user.as_str();
        let is_foreign_group = role == Role::ReadOnly
            && (operation, resource.kind) == (Operation::Read, ResourceType::Group)
            && !self.state.reads_any_group(user)
            && !self.owns_group(resource.name);
        !is_foreign_group && role.allows(operation, resource)
    }

    /// Returns whether the caller has the longest user name with which a group's name begins.
    fn owns_group(&self, group: &str) -> bool {
        let Some(rest) = group.strip_prefix(self.caller.user.as_str()) else {
            return false;
        };
        let mut key = (self.caller.user.clone(), Scram::Sha256);
        !rest.chars().any(|letter| {
            key.0.push(letter);
            self.state.has_user(&key.0)
                || self.authorizer.policy.super_users.contains(&key.0)
                || self.authorizer.initial_users().contains(&key.0)
                || Scram::ALL.into_iter().any(|mechanism| {
                    key.1 = mechanism;
                    self.credentials.contains_key(&key)
                })
        })
    }

    /// Returns whether an ACL for this name or one of its prefixes allows the operation. Roles and
    /// ACLs for `*` do not count, because they cover every name.
    #[must_use]
    pub fn allows_by_name(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let mut acls = self.acls_of(resource);
        self.allows(operation, resource)
            && acls.any(|acl| acl.name != WILDCARD && acl.applies(&self.caller, operation))
    }

    /// Returns whether the operation is allowed on every possible topic with this prefix.
    #[must_use]
    pub fn allows_prefix(&self, operation: Operation, prefix: &str) -> bool {
        self.holds_below(prefix, |name| self.allows(operation, Resource::topic(name)))
    }

    /// Returns whether a condition on ACLs holds for every possible topic with this prefix.
    pub(super) fn holds_below(&self, prefix: &str, holds: impl Fn(&str) -> bool) -> bool {
        let inner = self
            .state
            .acls()
            .filter(|acl| acl.resource_type == ResourceType::Topic && acl.name.starts_with(prefix));
        // The answer can change only at the name of an ACL. With a null character, a name stands
        // for all longer names that have no ACL of their own.
        let mut names = inner.map(|acl| &*acl.name).chain([prefix]);
        names.all(|name| holds(name) && holds(&format!("{name}\0")))
    }

    /// Checks Read on a share group. The role `read-only` does not give it, because a member takes
    /// records away from the other members.
    ///
    /// # Errors
    /// The caller lacks the permission.
    pub fn check_share_group(&self, group: &str) -> Result<(), Denied> {
        let group = Resource::group(group);
        let applies = |acl: &Acl| acl.applies(&self.caller, Operation::Read);
        if self.role == Some(Role::ReadOnly) && !self.acls_of(group).any(applies) {
            return Err(self.deny(Operation::Read, group));
        }
        self.check(Operation::Read, group)
    }

    /// Checks an operation and audits a refusal.
    ///
    /// # Errors
    /// The caller lacks the permission.
    pub fn check(&self, operation: Operation, resource: Resource<'_>) -> Result<(), Denied> {
        if self.allows(operation, resource) {
            return Ok(());
        }
        Err(self.deny(operation, resource))
    }

    /// Audits a refusal, and returns it.
    #[must_use]
    pub fn deny(&self, operation: Operation, resource: Resource<'_>) -> Denied {
        self.audit(Outcome::Denied, operation.name(), &resource.to_string());
        Denied {
            user: self.caller.user.clone(),
            operation,
            kind: resource.kind,
            name: resource.name.to_owned(),
            is_for_origin: self.allows_itself(operation, resource)
                && !self.origins_allow(operation, resource),
        }
    }

    /// Returns whether the operation is allowed on at least one possible resource of a type
    /// (KIP-679).
    #[must_use]
    pub fn allows_any(&self, operation: Operation, kind: ResourceType) -> bool {
        // No ACL has an empty name, so this covers roles, wildcards and the default.
        if self.allows(operation, Resource { kind, name: "" }) {
            return true;
        }
        let applies = |acl: &Acl, permission| {
            acl.permission == permission && acl.applies(&self.caller, operation)
        };
        let mut allowing = self
            .state
            .user_acls(&self.caller.user)
            .filter(|acl| acl.resource_type == kind && applies(acl, Permission::Allow));
        allowing.any(|allow| {
            // If a prefix is allowed, denying one literal name leaves the other names with that
            // prefix allowed.
            let is_as_wide = |deny: &Acl| {
                allow.pattern_type == PatternType::Literal
                    || deny.pattern_type == PatternType::Prefixed
                    || deny.name == WILDCARD
            };
            let mut others = self.acls_of(Resource {
                kind,
                name: &allow.name,
            });
            !others.any(|acl| applies(acl, Permission::Deny) && is_as_wide(acl))
        })
    }

    /// Adds an event to the audit log. The texts must not contain secrets.
    pub fn audit(&self, outcome: Outcome, action: &str, resource: &str) {
        if let Some(log) = self.authorizer.audit.as_ref().filter(|_| self.is_audited) {
            log.record(AuditEvent {
                caller: &self.caller,
                token: self.token.as_deref(),
                outcome,
                action,
                resource,
            });
        }
    }

    /// Returns the ACLs of a resource that can apply to the caller.
    pub(super) fn acls_of<'a>(&'a self, resource: Resource<'a>) -> impl Iterator<Item = &'a Acl> {
        self.state.user_acls_of(&self.caller.user, resource)
    }
}

impl fmt::Debug for Permissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Permissions")
            .field("caller", &self.caller)
            .field("role", &self.role)
            .finish_non_exhaustive()
    }
}

fn changes_audit_log(operation: Operation, resource: Resource<'_>) -> bool {
    resource == Resource::topic(AUDIT_TOPIC)
        && !matches!(
            operation,
            Operation::Read | Operation::Describe | Operation::DescribeConfigs
        )
}
