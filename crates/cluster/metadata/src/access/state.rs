//! The part of the image that holds ACLs, roles and tokens.

use super::{Acl, PatternType, Resource, ResourceType, Role, WILDCARD};
use crate::{Map, Record};
use millstream_types::BrokerId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// API token or session of a user. Stored: never rename its fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Token {
    /// Name, unique among the tokens of its user.
    pub name: String,
    pub user: String,
    /// SHA-256 of the secret in lower-case hex. The secret itself is not stored. An access key has
    /// its id here, which is the hash of no secret.
    pub sha256: String,
    pub created_ms: i64,
    pub expires_ms: Option<i64>,
    /// Set for a login to the console.
    pub is_session: bool,
    /// Binds the token to a password in the options of the nodes, which changes without a record.
    /// The token is valid only while that password gives the same stamp.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_stamp: Option<String>,
}

impl Token {
    #[must_use]
    pub fn is_expired(&self, now_ms: i64) -> bool {
        self.expires_ms
            .is_some_and(|expires_ms| expires_ms <= now_ms)
    }
}

/// Sets of ACLs by resource name or prefix.
type ByName = Map<Arc<str>, Map<Arc<Acl>, ()>>;

/// ACLs by the resources that they apply to. Empty maps are dropped, so that equal indexes compare
/// equal.
#[derive(Debug, Clone, Default, PartialEq)]
struct AclIndex(Map<(ResourceType, PatternType), ByName>);

/// ACLs, roles and tokens. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AccessState {
    /// Set with the first ACL or role and never cleared, so that deleting the last one does not
    /// open the cluster.
    pub(crate) is_enforced: bool,
    acls: AclIndex,
    /// The same ACLs by user, so that a check does not read those of other users.
    acls_by_user: Map<Arc<str>, AclIndex>,
    /// Roles by user, each with the `has_own_groups` of its record.
    roles: Map<Arc<str>, (Role, bool)>,
    /// Tokens by the hash of their secret.
    tokens: Map<Arc<str>, Arc<Token>>,
    /// Names of the initial users of each registered node that has any.
    initial_users: Map<BrokerId, Arc<BTreeSet<String>>>,
}

impl AclIndex {
    fn all(&self) -> impl Iterator<Item = &Acl> {
        let sets = self.0.values().flat_map(Map::values);
        sets.flat_map(Map::keys).map(|acl| &**acl)
    }

    /// Costs one lookup per character of the resource's name.
    fn of<'a>(&'a self, resource: Resource<'a>) -> impl Iterator<Item = &'a Acl> {
        let Resource { kind, name } = resource;
        let literal = self.0.get(&(kind, PatternType::Literal)).into_iter();
        let literal = literal
            .flat_map(move |by_name| [by_name.get(name), by_name.get(WILDCARD)])
            .flatten();
        let prefixed = self.0.get(&(kind, PatternType::Prefixed)).into_iter();
        let prefixed = prefixed.flat_map(move |by_name| {
            (1..=name.len()).filter_map(move |len| by_name.get(name.get(..len)?))
        });
        literal
            .chain(prefixed)
            .flat_map(Map::keys)
            .map(|acl| &**acl)
    }

    fn set(&mut self, acl: &Arc<Acl>, is_present: bool) {
        let key = (acl.resource_type, acl.pattern_type);
        let mut by_name = self.0.remove(&key).unwrap_or_default();
        let mut acls = by_name.remove(&*acl.name).unwrap_or_default();
        if is_present {
            acls.insert(acl.clone(), ());
        } else {
            acls.remove(acl);
        }
        if !acls.is_empty() {
            by_name.insert(acl.name.as_str().into(), acls);
        }
        if !by_name.is_empty() {
            self.0.insert(key, by_name);
        }
    }
}

impl AccessState {
    /// All ACLs in their sort order.
    pub fn acls(&self) -> impl Iterator<Item = &Acl> {
        self.acls.all()
    }

    /// Stored roles, sorted by user.
    pub fn roles(&self) -> impl Iterator<Item = (&str, Role)> {
        self.roles.iter().map(|(user, (role, _))| (&**user, *role))
    }

    /// Stored role of a user.
    #[must_use]
    pub fn role(&self, user: &str) -> Option<Role> {
        self.roles.get(user).map(|(role, _)| *role)
    }

    /// Returns whether the user's role, or else that of `*`, is a `read-only` of an earlier release,
    /// which consumes in every group.
    #[must_use]
    pub fn reads_any_group(&self, user: &str) -> bool {
        let stored = self.roles.get(user).or_else(|| self.roles.get(WILDCARD));
        stored == Some(&(Role::ReadOnly, false))
    }

