//! Sinks over topic patterns.

use super::{RecordingSink, connectors, error_message};
use millstream_connect::testing::{TestNode, key, merged, until, until_state};
use millstream_record::Columns;
use millstream_task::{ResetTo, State, Topics};
use serde_json::{Value, json};

fn spec(overrides: Value) -> Value {
    let base = json!({"type": "ear", "topics": ["shop.*"], "settings": {"count": 1}});
    merged(base, overrides)
}

async fn produce(node: &TestNode, topic: &str, value: &str) {
    let _ = node.topics.create(topic, 1, &[].into()).await;
    let mut partitions = node.topics.topic(topic).unwrap().topic_partitions();
    let mut records = Columns::default();
    records.push(0, None, Some(value.as_bytes()), []);
    let partition = partitions.next().unwrap();
    node.topics.append(partition, &records).await.unwrap();
}

async fn until_heard(ear: &RecordingSink, expected: &[&str]) {
    until("the sink has the records", || {
        ear.0.lock().len() >= expected.len()
    })
    .await;
    let mut heard = std::mem::take(&mut *ear.0.lock());
    heard.sort();
    assert_eq!(heard, expected);
}

#[tokio::test(start_paused = true)]
async fn a_pattern_follows_created_and_deleted_topics() {
    let ear = RecordingSink::default();
    let node = TestNode::simulated(connectors(&ear));
    let host = node.start();
    let dead_letters = json!({"on_error": "dead-letter", "dead_letter_topic": "shop.dead"});
    host.deploy(key(), spec(dead_letters)).await.unwrap();
    until_state(&host, State::Running).await;
    for topic in ["shop.dead", "other", "shop.a"] {
        produce(&node, topic, "1").await;
    }
    until_heard(&ear, &["shop.a-0: 1"]).await;
    let status = || host.deployment_status(&key()).unwrap();
    assert_eq!(status().inputs, ["shop.a"]);

    node.topics.delete_topic("shop.a");
    until("the task is gone", || status().tasks.is_empty()).await;
    assert_eq!(status().state, State::Running);
    produce(&node, "shop.a", "2").await;
    produce(&node, "shop.b", "3").await;
    until_heard(&ear, &["shop.a-0: 2", "shop.b-0: 3"]).await;

    host.reset(&key(), ResetTo::Earliest).await.unwrap();
    until_heard(&ear, &["shop.a-0: 2", "shop.b-0: 3"]).await;
}

#[tokio::test(start_paused = true)]
async fn latest_skips_only_the_records_from_before_the_deploy() {
    let ear = RecordingSink::default();
    let node = TestNode::simulated(connectors(&ear));
    produce(&node, "shop.a", "old").await;
    let host = node.start();
    let latest = spec(json!({"from": "latest"}));
    host.deploy(key(), latest).await.unwrap();
    until_state(&host, State::Running).await;
    assert!(host.stop().await);
    produce(&node, "shop.a", "new").await;
    produce(&node, "shop.b", "new").await;
    let _host = node.start();
    until_heard(&ear, &["shop.a-0: new", "shop.b-0: new"]).await;
}

#[test]
fn a_source_takes_no_pattern() {
    let message = error_message(spec(json!({"type": "echo"})));
    assert!(message.contains("takes no patterns"), "{message}");
}
