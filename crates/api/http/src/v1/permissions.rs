//! Routes that manage users, API tokens, ACLs and client quotas.

mod acls;
mod quotas;
mod tokens;
mod users;

pub use acls::add_acls;

use crate::api::Api;
use crate::response::{ApiError, ApiResult};
use millstream_access::{Access, Caller, Target};
use millstream_metadata::access::{Role, SetRole};
use millstream_task::Error;

pub fn routes() -> Api {
    users::routes()
        .merge(tokens::routes())
        .merge(acls::routes())
        .merge(quotas::routes())
}

impl From<millstream_metadata::Error> for ApiError {
    fn from(error: millstream_metadata::Error) -> Self {
        Self(Error::new(error.kind(), error.to_string()))
    }
}

/// Prepares for a new role or ACL. The cluster's first role or ACL turns authorization on, and that
/// must not lock the caller out.
async fn prevent_lockout(access: &Access, caller: &Caller) -> ApiResult<()> {
    access.require_authorizer()?;
    if !access.is_enforced() && !access.is_configured(caller.name()) {
        let command = SetRole {
            user: caller.name().to_owned(),
            role: Some(Role::Admin),
        };
        caller
            .command(
                "set role admin",
                Target::new("user", caller.name()),
                command,
            )
            .await?;
    }
    Ok(())
}
