//! Tests of dead letters that their topic refuses at first.

use crate::harness::{Node, header, key, spec, state};
use millstream_record::Columns;
use millstream_task::{State, Topics};
use millstream_types::{Offset, PartitionIndex, TopicPartition};
use serde_json::{Value, json};

/// Returns a spec for each processing guarantee.
fn specs() -> [Value; 2] {
    [
        json!({"policy": "dead-letter"}),
        json!({"policy": "dead-letter", "exactly": 100}),
    ]
    .map(spec)
}

async fn all_done(node: &Node, end: i64) {
    node.until_committed(end).await;
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_has_the_time_of_its_failure() {
    for spec in specs() {
        let node = Node::new();
        node.topic("in", 1).await;
        node.produce("in", 0, &["bad"]).await;
        let written = node.topics.records("in", 0).timestamps[0];
        let deployed = node.runtime.clock.now().0;
        assert!(written < deployed);
        let host = node.start();
        host.deploy(key(), spec).await.unwrap();
        all_done(&node, 1).await;
        let dead_letters = node.topics.records("dead", 0);
        assert!(dead_letters.timestamps[0] >= deployed);
        assert_eq!(
            header(&dead_letters, 0, "millstream.timestamp"),
            Some(written.to_string())
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_oversized_dead_letter_is_written_without_its_value() {
    for spec in specs() {
        let node = Node::new();
        node.topic("in", 1).await;
        let large = format!("bad{}", "x".repeat(2997));
        node.produce("in", 0, &["bad", &large, "a"]).await;
        node.topics.set_append_bytes_max(2000);
        let host = node.start();
        host.deploy(key(), spec).await.unwrap();
        all_done(&node, 3).await;
        assert_eq!(
            (node.values("out", 0), node.values("dead", 0)),
            (vec!["a".into()], vec!["bad".into(), "".into()])
        );
        let dead_letters = node.topics.records("dead", 0);
        let note = |name: &str| header(&dead_letters, 1, name);
        assert_eq!(note("millstream.omitted").as_deref(), Some("value"));
        assert_eq!(note("millstream.value.bytes").as_deref(), Some("3000"));
        assert_eq!(note("millstream.source.offset").as_deref(), Some("1"));
        assert!(
            note("millstream.error").unwrap().starts_with("badxx"),
            "the cause stays"
        );
        assert_eq!(
            header(&dead_letters, 0, "millstream.omitted"),
            None,
            "the other letter is whole"
        );
        state(&host, &key(), State::Running).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_with_oversized_headers_keeps_its_cause() {
    let node = Node::new();
    node.topic("in", 1).await;
    let partition = TopicPartition::new(node.topics.topic("in").unwrap().id, PartitionIndex(0));
    let mut records = Columns::default();
    records.push(
        1,
        Some(&[b'k'; 2000]),
        Some(b"bad"),
        [("trace", Some(&[b't'; 2000][..]))],
    );
    node.topics.append(partition, &records).await.unwrap();
    node.topics.set_append_bytes_max(1000);
    let host = node.start();
    host.deploy(key(), spec(json!({"policy": "dead-letter"})))
        .await
        .unwrap();
    all_done(&node, 1).await;
    let dead_letters = node.topics.records("dead", 0);
    assert_eq!(
        (dead_letters.keys.get(0), header(&dead_letters, 0, "trace")),
        (Some(&b"in-0@0"[..]), None)
    );
    assert_eq!(
        header(&dead_letters, 0, "millstream.error").as_deref(),
        Some("bad is bad")
    );
    assert_eq!(
        header(&dead_letters, 0, "millstream.omitted").as_deref(),
        Some("key, value, headers")
    );
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_topic_that_was_deleted_is_created_again() {
    for spec in specs() {
        let node = Node::new();
        node.topic("in", 2).await;
        let host = node.start();
        host.deploy(key(), spec).await.unwrap();
        state(&host, &key(), State::Running).await;
        node.topics.delete_topic("dead");
        node.produce("in", 0, &["bad"]).await;
        all_done(&node, 1).await;
        assert_eq!(node.values("dead", 0), ["bad"]);
        assert_eq!(node.topics.topic("dead").unwrap().partitions, 2);
    }
}

#[tokio::test(start_paused = true)]
async fn an_unwritable_dead_letter_topic_blocks_the_task() {
    for spec in specs() {
        let node = Node::new();
        node.topic("in", 1).await;
        node.produce("in", 0, &["bad"]).await;
        node.topics.set_append_bytes_max(10);
        let host = node.start();
        host.deploy(key(), spec).await.unwrap();
        let error = state(&host, &key(), State::Retrying).await.error.unwrap();
        assert!(
            error
                .message
                .contains("\"dead\" rejects even a dead letter without the record"),
            "{error:?}"
        );
        node.topics.set_append_bytes_max(1000);
        all_done(&node, 1).await;
        assert_eq!(node.values("dead", 0), ["bad"]);
        assert_eq!(state(&host, &key(), State::Running).await.error, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_dead_letter_topic_blocks_the_task_until_it_has_room() {
    for spec in specs() {
        let mut node = Node::new();
        node.config.dead_letter_bytes_max = 1;
        node.topic("in", 1).await;
        node.produce("in", 0, &["bad1"]).await;
        let host = node.start();
        host.deploy(key(), spec).await.unwrap();
        all_done(&node, 1).await;
        node.produce("in", 0, &["bad2"]).await;
        let error = state(&host, &key(), State::Retrying).await.error.unwrap();
        assert!(error.message.contains("\"dead\" is full"), "{error:?}");
        assert_eq!(node.values("dead", 0), ["bad1"]);
        tokio::time::sleep(std::time::Duration::from_secs(30)).await;
        node.topics.delete_before("dead", 0, Offset(1));
        all_done(&node, 2).await;
        let counts = host.deployment_status(&key()).unwrap().counts;
        assert_eq!((counts.records_failed, counts.dead_letters), (2, 2));
        assert_eq!(node.values("dead", 0), ["bad2"]);
    }
}
