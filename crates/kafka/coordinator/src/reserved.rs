//! Keeps clients from changing the groups and transactions of deployments. The `_as_admin` requests
//! skip these checks.

use crate::error::Error;
use millstream_group::deployment_of;

pub(crate) fn check_group(group: &str) -> Result<(), Error> {
    let Some((kind, _)) = deployment_of(group) else {
        return Ok(());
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