    /// All tokens, including expired ones that are not removed yet.
    pub fn tokens(&self) -> impl Iterator<Item = &Token> {
        self.tokens.values().map(|token| &**token)
    }

    /// Returns the token whose secret has this hash, unless it has expired.
    #[must_use]
    pub fn token(&self, sha256: &str, now_ms: i64) -> Option<&Token> {
        self.tokens
            .get(sha256)
            .map(|token| &**token)
            .filter(|token| !token.is_expired(now_ms))
    }

    /// Returns whether these are the stored names of a node's initial users.
    #[must_use]
    pub fn lists_initial_users(&self, broker: BrokerId, users: &BTreeSet<String>) -> bool {
        let stored = self.initial_users.get(&broker);
        stored.map_or(users.is_empty(), |stored| **stored == *users)
    }

    /// Returns whether a user has a role or an ACL, or is an initial user of a node.
    pub(super) fn has_user(&self, user: &str) -> bool {
        self.roles.contains_key(user)
            || self.acls_by_user.contains_key(user)
            || self.has_initial_user(user)
    }

    pub(super) fn has_initial_user(&self, user: &str) -> bool {
        self.initial_users
            .values()
            .any(|names| names.contains(user))
    }

    pub(crate) fn set_initial_users(&mut self, broker: BrokerId, users: &BTreeSet<String>) {
        if users.is_empty() {
            self.initial_users.remove(&broker);
        } else {
            self.initial_users.insert(broker, Arc::new(users.clone()));
        }
    }

    /// ACLs of all principals that apply to a resource.
    pub(super) fn acls_of<'a>(&'a self, resource: Resource<'a>) -> impl Iterator<Item = &'a Acl> {
        self.acls.of(resource)
    }

    /// ACLs for this user or for all users.
    pub(super) fn user_acls(&self, user: &str) -> impl Iterator<Item = &Acl> {
        self.indexes_of(user).flat_map(AclIndex::all)
    }

    /// Those of [`Self::user_acls`] that apply to a resource.
    pub(super) fn user_acls_of<'a>(
        &'a self,
        user: &str,
        resource: Resource<'a>,
    ) -> impl Iterator<Item = &'a Acl> {
        self.indexes_of(user)
            .flat_map(move |acls| acls.of(resource))
    }

    fn indexes_of(&self, user: &str) -> impl Iterator<Item = &AclIndex> {
        let indexes = [user, WILDCARD].map(|user| self.acls_by_user.get(user));
        indexes.into_iter().flatten()
    }

    pub(super) fn contains(&self, acl: &Acl) -> bool {
        let by_name = self.acls.0.get(&(acl.resource_type, acl.pattern_type));
        by_name
            .and_then(|by_name| by_name.get(&*acl.name))
            .is_some_and(|acls| acls.contains_key(acl))
    }

    /// Adds or removes an ACL.
    pub(crate) fn set_acl(&mut self, acl: &Acl, is_present: bool) {
        let shared = Arc::new(acl.clone());
        self.acls.set(&shared, is_present);
        // An ACL for another type of principal applies to no caller.
        let Some(user) = acl.principal.strip_prefix("User:") else {
            return;
        };
        let mut own = self.acls_by_user.remove(user).unwrap_or_default();
        own.set(&shared, is_present);
        if !own.0.is_empty() {
            self.acls_by_user.insert(user.into(), own);
        }
    }

    pub(crate) fn set_role(&mut self, user: &str, role: Option<Role>, has_own_groups: bool) {
        match role {
            Some(role) => self.roles.insert(user.into(), (role, has_own_groups)),
            None => self.roles.remove(user),
        };
    }

    pub(crate) fn add_token(&mut self, token: &Token) {
        self.tokens
            .insert(token.sha256.as_str().into(), Arc::new(token.clone()));
    }

    pub(crate) fn remove_token(&mut self, sha256: &str) {
        self.tokens.remove(sha256);
    }

    /// Records that create this state from an empty one.
    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        let enforced = self.is_enforced.then_some(Record::EnforcePermissions {});
        let roles = self.roles.iter();
        let roles = roles.map(|(user, (role, has_own_groups))| Record::Role {
            user: user.to_string(),
            role: Some(*role),
            has_own_groups: *has_own_groups,
        });
        let acls = self.acls().cloned().map(Record::Acl);
        let tokens = self.tokens().cloned().map(Record::Token);
        let users = self.initial_users.iter();
        let users = users.map(|(broker, users)| Record::InitialUsers {
            broker: *broker,
            users: BTreeSet::clone(users),
        });
        let permissions = enforced.into_iter().chain(acls).chain(roles);
        permissions.chain(tokens).chain(users)
    }
}
