//! The port `Queues` on a broker. A new router has only the stored state, like a new leader.

use crate::adapters::router;
use crate::node::Node;
use futures::future::{join, join_all};
use millstream_operations::{
    MESSAGE_SOURCE_HEADER, QueueRef, Queues, Receipt, Receive, Received, Redrive, Settle, Settled,
};
use millstream_record::Columns;
use millstream_router::Router;
use millstream_task::Topics;
use millstream_types::{ErrorKind, Offset, PartitionIndex, TopicPartition};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const MINUTE: Duration = Duration::from_secs(60);

fn queue(name: &str) -> QueueRef {
    QueueRef {
        name: name.to_owned(),
        id: 7,
        topic: name.to_owned(),
        returned: None,
    }
}

fn request(messages_max: usize, visibility_s: u64, wait_s: u64) -> Receive {
    Receive {
        messages_max,
        visibility: Duration::from_secs(visibility_s),
        wait: Duration::from_secs(wait_s),
        redrive: None,
        within: None,
    }
}

fn records(values: &[&str]) -> Columns {
    let mut records = Columns::default();
    for value in values {
        let headers = [("color", Some(&b"red"[..]))];
        records.push(
            1_767_225_600_000,
            Some(b"k"),
            Some(value.as_bytes()),
            headers,
        );
    }
    records
}

fn values(received: &Received) -> Vec<&str> {
    let values = received.records.values.iter();
    values
        .map(|value| std::str::from_utf8(value.unwrap()).unwrap())
        .collect()
}

/// Starts a node with the topic `jobs`, and returns its last partition too.
async fn start(partitions: i32) -> (Node, Router, TopicPartition) {
    let node = Node::start().await;
    node.topic("jobs", partitions, &[]).await;
    let topic = node.quorum.image().topic_id("jobs").unwrap();
    let log = router(&node);
    let last = TopicPartition::new(topic, PartitionIndex(partitions - 1));
    (node, log, last)
}

async fn receive(log: &Router, request: Receive) -> Received {
    log.receive(&queue("jobs"), &request).await.unwrap()
}

async fn counts(log: &Router) -> (u64, u64) {
    let counts = log.counts(&queue("jobs")).await.unwrap();
    (counts.waiting, counts.in_flight)
}

#[tokio::test(start_paused = true)]
async fn locks_and_receipts_survive_a_load() {
    let (node, log, last) = start(1).await;
    log.append(last, &records(&["a", "b", "c"])).await.unwrap();
    let first = receive(&log, request(2, 600, 0)).await;
    assert_eq!(values(&first), ["a", "b"]);

    let log = router(&node);
    assert_eq!(counts(&log).await, (1, 2));
    let receipt = first.deliveries[0].receipt;
    let changes = [
        (receipt, Settle::Delete),
        (receipt, Settle::Delete),
        (receipt, Settle::Hide(MINUTE)),
        (
            Receipt {
                queue: 8,
                ..receipt
            },
            Settle::Delete,
        ),
        (
            Receipt {
                offset: Offset(2),
                ..receipt
            },
            Settle::Delete,
        ),
    ];
    let outcomes = log.settle(&queue("jobs"), &changes).await.unwrap();
    assert_eq!(outcomes[..3], [Settled::Done, Settled::Done, Settled::Gone]);
    assert_eq!(outcomes[3..], [Settled::InvalidReceipt; 2]);
    assert_eq!(values(&receive(&log, request(10, 6_000, 0)).await), ["c"]);

    sleep(10 * MINUTE).await;
    let again = receive(&log, request(10, 1, 0)).await;
    assert_eq!(values(&again), ["b"]);
    assert_eq!(again.deliveries[0].receipt.count, 2);
    assert_eq!(again.deliveries[0].id, first.deliveries[1].id);
}

#[tokio::test(start_paused = true)]
async fn only_committed_records_are_messages() {
    let (_node, log, last) = start(3).await;
    let producer = log.producer("p", MINUTE).await.unwrap();
    producer.append(last, &records(&["aborted"])).await.unwrap();
    let producer = log.producer("p", MINUTE).await.unwrap();
    producer.append(last, &records(&["kept"])).await.unwrap();
    assert_eq!(counts(&log).await, (0, 0));
    producer.commit("g", &[]).await.unwrap();
    assert_eq!(counts(&log).await, (1, 0));
    assert_eq!(values(&receive(&log, request(10, 60, 0)).await), ["kept"]);
    assert_eq!(counts(&log).await, (0, 1));
}

