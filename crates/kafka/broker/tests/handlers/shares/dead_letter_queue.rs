//! Tests of the dead-letter queue of share groups (KIP-1191).

use super::{node, set};
use crate::node::{Node, batch};
use crate::share_client::{ACCEPT, GROUP, Member, REJECT, RELEASE, delivery_counts, key};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use millstream_record::{Limits, split};

/// Returns value and headers of the dead letters.
async fn dead_letters(node: &Node, topic: &str) -> Vec<(Option<String>, Vec<String>)> {
    let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default()
        .with_topic_id(node.topic_id(topic))
        .with_partitions(vec![partition]);
    let request = FetchRequest::default()
        .with_max_bytes(1 << 20)
        .with_session_epoch(-1)
        .with_topics(vec![topic]);
    let response = node.ask(13, &request).await;
    let mut letters = Vec::new();
    for batch in split(
        response.responses[0].partitions[0]
            .records
            .clone()
            .unwrap_or_default(),
    )
    .unwrap()
    {
        let read = batch.for_each_record(&Limits::default(), |record| {
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            let headers = record
                .headers
                .map(|(_, value)| text(value.unwrap_or_default()))
                .collect();
            letters.push((record.value.map(text), headers));
        });
        read.unwrap();
    }
    letters
}

#[tokio::test(start_paused = true)]
async fn archived_records_go_to_the_dead_letter_topic_first() {
    let node = node().await;
    node.topic(
        "dlq.t",
        1,
        &[("errors.deadletterqueue.group.enable", "true")],
    )
    .await;
    let named = ("errors.deadletterqueue.topic.name", "dlq.t");
    set(
        &node,
        &[named, ("errors.deadletterqueue.copy.record.enable", "true")],
    )
    .await;
    node.produce("t", batch(&["a", "b", "c"])).await;
    let mut one = Member::new("one", 1);
    assert_eq!(one.take(&node).await.len(), 3);
    assert_eq!(
        one.acknowledge(&node, 0, 2, &[ACCEPT, REJECT, RELEASE])
            .await,
        0
    );
    let headers = |offset: &str, count: &str, why: &str| {
        [&["t", "0", offset, GROUP, count], [why].as_slice()]
            .concat()
            .into_iter()
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    let rejected = (
        Some("b".to_owned()),
        headers("1", "1", "Offset rejected by client."),
    );
    assert_eq!(
        dead_letters(&node, "dlq.t").await,
        std::slice::from_ref(&rejected)
    );
    for count in 2..=5 {
        assert_eq!(delivery_counts(&one.take(&node).await), [(2, count)]);
        assert_eq!(one.acknowledge(&node, 2, 2, &[RELEASE]).await, 0);
    }
    let often = (
        Some("c".to_owned()),
        headers("2", "5", "Offset delivery count exceeded the threshold."),
    );
    assert_eq!(dead_letters(&node, "dlq.t").await, [rejected, often]);
    set(
        &node,
        &[("errors.deadletterqueue.copy.record.enable", "false")],
    )
    .await;
    node.produce("t", batch(&["d"])).await;
    assert_eq!(one.take(&node).await.len(), 1);
    assert_eq!(one.acknowledge(&node, 3, 3, &[REJECT]).await, 0);
    assert_eq!(
        dead_letters(&node, "dlq.t").await[2].0,
        None,
        "only where it was"
    );
}

#[tokio::test(start_paused = true)]
async fn a_rejected_dead_letter_is_written_without_its_record() {
    let node = node().await;
    let takes = ("errors.deadletterqueue.group.enable", "true");
    node.topic("dlq.small", 1, &[takes, ("max.message.bytes", "600")])
        .await;
    node.topic("dlq.tiny", 1, &[takes, ("max.message.bytes", "100")])
        .await;
    let large = "x".repeat(2_000);
    let mut one = Member::new("one", 1);
    let name = "errors.deadletterqueue.topic.name";
    let copies = ("errors.deadletterqueue.copy.record.enable", "true");
    set(&node, &[(name, "dlq.tiny"), copies]).await;
    node.produce("t", batch(&["a", &large, "b", "c"])).await;
    assert_eq!(one.take(&node).await.len(), 4);
    let completed = || {
        let stored = node.coordinator.share_summary(&key(&node)).unwrap();
        stored.start + i64::from(stored.complete)
    };
    assert_eq!(one.acknowledge(&node, 0, 3, &[REJECT]).await, -1);
    assert!(completed() <= 0, "a record without a dead letter stays");
    set(&node, &[(name, "dlq.small")]).await;
    assert_eq!(one.acknowledge(&node, 0, 3, &[REJECT]).await, 0);
    assert_eq!(completed(), 4);
    let small = dead_letters(&node, "dlq.small").await;
    let values: Vec<Option<&str>> = small.iter().map(|(value, _)| value.as_deref()).collect();
    assert_eq!(values, [Some("a"), None, Some("b"), Some("c")]);
    let origins: Vec<[&str; 3]> = small
        .iter()
        .map(|(_, headers)| [&*headers[0], &*headers[1], &*headers[2]])
        .collect();
    assert_eq!(
        origins,
        [
            ["t", "0", "0"],
            ["t", "0", "1"],
            ["t", "0", "2"],
            ["t", "0", "3"]
        ]
    );
}
