//! Runs the generator in the task host in virtual time: rate, end, determinism, resume.

#![cfg(test)]

use millstream_connect::ConnectorTypes;
use millstream_connect::testing::{TestNode, key, merged, until, until_state};
use millstream_connector_generator::GeneratorSource;
use millstream_task::State;
use millstream_types::ErrorKind;
use serde_json::{Value, json};
use tokio::time::Instant;

fn new_node() -> TestNode {
    TestNode::simulated(ConnectorTypes::default().with_source(GeneratorSource))
}

fn spec(settings: Value) -> Value {
    let defaults = json!({
        "fields": {"id": {"type": "sequence"}, "n": {"type": "integer", "min": 0, "max": 1_000_000}, "u": {"type": "uuid"}},
        "seed": 5, "key": "id", "start_ms": 0,
    });
    json!({"type": "generator", "topics": ["t"], "settings": merged(defaults, settings)})
}

#[tokio::test(start_paused = true)]
async fn a_rate_is_kept() {
    let node = new_node();
    let host = node.start();
    let started = Instant::now();
    host.deploy(key(), spec(json!({"rate": 200.0, "count": 1000})))
        .await
        .unwrap();
    until_state(&host, State::Finished).await;
    let took = started.elapsed().as_secs_f64();
    assert!(
        (4.9..5.2).contains(&took),
        "1,000 events at 200/s took {took} s"
    );
    assert_eq!(node.values().len(), 1000);
}

#[tokio::test(start_paused = true)]
async fn events_are_the_same_with_and_without_restarts() {
    let whole = new_node();
    let host = whole.start();
    host.deploy(key(), spec(json!({"count": 5000, "batch_max": 64})))
        .await
        .unwrap();
    until_state(&host, State::Finished).await;
    assert_eq!(whole.values().len(), 5000);
    let node = new_node();
    let mut host = node.start();
    host.deploy(
        key(),
        spec(json!({"count": 5000, "batch_max": 64, "rate": 1000.0})),
    )
    .await
    .unwrap();
    for stop in [100, 2000, 3000] {
        until("some are made", || node.values().len() > stop).await;
        assert!(host.stop().await);
        host = node.start();
    }
    until_state(&host, State::Finished).await;
    assert_eq!(node.values(), whole.values());
    assert_eq!(node.topics.records("t", 0).keys.get(17), Some(&b"17"[..]));
}

#[tokio::test(start_paused = true)]
async fn invalid_settings_are_refused_by_name() {
    let node = new_node();
    let host = node.start();
    let cases = [
        (
            json!({"key": "x"}),
            "settings.key is \"x\": expected one of the fields: id, n, u",
        ),
        (
            json!({"fields": {"id": {"type": "integer", "min": 2, "max": 1}}}),
            "settings.fields.id.min is 2: expected no more than max",
        ),
        (
            json!({"rate": "fast"}),
            "settings.rate is \"fast\": expected a value of type",
        ),
        (
            json!({"rate": 0}),
            "settings.rate is 0: expected at least 0.001",
        ),
        (
            json!({"fields": {"id": {"type": "dice"}}}),
            "settings: expected settings that fit (unknown variant `dice`",
        ),
    ];
    for (settings, expected) in cases {
        let error = host.deploy(key(), spec(settings)).await.unwrap_err();
        assert!(
            error.kind == ErrorKind::Invalid && error.message.starts_with(expected),
            "{}",
            error.message
        );
    }
}

#[tokio::test(start_paused = true)]
async fn events_and_batches_have_a_limited_size() {
    let node = new_node();
    let host = node.start();
    let text = json!({"type": "text", "length": 1_000_000});
    let fields = json!({"id": text, "b": text, "c": text, "d": text, "e": text});
    let error = host
        .deploy(key(), spec(json!({"fields": fields, "count": 1})))
        .await
        .unwrap_err();
    assert!(error.message.contains("at most 4000000 letters"), "{error}");
    // Each batch without keys goes to another partition.
    let fields = json!({"id": {"type": "sequence"}, "pad": {"type": "constant", "value": "x".repeat(600_000)}});
    let mut large = spec(json!({"fields": fields, "count": 4, "key": null}));
    large["partitions"] = json!(2);
    host.deploy(key(), large).await.unwrap();
    until_state(&host, State::Finished).await;
    assert_eq!(
        [0, 1].map(|partition| node.topics.records("t", partition).len()),
        [2, 2]
    );
}
