//! Restores of topics with remote storage from a cluster without a backup, and their deletion.

use super::{Store, TIMEOUT, ok, produce, refused, script};
use millstream_e2e::{Interactive, Moto, Node, eventually, run_program};
use serde_json::{Value, json};
use std::process::Command;

const FAST: &str = "tier.interval.ms=50";

fn create(node: &Node, topic: &str) {
    ok(
        node,
        &format!(
            "topic create {topic} -p 1 -c remote.storage.enable=true -c segment.bytes=1048576"
        ),
    );
}

fn until_uploaded(node: &Node, topic: &str) {
    eventually("a segment is uploaded", TIMEOUT, || {
        let status = ok(node, &format!("tier status {topic} -o json"));
        (serde_json::from_str::<Value>(&status).unwrap()["segments_cold"] == 1).then_some(())
    });
}

#[test]
fn records_of_new_producers_are_not_taken_for_duplicates() {
    let store = Store::new();
    let node = store.node(&["tier.interval.ms=500"]);
    create(&node, "orders");
    script(&["write_idempotently", &node.kafka, "orders"]);
    until_uploaded(&node, "orders");
    drop(node);
    let node = store.node(&[]);
    ok(&node, "tier restore orders --yes");
    script(&["write_idempotently", &node.kafka, "orders"]);
    assert_eq!(ok(&node, "topic consume orders").lines().count(), 3 + 4);
}

#[test]
fn a_transaction_without_its_marker_is_aborted() {
    let topics = ["by-size", "by-hand"];
    let store = Store::new();
    let node = store.node(&[FAST]);
    topics.iter().for_each(|topic| create(&node, topic));
    script(&["abort_across_segments", &node.kafka, &node.http]);
    topics.iter().for_each(|topic| until_uploaded(&node, topic));
    drop(node);
    let node = store.node(&[]);
    for topic in topics {
        ok(&node, &format!("tier restore {topic} --yes"));
        produce(&node, topic, "later\n");
        assert_eq!(script(&["committed_sizes", &node.kafka, topic]), json!([5]));
        ok(&node, &format!("tier offload {topic} --drop-local"));
        let status = ok(&node, &format!("tier status {topic} -o json"));
        assert!(status.contains("\"bytes_hot\":0"), "{status}");
        assert_eq!(ok(&node, &format!("topic consume {topic}")), "later\n");
    }
}

#[test]
fn records_keep_their_schemas() {
    let register = |node: &Node, name: &str| {
        let file = node.folder().join("schema.avsc");
        let schema =
            json!({"type": "record", "name": name, "fields": [{"name": name, "type": "long"}]});
        std::fs::write(&file, schema.to_string()).unwrap();
        ok(
            node,
            &format!("schema register {name}-value {}", file.display()),
        );
    };
    let store = Store::new();
    let node = store.node(&[]);
    create(&node, "amount");
    register(&node, "amount");
    produce(&node, "amount", "{\"amount\":7}\n");
    ok(&node, "tier offload amount");
    drop(node);
    let node = store.node(&[]);
    ok(&node, "tier restore amount --yes");
    register(&node, "age");
    assert_eq!(ok(&node, "topic consume amount"), "{\"amount\":7}\n");

    let other = store.node(&[]);
    ok(&other, "tier new-cluster");
    register(&other, "age");
    refused(
        &other,
        "tier restore amount --yes",
        &["schema id 1", "empty nodes"],
    );
}

#[test]
fn a_deletion_outlasts_a_stop_and_a_kill() {
    let store = Store::new();
    let mut node = store.node(&["tier.interval.ms=3600000"]);
    for topic in ["stopped", "killed"] {
        create(&node, topic);
        produce(&node, topic, "secret\n");
        ok(&node, &format!("tier offload {topic}"));
    }
    ok(&node, "topic delete stopped");
    assert!(node.stop());
    refused(
        &store.node(&[]),
        "tier restore stopped --yes",
        &["was deleted"],
    );
    node.restart();
    ok(&node, "topic delete killed");
    node.kill();
    node.restart_with(FAST);
    eventually("the objects are deleted", TIMEOUT, || {
        (store.objects("stopped/*").is_empty() && store.objects("killed/*").is_empty())
            .then_some(())
    });
}

#[test]
fn the_upload_of_a_killed_node_is_aborted() {
    let moto = Moto::start();
    let server = Interactive::script("cold_reads.py", &["proxy", &moto.address, "no-completion"]);
    let proxy = eventually("the proxy listens", TIMEOUT, || {
        Some(server.seen().first()?["address"].as_str()?.to_owned())
    });
    let mut settings = Moto::settings(&proxy);
    settings.push(FAST.to_owned());
    let mut node = Node::start(&Vec::from_iter(settings.iter().map(String::as_str)));
    ok(
        &node,
        "topic create large -p 1 -c remote.storage.enable=true -c segment.bytes=10000000",
    );
    produce(
        &node,
        "large",
        &format!("{}\n", "x".repeat(500_000)).repeat(22),
    );
    eventually("all parts are uploaded", TIMEOUT, || {
        server.seen().get(1).cloned()
    });
    node.kill();
    let has_uploads = || {
        let url = format!("http://{}/cold?uploads", moto.address);
        run_program(
            Command::new("curl").args(["-s", "--noproxy", "*", &url]),
            "",
        )
        .contains("<UploadId>")
    };
    assert!(has_uploads());
    node.restart_with(&format!("tier.store.endpoint=http://{}", moto.address));
    until_uploaded(&node, "large");
    eventually("the upload is aborted", TIMEOUT, || {
        (!has_uploads()).then_some(())
    });
}
