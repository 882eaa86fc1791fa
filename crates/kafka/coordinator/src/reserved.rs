//! Keeps clients from changing the groups and transactions of deployments. The `_as_admin` requests
//! skip these checks.

use crate::error::Error;
use millstream_group::deployment_of;
use millstream_group::share::QUEUE_GROUP_PREFIX;

pub(crate) fn check_group(group: &str) -> Result<(), Error> {
    let kind = match deployment_of(group) {
        Some((kind, _)) => kind,
        None if group.starts_with(QUEUE_GROUP_PREFIX) => "queue",
        None => return Ok(()),
    };
    Err(Error::ReservedGroup {
        group: group.to_owned(),
        kind: kind.to_owned(),
    })
}

pub(crate) fn check_transactional_id(id: &str) -> Result<(), Error> {
    let Some((kind, _)) = deployment_of(id) else {
        return Ok(());
    };
    Err(Error::ReservedTransactionalId {
        id: id.to_owned(),
        kind: kind.to_owned(),
    })
}

/// Returns whether an id belongs to a deployment, an SQL statement or a resend.
pub(crate) fn is_own(id: &str) -> bool {
    deployment_of(id).is_some()
}

/// Returns whether an id chains its commits. Tasks do, because they repeat their work when they are
/// fenced. Statements and resends, whose names start with `$`, would report that to a user.
pub(crate) fn is_chained(id: &str) -> bool {
    deployment_of(id).is_some_and(|(_, name)| !name.starts_with('$'))
}
