//! The authorizer of a node: decides whether permissions are enforced, and which role a user has.

use super::{
    ANONYMOUS, Acl, AclFilter, AuditLog, Caller, Origins, PatternType, Permissions, Resource, Role,
    WILDCARD,
};
use crate::{Error, Image};
use millstream_sasl::InitialUsers;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

/// Options of a node that concern permissions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Policy {
    /// Set by `authorizer.class.name`.
    pub has_authorizer: bool,
    /// `super.users`, without the prefix `User:`.
    pub super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_without_acl: bool,
    /// Set if an identity provider has users for the node.
    pub has_provider: bool,
    /// `allow.anonymous.clients`.
    pub allows_anonymous: bool,
    /// `allow.outdated.logins`.
    pub allows_outdated_logins: bool,
}

impl Policy {
    fn is_explicit(&self) -> bool {
        self.has_authorizer || !self.super_users.is_empty()
    }
}

/// Source of the permissions of callers. Cheap to clone.
#[derive(Clone, Default)]
pub struct Authorizer {
    pub(super) policy: Arc<Policy>,
    pub(super) audit: Option<Arc<dyn AuditLog>>,
    pub(super) origins: Option<Arc<dyn Origins>>,
    initial_users: InitialUsers,
}

impl Authorizer {
    #[must_use]
    pub fn new(policy: Policy, audit: Option<Arc<dyn AuditLog>>) -> Self {
        Self {
            policy: Arc::new(policy),
            audit,
            origins: None,
            initial_users: InitialUsers::default(),
        }
    }

    #[must_use]
    pub fn with_initial_users(self, initial_users: InitialUsers) -> Self {
        Self {
            initial_users,
            ..self
        }
    }

    #[must_use]
    pub fn with_origins(self, origins: Arc<dyn Origins>) -> Self {
        Self {
            origins: Some(origins),
            ..self
        }
    }

    /// Returns the users of this node's `sasl.users` and `sasl.users.file`.
    #[must_use]
    pub const fn initial_users(&self) -> &InitialUsers {
        &self.initial_users
    }

    /// Returns whether any node has this initial user. A changed file reaches the nodes at different
    /// times, and one that lacks a user must not take away the rights of its deployments.
    #[must_use]
    pub fn is_initial_user(&self, image: &Image, user: &str) -> bool {
        image.access().has_initial_user(user) || self.initial_users.contains(user)
    }

    /// Returns whether users are limited to their roles and ACLs.
    #[must_use]
    pub fn is_enforced(&self, image: &Image) -> bool {
        self.policy.is_explicit() || image.access().is_enforced
    }

    #[must_use]
    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Returns whether the node has users, and so gives a client without a login only the rights
    /// that were granted to [`ANONYMOUS`].
    #[must_use]
    pub fn requires_login(&self, image: &Image) -> bool {
        !self.policy.allows_anonymous
            && (self.policy.has_provider
                || !image.scram_credentials().is_empty()
                || !self.initial_users.is_empty())
    }

    /// Returns whether the user has all rights: as a super user, or because permissions are not
    /// enforced yet.
    #[must_use]
    pub fn is_unlimited(&self, image: &Image, user: &str) -> bool {
        if self.is_enforced(image) {
            return self.policy.super_users.contains(user);
        }
        user != ANONYMOUS || !self.requires_login(image)
    }

    /// Returns whether the node accepts roles and ACLs.
    #[must_use]
    pub fn is_available(&self, image: &Image) -> bool {
        self.is_enforced(image) || !self.initial_users.is_empty()
    }

    /// Checks that the node accepts roles and ACLs.
    ///
    /// # Errors
    /// The node has no administrator, so the first role or ACL would lock everyone out.
    pub fn require_available(&self, image: &Image) -> Result<(), Error> {
        if self.is_available(image) {
            return Ok(());
        }
        let reason = "No Authorizer is configured. Roles and ACLs need an administrator: start the node with a user \
                      in sasl.users.file, or with super.users=User:NAME";
        Err(Error::InvalidRequest {
            reason: reason.to_owned(),
        })
    }

    /// Returns the role that applies to a user.
    #[must_use]
    pub fn role(&self, image: &Image, user: &str) -> Option<Role> {
        if self.is_unlimited(image, user) {
            return Some(Role::Admin);
        }
        let is_first_admin = !self.policy.is_explicit() && self.is_initial_user(image, user);
        let default = || image.access().role(WILDCARD).filter(|_| user != ANONYMOUS);
        image
            .access()
            .role(user)
            .or(is_first_admin.then_some(Role::Admin))
            .or_else(default)
    }

    /// Returns the permissions of a caller in this image. They do not follow later changes.
    #[must_use]
    pub fn permissions(&self, image: &Image, caller: Caller) -> Permissions {
        Permissions {
            authorizer: self.clone(),
            state: image.access().clone(),
            credentials: image.scram_credentials().clone(),
            is_unlimited: self.is_unlimited(image, &caller.user),
            token: None,
            is_audited: self.is_available(image) || image.has_users(),
            role: self.role(image, &caller.user),
            caller,
        }
    }

    /// Returns one of the `removed` ACLs without which `allow.everyone.if.no.acl.found` would open a
    /// resource to all users.
    #[must_use]
    pub fn last_protection(&self, image: &Image, removed: &AclFilter) -> Option<Acl> {
        let is_prefix = |acl: &Acl| acl.pattern_type == PatternType::Prefixed;
        let is_wildcard = |acl: &Acl| !is_prefix(acl) && acl.name == WILDCARD;
        let has_substitute = |acl: &Acl| {
            let resource = Resource {
                kind: acl.resource_type,
                name: &acl.name,
            };
            let is_single = !is_prefix(acl) && !is_wildcard(acl);
            image.access().acls_of(resource).any(|other| {
                !removed.matches(other)
                    && (is_single || is_wildcard(other) || is_prefix(acl) && is_prefix(other))
            })
        };
        if !self.policy.allows_without_acl {
            return None;
        }
        let mut acls = image.access().acls();
        acls.find(|acl| removed.matches(acl) && !has_substitute(acl))
            .cloned()
    }
}

impl Image {
    /// Returns whether the metadata has a password, or has ever had a role or an ACL.
    #[must_use]
    pub fn has_users(&self) -> bool {
        self.access().is_enforced || !self.scram_credentials().is_empty()
    }
}

impl fmt::Debug for Authorizer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authorizer")
            .field("policy", &self.policy)
            .finish_non_exhaustive()
    }
}
