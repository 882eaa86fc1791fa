//! REST API of the schema registry, at the paths that serializers expect.

mod answer;
mod levels;
mod schemas;
mod subjects;

use crate::api::Api;
use crate::middleware::authorization::Need;
use axum::response::{IntoResponse, Response};
use millstream_access::{Caller, Right};
use millstream_operations::SchemasError;
use millstream_task::Error;

const DESCRIBE: Need = Need::Named(|subject| Right::Describe(topic_of(subject)));
const WRITE: Need = Need::Named(|subject| Right::Write(topic_of(subject)));
const DELETE: Need = Need::Named(|subject| Right::Delete(topic_of(subject)));
const CONFIGURE: Need = Need::Named(|subject| Right::AlterConfigs(topic_of(subject)));

pub fn routes() -> Api {
    Api::default().merge(subjects::routes()).merge(schemas::routes()).merge(levels::routes())
}

/// Converts an error to the registry's error format.
pub fn refuse(error: Error) -> Response {
    answer::Refusal::from(SchemasError::Other(error)).into_response()
}

/// Converts a failed authentication to the registry's error format.
pub fn challenge(error: Error) -> Response {
    answer::Refusal::new(401, error.message).into_response()
}

/// Returns the topic whose rights apply to a subject. A subject without a known suffix counts as a topic of its name.
fn topic_of(subject: &str) -> &str {
    subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key")).unwrap_or(subject)
}

fn sees(caller: &Caller, subject: &str) -> bool {
    caller.may(Right::Describe(topic_of(subject)))
}
