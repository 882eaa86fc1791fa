//! Stateful tasks, with an operator that counts equal values.

use crate::ahead::Decoding;
use crate::harness::{Node, state, until};
use async_trait::async_trait;
use millstream_local_copy::{Limits, LocalCopy, Position};
use millstream_record::Columns;
use millstream_task::object::{Footprint, Repeats};
use millstream_task::{
    BatchDecoder, Condition, Decoded, Deployment, DeploymentKey, DeploymentKind, DiskOperator,
    Error, Failure, Fate, Host, InputPartition, Kind, Outcome, Plan, Rejection, ResetTo, State,
    StateLayout, StateSink, StatefulInput, StatefulMode, StatefulOperator, StatefulOutput,
    StatefulPlan, StoredState, TimeChange, Topics, Work,
};
use millstream_task_memory::Operation;
use millstream_types::{ErrorKind, Offset, TimestampMs};
use millstream_upgrade::state::{Conversion, Step};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

type Counts = BTreeMap<String, u32>;

fn text(bytes: Option<&[u8]>) -> String {
    String::from_utf8(bytes.unwrap().to_vec()).unwrap()
}

/// Rejects "bad" by its index and "poison" without one. The value "large" needs the disk.
/// It takes at most two "wide" in a call, and is then full until the commit. An "early" after a
/// "later" counts as "overtaken".
#[derive(Default)]
struct Counter {
    step: u32,
    counts: Counts,
    committed: Counts,
    idle: Arc<AtomicU32>,
    copy: Option<LocalCopy>,
    decoding: Arc<Decoding>,
    decoded: Option<Decoded>,
}

#[async_trait]
impl StatefulOperator for Counter {
    fn restore(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Error> {
        let key = text(Some(key));
        match value {
            Some(_) => self.counts.insert(key, text(value).parse().unwrap()),
            None => self.counts.remove(&key),
        };
        self.commit();
        Ok(())
    }

    fn follow_time(&mut self, change: TimeChange) {
        let TimeChange::Idle(from, is_idle) = change else {
            return;
        };
        let bit = (1_u32 << (2 * from.input)) << from.partition;
        let others = self.idle.load(Ordering::SeqCst) & !bit;
        self.idle.store(
            if is_idle { others | bit } else { others },
            Ordering::SeqCst,
        );
    }

    fn condition(&self) -> Condition {
        Condition {
            is_full: self.counts.get("wide") > self.committed.get("wide"),
            ..Condition::default()
        }
    }

    async fn process(
        &mut self,
        from: InputPartition,
        records: &Columns,
        _: TimestampMs,
    ) -> Result<Outcome, Rejection> {
        if let Some(decoded) = self.decoded.take() {
            self.decoding.check(decoded, from, records);
        }
        let values: Vec<String> = records.values.iter().map(text).collect();
        if let Some((input, _)) = (0..).zip(&values).find(|(_, value)| *value == "bad") {
            return Err(Rejection::Records(vec![Failure {
                input,
                message: "it is bad".into(),
            }]));
        }
        if values.iter().any(|value| value == "poison") {
            return Err(Rejection::Batch("trapped".into()));
        }
        let wide = values.iter().filter(|value| *value == "wide").count();
        if wide > 2 {
            return Err(Rejection::Batch("too wide".into()));
        }
        assert!(!self.condition().is_full);
        if values.iter().any(|value| value == "early") && self.counts.contains_key("later") {
            self.counts.insert("overtaken".into(), 1);
        }
        values
            .into_iter()
            .for_each(|value| *self.counts.entry(value).or_default() += self.step);
        Ok(Outcome::default())
    }

    fn decoder(&self) -> Option<Arc<dyn BatchDecoder>> {
        Some(self.decoding.clone())
    }

    fn use_decoded(&mut self, decoded: Decoded) {
        self.decoded = Some(decoded);
    }

    async fn flush(
        &mut self,
        now: TimestampMs,
        state: &mut StateSink<'_>,
    ) -> Result<Columns, Error> {
        let mut output = Columns::default();
        for (key, count) in self
            .counts
            .iter()
            .filter(|(key, count)| self.committed.get(*key) != Some(count))
        {
            state(key.as_bytes(), Some(count.to_string().as_bytes()));
            output.push(
                now.0,
                Some(key.as_bytes()),
                Some(count.to_string().as_bytes()),
                [],
            );
        }
        Ok(output)
    }

    fn commit(&mut self) {
        self.committed = self.counts.clone();
    }

    fn abort(&mut self) {
        self.counts = self.committed.clone();
    }

    fn state_bytes(&self) -> usize {
        self.counts.len()
    }

    fn disk(&mut self) -> Option<&mut dyn DiskOperator> {
        Some(self)
    }
}

#[async_trait]
impl DiskOperator for Counter {
    fn needs_disk(&self) -> bool {
        self.copy.is_none() && self.counts.contains_key("large")
    }

