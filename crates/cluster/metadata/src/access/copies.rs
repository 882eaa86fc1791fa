//! Keeps a user from reading, in a *copy*, the records of a topic that the user may not read.
//!
//! A copy is a topic that gets records of other topics unchanged, such as dead letters or late rows.
//! Those topics are its *origins*. Read on a copy needs Read on each origin, and on their origins.

use super::{Acl, Operation, Permission, Permissions, Resource, ResourceType, WILDCARD};
use crate::dead_letter_topics::origin_of;
use millstream_types::internal_topics::is_reserved;

/// Endings of the names that the node gives to copies.
const ENDINGS: [&str; 4] = ["-dead-letters", ".dead-letters", ".share-groups", "-late"];
/// Topic of the bus that alerts of release 0.4 share.
const SHARED_BUS: &str = "bus.system";

/// Port to the origins that follow from the specs of objects.
pub trait Origins: Send + Sync + 'static {
    /// Returns the names and patterns of a topic's origins. It is called for each Read that is
    /// checked, so it must be fast, and must check no permission.
    fn of(&self, topic: &str) -> Vec<String>;
}

impl Permissions {
    /// Returns whether the origins of a resource permit the operation.
    pub(super) fn origins_allow(&self, operation: Operation, resource: Resource<'_>) -> bool {
        if (operation, resource.kind) != (Operation::Read, ResourceType::Topic) {
            return true;
        }
        let mut found: Vec<String> = Vec::new();
        let mut origins = self.origins_of(resource.name);
        let mut is_granted = !origins.is_empty() && self.is_granted(resource.name);
        for next in 0.. {
            for origin in origins {
                if !self.allows_origin(&origin, is_granted) {
                    return false;
                }
                if !found.contains(&origin) {
                    found.push(origin);
                }
            }
            let Some(copy) = found.get(next) else { break };
            origins = self.origins_of(copy);
            is_granted = self.is_granted(copy);
        }
        true
    }

    fn origins_of(&self, topic: &str) -> Vec<String> {
        let port = self.authorizer.origins.as_ref();
        let mut origins = port.map_or_else(Vec::new, |port| port.of(topic));
        origins.extend(origin_of(topic).map(str::to_owned));
        origins
    }

    /// Returns whether an ACL grants a copy, so that only a denial of an origin counts. Every writer
    /// of an ordinary topic can name it for its dead letters, which must not lock its readers out.
    fn is_granted(&self, copy: &str) -> bool {
        let is_only_copy = copy == SHARED_BUS || ENDINGS.iter().any(|it| copy.ends_with(it));
        let names = |acl: &Acl| acl.name != WILDCARD && acl.applies(&self.caller, Operation::Read);
        !is_only_copy && self.acls_of(Resource::topic(copy)).any(names)
    }

    fn allows_origin(&self, origin: &str, is_granted: bool) -> bool {
        let denies = |acl: &Acl| {
            acl.permission == Permission::Deny && acl.applies(&self.caller, Operation::Read)
        };
        let allows = |name: &str| {
            let topic = Resource::topic(name);
            self.allows_itself(Operation::Read, topic)
                || is_granted && !self.acls_of(topic).any(denies)
        };
        match origin.split_once('*') {
            // No pattern matches the node's own topics.
            Some((prefix, _)) => self.holds_below(prefix, |name| is_reserved(name) || allows(name)),
            None => allows(origin),
        }
    }
}
