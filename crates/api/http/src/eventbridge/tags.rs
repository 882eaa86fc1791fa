//! Tags of buses and rules. They are stored for tools that compare them, and have no other effect.

use super::arn::{Arn, unsupported};
use super::{Answer, AwsError, Call};
use serde::Deserialize;
use serde_json::{Value, json};

/// Limits of EventBridge.
const TAGS_MAX: usize = 50;
const KEY_CHARS_MAX: usize = 128;
const VALUE_CHARS_MAX: usize = 256;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Tag {
    key: String,
    value: String,
}

/// Input of `TagResource` and `UntagResource`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct TagChange {
    #[serde(default)]
    tags: Vec<Tag>,
    #[serde(default)]
    tag_keys: Vec<String>,
}

#[derive(Deserialize)]
struct Tagged {
    #[serde(rename = "ResourceARN")]
    arn: String,
}

impl Call {
    pub(super) fn list_tags(&self) -> Answer {
        let Tagged { arn } = self.input()?;
        let stored = match Arn::parse(&arn) {
            Some(Arn::Bus(name)) => self.bus_document(self.visible_bus(Some(name))?).labels,
            Some(Arn::Rule { bus, name }) => self.visible_rule(bus, name)?.tags().clone(),
            _ => return Err(without_tags(&arn)),
        };
        let tags = stored.as_object().into_iter().flatten();
        let tags: Value = tags
            .map(|(key, value)| json!({"Key": key, "Value": value}))
            .collect();
        Ok(json!({"Tags": tags}))
    }

    pub(super) async fn change_tags(&self) -> Answer {
        let Tagged { arn } = self.input()?;
        let change: TagChange = self.input()?;
        match Arn::parse(&arn) {
            Some(Arn::Bus(name)) => {
                let mut document = self.bus_document(self.visible_bus(Some(name))?);
                document.labels = change.apply(&document.labels)?;
                self.alter_bus(document).await?;
            }
            Some(Arn::Rule { bus, name }) => {
                let mut rule = self.visible_rule(bus, name)?;
                let tags = change.apply(rule.tags())?;
                rule.spec.labels.insert("tags".to_owned(), tags);
                self.update_rule(&rule).await?;
            }
            _ => return Err(without_tags(&arn)),
        }
        Ok(json!({}))
    }
}

impl TagChange {
    pub const fn adding(tags: Vec<Tag>) -> Self {
        Self {
            tags,
            tag_keys: Vec::new(),
        }
    }

    /// Returns the stored tags, an object or null, with this change.
    pub fn apply(self, stored: &Value) -> Answer {
        let mut tags = stored.as_object().cloned().unwrap_or_default();
        tags.retain(|key, _| !self.tag_keys.contains(key));
        for Tag { key, value } in self.tags {
            if !(1..=KEY_CHARS_MAX).contains(&key.chars().count())
                || value.chars().count() > VALUE_CHARS_MAX
            {
                return Err(AwsError::invalid(format!(
                    "the tag {key:?} is invalid: expected a key of 1 to {KEY_CHARS_MAX} characters and a value of at most {VALUE_CHARS_MAX}"
                )));
            }
            tags.insert(key, Value::String(value));
        }
        if tags.len() > TAGS_MAX {
            return Err(AwsError::invalid(format!(
                "the resource would have {} tags: expected at most {TAGS_MAX}",
                tags.len()
            )));
        }
        Ok(Value::Object(tags))
    }
}

fn without_tags(arn: &str) -> AwsError {
    let rule = Arn::Rule {
        bus: "BUS",
        name: "NAME",
    };
    unsupported(arn, &[Arn::Bus("NAME"), rule])
}
