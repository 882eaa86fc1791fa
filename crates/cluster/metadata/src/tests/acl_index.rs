//! The index of ACLs by user gives the answers of a scan, and reads no ACL of another user.

use crate::access::{
    Acl, Authorizer, Caller, Operation, PatternType, Permission, Permissions, Policy, Resource,
    ResourceType, Role,
};
use crate::{Image, Record, visited_entries};
use millstream_types::internal_topics::is_reserved;
use proptest::prelude::*;
use proptest::sample::select;

const NAMES: &[&str] = &["*", "a", "ab", "abc", "b", "__", "__millstream_x"];
const OPERATIONS: &[Operation] = &[
    Operation::Describe,
    Operation::Read,
    Operation::Write,
    Operation::All,
];

prop_compose! {
    fn acls()(
        name in select(NAMES),
        principal in select(&["User:ann", "User:an", "User:bob", "User:*", "Group:ann"][..]),
        host in select(&["*", "10.0.0.1", "10.0.0.2"][..]),
        resource_type in select(&[ResourceType::Topic, ResourceType::Group][..]),
        pattern_type in select(&[PatternType::Literal, PatternType::Prefixed][..]),
        operation in select(OPERATIONS),
        permission in select(&[Permission::Allow, Permission::Allow, Permission::Deny][..]),
    ) -> Acl {
        let [name, principal, host] = [name, principal, host].map(str::to_owned);
        Acl { resource_type, pattern_type, name, principal, host, operation, permission }
    }
}

fn of_ann(image: &Image, allows_without_acl: bool) -> Permissions {
    let policy = Policy {
        has_authorizer: true,
        allows_without_acl,
        ..Policy::default()
    };
    let caller = Caller {
        user: "ann".into(),
        host: [10, 0, 0, 1].into(),
        protocol: "kafka",
    };
    Authorizer::new(policy, None).permissions(image, caller)
}

/// The authorizer from before the index, on the ACLs of all users.
struct Scan {
    acls: Vec<Acl>,
    /// Permissions of the user's role alone, if it has one.
    role: Option<Permissions>,
    allows_without_acl: bool,
}

impl Scan {
    fn of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Acl> {
        self.acls.iter().filter(move |acl| match acl.pattern_type {
            PatternType::Literal => acl.name == name || acl.name == "*",
            PatternType::Prefixed => name.starts_with(&acl.name),
        })
    }

    fn allows(&self, operation: Operation, name: &str) -> bool {
        let is_own = is_reserved(name);
        let is_open = self.of(name).count() == 0 && !is_own && self.allows_without_acl;
        let allows = |acl: &Acl| !is_own || acl.name != "*";
        let mut own = self.of(name).filter(|acl| applies(acl, operation));
        !(self.of(name)).any(|acl| applies(acl, operation) && acl.permission == Permission::Deny)
            && (own.any(allows)
                || self.role.as_ref().map_or(is_open, |role| {
                    role.allows(operation, Resource::topic(name))
                }))
    }

    fn allows_any(&self, operation: Operation) -> bool {
        let is = |acl: &Acl, permission| acl.permission == permission && applies(acl, operation);
        let mut allowing = self.acls.iter().filter(|acl| is(acl, Permission::Allow));
        self.allows(operation, "")
            || allowing.any(|allow| {
                let mut denying = self.of(&allow.name).filter(|acl| is(acl, Permission::Deny));
                !denying.any(|deny| {
                    allow.pattern_type == PatternType::Literal
                        || deny.pattern_type == PatternType::Prefixed
                        || deny.name == "*"
                })
            })
    }
}

fn applies(acl: &Acl, operation: Operation) -> bool {
    let is_implied = acl.permission == Permission::Allow && operation == Operation::Describe;
    (acl.operation == operation || acl.operation == Operation::All || is_implied)
        && ["User:ann", "User:*"].contains(&acl.principal.as_str())
        && acl.host != "10.0.0.2"
}

proptest! {
    #[test]
    fn the_index_answers_like_a_scan(
        added in prop::collection::vec((acls(), prop::bool::weighted(0.3)), 0..24),
        role in prop::option::weighted(0.2, Just(Role::ReadOnly)),
        allows_without_acl: bool,
    ) {
        let mut image = Image::default();
        image.replay(&Record::Role { user: "ann".into(), role, has_own_groups: false }).unwrap();
        let role = role.map(|_| of_ann(&image, false));
        let added = std::collections::BTreeMap::from_iter(added);
        for acl in added.keys() {
            image.replay(&Record::Acl(acl.clone())).unwrap();
        }
        let mut acls = Vec::new();
        for (acl, is_removed) in added {
            if is_removed {
                image.replay(&Record::RemoveAcl(acl)).unwrap();
            } else if acl.resource_type == ResourceType::Topic {
                acls.push(acl);
            }
        }
        let scan = Scan { acls, role, allows_without_acl };
        let ann = of_ann(&image, allows_without_acl);
        for &operation in &OPERATIONS[..3] {
            prop_assert_eq!(ann.allows_any(operation, ResourceType::Topic), scan.allows_any(operation));
            for name in NAMES.iter().chain(&["abcd", "c"]) {
                let allows = scan.allows(operation, name);
                prop_assert_eq!(ann.allows(operation, Resource::topic(name)), allows);
                let is_named = scan.of(name).any(|acl| acl.name != "*" && applies(acl, operation));
                prop_assert_eq!(ann.allows_by_name(operation, Resource::topic(name)), allows && is_named);
            }
        }
    }
}

/// Kafka's Metadata and `GET /v1/topics` make this check for each topic.
#[test]
fn a_list_of_topics_reads_no_acl_of_another_user() {
    let visits = |others: usize| {
        let mut image = Image::default();
        let users = (0..others).map(|number| format!("User:{number}"));
        for principal in users.chain(["User:ann".to_owned()]) {
            let is_ann = principal == "User:ann";
            for (pattern_type, name) in [
                (PatternType::Prefixed, "shop.1"),
                (PatternType::Literal, if is_ann { "shop.2" } else { "*" }),
            ] {
                let acl = Acl {
                    resource_type: ResourceType::Topic,
                    pattern_type,
                    name: name.into(),
                    principal: principal.clone(),
                    host: "*".into(),
                    operation: Operation::Read,
                    permission: Permission::Allow,
                };
                image.replay(&Record::Acl(acl)).unwrap();
            }
        }
        let before = visited_entries();
        let ann = of_ann(&image, false);
        let names = (0..100).map(|number| format!("shop.{number}"));
        let listed = names.filter(|name| ann.allows(Operation::Describe, Resource::topic(name)));
        assert_eq!(listed.count(), 12);
        assert!(!ann.allows_any(Operation::Write, ResourceType::Topic));
        visited_entries() - before
    };
    assert!(visits(0) > 0);
    assert_eq!(visits(1_000), visits(0));
}
