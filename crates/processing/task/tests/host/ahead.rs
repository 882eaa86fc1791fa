//! A view with a backlog reads and decodes one batch ahead.

use crate::harness::{Node, state, until};
use crate::stateful::{expect, key, start};
use async_trait::async_trait;
use millstream_record::Columns;
use millstream_task::{BatchDecoder, Decoded, Host, InputPartition, State, Topics};
use millstream_task_memory::Operation;
use millstream_types::{ErrorKind, Offset};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// A decoder whose result is a copy of its input.
#[derive(Default)]
pub struct Decoding {
    /// Each result has a reference.
    alive: Arc<()>,
    alive_max: AtomicUsize,
    decoded: AtomicUsize,
    used: AtomicUsize,
    misplaced: AtomicUsize,
}

#[async_trait]
impl BatchDecoder for Decoding {
    async fn decode(&self, from: InputPartition, records: &Columns) -> Option<Decoded> {
        let copy = (from, records.clone(), self.alive.clone());
        self.decoded.fetch_add(1, Ordering::SeqCst);
        self.alive_max.fetch_max(self.alive(), Ordering::SeqCst);
        Some(Box::new(copy))
    }
}

impl Decoding {
    /// Compares a result with the records for which the operator has got it.
    pub fn check(&self, decoded: Decoded, from: InputPartition, records: &Columns) {
        let copy: Box<(InputPartition, Columns, Arc<()>)> = decoded.downcast().unwrap();
        let is_right = copy.0 == from && copy.1 == *records;
        let count = if is_right {
            &self.used
        } else {
            &self.misplaced
        };
        count.fetch_add(1, Ordering::SeqCst);
    }

    fn alive(&self) -> usize {
        Arc::strong_count(&self.alive) - 1
    }

    /// Returns the numbers of decoded and of used batches, after the backlog.
    fn totals(&self) -> (usize, usize) {
        assert_eq!(self.misplaced.load(Ordering::SeqCst), 0);
        assert_eq!(self.alive(), 0);
        // These are the current batch and the next one.
        assert!(self.alive_max.load(Ordering::SeqCst) <= 2);
        (
            self.decoded.load(Ordering::SeqCst),
            self.used.load(Ordering::SeqCst),
        )
    }
}

/// Appends a batch that fills a read. A value "repeat" has the mark of one.
async fn fill_read(node: &Node, (topic, partition): (&str, usize), time: i64, values: &[&str]) {
    let key = vec![0; 600_000 / values.len()];
    let mut records = Columns::default();
    for value in values {
        let mark = (*value == "repeat").then_some(("millstream.repeat", None));
        records.push(time, Some(&key), Some(value.as_bytes()), mark);
    }
    let topic = node.topics.topic(topic).unwrap();
    let partition = topic.topic_partitions().nth(partition).unwrap();
    node.topics.append(partition, &records).await.unwrap();
}

async fn pause(host: &Host) {
    host.pause(&key()).await.unwrap();
    state(host, &key(), State::Paused).await;
}

#[tokio::test(start_paused = true)]
async fn only_a_backlog_is_decoded_ahead() {
    for partitions in [1, 2] {
        let (node, host, kind) = start().await;
        for round in 1..=3 {
            fill_read(&node, ("in", 0), 1, &["a"]).await;
            fill_read(&node, ("in", 1), 1, &["a"]).await;
            expect(&node, json!({"a": 2 * round})).await;
        }
        assert_eq!(kind.decoding.totals(), (0, 0));
        pause(&host).await;
        for (time, partition) in (0..12).zip((0..partitions).cycle()) {
            fill_read(&node, ("in", partition), time, &["b"]).await;
        }
        host.resume(&key()).await.unwrap();
        expect(&node, json!({"a": 6, "b": 12})).await;
        assert_eq!(kind.decoding.totals(), (10, 10));
    }
}

#[tokio::test(start_paused = true)]
async fn each_record_of_a_backlog_counts_once() {
    let (node, host, kind) = start().await;
    host.deploy(key(), json!([1, "dead-letter"])).await.unwrap();
    pause(&host).await;
    let batches: [&[&str]; 5] = [
        &["a", "a"],
        &["a", "bad"],
        &["poison", "a"],
        &["a", "repeat"],
        &["wide", "wide", "wide", "a"],
    ];
    for (time, values) in (0..).zip(batches.repeat(4)) {
        fill_read(&node, ("in", 0), time, values).await;
        fill_read(&node, ("in", 1), 3 * time, values).await;
    }
    host.resume(&key()).await.unwrap();
    expect(&node, json!({"a": 48, "wide": 24})).await;
    assert_eq!(
        [node.values("dead", 0), node.values("dead", 1)]
            .concat()
            .len(),
        16
    );
    let counts = host.deployment_status(&key()).unwrap().counts;
    assert_eq!((counts.records_failed, counts.repeats_skipped), (16, 8));
    assert!(kind.decoding.totals().1 > 10);
}

#[tokio::test(start_paused = true)]
async fn an_abort_discards_the_batch_ahead() {
    let (node, host, kind) = start().await;
    state(&host, &key(), State::Running).await;
    pause(&host).await;
    for time in 0..12 {
        fill_read(&node, ("in", 0), time, &["old"]).await;
    }
    let input = node.topics.topic("in").unwrap();
    node.topics.delay_reads(input.id, Duration::from_secs(1));
    host.resume(&key()).await.unwrap();
    let used = || kind.decoding.used.load(Ordering::SeqCst);
    until("a decoded batch is used", || used() > 0).await;
    node.topics.fail_next(Operation::End, 1, ErrorKind::Timeout);
    let decoded = || kind.decoding.decoded.load(Ordering::SeqCst);
    let is_discarded = || decoded() > used() + kind.decoding.alive();
    until("a decoded batch is discarded", is_discarded).await;
    // The next attempt finds other records at the offset of that batch.
    let committed = node.values("out", 0).pop().unwrap();
    let committed: i64 = committed.parse().unwrap();
    node.topics.elect("in", 0, Offset(committed));
    for time in 0..6 {
        fill_read(&node, ("in", 0), time, &["new"]).await;
    }
    expect(&node, json!({"old": committed, "new": 6})).await;
    assert!(kind.decoding.totals().1 > 1);
}
