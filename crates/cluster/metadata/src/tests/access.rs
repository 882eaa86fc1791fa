//! Roles, tokens and the start of enforcement. The differential test compares the rules of ACLs
//! with Kafka's.

use super::commit;
use crate::access::Operation::{Alter, Describe, Read, Write};
use crate::access::{
    ANONYMOUS, Acl, AclFilter, Authorizer, Caller, CreateAcls, CreateToken, DeleteAcls, DeleteUser,
    PatternType, Permission, Permissions, Policy, Resource, ResourceType, Role, SetRole, Token,
};
use crate::scram::{AlterCredentials, Deletion, Upsertion};
use crate::{Command, Image, decode, encode};
use millstream_types::internal_topics::AUDIT_TOPIC;

const T: Resource<'_> = Resource::topic("t");

/// Commits a command, and checks that a snapshot restores the result.
fn run<C: Command>(image: &mut Image, command: C) -> C::Answer {
    let decision = command.decide(image);
    let answer = commit(image, decision);
    let mut restored = Image::default();
    restored
        .replay_all(&decode(&encode(&image.records().collect::<Vec<_>>())).unwrap())
        .unwrap();
    assert_eq!(restored.access(), image.access());
    answer
}

fn of(policy: &Policy, image: &Image, user: &str) -> Permissions {
    let caller = Caller {
        user: user.into(),
        host: "::ffff:10.0.0.1".parse().unwrap(),
        protocol: "kafka",
    };
    Authorizer::new(policy.clone(), None).permissions(image, caller)
}

fn writing(permission: Permission, pattern_type: PatternType, name: &str) -> Acl {
    let name = name.into();
    let principal = "User:ann".into();
    let host = "10.0.0.1".into();
    Acl {
        resource_type: ResourceType::Topic,
        pattern_type,
        name,
        principal,
        host,
        operation: Write,
        permission,
    }
}

fn role(user: &str, role: Role) -> SetRole {
    SetRole {
        user: user.into(),
        role: Some(role),
    }
}

fn token(name: &str, created_ms: i64, is_session: bool) -> CreateToken {
    let expires_ms = Some(created_ms + 1_000);
    CreateToken(Token {
        name: name.into(),
        user: "ann".into(),
        sha256: name.into(),
        created_ms,
        expires_ms,
        is_session,
        password_stamp: None,
    })
}

#[test]
fn the_first_role_enables_enforcement_permanently() {
    let image = &mut Image::default();
    let policy = Policy::default();
    let initial = crate::Record::InitialUsers {
        broker: millstream_types::BrokerId(1),
        users: ["root".into()].into(),
    };
    image.replay(&initial).unwrap();
    assert!(Authorizer::default().require_available(image).is_err());
    assert!(of(&policy, image, "ann").allows(Alter, Resource::CLUSTER));
    run(image, role("ann", Role::ReadOnly));
    assert!(run(image, DeleteUser { user: "ann".into() }));
    assert!(of(&policy, image, "root").allows(Alter, Resource::CLUSTER));
    assert!(!of(&Policy::default(), image, "ann").allows(Describe, T));
    assert!(
        !of(
            &Policy {
                has_authorizer: true,
                ..policy
            },
            image,
            "root"
        )
        .allows(Alter, Resource::CLUSTER)
    );
}

#[test]
fn roles_allow_what_their_names_say() {
    let image = &mut Image::default();
    let audit = Resource::topic(AUDIT_TOPIC);
    let asked = [
        (Read, T),
        (Write, T),
        (Alter, Resource::CLUSTER),
        (Read, audit),
        (Write, audit),
    ];
    for (given, allowed) in [(Role::ReadOnly, 1), (Role::Write, 2), (Role::Admin, 4)] {
        run(image, role("*", given));
        let ann = of(
            &Policy {
                allows_without_acl: true,
                ..Policy::default()
            },
            image,
            "ann",
        );
        for (at, (operation, resource)) in asked.into_iter().enumerate() {
            assert_eq!(
                ann.allows(operation, resource),
                at < allowed,
                "{given} {operation} {resource}"
            );
        }
        assert!(!of(&Policy::default(), image, ANONYMOUS).allows(Read, T));
    }
}

