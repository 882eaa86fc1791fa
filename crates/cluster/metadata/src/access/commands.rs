//! The controller's decisions about ACLs, roles and tokens.

use super::{Acl, AclFilter, CLUSTER_NAME, ResourceType, Role, Token, WILDCARD};
use crate::{Decision, Error, Image, Record};
use millstream_sasl::Scram;
use millstream_types::BrokerId;
use millstream_upgrade::LEVEL_OF_SAFE_DEFAULTS;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Limit of the ACLs of a cluster, and likewise of its roles and of its tokens.
const STORED_MAX: usize = 100_000;
/// Limit of the ACLs or filters of one request, as in Kafka.
const PER_REQUEST_MAX: usize = 10_000;
/// Limit of the sessions of a user, and likewise of its other tokens.
const TOKENS_PER_USER_MAX: usize = 100;
const NAME_BYTES_MAX: usize = 1_024;

/// Request to add ACLs. Adding an existing one succeeds.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CreateAcls(pub Vec<Acl>);

/// Request to delete the ACLs that match any of the filters. The answer has the matches of each
/// filter.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DeleteAcls(pub Vec<AclFilter>);

/// Request to set or remove the role of a user.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SetRole {
    /// User name, or `*` for all logged-in users without a role of their own.
    pub user: String,
    pub role: Option<Role>,
}

/// Request to add a token. It also removes the tokens that have expired by then.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CreateToken(pub Token);

/// Request to delete a token. The answer tells whether it existed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DeleteToken {
    pub name: String,
    pub user: String,
}

/// Request to delete the credentials, role and tokens of a user. The answer tells whether there
/// were any.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DeleteUser {
    pub user: String,
}

/// Request of a node to store the names of its initial users.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SetInitialUsers {
    pub broker: BrokerId,
    pub users: BTreeSet<String>,
}

pub(crate) fn set_initial_users(
    image: &Image,
    request: &SetInitialUsers,
) -> Result<Decision<()>, Error> {
    let SetInitialUsers { broker, users } = request.clone();
    image
        .broker(broker)
        .ok_or(Error::UnknownBroker { broker })?;
    let record = Record::InitialUsers { broker, users };
    Ok(Decision::new(vec![record], ()))
}

pub(crate) fn create_acls(
    image: &Image,
    request: &CreateAcls,
) -> Result<Decision<Vec<Result<(), Error>>>, Error> {
    check_count("ACLs in one request", request.0.len(), PER_REQUEST_MAX)?;
    let outcomes: Vec<_> = request.0.iter().map(check_acl).collect();
    let valid = request
        .0
        .iter()
        .zip(&outcomes)
        .filter_map(|(acl, outcome)| outcome.is_ok().then_some(acl));
    let new: BTreeSet<&Acl> = valid.filter(|acl| !image.access().contains(acl)).collect();
    check_count(
        "ACLs",
        image.access().acls().count() + new.len(),
        STORED_MAX,
    )?;
    let first = enforce(image).filter(|_| !new.is_empty());
    Ok(Decision::new(
        first
            .into_iter()
            .chain(new.into_iter().cloned().map(Record::Acl))
            .collect(),
        outcomes,
    ))
}

pub(crate) fn delete_acls(
    image: &Image,
    request: &DeleteAcls,
) -> Result<Decision<Vec<Vec<Acl>>>, Error> {
    check_count("filters in one request", request.0.len(), PER_REQUEST_MAX)?;
    let mut answer = Vec::new();
    let mut count = 0;
    for filter in &request.0 {
        let matches: Vec<Acl> = image
            .access()
            .acls()
            .filter(|acl| filter.matches(acl))
            .cloned()
            .collect();
        count += matches.len();
        check_count("matching ACLs in one request", count, PER_REQUEST_MAX)?;
        answer.push(matches);
    }
    let distinct: BTreeSet<&Acl> = answer.iter().flatten().collect();
    Ok(Decision::new(
        distinct
            .into_iter()
            .cloned()
            .map(Record::RemoveAcl)
            .collect(),
        answer,
    ))
}

pub(crate) fn set_role(image: &Image, request: &SetRole) -> Result<Decision<()>, Error> {
    check_name("user name", &request.user)?;
    let before = image.access().role(&request.user);
    let has_own_groups =
        request.role == Some(Role::ReadOnly) && image.feature_level() >= LEVEL_OF_SAFE_DEFAULTS;
    let narrows = has_own_groups && image.access().reads_any_group(&request.user);
    if before == request.role && !narrows {
        return Ok(Decision::unchanged(()));
    }
    check_count(
        "roles",
        image.access().roles().count() + usize::from(before.is_none()),
        STORED_MAX,
    )?;
    let record = Record::Role {
        user: request.user.clone(),
        role: request.role,
        has_own_groups,
    };
    Ok(Decision::new(
        enforce(image).into_iter().chain([record]).collect(),
        (),
    ))
}

