//! Owners of deployments: placement, failover and balance.

use super::*;
use crate::deployments::{self, SAVED_VIEW};
use crate::owners::{Ownership, next_release, release, replace_fenced};
use crate::{Batch, Command, DeploymentKey, DeploymentRecord};
use serde_json::{Value, json};

fn deploy(image: &mut Image, kind: &str, name: &str, value: Value) -> DeploymentKey {
    let key = DeploymentKey {
        kind: kind.to_owned(),
        name: name.to_owned(),
    };
    let record = DeploymentRecord {
        kind: key.kind.clone(),
        name: key.name.clone(),
        generation: 1,
        value: value.into(),
    };
    let decided = deployments::put(image, record);
    commit(image, decided);
    key
}

fn deploy_six(image: &mut Image) {
    for name in 0..6 {
        deploy(image, "function", &name.to_string(), json!({}));
    }
}

fn counts(image: &Image) -> Vec<usize> {
    let owners = || {
        image
            .deployments()
            .keys()
            .filter_map(|key| image.owner(key))
    };
    let count = |node| owners().filter(|owner| owner.node == node).count();
    image.brokers().map(|broker| count(broker.id)).collect()
}

fn fail(image: &mut Image, node: i32) {
    stop(image, node);
    image.replay_all(&replace_fenced(image)).unwrap();
}

/// Returns the number of moves.
fn balance(image: &mut Image, is_movable: bool) -> usize {
    for moves in 0..20 {
        let next = (1..=3).find_map(|node| next_release(image, BrokerId(node), |_| is_movable));
        let Some(request) = next else { return moves };
        // The second request is a late copy.
        for _ in 0..2 {
            let decided = release(image, &request);
            commit(image, Ok(decided));
        }
    }
    panic!("the owners do not come to rest");
}

#[test]
fn deployments_leave_a_fenced_node_and_return() {
    let mut image = cluster(3);
    deploy_six(&mut image);
    deploy(&mut image, SAVED_VIEW, "without-tasks", json!({}));
    assert_eq!(counts(&image), [2, 2, 2]);
    fail(&mut image, 2);
    assert_eq!(counts(&image), [3, 0, 3]);
    restart(&mut image, 2, |_| {});
    assert_eq!(balance(&mut image, false), 0);
    assert_eq!(balance(&mut image, true), 2);
    assert_eq!((counts(&image), image.owner_epoch()), (vec![2, 2, 2], 10));
}

#[test]
fn state_moves_to_an_in_sync_replica_of_its_changelog() {
    let mut image = cluster(3);
    let key = deploy(&mut image, "stream", "v", json!({}));
    deploy(&mut image, "connector", "csv", json!({"preferred_node": 3}));
    let changelog = Create {
        layout: assigned(&[&[1, 3]]),
        ..create("__millstream_state_stream_v", 1)
    };
    let created = topics::create(&image, &changelog);
    commit(&mut image, created);
    assert_eq!(counts(&image), [1, 0, 1]);
    fail(&mut image, 1);
    assert_eq!(image.owner(&key).unwrap().node, BrokerId(3));
    fail(&mut image, 3);
    assert_eq!(image.owner(&key).unwrap().node, BrokerId(2));
}

#[test]
fn a_growing_node_keeps_its_deployments_until_it_releases_them() {
    let mut image = cluster(1);
    deploy_six(&mut image);
    add_node(&mut image, 2);
    assert_eq!((counts(&image), image.owner_epoch()), (vec![6, 0], 0));
    assert_eq!(balance(&mut image, true), 3);
}

#[test]
fn a_connector_returns_to_the_node_of_its_files() {
    let mut image = cluster(3);
    deploy(&mut image, "connector", "csv", json!({"preferred_node": 3}));
    assert_eq!(counts(&image), [0, 0, 1]);
    fail(&mut image, 3);
    assert_eq!(counts(&image), [1, 0, 0]);
    restart(&mut image, 3, |_| {});
    balance(&mut image, false);
    assert_eq!(counts(&image), [0, 0, 1]);
}

#[test]
fn a_snapshot_keeps_the_epoch_of_a_deleted_deployment() {
    let mut image = cluster(3);
    deploy_six(&mut image);
    let key = deploy(&mut image, "rule", "again", json!({}));
    let former = Ownership {
        owner: image.owner(&key).unwrap(),
        key,
    };
    let decided = deployments::delete(&image, "rule", "again");
    commit(&mut image, decided);
    let mut restored = Image::default();
    restored
        .replay_all(&Vec::from_iter(image.records()))
        .unwrap();
    deploy(&mut restored, "rule", "again", json!({}));
    assert_eq!(counts(&restored), [3, 2, 2]);
    assert!(!former.is_current(&restored));
}

#[test]
fn the_rules_of_one_input_stay_together() {
    let mut image = cluster(3);
    for (name, bus) in ["a", "b", "a", "a", "a", "b"].into_iter().enumerate() {
        let before = image.clone();
        let value = json!({"spec": {"input": {"bus": bus}}});
        let key = deploy(&mut image, "rule", &name.to_string(), value);
        let changed = before.deployments().changed_keys(image.deployments());
        assert_eq!(changed, [&key]);
    }
    assert_eq!(balance(&mut image, true), 0);
    assert_eq!(counts(&image), [4, 2, 0]);
    fail(&mut image, 1);
    assert_eq!(counts(&image), [0, 2, 4]);
}

#[test]
fn an_outdated_write_cannot_change_a_pending_command() {
    let mut image = crate::tests::one_broker();
    let key = deploy(&mut image, "function", "f", json!({}));
    let owner = image.owner(&key).unwrap();
    let begun = json!({"revision": 1, "pending": "reset"});
    let ended = json!({"revision": 2});
    for (value, other_epoch, expected) in [
        (&begun, 1, Some(false)),
        (&begun, 0, Some(true)),
        (&json!({"state": "paused"}), 0, None),
        (&json!({"revision": 1, "pending": "delete"}), 0, None),
        (&ended, 1, Some(false)),
        (&ended, 0, Some(true)),
        (&begun, 0, None),
    ] {
        let mut sender = Ownership {
            key: key.clone(),
            owner,
        };
        sender.owner.epoch += other_epoch;
        let put = deployments::Put(DeploymentRecord {
            kind: key.kind.clone(),
            name: key.name.clone(),
            generation: 1,
            value: value.clone().into(),
        });
        let batch = Batch {
            sender: Some(sender),
            requests: vec![put.into_request()],
        };
        let decided = batch.decide(&image).ok();
        assert_eq!(
            decided.map(|it| commit(&mut image, Ok(it))),
            expected,
            "{value}"
        );
    }
}
