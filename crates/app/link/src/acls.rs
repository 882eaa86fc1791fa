//! Compares the ACLs of the source with ours. A link only adds ACLs.

use crate::link::Link;
use millstream_kafka_client::ListedAcl;
use millstream_metadata::access::{
    ANONYMOUS, Acl, Operation, PatternType, Permission, ResourceType, WILDCARD, check_acl,
};
use millstream_operations::{AclCopy, AclState, LinkAcl};
use millstream_sasl::Scram;
use millstream_task::Error;
use std::collections::BTreeSet;

impl Link {
    pub async fn compare_acls(&self) -> Result<(AclCopy, Vec<Acl>), Error> {
        let listed = self.source.list_acls().await?;
        let image = self.router.quorum.image();
        let ours: BTreeSet<&Acl> = image.access().acls().collect();
        let (acls, new) = compare(&listed, &ours);
        let users: BTreeSet<&str> = (acls.iter())
            .filter_map(|one| one.principal.strip_prefix("User:"))
            .filter(|user| ![WILDCARD, ANONYMOUS].contains(user))
            .filter(|user| {
                Scram::ALL
                    .iter()
                    .all(|scram| image.scram_credential(user, *scram).is_none())
            })
            .collect();
        let users_to_create = users.into_iter().map(str::to_owned).collect();
        let mut warnings = Vec::new();
        if listed.is_empty() {
            warnings.push("the source has no ACLs; the roles of Confluent Cloud and the IAM policies of MSK are no ACLs, and must be translated by hand".to_owned());
        }
        if ours.is_empty() && !new.is_empty() {
            warnings.push("with the first ACL this cluster checks permissions, so a user without a role or an ACL loses access".to_owned());
        }
        if acls
            .iter()
            .any(|one| one.state == AclState::Unsupported && one.permission == "deny")
        {
            warnings.push("an unsupported ACL denies something, which the other ACLs may allow here; deny it to each user".to_owned());
        }
        let copy = AclCopy {
            applied: false,
            acls,
            users_to_create,
            warnings,
        };
        Ok((copy, new))
    }
}

/// Returns a row for each ACL of the source, and the ACLs to add. Those that deny come first.
fn compare(listed: &[ListedAcl], ours: &BTreeSet<&Acl>) -> (Vec<LinkAcl>, Vec<Acl>) {
    let mut rows = Vec::new();
    let mut new = Vec::new();
    for one in listed {
        let (state, reason) = match parse(one) {
            Ok(acl) if ours.contains(&acl) => (AclState::Exists, None),
            Ok(acl) => {
                new.push(acl);
                (AclState::New, None)
            }
            Err(reason) => (AclState::Unsupported, Some(reason)),
        };
        let word = |name: Option<&str>| name.unwrap_or("unknown").to_owned();
        rows.push(LinkAcl {
            principal: one.principal.clone(),
            host: one.host.clone(),
            permission: word(Permission::from_code(one.permission).map(Permission::name)),
            operation: word(Operation::from_code(one.operation).map(Operation::name)),
            resource_type: word(ResourceType::from_code(one.resource_type).map(ResourceType::name)),
            pattern_type: word(PatternType::from_code(one.pattern_type).map(PatternType::name)),
            name: one.name.clone(),
            state,
            reason,
        });
    }
    rows.sort_by(|a, b| {
        (&a.principal, &a.name, &a.operation).cmp(&(&b.principal, &b.name, &b.operation))
    });
    new.sort_by_key(|acl| acl.permission != Permission::Deny);
    (rows, new)
}

fn parse(listed: &ListedAcl) -> Result<Acl, String> {
    let known = || {
        Some(Acl {
            resource_type: ResourceType::from_code(listed.resource_type)?,
            pattern_type: PatternType::from_code(listed.pattern_type)?,
            name: listed.name.clone(),
            principal: listed.principal.clone(),
            host: listed.host.clone(),
            operation: Operation::from_code(listed.operation)?,
            permission: Permission::from_code(listed.permission)?,
        })
    };
    let acl = known().ok_or("its resource or operation is not one of Apache Kafka")?;
    check_acl(&acl).map_err(|error| error.to_string())?;
    Ok(acl)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_and_valid_acls_are_added() {
        let listed = [("User:a", 2), ("User:b", 2), ("User:c", 99), ("Zone:d", 2)];
        let listed = listed.map(|(principal, resource_type)| ListedAcl {
            resource_type,
            pattern_type: 3,
            name: "orders".to_owned(),
            principal: principal.to_owned(),
            host: "*".to_owned(),
            operation: 3,
            permission: 3,
        });
        let existing = parse(&listed[0]).unwrap();
        let (rows, new) = compare(&listed, &BTreeSet::from([&existing]));
        let states: Vec<AclState> = rows.iter().map(|row| row.state).collect();
        let unsupported = AclState::Unsupported;
        assert_eq!(
            states,
            [AclState::Exists, AclState::New, unsupported, unsupported]
        );
        assert_eq!(new, [parse(&listed[1]).unwrap()]);
    }
}
