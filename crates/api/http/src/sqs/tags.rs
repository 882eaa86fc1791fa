//! The tags of a queue. They are only stored, and grant no rights.

use super::error::missing;
use super::{Answer, AwsError, Call, DESCRIBE, name_in};
use millstream_access::Right;
use millstream_events::WorkQueue;
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;

/// SQS's limits.
const TAGS_MAX: usize = 50;
const KEY_CHARS_MAX: usize = 128;
const VALUE_CHARS_MAX: usize = 256;
const BAD_KEY: &str = "Tag keys must be between 1 and 128 characters in length.";

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Change {
    tags: BTreeMap<String, String>,
    tag_keys: Vec<String>,
}

impl Call {
    pub(super) async fn list_queue_tags(&self, url: &str) -> Answer {
        let tags = self.queue(url, DESCRIBE).await?.document.spec.tags;
        Ok(json!({"Tags": (!tags.is_empty()).then_some(&tags)}))
    }

    pub(super) async fn change_queue_tags(&self, operation: &str, url: &str) -> Answer {
        let change: Change = self.input()?;
        let topic = WorkQueue::own_topic(name_in(url)?);
        self.caller.require(Right::AlterConfigs(&topic))?;
        let mut document = self.queue(url, DESCRIBE).await?.document;
        let tags = &mut document.spec.tags;
        match operation {
            "TagQueue" if change.tags.is_empty() => return Err(missing("Tags")),
            "TagQueue" => tags.extend(change.tags),
            _ if change.tag_keys.is_empty() => return Err(AwsError::invalid(BAD_KEY)),
            _ => tags.retain(|key, _| !change.tag_keys.contains(key)),
        }
        check(&document.name, tags)?;
        self.caller.amend_document(&mut document).await?;
        Ok(json!({}))
    }
}

pub fn check(queue: &str, tags: &BTreeMap<String, String>) -> Answer<()> {
    let is_key = |key: &String| (1..=KEY_CHARS_MAX).contains(&key.chars().count());
    let message = if tags.len() > TAGS_MAX {
        format!("Too many tags added for queue {queue}.")
    } else if !tags.keys().all(is_key) {
        BAD_KEY.to_owned()
    } else if tags
        .values()
        .any(|value| value.chars().count() > VALUE_CHARS_MAX)
    {
        format!("Tag values must have at most {VALUE_CHARS_MAX} characters.")
    } else {
        return Ok(());
    };
    Err(AwsError::invalid(message))
}
