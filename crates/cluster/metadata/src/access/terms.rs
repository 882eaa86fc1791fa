//! The enumerations of permissions. Their names are stored, and their codes are those of Kafka's
//! protocol.

use super::Resource;
use crate::Error;
use millstream_types::internal_topics::is_hidden;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Defines an enumeration with a code and a name for each variant.
macro_rules! terms {
    ($(#[$doc:meta])* $kind:ident, $what:literal: $($variant:ident = $code:literal $name:literal,)+) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum $kind {
            $(#[serde(rename = $name)] $variant = $code,)+
        }

        impl $kind {
            pub const ALL: &'static [Self] = &[$(Self::$variant),+];

            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }

            #[must_use]
            pub const fn code(self) -> i8 {
                self as i8
            }

            #[must_use]
            pub fn from_code(code: i8) -> Option<Self> {
                Self::ALL.iter().copied().find(|one| one.code() == code)
            }
        }

        impl fmt::Display for $kind {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }

        /// Also accepts Kafka's spellings, such as `DescribeConfigs` and `DESCRIBE_CONFIGS`.
        impl FromStr for $kind {
            type Err = Error;

            fn from_str(text: &str) -> Result<Self, Error> {
                let found = Self::ALL.iter().copied().find(|one| letters(one.name()).eq(letters(text)));
                found.ok_or_else(|| Error::InvalidRequest {
                    reason: format!("unknown {} {text:?}: expected one of {}", $what, [$($name),+].join(", ")),
                })
            }
        }
    };
}

terms! {
    ResourceType, "resource type":
    Topic = 2 "topic",
    Group = 3 "group",
    Cluster = 4 "cluster",
    TransactionalId = 5 "transactional-id",
    DelegationToken = 6 "delegation-token",
    User = 7 "user",
}

terms! {
    Operation, "operation":
    All = 2 "all",
    Read = 3 "read",
    Write = 4 "write",
    Create = 5 "create",
    Delete = 6 "delete",
    Alter = 7 "alter",
    Describe = 8 "describe",
    ClusterAction = 9 "cluster-action",
    DescribeConfigs = 10 "describe-configs",
    AlterConfigs = 11 "alter-configs",
    IdempotentWrite = 12 "idempotent-write",
    CreateTokens = 13 "create-tokens",
    DescribeTokens = 14 "describe-tokens",
    TwoPhaseCommit = 15 "two-phase-commit",
}

terms! {
    PatternType, "pattern type":
    Literal = 3 "literal",
    Prefixed = 4 "prefixed",
}

terms! {
    Permission, "permission":
    Deny = 2 "deny",
    Allow = 3 "allow",
}

terms! {
    /// A fixed set of permissions. Kafka has no roles.
    Role, "role":
    ReadOnly = 1 "read-only",
    Write = 2 "write",
    Admin = 3 "admin",
}

impl Operation {
    /// Returns whether an ACL that allows this operation also allows `other`.
    pub(super) const fn implies(self, other: Self) -> bool {
        matches!(
            (self, other),
            (
                Self::Read | Self::Write | Self::Delete | Self::Alter,
                Self::Describe
            ) | (Self::AlterConfigs, Self::DescribeConfigs)
        )
    }
}

impl Role {
    pub(super) fn allows(self, operation: Operation, resource: Resource<'_>) -> bool {
        let describes = matches!(operation, Operation::Describe | Operation::DescribeConfigs);
        match (self, resource.kind) {
            (Self::Admin, _) => true,
            // Internal topics hold the data of all users.
            (_, ResourceType::Topic) if is_hidden(resource.name) => false,
            (_, ResourceType::DelegationToken | ResourceType::User) => false,
            (Self::ReadOnly, _) => describes || operation == Operation::Read,
            (Self::Write, ResourceType::Cluster) => {
                describes || operation == Operation::IdempotentWrite
            }
            (
                Self::Write,
                ResourceType::Topic | ResourceType::Group | ResourceType::TransactionalId,
            ) => true,
        }
    }
}

fn letters(text: &str) -> impl Iterator<Item = u8> {
    text.bytes()
        .filter(|byte| !b"-_".contains(byte))
        .map(|byte| byte.to_ascii_lowercase())
}
