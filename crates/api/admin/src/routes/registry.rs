//! REST API of the schema registry, at the paths that serializers expect.

mod config;
mod response;
mod schemas;
mod subjects;

use crate::api::Api;
use crate::middleware::authorization::Permission;
use axum::response::{IntoResponse, Response};
use millstream_access::{Caller, Right};
use millstream_operations::SchemasError;
use millstream_task::Error;

const DESCRIBE: Permission = Permission::OnResource(|subject| Right::Describe(topic_of(subject)));
const WRITE: Permission = Permission::OnResource(|subject| Right::Write(topic_of(subject)));
const DELETE: Permission = Permission::OnResource(|subject| Right::Delete(topic_of(subject)));
const CONFIGURE: Permission =
    Permission::OnResource(|subject| Right::AlterConfigs(topic_of(subject)));

pub fn routes() -> Api {
    Api::default()
        .merge(subjects::routes())
        .merge(schemas::routes())
        .merge(config::routes())
}

/// Converts an error to the registry's error format.
pub fn error_response(error: Error) -> Response {
    response::RegistryError::from(SchemasError::Other(error)).into_response()
}

/// Converts a failed authentication to the registry's error format.
pub fn challenge(error: Error) -> Response {
    response::RegistryError::new(401, error.message).into_response()
}

/// Returns the topic whose rights apply to a subject. A subject without a known suffix counts as a
/// topic of its name.
fn topic_of(subject: &str) -> &str {
    subject
        .strip_suffix("-value")
        .or_else(|| subject.strip_suffix("-key"))
        .unwrap_or(subject)
}

fn may_describe(caller: &Caller, subject: &str) -> bool {
    caller.may(Right::Describe(topic_of(subject)))
}
