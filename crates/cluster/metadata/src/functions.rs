//! References of topics and SQL functions to deployed functions. The controller keeps them valid,
//! so that a concurrent deletion cannot leave a topic without its check.

use crate::deployments::SQL_FUNCTION;
use crate::{DeploymentRecord, Error, Image};
use millstream_types::internal_topics::is_hidden;
use millstream_types::{PRODUCE_FUNCTION, TopicConfig};

/// Kind of the deployments that are functions.
pub(crate) const KIND: &str = "function";

/// Returns the kind, "topic" or "sql-function", and the name of each use of a function.
#[must_use]
pub fn uses(image: &Image, function: &str) -> Vec<(&'static str, String)> {
    let topics = image
        .topics()
        .filter(|topic| topic.config.produce_function.as_deref() == Some(function))
        .map(|topic| ("topic", topic.name.to_string()));
    let signatures = image
        .deployments()
        .iter()
        .filter(|(key, stored)| key.kind == SQL_FUNCTION && stored.value["function"] == function)
        .map(|(key, _)| (SQL_FUNCTION, key.name.clone()));
    topics.chain(signatures).collect()
}

/// Checks that a function has none of these uses.
///
/// # Errors
/// The first use, with the way to end it.
pub fn check_unused(image: &Image, function: &str) -> Result<(), Error> {
    let reason = match uses(image, function).first() {
        None => return Ok(()),
        Some((SQL_FUNCTION, name)) => format!(
            "function {function:?} is used by the SQL function {name:?}; first run DROP FUNCTION {name}"
        ),
        Some((_, name)) => format!(
            "function {function:?} checks the records of topic {name:?}; first run `millstream topic alter {name} --config {PRODUCE_FUNCTION}=`"
        ),
    };
    Err(Error::InvalidRequest { reason })
}

/// Checks that topics and SQL can call a function.
pub(crate) fn check_deployed(image: &Image, function: &str) -> Result<(), String> {
    let stored = image.deployment(KIND, function).ok_or_else(|| {
        format!(
            "function {function:?} is not deployed; `millstream function list` shows the functions"
        )
    })?;
    if needs_more_than_records(&stored.value) {
        return Err(format!(
            "function {function:?} has state, tables or HTTP; deploy it under another name without them"
        ));
    }
    Ok(())
}

/// Checks that the uses of a function can call its new generation.
pub(crate) fn check_generation(image: &Image, record: &DeploymentRecord) -> Result<(), Error> {
    if !needs_more_than_records(&record.value) {
        return Ok(());
    }
    check_unused(image, &record.name).map_err(|error| Error::InvalidRequest {
        reason: format!("it can't get state, tables or HTTP: {error}"),
    })
}

/// Checks the options by which a topic checks or copies its records.
pub(crate) fn check_topic(image: &Image, name: &str, config: &TopicConfig) -> Result<(), Error> {
    let refused = |reason| Error::ConfigRefused { reason };
    if config.checks_records() && is_hidden(name) {
        return Err(refused(format!(
            "topic {name:?} is internal, so it can't have {PRODUCE_FUNCTION} or produce.schema.validation"
        )));
    }
    if config.lake_enable && is_hidden(name) {
        return Err(refused(format!(
            "topic {name:?} is internal, so it can't have lake.enable"
        )));
    }
    let Some(function) = &config.produce_function else {
        return Ok(());
    };
    check_deployed(image, function)
        .map_err(|reason| refused(format!("{PRODUCE_FUNCTION}: {reason}")))
}

fn needs_more_than_records(deployment: &serde_json::Value) -> bool {
    let spec = &deployment["spec"];
    let has = |list: &str| spec[list].get(0).is_some();
    let is_source = has("outputs") && !has("inputs");
    !spec["state"].is_null() || is_source || has("tables") || has("http")
}
