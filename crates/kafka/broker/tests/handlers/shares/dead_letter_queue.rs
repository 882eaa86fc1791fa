//! Tests of the dead-letter queue of share groups (KIP-1191).

use super::{node, set};
use crate::node::{Node, batch};
use crate::share_client::{
    ACCEPT, GROUP, Member, REJECT, RELEASE, delivery_counts, key, share_node,
};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use millstream_record::{Limits, split};
use millstream_runtime::SimDisk;
use std::sync::Arc;
use std::time::Duration;

const DEFAULT_TOPIC: &str = "dlq.t.share-groups";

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

/// A way in which a delivery fails.
#[derive(Debug, Clone, Copy)]
enum Failure {
    Release,
    ExpiredLock,
    Crash,
}

#[tokio::test(start_paused = true)]
async fn by_default_a_record_is_given_up_only_after_backoffs_and_with_a_dead_letter() {
    for failure in [Failure::Release, Failure::ExpiredLock, Failure::Crash] {
        let node = share_node(&Arc::new(SimDisk::new()), &[], &[]).await;
        node.produce("t", batch(&["job"])).await;
        let clock = &node.runtime.clock;
        let mut waited = Duration::ZERO;
        for (count, id) in (1..=5_i16).zip(["a", "b", "c", "d", "e"]) {
            let mut member = Member::new(id, count.unsigned_abs().into());
            let began = clock.elapsed();
            let taken = member.take_within(&node, 20_000).await;
            waited += clock.elapsed() - began;
            assert_eq!(delivery_counts(&taken), [(0, count)], "{failure:?}");
            match failure {
                Failure::Release => {
                    assert_eq!(member.acknowledge(&node, 0, 0, &[RELEASE]).await, 0);
                }
                Failure::ExpiredLock => clock.sleep(super::LOCK).await,
                Failure::Crash => member.disconnect(&node),
            }
        }
        assert!(waited > Duration::from_secs(10), "{failure:?}: {waited:?}");
        assert_eq!(Member::new("f", 6).take_within(&node, 20_000).await, []);
        let letters = dead_letters(&node, DEFAULT_TOPIC).await;
        assert_eq!(letters.len(), 1, "{failure:?}");
        assert_eq!(letters[0].0.as_deref(), Some("job"));
    }
}

#[tokio::test(start_paused = true)]
async fn default_dead_letters_never_expire_whoever_creates_their_topic() {
    for exists in [false, true] {
        let node = share_node(&Arc::new(SimDisk::new()), &[], &[]).await;
        if exists {
            node.topic(DEFAULT_TOPIC, 1, &[]).await;
        }
        node.produce("t", batch(&["job"])).await;
        let mut one = Member::new("one", 1);
        assert_eq!(one.take(&node).await.len(), 1);
        assert_eq!(one.acknowledge(&node, 0, 0, &[REJECT]).await, 0);
        let letters = dead_letters(&node, DEFAULT_TOPIC).await;
        assert_eq!(letters[0].0.as_deref(), Some("job"));
        let image = node.quorum.image();
        let config = &image.topic_named(DEFAULT_TOPIC).unwrap().config;
        assert_eq!((config.retention_ms, config.retention_bytes), (-1, -1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_can_give_up_records_as_in_kafka() {
    let node = node().await;
    set(&node, &[("share.dead.letters.enable", "false")]).await;
    node.produce("t", batch(&["job"])).await;
    let mut one = Member::new("one", 1);
    assert_eq!(one.take(&node).await.len(), 1);
    assert_eq!(one.acknowledge(&node, 0, 0, &[REJECT]).await, 0);
    assert!(node.quorum.image().topic_named(DEFAULT_TOPIC).is_none());
}

#[tokio::test(start_paused = true)]
async fn at_the_limit_of_dead_letters_the_group_keeps_its_records() {
    let limit = [("group.share.dead.letters.max.bytes", "1")];
    let node = share_node(&Arc::new(SimDisk::new()), &limit, &[]).await;
    node.produce("t", batch(&["a", "b"])).await;
    let mut one = Member::new("one", 1);
    assert_eq!(one.take(&node).await.len(), 2);
    assert_eq!(one.acknowledge(&node, 0, 0, &[REJECT]).await, 0);
    assert_eq!(one.acknowledge(&node, 1, 1, &[REJECT]).await, -1);
    assert_eq!(dead_letters(&node, DEFAULT_TOPIC).await.len(), 1);
    let again = one.take_within(&node, 60_000).await;
    assert_eq!(delivery_counts(&again), [(1, 2)]);
}
