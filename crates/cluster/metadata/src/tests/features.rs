//! A new feature level and a restore store the objects in their present form.

use super::{commit, one_broker};
use crate::deployments::{VALUE_LEN_MAX, put};
use crate::features::{LEVEL_OF_0_4, LEVEL_SUPPORTED, raise};
use crate::restore::{Begin, Restore, begin};
use crate::{Decision, DeploymentRecord, Image, Record};
use millstream_types::ClusterId;
use serde_json::{Value, json};
use std::collections::BTreeSet;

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