    async fn open_copy(&mut self, folder: &Path) -> Result<(), Error> {
        let copy = LocalCopy::open(folder, Limits::default())?;
        for entry in copy.prefix(&[]) {
            let (key, value) = entry?;
            self.restore(&key, Some(&value[..]))?;
        }
        self.copy = Some(copy);
        Ok(())
    }

    fn advance_copy(&mut self, position: Position) {
        let copy = self.copy.as_mut().unwrap();
        for (key, count) in &self.committed {
            copy.put(key.as_bytes(), Some(count.to_string().as_bytes()));
        }
        // The files of a deleted copy can't be written.
        let _ = copy.advance(position);
    }

    async fn close(&mut self) {
        let _ = self.copy.take().map(|mut copy| copy.sync());
    }
}

#[derive(Default)]
pub struct Counters {
    pub operators: Arc<AtomicU32>,
    pub decoding: Arc<Decoding>,
    /// One bit for each idle partition.
    idle: Arc<AtomicU32>,
    /// Part of the fingerprint that is not part of the definition.
    version: AtomicU32,
    /// Version of the layout; 0 for a plan without one.
    layout: AtomicU32,
    is_stream: AtomicBool,
}

#[async_trait]
impl Kind for Counters {
    fn kind(&self) -> DeploymentKind {
        DeploymentKind::Stream
    }

    fn footprint(&self, deployment: &Deployment) -> Footprint {
        Footprint {
            repeats: Repeats::Skip,
            ..Footprint::unknown(&deployment.key.name)
        }
    }

    async fn validate(&self, _: &Deployment) -> Result<(), Error> {
        Ok(())
    }

    fn fate(&self, _: &Deployment, plan: &StatefulPlan, stored: &StoredState) -> Fate {
        /// Swaps the keys `a` and `b`.
        const STEPS: &[Step] = &[Step {
            layout: |old| old.ends_with("v1\n").then(|| old.replace("v1", "v2")),
            entry: |_, (key, value)| (key.iter().map(|byte| byte ^ 3).collect(), value),
        }];
        if stored.definition != plan.definition {
            return Fate::Replaced;
        }
        let both = stored.layout.as_ref().zip(plan.layout.as_ref());
        let found = both.and_then(|(old, new)| Conversion::find(STEPS, old, &new.text));
        found.map_or(Fate::Stops, Fate::Converted)
    }

    async fn plan(&self, _: &Deployment) -> Result<Plan, Error> {
        Err(Error::new(ErrorKind::Invalid, "a counter has state"))
    }

