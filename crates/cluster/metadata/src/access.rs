//! Permissions: Kafka's ACLs, roles and API tokens, and the authorizer that all listeners share.
//!
//! ```text
//! Authorizer (options of the node) + Image (ACLs, roles) + Caller --> Permissions --check--> Ok | Denied --> AuditLog
//! ```

mod acl;
mod audit;
mod authorizer;
pub(crate) mod commands;
mod copies;
mod permissions;
mod state;
mod terms;

pub use acl::{Acl, AclFilter, Resource};
pub use audit::{AuditEvent, AuditLog, Outcome};
pub use authorizer::{Authorizer, Policy};
pub use commands::{
    CreateAcls, CreateToken, DeleteAcls, DeleteToken, DeleteUser, SetInitialUsers, SetRole,
    check_acl,
};
pub use copies::Origins;
pub use permissions::{Caller, Denied, Permissions};
pub use state::{AccessState, Token};
pub use terms::{Operation, PatternType, Permission, ResourceType, Role};

/// User of a client that has not logged in.
pub const ANONYMOUS: &str = "ANONYMOUS";
/// Name of the only resource of the type cluster.
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// Stands for all resource names, users or hosts.
pub const WILDCARD: &str = "*";
/// Option of a share group that makes the node write to a topic. Setting it needs Write on that topic.
pub const DEAD_LETTER_OPTION: &str = "errors.deadletterqueue.topic.name";
