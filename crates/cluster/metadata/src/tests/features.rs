//! A new feature level and a restore store the objects in their present form.

use super::{commit, create, one_broker};
use crate::deployments::{VALUE_LEN_MAX, put};
use crate::features::{LEVEL_OF_0_4, LEVEL_SUPPORTED, raise};
use crate::restore::{Begin, Restore, begin};
use crate::{Decision, DeploymentRecord, Image, Record, cold_retention, topics};
use millstream_types::ClusterId;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

fn at_level(feature_level: i16) -> Image {
    let mut image = one_broker();
    let level = Record::Cluster {
        cluster_id: ClusterId::ZERO,
        feature_level,
    };
    image.replay(&level).unwrap();
    image
}

/// A view as 0.4 stores it. Its conversion repeats the query.
fn view(name: &str, query: &str) -> DeploymentRecord {
    DeploymentRecord {
        kind: "stream".into(),
        name: name.into(),
        generation: 1,
        value: json!({"spec": {"query": query, "state": {"options": {}}}}).into(),
    }
}

fn is_converted(image: &Image, name: &str) -> bool {
    let stored = image.deployment("stream", name).unwrap();
    stored.value["spec"]["state"]["continues"] != Value::Null
}

fn raise_all(image: &Image) -> Decision<bool> {
    let all = image.brokers().map(|broker| (broker.id, broker.epoch));
    raise(image, &Vec::from_iter(all))
}

#[test]
fn the_new_level_converts_objects_and_keeps_their_generations() {
    let mut image = at_level(LEVEL_OF_0_4);
    let large = "x".repeat(VALUE_LEN_MAX * 2 / 3);
    for record in [view("large", &large), view("small", "SELECT 1")] {
        let stored = put(&image, record);
        commit(&mut image, stored);
    }
    assert_eq!(raise(&image, &[]).records, [], "a node has not answered");

    let raised = raise_all(&image);
    let [Record::Cluster { .. }, Record::Deployment(small)] = &raised.records[..] else {
        panic!("owners, shards and the large view must stay");
    };
    assert_eq!((small.name.as_str(), small.generation), ("small", 1));
    assert!(commit(&mut image, Ok(raised)));
    assert!(is_converted(&image, "small"));
    assert_eq!(raise_all(&image).records, []);

    // A pause that was decided before the conversion is no conflict, unlike another query.
    assert!(put(&image, view("small", "SELECT 1")).is_ok());
    assert!(put(&image, view("small", "SELECT 2")).is_err());
}

#[test]
fn a_restore_converts_only_at_the_new_level_and_keeps_the_level() {
    for (level, converts) in [(LEVEL_OF_0_4, false), (LEVEL_SUPPORTED, true)] {
        let mut image = at_level(level);
        let request = Begin {
            restore: Restore {
                checkpoint: Some(1),
                is_whole: true,
                is_rehearsal: false,
            },
            records: vec![Record::Deployment(view("v", "SELECT 1"))],
            topics: Vec::new(),
            known: BTreeSet::new(),
        };
        let begun = begin(&image, &request);
        commit(&mut image, begun);
        assert_eq!(is_converted(&image, "v"), converts);
        assert_eq!(image.feature_level(), level);
    }
}

/// Parses options such as `a=1 b=2`.
fn options(text: &str) -> BTreeMap<String, String> {
    let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
    pairs
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

fn creation(name: &str, id: u128, own: &str) -> topics::Create {
    let own = options(own).into_iter();
    topics::Create {
        configs: own.map(|(name, value)| (name, Some(value))).collect(),
        ..create(name, id)
    }
}

#[test]
fn a_bucket_keeps_the_records_of_new_tiered_topics_and_old_ones_keep_their_limits() {
    const WEEK: i64 = 604_800_000;
    let limits = |image: &Image, name: &str| {
        let config = &image.topic_named(name).unwrap().config;
        [
            config.retention_ms,
            config.local_retention_ms,
            config.retention_bytes,
            config.local_retention_bytes,
        ]
    };
    let bucket = format!("{}=", cold_retention::TIER_URL);
    let small = format!("{bucket} log.retention.minutes=1 log.retention.bytes=9");
    for (node, own, expected) in [
        (bucket.as_str(), "", [-1, WEEK, -1, -2]),
        ("", "", [WEEK, -2, -1, -2]),
        (small.as_str(), "", [-1, 60_000, -1, 9]),
        (small.as_str(), "retention.ms=5", [5, -2, -1, 9]),
        (small.as_str(), "retention.bytes=5", [-1, 60_000, 5, -2]),
        (bucket.as_str(), "local.retention.ms=5", [-1, 5, -1, -2]),
        (
            bucket.as_str(),
            "remote.log.copy.disable=true",
            [-1, -2, -1, -2],
        ),
    ] {
        let image = at_level(LEVEL_OF_0_4);
        let mut image = image.on_node(None, Arc::new(options(node))).unwrap();
        let tiered = format!("remote.storage.enable=true {own}");
        let created = topics::create(&image, &creation("old", 1, &tiered));
        commit(&mut image, created);
        let before = limits(&image, "old");
        let raised = raise_all(&image);
        commit(&mut image, Ok(raised));
        assert_eq!(limits(&image, "old"), before, "{node} {own}");
        let created = topics::create(&image, &creation("new", 2, &tiered));
        commit(&mut image, created);
        assert_eq!(limits(&image, "new"), expected, "{node} {own}");
    }
}

#[test]
fn a_topic_can_ask_for_kafkas_retention_only_when_all_nodes_know_the_option() {
    let request = creation("t", 1, "retention.from.arrival=false");
    assert!(topics::create(&at_level(LEVEL_OF_0_4), &request).is_err());
    assert!(topics::create(&at_level(LEVEL_SUPPORTED), &request).is_ok());
}