#[test]
fn dead_letters_of_share_groups_need_read_on_their_origin() {
    use crate::dead_letter_topics::default_of;
    let reading = |permission, pattern_type, name: &str| Acl {
        operation: Read,
        ..writing(permission, pattern_type, name)
    };
    let allow = |name| reading(Permission::Allow, PatternType::Prefixed, name);
    let deny = reading(Permission::Deny, PatternType::Literal, "t");
    for (acls, may_read) in [
        (vec![allow("dlq."), allow("t")], true),
        (vec![allow("dlq."), allow("u")], false),
        (vec![allow("dlq.t."), allow("t.")], false),
        (vec![allow("t")], false),
        (vec![allow("dlq."), allow("t"), deny], false),
    ] {
        let image = &mut Image::default();
        run(image, CreateAcls(acls.clone()));
        let ann = of(&Policy::default(), image, "ann");
        let letters = default_of("t");
        assert_eq!(
            ann.allows(Read, Resource::topic(&letters)),
            may_read,
            "{acls:?}"
        );
        let nested = default_of(&letters);
        assert!(may_read || !ann.allows(Read, Resource::topic(&nested)));
    }
}

#[test]
fn read_only_has_its_own_groups_unless_an_earlier_release_gave_it() {
    let image = &mut Image::default();
    let stored = r#"[{"enforce-permissions.1":{}},{"role.1":{"user":"old","role":"read-only"}}]"#;
    image
        .replay_all(&decode(stored.as_bytes()).unwrap())
        .unwrap();
    assert_eq!(
        encode(&Vec::from_iter(image.access().records())),
        stored.as_bytes()
    );
    let level = crate::Record::Cluster {
        cluster_id: millstream_types::ClusterId(uuid::Uuid::from_u128(1)),
        feature_level: crate::features::LEVEL_SUPPORTED,
    };
    image.replay(&level).unwrap();
    run(image, role("ann", Role::ReadOnly));
    run(image, role("*", Role::ReadOnly));
    let shared = Acl {
        resource_type: ResourceType::Group,
        operation: Read,
        ..writing(Permission::Allow, PatternType::Literal, "shared")
    };
    run(image, CreateAcls(vec![shared]));
    let reads = |image: &Image, user: &str, group: &str| {
        let permissions = of(&Policy::default(), image, user);
        assert!(permissions.allows(Describe, Resource::group(group)));
        permissions.allows(Read, Resource::group(group))
    };
    for (user, group, is_allowed) in [
        ("ann", "ann", true),
        ("ann", "ann-reports", true),
        ("ann", "shared", true),
        ("ann", "billing", false),
        ("bob", "bob.1", true),
        ("bob", "shared", false),
        ("old", "billing", true),
    ] {
        assert_eq!(reads(image, user, group), is_allowed, "{user} {group}");
    }
    run(image, role("old", Role::ReadOnly));
    assert!(!reads(image, "old", "billing"));
}

#[test]
fn a_group_belongs_to_the_user_with_the_longest_name() {
    let image = &mut Image::default();
    let level = crate::Record::Cluster {
        cluster_id: millstream_types::ClusterId(uuid::Uuid::from_u128(1)),
        feature_level: crate::features::LEVEL_SUPPORTED,
    };
    image.replay(&level).unwrap();
    for user in ["an", "ann", "anna"] {
        run(image, role(user, Role::ReadOnly));
    }
    let mut acl = writing(Permission::Allow, PatternType::Literal, "t");
    acl.principal = "User:ann-acl".into();
    run(image, CreateAcls(vec![acl]));
    let password = Upsertion {
        user: "ann-password".into(),
        mechanism: 2,
        iterations: 4096,
        salt: vec![1],
        salted_password: vec![2],
    };
    let passwords = AlterCredentials {
        deletions: Vec::new(),
        upsertions: vec![password],
    };
    run(image, passwords);
    let initial = crate::Record::InitialUsers {
        broker: millstream_types::BrokerId(1),
        users: ["ann-initial".to_owned()].into(),
    };
    image.replay(&initial).unwrap();
    let policy = Policy {
        super_users: ["ann-super".to_owned()].into(),
        ..Policy::default()
    };
    for (user, group, is_allowed) in [
        ("ann", "ann", true),
        ("ann", "announcements", true),
        ("ann", "ann-ac", true),
        ("ann", "anna", false),
        ("ann", "anna-reports", false),
        ("ann", "ann-acl.1", false),
        ("ann", "ann-password.1", false),
        ("ann", "ann-initial.1", false),
        ("ann", "ann-super.1", false),
        ("anna", "anna-reports", true),
        ("an", "ann-reports", false),
    ] {
        let reads = of(&policy, image, user).allows(Read, Resource::group(group));
        assert_eq!(reads, is_allowed, "{user} {group}");
    }
}