pub(crate) fn create_token(
    image: &Image,
    CreateToken(new): &CreateToken,
) -> Result<Decision<()>, Error> {
    check_name("token name", &new.name)?;
    check_name("user name", &new.user)?;
    let (mut gone, live): (Vec<&Token>, Vec<&Token>) = image
        .access()
        .tokens()
        .partition(|token| token.is_expired(new.created_ms));
    if live.iter().any(|token| {
        (token.name == new.name && token.user == new.user) || token.sha256 == new.sha256
    }) {
        return Err(invalid(format!(
            "token {:?} already exists: delete it, or choose another name",
            new.name
        )));
    }
    let alike = || {
        live.iter()
            .copied()
            .filter(|token| token.user == new.user && token.is_session == new.is_session)
    };
    if new.is_session && alike().count() >= TOKENS_PER_USER_MAX {
        gone.extend(alike().min_by_key(|token| token.created_ms));
    } else {
        check_count(
            "tokens of one user",
            alike().count() + 1,
            TOKENS_PER_USER_MAX,
        )?;
        check_count("tokens", live.len() + 1, STORED_MAX)?;
    }
    Ok(Decision::new(
        gone.into_iter()
            .map(removal)
            .chain([Record::Token(new.clone())])
            .collect(),
        (),
    ))
}

pub(crate) fn delete_token(image: &Image, request: &DeleteToken) -> Decision<bool> {
    deletion(
        image
            .access()
            .tokens()
            .filter(|token| token.name == request.name && token.user == request.user)
            .map(removal)
            .collect(),
    )
}

pub(crate) fn delete_user(image: &Image, DeleteUser { user }: &DeleteUser) -> Decision<bool> {
    let credentials = mechanisms(image, user).map(|mechanism| Record::RemoveUserScramCredential {
        user: user.clone(),
        mechanism,
    });
    let role = image.access().role(user).map(|_| Record::Role {
        user: user.clone(),
        role: None,
        has_own_groups: false,
    });
    let tokens = image
        .access()
        .tokens()
        .filter(|token| token.user == *user)
        .map(removal);
    deletion(credentials.chain(role).chain(tokens).collect())
}

/// Removes the sessions and tokens of a user whose credential changes, because anyone who knew the
/// old password could have created them.
pub(crate) fn revocations(image: &Image, change: &Record) -> Vec<Record> {
    let user = match change {
        Record::UserScramCredential(record) => &record.user,
        Record::RemoveUserScramCredential { user, .. } => user,
        _ => return Vec::new(),
    };
    image
        .access()
        .tokens()
        .filter(|token| token.user == *user)
        .map(removal)
        .collect()
}

fn mechanisms(image: &Image, user: &str) -> impl Iterator<Item = Scram> {
    Scram::ALL
        .into_iter()
        .filter(move |scram| image.scram_credential(user, *scram).is_some())
}

fn enforce(image: &Image) -> Option<Record> {
    (!image.access().is_enforced).then_some(Record::EnforcePermissions {})
}

fn removal(token: &Token) -> Record {
    Record::RemoveToken {
        sha256: token.sha256.clone(),
    }
}

fn deletion(records: Vec<Record>) -> Decision<bool> {
    Decision {
        answer: !records.is_empty(),
        records,
    }
}

/// Unlike Kafka, this also refuses principals and hosts that no client can have: such an ACL would
/// never be enforced.
///
/// # Errors
/// Names the invalid part.
pub fn check_acl(acl: &Acl) -> Result<(), Error> {
    let Acl {
        name,
        principal,
        host,
        ..
    } = acl;
    check_name("resource name", name)?;
    check_name("principal", principal)?;
    if acl.resource_type == ResourceType::Cluster && name != CLUSTER_NAME {
        return Err(invalid(format!(
            "the only valid name for the cluster resource is {CLUSTER_NAME}, not {name:?}"
        )));
    }
    if !principal.starts_with("User:") {
        return Err(invalid(format!(
            "invalid principal {principal:?}: expected User:NAME, or User:* for all users"
        )));
    }
    if host != WILDCARD && host.parse::<IpAddr>().is_err() {
        return Err(invalid(format!(
            "invalid host {host:?}: expected one IP address, or * for all"
        )));
    }
    Ok(())
}

fn check_name(what: &str, name: &str) -> Result<(), Error> {
    match name.len() {
        1..=NAME_BYTES_MAX => Ok(()),
        len => Err(invalid(format!(
            "the {what} has {len} bytes: expected 1 to {NAME_BYTES_MAX}"
        ))),
    }
}

fn check_count(what: &str, count: usize, max: usize) -> Result<(), Error> {
    if count <= max {
        Ok(())
    } else {
        Err(invalid(format!(
            "too many {what}: {count}, expected at most {max}"
        )))
    }
}

const fn invalid(reason: String) -> Error {
    Error::InvalidRequest { reason }
}
