//! Compares a declared topic with the stored one. Only the topic's own options count, because the
//! defaults differ between clusters.

use millstream_operations::{Action, Change, FieldChange, loss_of_option};
use millstream_types::{PRIMARY_KEY, PRODUCE_FUNCTION, SQL_INDEXES, TopicConfig};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

const CLEANUP_POLICY: &str = "cleanup.policy";
const TIERED: &str = "remote.storage.enable";
/// Options that a tiered topic keeps if its declaration lacks them. An upgrade stores them in the
/// topics that exist, and without them the bucket would keep all records for ever.
const KEPT_IF_TIERED: [&str; 2] = ["retention.ms", "retention.bytes"];
/// End of the options that the cluster sets while replicas move.
const THROTTLES: &str = ".throttled.replicas";

/// A topic as a project declares it. An absent count stays as it is.
#[derive(Serialize, Deserialize)]
pub struct Declared {
    pub partitions: Option<i32>,
    pub replicas: Option<i16>,
    #[serde(default)]
    pub configs: BTreeMap<String, Value>,
}

impl Declared {
    pub fn parse(spec: &Value) -> Result<Self, String> {
        let topic = Self::deserialize(spec).map_err(|error| error.to_string())?;
        if topic.partitions.is_some_and(|count| count < 1) {
            return Err("partitions must be at least 1".to_owned());
        }
        if topic.replicas.is_some_and(|count| count < 1 && count != -1) {
            return Err("replicas must be at least 1, or -1 for up to three".to_owned());
        }
        topic.configs().map(|_| topic)
    }

    /// Returns the request that creates the topic.
    pub fn creation(&self, name: &str) -> Result<Value, String> {
        let configs = self.configs()?;
        Ok(
            json!({"name": name, "partitions": self.partitions, "replicas": self.replicas, "configs": configs}),
        )
    }

    /// Compares with the node's description of the topic. `defaults` is its list of topic options.
    pub fn compare(&self, stored: Option<&Value>, defaults: &Value) -> Result<Change, String> {
        let configs = self.configs()?;
        let mut change = Change {
            action: Action::Create,
            ..Change::default()
        };
        let check = configs
            .get(PRODUCE_FUNCTION)
            .filter(|name| !name.is_empty());
        change
            .reads
            .extend(check.map(|name| format!("function/{name}")));
        let Some(stored) = stored else {
            return Ok(change);
        };
        self.compare_counts(stored, &mut change)?;
        let mut own = own_options(stored);
        // The maker of a table declares its key, and without compaction its rows would expire.
        if own.remove(PRIMARY_KEY).is_some() {
            own.remove(CLEANUP_POLICY);
        }
        let is_tiered = value_in(&stored["options"], TIERED) == "true";
        if is_tiered && configs.get(TIERED).is_some_and(|on| on == "true") {
            own.retain(|name, _| !KEPT_IF_TIERED.contains(&name.as_str()));
        }
        for name in BTreeSet::from_iter(own.keys().chain(configs.keys())) {
            let new = json!(configs.get(name));
            if stored["configs"][name] != new {
                let before = value_in(&stored["options"], name);
                let after = new.as_str().unwrap_or_else(|| value_in(defaults, name));
                change.losses.extend(loss_of_option(name, before, after));
                change
                    .fields
                    .push(field(name, stored["configs"][name].clone(), new));
            }
        }
        change.action = if change.fields.is_empty() {
            Action::None
        } else {
            Action::Update
        };
        Ok(change)
    }

    fn compare_counts(&self, stored: &Value, change: &mut Change) -> Result<(), String> {
        let old = stored["partitions"].as_i64().unwrap_or_default();
        match self.partitions.map(i64::from) {
            Some(new) if new < old => {
                return Err(format!(
                    "it has {old} partitions, which can't become {new}: write {old}, or use a new topic"
                ));
            }
            Some(new) if new > old => {
                change
                    .fields
                    .push(field("partitions", json!(old), json!(new)));
                if value_in(&stored["options"], CLEANUP_POLICY).contains("compact") {
                    let loss =
                        "keys move to other partitions, where they do not replace their old values";
                    change.losses.push(loss.to_owned());
                }
            }
            _ => {}
        }
        let replicas = stored["partition_details"][0]["replicas"].as_array();
        let old = json!(replicas.map(Vec::len));
        if let Some(new) = self.replicas.filter(|new| *new > 0 && old != *new) {
            change.fields.push(field("replicas", old, json!(new)));
        }
        Ok(())
    }

    /// Returns the options in the form in which the node stores them.
    fn configs(&self) -> Result<BTreeMap<String, String>, String> {
        let text = |(name, value): (&String, &Value)| match value {
            Value::Null => None,
            Value::String(text) => Some((name.clone(), text.clone())),
            other => Some((name.clone(), other.to_string())),
        };
        let configs = self.configs.iter().filter_map(text).collect();
        TopicConfig::normalize(&configs).map_err(|error| error.to_string())
    }
}

