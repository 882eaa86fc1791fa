//! Timers and expiries take effect between the records of their key, whatever the lag.

use super::{Function, key, until};
use millstream_record::Columns;
use millstream_task::{State, Topics};
use millstream_task_memory::Operation;
use millstream_testing::Rng;
use millstream_types::{ErrorKind, Offset, PartitionIndex, TopicPartition};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// All times are whole minutes, so the seconds for which a slow test is idle change nothing.
const MINUTE_MS: i64 = 60_000;
const GAP_MS: i64 = 10 * MINUTE_MS;
const EXPIRY_MS: i64 = 25 * MINUTE_MS;
const DELAY_MS: i64 = 3 * MINUTE_MS;
const RECORDS: usize = 400;

struct Record {
    time: i64,
    key: String,
    partition: i32,
}

impl Function {
    /// Appends a record without a record key.
    async fn append(&self, topic: &str, record: &Record) {
        let value = json!({"id": record.key}).to_string();
        let mut records = Columns::default();
        records.push(record.time, None, Some(value.as_bytes()), []);
        let topics = &self.node.topics;
        let id = topics.topic(topic).unwrap().id;
        let partition = TopicPartition::new(id, PartitionIndex(record.partition));
        topics.append(partition, &records).await.unwrap();
    }

    pub(super) async fn pause(&self) {
        let host = &self.node.host;
        host.pause(&key("f")).await.unwrap();
        until("the function is paused", || {
            host.deployment_status(&key("f")).unwrap().state == State::Paused
        })
        .await;
    }

    async fn outputs(&self, count: usize) -> Vec<Value> {
        until(&format!("there are {count} outputs"), || {
            self.node.values("out").len() >= count
        })
        .await;
        let values = self.node.values("out").into_iter();
        Vec::from_iter(values.map(|text| serde_json::from_str(&text).unwrap()))
    }

    async fn until_committed(&self, records: &[Record]) {
        let group = key("f").group();
        for partition in records.iter().map(|record| record.partition) {
            let count = records.iter().filter(|one| one.partition == partition);
            let end = Some(Offset(count.count() as i64));
            until("the records are committed", || {
                let topics = &self.node.topics;
                topics.committed_offset(&group, "events", partition) == end
            })
            .await;
        }
    }
}

/// Returns records that end with a late one in each partition. Only those of one partition are out
/// of order, because the model does not merge.
fn records(rng: &mut Rng, partitions: i32) -> Vec<Record> {
    let mut minute = 1000;
    let mut records = Vec::new();
    for _ in 0..RECORDS {
        minute += i64::from(partitions > 1) + [0, 0, 1, 1, 2, 3, 4, 30][rng.index(8)];
        let late = i64::from(partitions == 1) * [0, 0, 0, 0, 1, 3, 9, 40][rng.index(8)];
        let keys = [2, 9][rng.index(2)];
        records.push(Record {
            time: (minute - late) * MINUTE_MS,
            key: format!("k{}", rng.below(keys)),
            partition: rng.index(partitions as usize) as i32,
        });
    }
    records.extend((0..partitions).map(|partition| Record {
        time: (minute + 1000) * MINUTE_MS,
        key: "last".to_owned(),
        partition,
    }));
    records
}

/// Returns the outputs of the mode `quiet` if each record runs alone.
fn model(records: &[Record], has_ttl: bool) -> Vec<Value> {
    let mut outputs = Vec::new();
    // Count, timer and expiry by key.
    let mut states: BTreeMap<&str, (i64, Option<i64>, i64)> = BTreeMap::new();
    let mut watermark = i64::MIN;
    for record in records {
        watermark = watermark.max(record.time - DELAY_MS);
        let own = watermark.max(record.time);
        let time = |key: &str| if key == record.key { own } else { watermark };
        let mut due = Vec::new();
        for (key, (count, timer, _)) in &mut states {
            due.extend(
                timer
                    .take_if(|at| *at <= time(key))
                    .map(|at| (at, *key, *count)),
            );
        }
        due.sort_unstable();
        let quiet = |(_, key, count): (i64, &str, i64)| json!({"key": key, "quiet": count});
        outputs.extend(due.into_iter().map(quiet));
        states.retain(|key, (_, timer, expiry)| timer.is_some() || *expiry > time(key));
        let (count, timer, expiry) = states.entry(&record.key).or_default();
        *count += 1;
        *timer = Some(record.time + GAP_MS);
        *expiry = if has_ttl {
            (own + EXPIRY_MS).max(*expiry)
        } else {
            record.time + EXPIRY_MS
        };
        outputs.push(json!({"key": record.key, "count": count}));
    }
    outputs
}

