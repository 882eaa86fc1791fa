//! Decides which topics, options and groups a link copies.

use crate::Settings;
use millstream_kafka_client::Options;
use millstream_router::LINKED_OPTIONS;
use millstream_task::{DeploymentKind, matches_pattern};
use millstream_types::TopicConfig;
use millstream_types::internal_topics::is_hidden;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// Options that decide which records a topic keeps. No copy is made without them.
const REQUIRED: [&str; 3] = ["cleanup.policy", "retention.ms", "retention.bytes"];
/// Options that are copied only if the topic itself sets them. Of the others, the effective values
/// are copied, because the source's defaults are not ours.
const OWN: [&str; 4] = [
    "compression.type",
    "min.cleanable.dirty.ratio",
    "segment.bytes",
    "segment.ms",
];

/// The options of a copy.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ChosenOptions {
    pub copied: BTreeMap<String, String>,
    pub left_out: Vec<String>,
}

pub fn selects_topic(settings: &Settings, topic: &str) -> bool {
    matches_any(&settings.topics, topic)
        && !matches_any(&settings.exclude_topics, topic)
        && !is_internal(topic)
}

/// Returns whether the topic has the state of the source's brokers or of its schema registry.
pub fn is_internal(topic: &str) -> bool {
    is_hidden(topic) || topic == "_schemas" || topic.starts_with("_confluent")
}

/// Groups of deployments are left out: they would set the progress of a deployment here.
pub fn selects_group(settings: &Settings, group: &str) -> bool {
    matches_any(&settings.groups, group) && !is_of_deployment(group)
}

pub fn is_of_deployment(group: &str) -> bool {
    let kind = group
        .strip_prefix("millstream-")
        .and_then(|rest| rest.split_once('-'));
    kind.is_some_and(|(kind, _)| DeploymentKind::deserialize(Value::from(kind)).is_ok())
}

/// Returns the group of the stream or view that would write a topic in a Millstream source.
pub fn stream_group(topic: &str) -> String {
    format!("millstream-stream-{topic}")
}

/// Chooses the options of a copy. The error completes "the topic is not copied, because".
pub fn choose_options(source: Option<&Options>) -> Result<ChosenOptions, String> {
    let source = source.filter(|source| source.effective.contains_key("cleanup.policy"));
    let source = source.ok_or(
        "the source does not show its options; give the link's user the permission DescribeConfigs",
    )?;
    let mut chosen = ChosenOptions::default();
    for (name, value) in &source.effective {
        let is_own = source.own.contains_key(name);
        let is_required = REQUIRED.contains(&name.as_str());
        let is_wanted =
            LINKED_OPTIONS.contains(&name.as_str()) && (is_own || !OWN.contains(&name.as_str()));
        let valid = TopicConfig::definition(name).and_then(|known| known.normalize(value));
        match valid {
            Ok(value) if is_wanted => {
                chosen.copied.insert(name.clone(), value);
            }
            Err(error) if is_required => {
                return Err(format!("of an option ({error}); change it in the source"));
            }
            _ if is_own || is_wanted => chosen.left_out.push(name.clone()),
            _ => {}
        }
    }
    Ok(chosen)
}

fn matches_any(patterns: &[String], name: &str) -> bool {
    patterns.iter().any(|one| matches_pattern(one, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(text: &str) -> BTreeMap<String, String> {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        pairs.map(|(a, b)| (a.to_owned(), b.to_owned())).collect()
    }

    #[test]
    fn internal_and_excluded_names_are_left_out() {
        let settings = Settings {
            topics: vec!["*".into(), "__consumer_offsets".into()],
            exclude_topics: vec!["tmp-*".into()],
            groups: vec!["*".into()],
            ..Settings::default()
        };
        for (topic, is_selected) in [
            ("orders", true),
            ("_private", true),
            ("tmp-1", false),
            ("__consumer_offsets", false),
            ("_schemas", false),
            ("_confluent-metrics", false),
        ] {
            assert_eq!(selects_topic(&settings, topic), is_selected, "{topic}");
        }
        for (group, is_selected) in [
            ("billing", true),
            ("millstream-fan-club", true),
            ("millstream-stream-totals", false),
        ] {
            assert_eq!(selects_group(&settings, group), is_selected, "{group}");
        }
    }

    #[test]
    fn options_about_records_are_copied_and_the_others_listed() {
        for (defaults, own, copied, left_out) in [
            ("retention.ms=5 segment.ms=7", "", "retention.ms=5", ""),
            ("", "segment.ms=7", "segment.ms=7", ""),
            ("", "min.insync.replicas=2", "", "min.insync.replicas"),
            (
                "",
                "remote.storage.enable=true",
                "",
                "remote.storage.enable",
            ),
            ("confluent.a=1", "confluent.b=1", "", "confluent.b"),
            ("delete.retention.ms=-1", "", "", "delete.retention.ms"),
        ] {
            let mut source = Options::default();
            source.effective = pairs(&format!("cleanup.policy=compact {defaults} {own}"));
            source.own = pairs(own);
            let chosen = choose_options(Some(&source)).unwrap();
            assert_eq!(
                chosen.copied,
                pairs(&format!("cleanup.policy=compact {copied}"))
            );
            assert_eq!(chosen.left_out.concat(), left_out);
        }
    }

    #[test]
    fn no_copy_is_made_without_its_retention() {
        assert!(
            choose_options(None)
                .unwrap_err()
                .contains("DescribeConfigs")
        );
        let mut source = Options::default();
        source.effective = pairs("cleanup.policy=delete retention.ms=soon");
        assert!(
            choose_options(Some(&source))
                .unwrap_err()
                .contains("retention.ms")
        );
    }
}