/// Returns the options that a user has set on a stored topic. Its indexes are objects of their own.
pub fn own_options(stored: &Value) -> Map<String, Value> {
    let mut own = stored["configs"].as_object().cloned().unwrap_or_default();
    own.retain(|name, _| !name.ends_with(THROTTLES) && name != SQL_INDEXES);
    own
}

/// Returns the data that a stored topic loses with these options. A null resets an option to its
/// value in `defaults`, which is the node's list of topic options, or else to Kafka's default.
#[must_use]
pub fn topic_losses(stored: &Value, configs: &Map<String, Value>, defaults: &Value) -> Vec<String> {
    let lost = |(name, new): (&String, &Value)| {
        let default = match value_in(defaults, name) {
            "" => TopicConfig::definition(name).map_or("", |option| option.default),
            value => value,
        };
        let after = new.as_str().unwrap_or(default).trim().to_ascii_lowercase();
        loss_of_option(name, value_in(&stored["options"], name), &after)
    };
    configs.iter().filter_map(lost).collect()
}

/// Returns the request that makes the changes of an update.
pub fn alteration(fields: &[FieldChange]) -> Value {
    let mut request = json!({});
    for FieldChange { path, new, .. } in fields {
        match path.as_str() {
            "partitions" | "replicas" => request[path] = new.clone(),
            _ => request["configs"][path] = new.clone(),
        }
    }
    request
}

fn field(path: &str, old: Value, new: Value) -> FieldChange {
    FieldChange {
        path: path.to_owned(),
        old,
        new,
    }
}

fn value_in<'a>(options: &'a Value, name: &str) -> &'a str {
    let mut options = options.as_array().into_iter().flatten();
    let found = options.find(|option| option["name"] == name);
    found
        .and_then(|one| one["value"].as_str())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tiered_topic_keeps_a_retention_that_is_not_declared() {
        let own = json!({TIERED: "true", "retention.ms": "5", "retention.bytes": "6"});
        let options = json!([{"name": TIERED, "value": "true"}]);
        let stored = json!({"partitions": 1, "configs": own, "options": options});
        let removed = json!({TIERED: null, "retention.ms": null, "retention.bytes": null});
        for (declared, changed) in [
            (json!({TIERED: true}), Value::Null),
            (json!({TIERED: true, "retention.ms": 5}), Value::Null),
            (
                json!({TIERED: true, "retention.ms": -1}),
                json!({"retention.ms": "-1"}),
            ),
            (
                json!({TIERED: true, "retention.bytes": 7}),
                json!({"retention.bytes": "7"}),
            ),
            (json!({}), removed),
        ] {
            let topic = Declared::parse(&json!({"configs": declared})).unwrap();
            let change = topic.compare(Some(&stored), &Value::Null).unwrap();
            assert_eq!(alteration(&change.fields)["configs"], changed, "{declared}");
        }
    }

    #[test]
    fn only_own_options_are_compared_and_losses_follow_the_values_in_effect() {
        let options = |retention: &str| json!([{"name": "retention.ms", "value": retention}, {"name": CLEANUP_POLICY, "value": "delete"}]);
        let defaults = options("172800000");
        let retention = |ms: Value| json!({"retention.ms": ms});
        let changed = |configs: Value| json!({"configs": configs});
        let compact = json!({CLEANUP_POLICY: "compact"});
        // Stored options, declared options, request, loss.
        for (own, declared, request, lost) in [
            (json!({}), json!({}), json!({}), ""),
            (retention(json!("5")), retention(json!(5)), json!({}), ""),
            (
                json!({"leader.replication.throttled.replicas": "*"}),
                json!({}),
                json!({}),
                "",
            ),
            (
                retention(json!("5")),
                json!({}),
                changed(retention(Value::Null)),
                "",
            ),
            (
                retention(json!("-1")),
                json!({}),
                changed(retention(Value::Null)),
                "records older than 2 days",
            ),
            (
                json!({}),
                retention(json!(-1)),
                changed(retention(json!("-1"))),
                "",
            ),
            (
                json!({}),
                retention(json!(7)),
                changed(retention(json!("7"))),
                "records older than 7 ms",
            ),
            (
                json!({}),
                compact.clone(),
                changed(compact.clone()),
                "the records that the policy compact deletes",
            ),
        ] {
            let in_effect = options(own["retention.ms"].as_str().unwrap_or("172800000"));
            let stored = json!({"partitions": 2, "configs": own, "options": in_effect});
            let topic = Declared::parse(&changed(declared)).unwrap();
            let change = topic.compare(Some(&stored), &defaults).unwrap();
            assert_eq!(alteration(&change.fields), request, "{stored}");
            assert_eq!(change.losses.join(""), lost, "{stored}");
        }
    }
}
