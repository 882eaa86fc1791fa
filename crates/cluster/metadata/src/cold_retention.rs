//! Retention of tiered topics that do not set one. The node's limits are meant for its disks, so with
//! a `tier.url` they apply to the local copies, and the bucket keeps all records.

use crate::features::LEVEL_OF_SAFE_DEFAULTS;
use crate::record::TopicConfigRecord;
use crate::{Image, Record};
use millstream_types::TopicConfig;
use std::collections::BTreeMap;

/// Entry of [`Image::static_configs`] on a node whose store is not in its data folder.
pub const TIER_URL: &str = "tier.url";

/// Each limit of a whole log, with that of its local part.
const LIMITS: [(&str, &str); 2] = [
    ("retention.ms", "local.retention.ms"),
    ("retention.bytes", "local.retention.bytes"),
];

/// Returns the values that replace the inherited ones in a topic with these overrides.
#[must_use]
pub fn options(image: &Image, overrides: &BTreeMap<String, String>) -> Vec<(&'static str, String)> {
    let mut options = Vec::new();
    if image.feature_level() < LEVEL_OF_SAFE_DEFAULTS {
        return options;
    }
    for (whole, local) in inherited_limits(image, overrides) {
        options.push((whole, "-1".to_owned()));
        // Without uploads, no local copy can be dropped.
        let uploads = !is_on(overrides, "remote.log.copy.disable");
        if uploads && value(image, overrides, local) == "-2" {
            options.push((local, value(image, overrides, whole)));
        }
    }
    options
}

/// Returns the records with which existing topics keep their limits when [`options`] begins to apply.
pub(crate) fn keep_present(image: &Image) -> Vec<Record> {
    let mut records = Vec::new();
    if image.feature_level() >= LEVEL_OF_SAFE_DEFAULTS {
        return records;
    }
    for topic in image.topics() {
        for (whole, _) in inherited_limits(image, &topic.overrides) {
            records.push(Record::TopicConfig(TopicConfigRecord {
                topic: topic.id,
                name: whole.to_owned(),
                value: Some(value(image, &topic.overrides, whole)),
            }));
        }
    }
    records
}

/// Returns the [`LIMITS`] of the node that would delete records of this topic from a `tier.url`.
fn inherited_limits(
    image: &Image,
    overrides: &BTreeMap<String, String>,
) -> Vec<(&'static str, &'static str)> {
    let has_bucket = image.static_configs().contains_key(TIER_URL);
    if !has_bucket || !is_on(overrides, "remote.storage.enable") {
        return Vec::new();
    }
    let mut limits = LIMITS.to_vec();
    limits.retain(|(whole, _)| {
        !overrides.contains_key(*whole) && !value(image, overrides, whole).starts_with('-')
    });
    limits
}

fn is_on(overrides: &BTreeMap<String, String>, name: &str) -> bool {
    let value = overrides.get(name);
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Returns the value that the topic sets, or else that of the node, or else the default.
fn value(image: &Image, overrides: &BTreeMap<String, String>, name: &str) -> String {
    let Ok(definition) = TopicConfig::definition(name) else {
        return String::new();
    };
    let inherited = image.topic_default(definition);
    let own = overrides.get(name).map(String::as_str);
    let set = own.or(inherited.as_deref());
    set.unwrap_or(definition.default).trim().to_owned()
}
