//! Dead-letter topics of share groups.
//!
//! A group can name a topic (KIP-1191), whose conditions are checked then, and again at each write.
//! All other groups use the *default topic* of the topic that they read, which is their *origin*.
//! Its name contains the origin, so that the authorizer can keep the copies from users who may not
//! read the records.

use crate::configs::broker_definition;
use crate::topics::NAME_LEN_MAX;
use crate::{Error, Image, Topic};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Topic option that allows dead letters in the topic.
pub const ALLOWED: &str = "errors.deadletterqueue.group.enable";
const NAME: &str = "errors.deadletterqueue.topic.name";
const PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
const AUTO_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";

/// Text before and after the origin in the name of a default topic. The ACLs of a team cover it.
const AROUND_ORIGIN: (&str, &str) = ("dlq.", ".share-groups");

/// Options of a default topic. Whatever the node's defaults are, it keeps every dead letter, and
/// takes records of up to 32 MiB, which were small while they were compressed.
pub const DEFAULT_OPTIONS: &[(&str, &str)] = &[
    ("cleanup.policy", "delete"),
    ("max.message.bytes", "33554432"),
    ("retention.bytes", "-1"),
    ("retention.ms", "-1"),
    // Deleted records count against the limit of bytes until their whole segment is deleted.
    ("segment.bytes", "67108864"),
];

/// Returns whether groups use default topics. Older nodes would not restrict their readers.
#[must_use]
pub fn has_defaults(image: &Image) -> bool {
    image.feature_level() >= crate::features::LEVEL_OF_SAFE_DEFAULTS
}

/// Returns the name of the default topic of `origin`.
#[must_use]
pub fn default_of(origin: &str) -> String {
    let (prefix, suffix) = AROUND_ORIGIN;
    format!("{prefix}{origin}{suffix}")
}

/// Returns the origin, if `name` is that of a default topic.
#[must_use]
pub fn origin_of(name: &str) -> Option<&str> {
    let (prefix, suffix) = AROUND_ORIGIN;
    // The length also limits the authorizer's search for origins.
    let origin = name.strip_prefix(prefix)?.strip_suffix(suffix)?;
    (name.len() <= NAME_LEN_MAX).then_some(origin)
}

/// Returns the dead-letter topic `name`, or `None` if the broker has to create it.
///
/// # Errors
/// The reason why the topic takes no dead letters, with the remedy.
pub fn find(image: &Image, name: &str) -> Result<Option<Arc<Topic>>, String> {
    let is_true = |value: &str| value.trim().eq_ignore_ascii_case("true");
    let prefix = broker_option(image, PREFIX).trim();
    if !name.starts_with(prefix) {
        return Err(format!(
            "the name of the dead-letter topic {name:?} must start with {prefix:?} ({PREFIX})"
        ));
    }
    match image.topic_named(name) {
        Some(topic) if topic.overrides.get(ALLOWED).is_some_and(|on| is_true(on)) => {
            Ok(Some(topic.clone()))
        }
        Some(_) => Err(format!(
            "topic {name:?} does not accept dead letters: run `millstream topic alter {name} --config {ALLOWED}=true`"
        )),
        None if is_true(broker_option(image, AUTO_CREATE)) => Ok(None),
        None => Err(format!(
            "the dead-letter topic {name:?} does not exist: run `millstream topic create {name} --config {ALLOWED}=true`"
        )),
    }
}

/// Refuses a change of a group's options that names an unfit topic.
pub(crate) fn check_change(
    image: &Image,
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Result<(), Error> {
    let name = after.get(NAME).map_or("", |name| name.trim());
    if name.is_empty() || before.get(NAME) == after.get(NAME) {
        return Ok(());
    }
    let reason = match find(image, name) {
        Ok(Some(topic)) if topic.config.compact => format!(
            "topic {name:?} is compacted, so it would refuse or replace dead letters: set its cleanup.policy to delete"
        ),
        Ok(_) => return Ok(()),
        Err(reason) => reason,
    };
    Err(Error::ConfigRefused { reason })
}

fn broker_option<'a>(image: &'a Image, name: &str) -> &'a str {
    let set = |whose| image.broker_config(whose)?.get(name);
    let default = broker_definition(name).map_or("", |definition| definition.default);
    set(image.node())
        .or_else(|| set(None))
        .or_else(|| image.static_configs().get(name))
        .map_or(default, String::as_str)
}