/// Pairs of a copy and one of its origins.
struct Copies(&'static [(&'static str, &'static str)]);

impl crate::access::Origins for Copies {
    fn of(&self, topic: &str) -> Vec<String> {
        let pairs = self.0.iter().filter(|(copy, _)| *copy == topic);
        pairs.map(|(_, origin)| (*origin).to_owned()).collect()
    }
}

#[test]
fn a_copy_needs_read_on_its_origins() {
    const COPIES: &[(&str, &str)] = &[
        ("rules.dead-letters", "t"),
        ("rules.dead-letters", "rules.dead-letters"),
        ("s-late", "t*"),
        ("s-dead-letters", "dlq.t.share-groups"),
        ("bus.system", "*"),
        ("mine", "t"),
        ("audit-dead-letters", AUDIT_TOPIC),
    ];
    let reading = |permission, name: &str| Acl {
        operation: Read,
        ..writing(permission, PatternType::Literal, name)
    };
    let reads = |role_of_ann: Option<Role>, acls: Vec<Acl>, topic: &str| {
        let image = &mut Image::default();
        if let Some(given) = role_of_ann {
            run(image, role("ann", given));
        }
        run(image, CreateAcls(acls));
        let caller = of(&Policy::default(), image, "ann").caller().clone();
        let authorizer = Authorizer::default().with_origins(std::sync::Arc::new(Copies(COPIES)));
        let permissions = authorizer.permissions(image, caller);
        permissions.allows(Read, Resource::topic(topic))
    };
    let deny = |name| reading(Permission::Deny, name);
    let read_only = Some(Role::ReadOnly);
    for (copy, _) in &COPIES[..6] {
        let own = reading(Permission::Allow, copy);
        assert!(reads(read_only, vec![own.clone()], copy), "{copy}");
        let other = reads(read_only, vec![deny("u")], copy);
        assert_eq!(other, *copy != "bus.system", "{copy}");
        assert!(!reads(read_only, vec![deny("t")], copy), "{copy}");
        assert_eq!(reads(None, vec![own.clone()], copy), *copy == "mine");
        assert!(!reads(None, vec![own, deny("t")], copy), "{copy}");
    }
    let every_topic = vec![reading(Permission::Allow, "*")];
    assert!(!reads(None, every_topic, "audit-dead-letters"));
}

#[test]
fn a_denial_limits_a_role_but_no_super_user() {
    let image = &mut Image::default();
    run(image, role("ann", Role::Admin));
    run(
        image,
        CreateAcls(vec![writing(Permission::Deny, PatternType::Literal, "t")]),
    );
    assert!(!of(&Policy::default(), image, "ann").allows(Write, T));
    assert!(
        of(
            &Policy {
                super_users: ["ann".into()].into(),
                ..Policy::default()
            },
            image,
            "ann"
        )
        .allows(Write, T)
    );
}

#[test]
fn any_acl_of_a_resource_ends_the_open_default() {
    let image = &mut Image::default();
    let policy = Policy {
        allows_without_acl: true,
        ..Policy::default()
    };
    run(
        image,
        CreateAcls(vec![writing(Permission::Allow, PatternType::Prefixed, "t")]),
    );
    let bob = of(&policy, image, "bob");
    assert!(!bob.allows(Read, Resource::topic("té")) && bob.allows(Read, Resource::topic("ét")));
}

#[test]
fn only_a_denial_of_the_whole_prefix_leaves_no_topic() {
    use PatternType::{Literal, Prefixed};
    let image = &mut Image::default();
    for (pattern, name, is_left) in [
        (Literal, "ab", true),
        (Prefixed, "abc", true),
        (Prefixed, "a", false),
        (Literal, "*", false),
    ] {
        run(
            image,
            CreateAcls(vec![
                writing(Permission::Allow, Prefixed, "ab"),
                writing(Permission::Deny, pattern, name),
            ]),
        );
        assert_eq!(
            of(&Policy::default(), image, "ann").allows_any(Write, ResourceType::Topic),
            is_left,
            "{name}"
        );
        assert_eq!(
            run(image, DeleteAcls(vec![AclFilter::default()]))[0].len(),
            2
        );
    }
}

#[test]
fn acls_that_no_client_can_match_are_refused() {
    let image = &mut Image::default();
    let acl = writing(Permission::Deny, PatternType::Literal, "t");
    let acls = vec![
        Acl {
            host: "10.0.0.0/8".into(),
            ..acl.clone()
        },
        Acl {
            principal: "user:ann".into(),
            ..acl
        },
    ];
    assert!(run(image, CreateAcls(acls)).iter().all(Result::is_err));
    assert!(!Authorizer::default().is_enforced(image));
}

#[test]
fn sessions_expire_and_the_oldest_makes_room() {
    let image = &mut Image::default();
    (0..=100).for_each(|at| run(image, token(&at.to_string(), at, true)));
    let is_valid = |hash, now_ms| image.access().token(hash, now_ms).is_some();
    assert!(!is_valid("0", 100) && is_valid("1", 1_000) && !is_valid("1", 1_001));
    run(image, token("late", 5_000, false));
    assert_eq!(image.access().tokens().count(), 1);
}

#[test]
fn a_new_or_deleted_password_ends_all_tokens() {
    let image = &mut Image::default();
    run(image, token("session", 0, true));
    run(image, token("machine", 0, false));
    let new = Upsertion {
        user: "ann".into(),
        mechanism: 1,
        iterations: 4096,
        salt: vec![1],
        salted_password: vec![2],
    };
    run(
        image,
        AlterCredentials {
            deletions: Vec::new(),
            upsertions: vec![new],
        },
    );
    assert_eq!(image.access().tokens().count(), 0);
    run(image, token("machine", 0, false));
    let deletions = vec![Deletion {
        user: "ann".into(),
        mechanism: 1,
    }];
    run(
        image,
        AlterCredentials {
            deletions,
            upsertions: Vec::new(),
        },
    );
    assert_eq!(image.access().tokens().count(), 0);
}

#[test]
fn a_removal_that_would_open_a_resource_is_found() {
    use PatternType::{Literal, Prefixed};
    let removed = AclFilter {
        principal: Some("User:ann".into()),
        ..AclFilter::default()
    };
    // The ACL of ann, that of bob, and whether a topic would be left without one.
    for (own, other, opens) in [
        ((Literal, "ab"), (Literal, "ab"), false),
        ((Literal, "ab"), (Prefixed, "a"), false),
        ((Literal, "ab"), (Literal, "a"), true),
        ((Prefixed, "ab"), (Prefixed, "a"), false),
        ((Prefixed, "ab"), (Literal, "*"), false),
        ((Prefixed, "ab"), (Literal, "ab"), true),
        ((Literal, "*"), (Prefixed, "a"), true),
    ] {
        let image = &mut Image::default();
        let of_bob = Acl {
            principal: "User:bob".into(),
            ..writing(Permission::Allow, other.0, other.1)
        };
        let of_ann = writing(Permission::Allow, own.0, own.1);
        run(image, CreateAcls(vec![of_ann, of_bob]));
        for allows_without_acl in [false, true] {
            let policy = Policy {
                allows_without_acl,
                ..Policy::default()
            };
            let found = Authorizer::new(policy, None).last_protection(image, &removed);
            assert_eq!(
                found.is_some(),
                opens && allows_without_acl,
                "{own:?} {other:?}"
            );
        }
    }
}