#[tokio::test(start_paused = true)]
async fn waiting_requests_wake_at_records_and_expired_locks() {
    let (_node, log, last) = start(2).await;
    receive(&log, request(1, 0, 0)).await;
    let begun = Instant::now();
    let wait = || async {
        let received = receive(&log, request(1, 12, 20)).await;
        (begun.elapsed().as_millis() / 100, received.deliveries.len())
    };
    let send = async {
        sleep(Duration::from_millis(1_100)).await;
        log.append(last, &records(&["a"])).await.unwrap();
    };
    let (mut ends, ()) = join(join_all([wait(), wait(), wait()]), send).await;
    ends.sort_unstable();
    assert_eq!(ends, [(11, 1), (131, 1), (200, 0)]);
}

#[tokio::test(start_paused = true)]
async fn a_wait_ends_at_a_shortened_lock_a_new_topic_and_an_interrupt() {
    for event in ["lock", "topic", "interrupt"] {
        let (node, log, last) = start(1).await;
        log.append(last, &records(&["a"])).await.unwrap();
        let receipt = receive(&log, request(1, 600, 0)).await.deliveries[0].receipt;
        let jobs = QueueRef {
            returned: Some("returned".to_owned()),
            ..queue("jobs")
        };
        let begun = Instant::now();
        let pause = Duration::from_millis(5_100);
        let cause = async {
            sleep(pause).await;
            if event == "lock" {
                let changes = [(receipt, Settle::Hide(Duration::ZERO))];
                log.settle(&jobs, &changes).await.unwrap();
            } else if event == "topic" {
                node.topic("returned", 1, &[]).await;
                let mut partitions = log.topic("returned").unwrap().topic_partitions();
                let first = partitions.next().unwrap();
                log.append(first, &records(&["b"])).await.unwrap();
            }
        };
        let interrupt = sleep(if event == "interrupt" { pause } else { MINUTE });
        let request = request(1, 600, 20);
        let wait = log.receive_until(&jobs, &request, Box::pin(interrupt));
        let (received, ()) = join(wait, cause).await;
        let count = usize::from(event != "interrupt");
        assert_eq!(received.unwrap().deliveries.len(), count, "{event}");
        assert_eq!(begun.elapsed().as_millis() / 100, 51, "{event}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_request_makes_no_attempts() {
    let (_node, log, _) = start(1).await;
    receive(&log, request(1, 0, 0)).await;
    let mut wait = std::pin::pin!(receive(&log, request(1, 0, 20)));
    let mut polls = 0;
    std::future::poll_fn(|context| {
        polls += 1;
        wait.as_mut().poll(context)
    })
    .await;
    assert!(polls <= 8, "{polls}");
}

#[tokio::test(start_paused = true)]
async fn only_its_own_topic_wakes_a_wait_for_a_change() {
    let (node, log, _) = start(1).await;
    let jobs = log.topic("jobs").unwrap();
    log.changed("jobs", None).await;
    let mut deleted = log.changed("jobs", Some(&jobs));
    let mut polls = 0;
    let counted = std::future::poll_fn(|context| {
        polls += 1;
        deleted.as_mut().poll(context)
    });
    // `join_all` has no waker for each future, but this set has.
    let mut waits = futures::stream::FuturesUnordered::from_iter([counted]);
    let change = async {
        join(log.changed("other", None), node.topic("other", 1, &[])).await;
        sleep(10 * MINUTE).await;
        Topics::delete(&log, &jobs).await.unwrap();
    };
    let both = join(futures::StreamExt::next(&mut waits), change);
    tokio::time::timeout(20 * MINUTE, both).await.unwrap();
    drop(waits);
    assert_eq!(polls, 2);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_queue_ends_its_waits() {
    let (_node, log, last) = start(1).await;
    log.append(last, &records(&["a"])).await.unwrap();
    receive(&log, request(1, 600, 0)).await;
    let jobs = queue("jobs");
    let delete = async {
        sleep(Duration::from_secs(1)).await;
        Queues::delete(&log, &jobs).await.unwrap();
    };
    let (waited, ()) = join(log.receive(&jobs, &request(1, 1, 20)), delete).await;
    assert_eq!(waited.unwrap_err().kind, ErrorKind::NotFound);
}

#[tokio::test(start_paused = true)]
async fn a_message_moves_with_its_identity_once_the_target_exists() {
    let (node, log, last) = start(1).await;
    log.append(last, &records(&["a"])).await.unwrap();
    let redrive = || Receive {
        redrive: Some(Redrive {
            receives_max: 1,
            topic: "dead".to_owned(),
            bytes_max: None,
        }),
        ..request(10, 0, 0)
    };
    let first = receive(&log, redrive()).await.deliveries[0];
    assert_eq!(values(&receive(&log, redrive()).await), ["a"]);
    node.topic("dead", 1, &[]).await;
    assert!(receive(&log, redrive()).await.deliveries.is_empty());
    assert_eq!(counts(&log).await, (0, 0));

    let dead = log.receive(&queue("dead"), &request(10, 0, 0)).await;
    let dead = dead.unwrap();
    assert_eq!(values(&dead), ["a"]);
    assert_eq!(dead.records.keys.get(0), Some(&b"k"[..]));
    let moved = dead.deliveries[0];
    assert_eq!((moved.id, moved.sent_at), (first.id, first.sent_at));
    let headers = Vec::from_iter(dead.records.headers.get(0));
    assert!(headers.contains(&("color", Some(&b"red"[..]))));
    assert!(headers.contains(&(MESSAGE_SOURCE_HEADER, Some(&b"jobs"[..]))));
}

#[tokio::test(start_paused = true)]
async fn a_message_that_is_always_visible_does_not_block_others() {
    let (_node, log, last) = start(1).await;
    log.append(last, &records(&["a", "b"])).await.unwrap();
    for expected in ["a", "a"] {
        assert_eq!(values(&receive(&log, request(1, 0, 0)).await), [expected]);
    }
    assert_eq!(values(&receive(&log, request(10, 0, 0)).await), ["b", "a"]);
}

#[tokio::test(start_paused = true)]
async fn retention_and_a_purge_remove_delivered_and_unread_messages() {
    let (node, log, last) = start(1).await;
    let all = records(&["a", "b", "c", "d", "e"]);
    log.append(last, &all).await.unwrap();
    receive(&log, request(1, 0, 0)).await;
    log.delete_records(last, Offset(2)).await.unwrap();
    assert_eq!(values(&receive(&log, request(1, 60, 0)).await), ["c"]);
    let metrics = log.metrics.export();
    let expired = r#"millstream_queue_expired_total{queue="jobs"} 2"#;
    assert!(metrics.contains(expired), "{metrics}");

    log.purge(&queue("jobs")).await.unwrap();
    log.append(last, &records(&["f"])).await.unwrap();
    let log = router(&node);
    assert_eq!(counts(&log).await, (1, 0));
    assert_eq!(values(&receive(&log, request(10, 60, 0)).await), ["f"]);
}

#[tokio::test(start_paused = true)]
async fn a_message_expires_before_its_segment() {
    let node = Node::start().await;
    let options = [
        ("retention.ms", "60000"),
        ("message.timestamp.type", "LogAppendTime"),
    ];
    node.topic("queue.jobs", 1, &options).await;
    let topic = node.quorum.image().topic_id("queue.jobs").unwrap();
    let only = TopicPartition::new(topic, PartitionIndex(0));
    let log = router(&node);
    let jobs = QueueRef {
        topic: "queue.jobs".to_owned(),
        ..queue("jobs")
    };
    let producer = log.producer("p", MINUTE).await.unwrap();
    producer.append(only, &records(&["a", "b"])).await.unwrap();
    producer.commit("g", &[]).await.unwrap();
    sleep(Duration::from_secs(58)).await;
    let early = log.receive(&jobs, &request(1, 0, 0)).await.unwrap();
    assert_eq!(values(&early), ["a"]);
    log.append(only, &records(&["c"])).await.unwrap();

    sleep(Duration::from_secs(4)).await;
    let late = log.receive(&jobs, &request(10, 0, 0)).await.unwrap();
    assert_eq!(values(&late), ["c"]);
    let counts = log.counts(&jobs).await.unwrap();
    assert_eq!((counts.waiting, counts.expired), (1, 2));
}

#[tokio::test(start_paused = true)]
async fn a_queue_is_full_at_120_000_hidden_messages() {
    let (node, log, last) = start(1).await;
    for _ in 0..12 {
        log.append(last, &records(&vec!["a"; 10_001]))
            .await
            .unwrap();
        assert!(!log.counts(&queue("jobs")).await.unwrap().is_full);
        receive(&log, request(10_001, 600, 0)).await;
    }
    let log = router(&node);
    assert_eq!(counts(&log).await, (12, 120_000));
    assert!(log.counts(&queue("jobs")).await.unwrap().is_full);
    assert!(receive(&log, request(1, 600, 0)).await.is_full);
}