    async fn work(&self, deployment: &Deployment) -> Result<Work, Error> {
        let (step, policy): (u32, _) = serde_json::from_value(deployment.spec.clone()).unwrap();
        let configs = [("cleanup.policy".to_owned(), "compact".to_owned())].into();
        let layout = self.layout.load(Ordering::SeqCst);
        let operators = self.operators.clone();
        let idle = self.idle.clone();
        let decoding = self.decoding.clone();
        Ok(Work::Stateful(StatefulPlan {
            inputs: ["in", "more"]
                .map(|topic| StatefulInput {
                    topic: topic.into(),
                    is_table: topic == "more",
                    time: millstream_task::InputTime::None,
                })
                .into(),
            outputs: vec![StatefulOutput {
                topic: "out".into(),
                partitions: 1,
                configs,
            }],
            mode: if self.is_stream.load(Ordering::SeqCst) {
                StatefulMode::Stream(millstream_task::StartAt::Earliest)
            } else {
                StatefulMode::View {
                    has_lateness: false,
                }
            },
            policy,
            dead_letter_topic: Some("dead".into()),
            commit_interval: None,
            follows_clock: false,
            idle_timeout: Duration::from_secs(5),
            fingerprint: format!("{step} {:?}", self.version),
            names: millstream_task::ColumnNames::default(),
            definition: step.to_string(),
            layout: (layout > 0).then(|| StateLayout {
                of_format_2: None,
                text: format!("table 2: counter v{layout}\n"),
                id: (step * 100 + layout).into(),
                id_with_failed_rows: 0,
            }),
            operator: Box::new(move || {
                operators.fetch_add(1, Ordering::SeqCst);
                Ok(Box::new(Counter {
                    step,
                    idle: idle.clone(),
                    decoding: decoding.clone(),
                    ..Counter::default()
                }))
            }),
        }))
    }
}

pub fn key() -> DeploymentKey {
    DeploymentKey {
        kind: DeploymentKind::Stream,
        name: "counts".into(),
    }
}

pub async fn start() -> (Node, Host, Arc<Counters>) {
    start_on(Node::new()).await
}

pub async fn start_on(node: Node) -> (Node, Host, Arc<Counters>) {
    let kind = Arc::new(Counters::default());
    node.topic("in", 2).await;
    node.topic("more", 1).await;
    let host = node.start();
    host.register(kind.clone());
    host.deploy(key(), json!([1, "fail"])).await.unwrap();
    (node, host, kind)
}

pub async fn expect(node: &Node, expected: Value) {
    // Each poll reads the whole topic, so the polling interval is longer than that of `until`.
    for _ in 0..2000 {
        let records = node.topics.records("out", 0);
        let mut counts = Counts::new();
        for (key, value) in records.keys.iter().zip(records.values.iter()) {
            match value {
                Some(_) => counts.insert(text(key), text(value).parse().unwrap()),
                None => counts.remove(&text(key)),
            };
        }
        if json!(counts) == expected {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("the counts are not {expected} after 200 s");
}

pub async fn fails_with(host: &Host, words: &str) {
    let error = || {
        host.deployment_status(&key())
            .filter(|status| status.state == State::Failed)?
            .error
    };
    until(words, || {
        error().is_some_and(|error| error.message.contains(words))
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_full_operator_gets_the_rest_of_a_batch_after_a_commit() {
    let (node, host, _) = start().await;
    host.deploy(key(), json!([1, "skip"])).await.unwrap();
    let values = ["wide", "a", "bad", "wide", "poison", "wide"].repeat(5);
    node.produce("in", 0, &values).await;
    node.produce("more", 0, &values).await;
    expect(&node, json!({"a": 10, "wide": 30})).await;
    let counts = || host.deployment_status(&key()).unwrap().counts;
    until("each bad record is skipped once", || {
        counts().records_failed == 20
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_read_of_a_table_shows_a_record_no_later_change() {
    for is_busy in [false, true] {
        let (node, host, kind) = start().await;
        kind.is_stream.store(true, Ordering::SeqCst);
        host.deploy(key(), json!([1, "skip"])).await.unwrap();
        node.produce("in", 0, &["a"]).await;
        expect(&node, json!({"a": 1})).await;
        let table = node.topics.topic("more").unwrap();
        node.topics.delay_reads(table.id, Duration::from_secs(10));
        if is_busy {
            node.produce("in", 0, &["a"]).await;
        }
        tokio::time::sleep(Duration::from_secs(5)).await;
        node.produce("in", 0, &["early"]).await;
        let mut change = Columns::default();
        change.push(2, None, Some(b"later".as_slice()), []);
        let partition = table.topic_partitions().next().unwrap();
        node.topics.append(partition, &change).await.unwrap();
        expect(
            &node,
            json!({"a": 1 + u32::from(is_busy), "early": 1, "later": 1}),
        )
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn state_with_lost_records_stops_until_a_reset() {
    for is_paused in [false, true] {
        let (node, host, _) = start().await;
        node.produce("in", 0, &["a", "b"]).await;
        expect(&node, json!({"a": 1, "b": 1})).await;
        // An election that loses nothing is no reason to stop.
        node.topics.elect("in", 0, Offset(2));
        node.produce("in", 0, &["c"]).await;
        expect(&node, json!({"a": 1, "b": 1, "c": 1})).await;
        if is_paused {
            host.pause(&key()).await.unwrap();
            state(&host, &key(), State::Paused).await;
        }
        node.topics.elect("in", 0, Offset(1));
        node.produce("in", 0, &["d", "e", "f"]).await;
        if is_paused {
            host.resume(&key()).await.unwrap();
        }
        fails_with(&host, "from offset 1 to 2").await;
        fails_with(&host, "stream reset counts --to earliest").await;
        host.reset(&key(), ResetTo::Earliest).await.unwrap();
        expect(&node, json!({"a": 1, "d": 1, "e": 1, "f": 1})).await;
    }
}

#[tokio::test(start_paused = true)]
async fn errors_and_aborts_neither_count_twice_nor_restore() {
    let (node, host, kind) = start().await;
    state(&host, &key(), State::Running).await;
    let faults = [
        Operation::Append,
        Operation::End,
        Operation::Ended,
        Operation::Read,
    ];
    for round in 1..=48 {
        node.produce("in", i32::from(round % 5 == 0), &["a", "b"])
            .await;
        node.produce("more", 0, &["a"]).await;
        node.topics
            .fail_next(faults[round % 4], 1 + round % 3, ErrorKind::Timeout);
        expect(&node, json!({"a": 2 * round, "b": round})).await;
    }
    assert_eq!(kind.operators.load(Ordering::SeqCst), 1);
    assert_eq!(
        host.deployment_status(&key())
            .unwrap()
            .counts
            .records_dropped,
        0
    );
}

#[tokio::test(start_paused = true)]
async fn state_survives_a_restart_without_its_input_and_group() {
    let (node, host, kind) = start().await;
    node.produce("in", 0, &["a", "a"]).await;
    expect(&node, json!({"a": 2})).await;
    assert!(host.stop().await);
    node.topics.delete_before("in", 0, Offset(2));
    node.topics.delete_group(&key().group()).await.unwrap();
    node.produce("in", 0, &["a"]).await;
    node.start().register(kind);
    expect(&node, json!({"a": 3})).await;
    node.topics.grow("in", 3);
    node.produce("in", 2, &["a"]).await;
    expect(&node, json!({"a": 4})).await;
}

#[tokio::test(start_paused = true)]
async fn the_first_record_after_an_idle_period_wakes_all_partitions() {
    let (node, _host, kind) = start().await;
    let idle = || kind.idle.load(Ordering::SeqCst);
    until("all partitions are idle", || idle() == 0b111).await;
    node.produce("in", 0, &["a"]).await;
    expect(&node, json!({"a": 1})).await;
    assert_eq!(idle(), 0);
    for _ in 0..10 {
        node.produce("in", 0, &["a"]).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(
        idle(),
        0b110,
        "a busy partition does not keep the others awake"
    );
}

#[tokio::test(start_paused = true)]
async fn two_hosts_that_fence_each_other_count_once() {
    let (node, _host, kind) = start().await;
    node.start().register(kind.clone());
    for round in 1..=30 {
        node.produce("in", 0, &["a"]).await;
        expect(&node, json!({"a": round})).await;
    }
    assert!(
        kind.operators.load(Ordering::SeqCst) > 2,
        "a host restores after a commit of the other"
    );
}

#[tokio::test(start_paused = true)]
async fn the_state_ends_before_a_poison_record_until_the_policy_changes() {
    let (node, host, _) = start().await;
    node.produce("in", 0, &["a", "a", "poison", "a", "bad", "a"])
        .await;
    fails_with(&host, "offset 2 of in-0 can't be processed: trapped").await;
    expect(&node, json!({"a": 2})).await;
    host.deploy(key(), json!([1, "dead-letter"])).await.unwrap();
    expect(&node, json!({"a": 4})).await;
    assert_eq!(node.values("out", 0), ["2", "4"], "the state was kept");
    assert_eq!(node.values("dead", 0), ["poison", "bad"]);
}

#[tokio::test(start_paused = true)]
async fn only_a_reset_a_new_definition_or_a_delete_discards_the_state() {
    let (node, host, kind) = start().await;
    node.produce("in", 0, &["a", "b"]).await;
    expect(&node, json!({"a": 1, "b": 1})).await;
    host.deploy(key(), json!([10, "fail"])).await.unwrap();
    expect(&node, json!({"a": 10, "b": 10})).await;
    kind.version.store(1, Ordering::SeqCst);
    host.restart(&key()).await.unwrap();
    fails_with(&host, "belongs to another plan").await;
    node.topics.delete_before("in", 0, Offset(1));
    assert_eq!(
        host.reset(&key(), ResetTo::Latest).await.unwrap_err().kind,
        ErrorKind::Invalid
    );
    host.reset(&key(), ResetTo::Earliest).await.unwrap();
    expect(&node, json!({"b": 10})).await;
    host.delete(&key()).await.unwrap();
    assert!(
        node.topics
            .topics()
            .iter()
            .all(|topic| !topic.name.starts_with("__"))
    );
}

#[tokio::test(start_paused = true)]
async fn a_state_gets_a_layout_and_is_converted_or_kept() {
    let (node, host, kind) = start().await;
    let restart = async |layout| {
        kind.layout.store(layout, Ordering::SeqCst);
        host.restart(&key()).await.unwrap();
    };
    node.produce("in", 0, &["a", "a", "a", "b"]).await;
    expect(&node, json!({"a": 3, "b": 1})).await;
    restart(1).await;
    node.produce("in", 0, &["b"]).await;
    expect(&node, json!({"a": 3, "b": 2})).await;
    node.topics.delete_before("in", 0, Offset(5));

    // The fingerprint no longer counts.
    kind.version.store(1, Ordering::SeqCst);
    restart(1).await;
    node.produce("in", 0, &["a", "a"]).await;
    expect(&node, json!({"a": 5, "b": 2})).await;

    restart(3).await;
    fails_with(&host, "Its state and its results are kept").await;
    let status = host.cluster_status_of(&key()).await.unwrap();
    assert!(status.stopped_at.is_some());

    for (counts, layout) in [(json!({"a": 3, "b": 6}), 2), (json!({"a": 4, "b": 7}), 2)] {
        restart(layout).await;
        node.produce("in", 0, &["a", "b"]).await;
        expect(&node, counts).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_deleted_input_or_output_needs_a_reset() {
    let (node, host, _) = start().await;
    node.produce("more", 0, &["a"]).await;
    expect(&node, json!({"a": 1})).await;
    node.topics.delete_topic("more");
    fails_with(&host, "\"more\" was deleted while it was read").await;
    node.topic("more", 1).await;
    node.produce("more", 0, &["b", "b"]).await;
    host.resume(&key()).await.unwrap();
    fails_with(&host, "deleted and created again").await;
    host.reset(&key(), ResetTo::Earliest).await.unwrap();
    expect(&node, json!({"b": 2})).await;
    node.topics.delete_topic("out");
    fails_with(&host, "with the results was deleted").await;
    host.reset(&key(), ResetTo::Earliest).await.unwrap();
    expect(&node, json!({"b": 2})).await;
}

#[tokio::test(start_paused = true)]
async fn results_that_retention_has_deleted_need_a_reset() {
    let (node, host, _) = start().await;
    node.produce("in", 0, &["a"]).await;
    expect(&node, json!({"a": 1})).await;
    node.topics.delete_before("out", 0, Offset(1));
    fails_with(&host, "has lost records").await;
    host.reset(&key(), ResetTo::Earliest).await.unwrap();
    expect(&node, json!({"a": 1})).await;
    state(&host, &key(), State::Running).await;
}

#[tokio::test(start_paused = true)]
async fn a_table_that_is_compacted_during_a_long_pause_needs_a_decision() {
    let (node, host, _) = start().await;
    node.topics.compact("more", 0, 0..0);
    for (round, pause_seconds) in [(0, 5), (1, 61)] {
        // The time without input does not count as lag.
        tokio::time::sleep(Duration::from_secs(100)).await;
        host.pause(&key()).await.unwrap();
        state(&host, &key(), State::Paused).await;
        node.produce("more", 0, &["removed"]).await;
        node.produce("more", 0, &["a"]).await;
        node.topics.compact("more", 0, 2 * round..2 * round + 1);
        tokio::time::sleep(Duration::from_secs(pause_seconds)).await;
        host.resume(&key()).await.unwrap();
        expect(&node, json!({"a": 1})).await;
    }
    fails_with(&host, "deleted rows can have been missed").await;
    host.reset(&key(), ResetTo::Earliest).await.unwrap();
    expect(&node, json!({"a": 2})).await;

    // Only the state still has the first two rows.
    host.pause(&key()).await.unwrap();
    state(&host, &key(), State::Paused).await;
    node.produce("more", 0, &["removed"]).await;
    node.produce("more", 0, &["a"]).await;
    node.topics.compact("more", 0, 0..5);
    tokio::time::sleep(Duration::from_secs(61)).await;
    host.resume(&key()).await.unwrap();
    fails_with(&host, "accept-loss").await;
    host.accept_loss(&key()).await.unwrap();
    expect(&node, json!({"a": 3})).await;
}
