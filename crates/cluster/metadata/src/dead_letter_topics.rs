//! The conditions for the dead-letter topic of a share group (KIP-1191). They are checked when a
//! group names the topic, and again at each write.

use crate::configs::broker_definition;
use crate::{Error, Image, Topic};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Topic option that allows dead letters in the topic.
pub const ALLOWED: &str = "errors.deadletterqueue.group.enable";
const NAME: &str = "errors.deadletterqueue.topic.name";
const PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
const AUTO_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";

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