#[tokio::test(flavor = "multi_thread")]
async fn event_time_gives_the_same_outputs_for_every_batch_size_pause_and_restart() {
    for seed in millstream_testing::seeds(6).iter() {
        let mut rng = Rng(seed);
        let has_ttl = seed % 2 == 1;
        let partitions = if seed % 4 < 2 { 1 } else { 3 };
        let records = records(&mut rng, partitions);
        let mut function = Function::new("quiet").await;
        function.node.topic("events", partitions).await;
        function.node.topic("out", 1).await;
        function.spec["inputs"] = json!(["events"]);
        function.spec["settings"] = json!({"mode": "quiet", "gap_ms": GAP_MS, "expire_ms": (!has_ttl).then_some(EXPIRY_MS)});
        function.spec["state"] = json!({"key_by": "id", "time": "event",
            "watermark_delay_ms": DELAY_MS, "ttl_ms": has_ttl.then_some(EXPIRY_MS)});
        function.deploy(json!({})).await;
        let mut sent = 0;
        while sent < records.len() {
            function.pause().await;
            let end = records.len().min(sent + [1, 5, 40, 150][rng.index(4)]);
            for record in &records[sent..end] {
                function.append("events", record).await;
            }
            sent = end;
            let batch_bytes = [1 << 10, 1 << 12, 1 << 20][rng.index(3)];
            // With the low limit, the function moves to disk.
            let state_bytes = if seed % 3 == 0 { 1 << 20 } else { 1 << 10 };
            let limits = json!({"batch_bytes": batch_bytes, "state_bytes": state_bytes});
            function.deploy(json!({"limits": limits})).await;
            let topics = &function.node.topics;
            topics.fail_next(Operation::End, rng.index(2), ErrorKind::Timeout);
            function.node.host.resume(&key("f")).await.unwrap();
            function.until_committed(&records[..sent]).await;
        }
        let mut expected = model(&records, has_ttl);
        let mut found = function.outputs(expected.len()).await;
        // The slowest partition decides when the timer of a key without records fires.
        if partitions > 1 {
            for outputs in [&mut expected, &mut found] {
                outputs.sort_by_key(|output| output["key"].to_string());
            }
        }
        let first = found
            .iter()
            .zip(&expected)
            .position(|(one, other)| one != other);
        assert_eq!(first.map(|at| (at, &found[at], &expected[at])), None);
        assert_eq!(found.len(), expected.len());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_pause_only_the_order_that_was_paid_late_has_an_alarm() {
    let function = Function::new("quiet").await;
    function.node.topic("payments", 2).await;
    function
        .deploy(
            json!({"inputs": ["in", "payments"], "state": {"key_by": "id"},
            "limits": {"batch_bytes": 1024}}),
        )
        .await;
    function.pause().await;
    let clock = &function.node.ports.engine.runtime().clock;
    let start = clock.now().0;
    let record = |after: i64, key: i32| Record {
        time: start + after,
        key: key.to_string(),
        partition: 0,
    };
    for order in 0..20 {
        function.append("in", &record(0, order)).await;
    }
    for topic in ["in", "payments"].repeat(100) {
        function.append(topic, &record(100, -1)).await;
    }
    function.append("in", &record(390, -1)).await;
    for order in 0..20 {
        let mut payment = record(if order == 19 { 300 } else { 299 }, order);
        payment.partition = order % 2;
        function.append("payments", &payment).await;
    }
    until("all timers are due", || clock.now().0 > start + 400).await;
    function.node.host.resume(&key("f")).await.unwrap();
    // One for each record, one timer for each key, and the alarm.
    let outputs = function.outputs(241 + 21 + 1).await;
    let alarms = outputs.iter().filter(|output| output["quiet"] == 1);
    assert_eq!(Vec::from_iter(alarms.map(|alarm| &alarm["key"])), ["19"]);
}
