//! The writer of a table in a task host, over topics in memory.

#[path = "backfill.rs"]
mod backfill;
#[path = "numbers.rs"]
mod numbers;
#[path = "periods.rs"]
mod periods;
#[path = "rebuild.rs"]
mod rebuild;

use super::harness::Harness;
use arrow::array::{Array, AsArray, RecordBatch};
use arrow::datatypes::{Int32Type, Int64Type};
use async_trait::async_trait;
use millstream_lake::{Cluster, WriterPorts, Writers};
use millstream_record::Columns;
use millstream_schema::{MemorySchemas, SchemaType};
use millstream_task::{
    Config, Deployment, DeploymentSpec, DeploymentStore, Error, Host, LakeRebuild, LakeSpec,
    LakeTable, Ports, State, Topics,
};
use millstream_task_memory::{MemoryDeployments, MemoryTopics};
use millstream_telemetry::Metrics;
use millstream_testing::Rng;
use millstream_types::{ErrorKind, Offset, PartitionIndex, TopicConfig, TopicId, TopicPartition};
use object_store::ObjectStoreExt;
use parking_lot::Mutex;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;
use tokio::time::sleep;

const TOPIC: &str = "orders";
const PARTITIONS: i32 = 3;

struct Metadata {
    topics: Arc<MemoryTopics>,
    config: Mutex<TopicConfig>,
    has_store: AtomicBool,
}

#[async_trait]
impl Cluster for Metadata {
    async fn catch_up(&self) -> Result<(), Error> {
        Ok(())
    }

    fn config(&self, topic: TopicId) -> Option<Arc<TopicConfig>> {
        let exists = self.topics.topic(TOPIC).is_some_and(|one| one.id == topic);
        exists.then(|| Arc::new(self.config.lock().clone()))
    }

    fn check_store(&self) -> Result<(), Error> {
        let has_store = self.has_store.load(Ordering::Relaxed).then_some(());
        has_store.ok_or_else(|| Error::new(ErrorKind::Unavailable, "the bucket is down"))
    }

    fn all_nodes_keep_scales(&self) -> bool {
        true
    }
}

struct Node {
    store: Harness,
    topics: Arc<MemoryTopics>,
    schemas: Arc<MemorySchemas>,
    deployments: Arc<MemoryDeployments>,
    metadata: Arc<Metadata>,
    host: Option<Host>,
    /// Timestamp of the next record.
    time: AtomicI64,
}

impl Node {
    async fn new(seed: u64, compact: bool) -> Self {
        let topics = Arc::new(MemoryTopics::new());
        let configs = BTreeMap::from([("lake.enable".to_owned(), "true".to_owned())]);
        let topic_id = topics.create(TOPIC, PARTITIONS, &configs).await.unwrap().id;
        let deployments = Arc::new(MemoryDeployments::new());
        let deployment = Deployment::new(LakeSpec::key(TOPIC), json!(LakeSpec::new(topic_id)));
        deployments.put(deployment).await.unwrap();
        let mut store = Harness::new(seed);
        store.id.topic_id = topic_id;
        let config = TopicConfig {
            compact,
            lake_snapshot_retention_ms: 0,
            ..TopicConfig::default()
        };
        let metadata = Arc::new(Metadata {
            topics: topics.clone(),
            config: Mutex::new(config),
            has_store: true.into(),
        });
        let mut node = Self {
            store,
            topics,
            schemas: Arc::new(MemorySchemas::new()),
            deployments,
            metadata,
            host: None,
            time: 1.into(),
        };
        node.restart().await;
        node
    }

    async fn stop(&mut self) {
        if let Some(host) = self.host.take() {
            host.stop().await;
        }
    }

    async fn restart(&mut self) {
        self.stop().await;
        let ports = Ports {
            runtime: self.store.runtime.clone(),
            topics: self.topics.clone(),
            store: self.deployments.clone(),
            metrics: Metrics::new(),
        };
        let host = Host::new(ports, Config::default());
        host.register(Arc::new(Writers::new(WriterPorts {
            glue: millstream_lake::Glue::new(self.store.runtime.clock.clone(), &Default::default()),
            runtime: self.store.runtime.clone(),
            lake: self.store.lake.clone(),
            topics: self.topics.clone(),
            schemas: self.schemas.clone(),
            deployments: self.deployments.clone(),
            cluster: self.metadata.clone(),
        })));
        host.start();
        self.host = Some(host);
    }

    fn host(&self) -> &Host {
        self.host.as_ref().unwrap()
    }

    fn partition(&self, index: i32) -> TopicPartition {
        TopicPartition::new(self.store.id.topic_id, PartitionIndex(index))
    }

    /// An empty value is a tombstone.
    fn records(&self, pairs: &[(&str, &str)]) -> Columns {
        let mut records = Columns::default();
        for (key, value) in pairs {
            let time = self.time.fetch_add(1, Ordering::Relaxed);
            let value = (!value.is_empty()).then_some(value.as_bytes());
            records.push(time, Some(key.as_bytes()), value, []);
        }
        records
    }

    async fn produce(&self, index: i32, pairs: &[(&str, &str)]) {
        let records = self.records(pairs);
        self.topics
            .append(self.partition(index), &records)
            .await
            .unwrap();
    }

    fn register(&self, json_type: &str) {
        let schema = json!({"type": "object", "properties": {"n": {"type": json_type}}});
        let subject = format!("{TOPIC}-value");
        self.schemas
            .register(&subject, SchemaType::Json, &schema.to_string(), &[])
            .unwrap();
    }

    async fn commit(&self) -> LakeTable {
        self.host().commit_lake_table(TOPIC).await.unwrap()
    }

    async fn rebuild(&self) -> LakeTable {
        self.try_rebuild(false).await.unwrap()
    }

    async fn try_rebuild(&self, accepts_loss: bool) -> Result<LakeTable, Error> {
        self.host().rebuild_lake_table(TOPIC, accepts_loss).await?;
        Ok(self.commit().await)
    }

    async fn status(&self) -> LakeTable {
        self.host().lake_table(TOPIC).await.unwrap()
    }

    async fn batches(&self, part: &str) -> Vec<RecordBatch> {
        let mut batches = Vec::new();
        for path in self.store.objects(part).await {
            let content = self.store.objects.get(&path).await.unwrap();
            let reader = ParquetRecordBatchReaderBuilder::try_new(content.bytes().await.unwrap());
            batches.extend(reader.unwrap().build().unwrap().map(Result::unwrap));
        }
        batches
    }

    /// Returns partition, offset and key of each row that is neither deleted nor bad, in this order.
    async fn rows(&self) -> Vec<(i32, i64, String)> {
        let deletes = self.batches("/deletes/").await;
        let mut rows = Vec::new();
        for file in &self.store.snapshot().await.files {
            let mut deleted: BTreeSet<i64> = BTreeSet::new();
            for batch in &deletes {
                if batch["file_path"]
                    .as_string::<i32>()
                    .value(0)
                    .ends_with(&file.name)
                {
                    deleted.extend(batch["pos"].as_primitive::<Int64Type>().values().iter());
                }
            }
            let mut position = 0;
            for batch in self.batches(&file.name).await {
                for at in 0..batch.num_rows() {
                    let row = (
                        batch["_partition"].as_primitive::<Int32Type>().value(at),
                        batch["_offset"].as_primitive::<Int64Type>().value(at),
                        batch["_key"].as_string::<i32>().value(at).to_owned(),
                    );
                    let is_bad = batch
                        .column_by_name("_reason")
                        .is_some_and(|all| all.is_valid(at));
                    rows.extend((!is_bad && !deleted.contains(&position)).then_some(row));
                    position += 1;
                }
            }
        }
        rows.sort();
        rows
    }

    async fn keys(&self) -> String {
        self.rows().await.into_iter().map(|row| row.2).collect()
    }

    /// Returns the rows that the log gives.
    fn expected(&self) -> Vec<(i32, i64, String)> {
        let is_upsert = self.metadata.config.lock().compact;
        let mut all = Vec::new();
        for index in 0..PARTITIONS {
            let records = self.topics.records(TOPIC, index);
            let mut seen = BTreeSet::new();
            for at in (0..records.len()).rev() {
                let key = String::from_utf8(records.keys.get(at).unwrap().to_vec()).unwrap();
                let is_row = !is_upsert || records.values.get(at).is_some();
                if seen.insert(key.clone()) || !is_upsert {
                    let row = (index, records.offsets[at], key);
                    all.push((records.timestamps[at], row, is_row));
                }
            }
        }
        all.sort();
        all.reverse();
        let mut seen = BTreeSet::new();
        all.retain(|(_, row, is_row)| (!is_upsert || seen.insert(row.2.clone())) && *is_row);
        let mut rows = Vec::from_iter(all.into_iter().map(|one| one.1));
        rows.sort();
        rows
    }
}

#[track_caller]
fn assert_has(messages: &[String], parts: &[&str]) {
    let has_all = |message: &String| parts.iter().all(|part| message.contains(part));
    assert!(messages.iter().any(has_all), "{parts:?} in {messages:#?}");
}

/// A failed write can be the one after the metadata file, which is a commit without a response.
#[tokio::test(start_paused = true)]
async fn a_table_follows_a_model_through_faults() {
    for (seed, compact) in millstream_testing::seeds(1)
        .iter()
        .flat_map(|seed| [(seed, false), (seed, true)])
    {
        let mut node = Node::new(seed, compact).await;
        node.metadata.config.lock().lake_commit_interval_ms = 100;
        let mut rng = Rng(seed);
        for step in 0..60 {
            let index = rng.index(3) as i32;
            let keys = [0; 3].map(|_| rng.below(12).to_string());
            let pairs = keys
                .each_ref()
                .map(|key| (key.as_str(), ["", "v", "v"][rng.index(3)]));
            match rng.below(10) {
                0 => node.restart().await,
                1 | 2 => *node.store.faults.failure.lock() = Some(rng.below(8)),
                3 | 4 => {
                    let producer = node.topics.producer("t", Duration::MAX).await.unwrap();
                    producer
                        .append(node.partition(index), &node.records(&pairs))
                        .await
                        .unwrap();
                    sleep(rng.millis(200)).await;
                    match rng.below(2) {
                        0 => node.topics.abort("t").await.unwrap(),
                        _ => producer.commit("g", &[]).await.unwrap(),
                    }
                }
                5 => {
                    node.produce(index, &pairs).await;
                    sleep(rng.millis(200)).await;
                    let end = node.topics.log_end(node.partition(index)).await.unwrap();
                    node.topics
                        .elect(TOPIC, index, end + -(rng.below(3) as i64));
                }
                _ => node.produce(index, &pairs).await,
            }
            sleep(rng.millis(150)).await;
            if step % 20 == 19 {
                *node.store.faults.failure.lock() = None;
                let table = node.commit().await;
                let expected = node.expected();
                assert_eq!(node.rows().await, expected, "seed {seed}, step {step}");
                assert_eq!(
                    (table.content.rows, table.lag),
                    (expected.len() as u64, Some(0))
                );
            }
        }
        node.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_records_are_committed_at_once_and_later_ones_at_the_interval() {
    let node = Node::new(1, false).await;
    sleep(Duration::from_secs(2)).await;
    node.produce(0, &[("a", "v")]).await;
    sleep(Duration::from_secs(2)).await;
    assert_eq!(node.keys().await, "a");
    node.produce(0, &[("b", "v")]).await;
    sleep(Duration::from_secs(290)).await;
    assert_eq!(
        (node.keys().await.as_str(), node.status().await.lag),
        ("a", Some(1))
    );
    sleep(Duration::from_secs(12)).await;
    assert_eq!(node.keys().await, "ab");
    let version = node.store.snapshot().await.version;
    sleep(Duration::from_secs(400)).await;
    node.commit().await;
    assert_eq!(node.store.snapshot().await.version, version);
}

#[tokio::test(start_paused = true)]
async fn an_idle_writer_sleeps_until_a_record_or_a_schema() {
    let mut node = Node::new(1, false).await;
    node.stop().await;
    let clock = Arc::new(millstream_runtime::SimClock::new());
    node.store.runtime.clock = clock.clone();
    node.restart().await;
    let changes: [&dyn Fn(&Node); 2] = [
        &|node| {
            let produced = node.produce(0, &[("a", "{}")]);
            futures::FutureExt::now_or_never(produced).unwrap();
        },
        &|node| node.register("integer"),
    ];
    for change in changes {
        sleep(Duration::from_secs(300)).await;
        let timers = clock.timers_fired();
        sleep(Duration::from_secs(600)).await;
        assert!(clock.timers_fired() - timers <= 12);
        // The next look of the upkeep is now a minute away.
        let timers = clock.timers_fired();
        while clock.timers_fired() == timers {
            sleep(Duration::from_secs(1)).await;
        }
        let version = node.store.snapshot().await.version;
        change(&node);
        sleep(Duration::from_secs(2)).await;
        assert!(node.store.snapshot().await.version > version);
    }
}

#[tokio::test(start_paused = true)]
async fn retention_during_an_outage_leaves_a_lasting_report() {
    let mut node = Node::new(1, false).await;
    node.produce(1, &[("a", "{}")]).await;
    node.commit().await;
    node.metadata.has_store.store(false, Ordering::Relaxed);
    node.produce(1, &[("b", "v"), ("c", "v")]).await;
    node.produce(1, &[("d", "{}")]).await;
    let error = node.host().commit_lake_table(TOPIC).await.unwrap_err();
    assert_eq!(error.message, "table \"orders\": the bucket is down");
    sleep(Duration::from_secs(3600)).await;
    let table = node.status().await;
    assert_eq!((table.state, table.lag), (State::Retrying, Some(3)));
    node.topics.delete_before(TOPIC, 1, Offset(3));
    node.metadata.has_store.store(true, Ordering::Relaxed);
    sleep(Duration::from_secs(60)).await;
    assert_eq!(node.keys().await, "ad");
    node.restart().await;
    let gap = [
        "deleted 2 offsets",
        "1 to 2 of partition 1",
        "lake rebuild orders",
    ];
    assert_has(&node.commit().await.warnings, &gap);
    // The first schema starts a rebuild.
    node.register("integer");
    assert_has(&node.commit().await.warnings, &gap);
    assert_eq!(node.rebuild().await.warnings, [""; 0]);
    assert_eq!(node.keys().await, "ad");
}

#[tokio::test(start_paused = true)]
async fn schemas_change_the_columns_and_bad_records_are_reported() {
    let node = Node::new(1, false).await;
    node.produce(0, &[("a", r#"{"n":1}"#), ("b", r#"{"n":"x"}"#)])
        .await;
    assert!(!node.commit().await.content.has_schema);
    node.register("integer");
    let table = node.commit().await;
    assert_eq!(
        (node.keys().await.as_str(), table.content.bad_records),
        ("a", 1)
    );
    assert_has(
        &table.warnings,
        &[
            "offset 1 of partition 0. The SQL table",
            "orders$quarantine",
        ],
    );
    assert!(
        node.store
            .snapshot()
            .await
            .schema
            .field_by_name("_value")
            .is_none()
    );
    node.register("string");
    node.produce(0, &[("c", r#"{"n":"y"}"#)]).await;
    assert_has(
        &node.commit().await.warnings,
        &["other engines", "columns \"n_old_", "lake rebuild"],
    );
    assert_eq!(node.keys().await, "ac");
    node.rebuild().await;
    assert_eq!(node.keys().await, "bc");
}

#[tokio::test(start_paused = true)]
async fn new_fields_and_rows_of_a_former_schema_are_reported() {
    let mut node = Node::new(1, false).await;
    node.metadata.config.lock().lake_raw_enable = false;
    node.register("integer");
    node.produce(0, &[("a", r#"{"n":1,"none":null}"#)]).await;
    assert_eq!(node.commit().await.warnings, [""; 0]);
    node.produce(0, &[("b", r#"{"n":2,"channel":"web"}"#)])
        .await;
    let unknown = ["such as \"channel\",", "schema infer orders --register"];
    assert_has(&node.commit().await.warnings, &unknown);
    let schema = json!({"properties": {"n": {"type": "integer"}, "channel": {"type": "string"}}});
    let text = schema.to_string();
    let registered = node
        .schemas
        .register("orders-value", SchemaType::Json, &text, &[]);
    registered.unwrap();
    let warnings = node.commit().await.warnings;
    assert_has(
        &warnings,
        &["other engines see nulls", "lake rebuild orders"],
    );
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    let table = node.rebuild().await;
    assert_eq!([table.warnings, table.notices].concat(), [""; 0]);

    node.stop().await;
    node.topics.delete_before(TOPIC, 0, Offset(2));
    node.register("number");
    node.restart().await;
    node.produce(0, &[("c", r#"{"n":0.5}"#)]).await;
    for table in [node.commit().await, node.rebuild().await] {
        assert_has(&table.warnings, &["only the table has", "\"n_old_"]);
        assert_eq!(table.warnings.len(), 1, "{:?}", table.warnings);
    }
    node.metadata.config.lock().lake_retention_ms = 0;
    node.commit().await;
    assert_eq!(node.commit().await.warnings, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_missed_tombstone_rebuilds_an_upsert_table() {
    let mut node = Node::new(1, true).await;
    node.metadata.config.lock().delete_retention_ms = 60_000;
    node.produce(0, &[("a", "v")]).await;
    node.produce(0, &[("b", "v")]).await;
    node.commit().await;
    node.stop().await;
    node.produce(0, &[("a", "")]).await;
    node.produce(0, &[("c", "v")]).await;
    sleep(Duration::from_secs(61)).await;
    node.topics.compact(TOPIC, 0, 0..1);
    node.topics.compact(TOPIC, 0, 2..3);
    node.restart().await;
    assert_has(&node.commit().await.notices, &["tombstone"]);
    assert_eq!(node.keys().await, "bc");
}

#[tokio::test(start_paused = true)]
async fn an_upsert_table_has_the_rows_of_latest() {
    let node = Node::new(1, true).await;
    node.time.store(100, Ordering::Relaxed);
    node.produce(0, &[("a", "v"), ("b", "v"), ("c", "v")]).await;
    node.commit().await;
    // An older timestamp wins only within a partition.
    node.time.store(1, Ordering::Relaxed);
    node.produce(1, &[("b", "v")]).await;
    node.produce(0, &[("c", "v")]).await;
    assert_has(&node.commit().await.notices, &["several partitions"]);
    let positions = Vec::from_iter(node.rows().await.iter().map(|row| (row.0, row.1)));
    assert_eq!(positions, [(0, 0), (0, 1), (0, 3)]);
    node.topics.delete_before(TOPIC, 0, Offset(1));
    sleep(Duration::from_secs(2)).await;
    assert_eq!(node.keys().await, "bc");
}

#[tokio::test(start_paused = true)]
async fn an_upsert_table_is_exact_with_keys_and_times_in_any_order() {
    for seed in millstream_testing::seeds(2).iter() {
        let mut node = Node::new(seed, true).await;
        let mut rng = Rng(seed);
        for step in 0..25 {
            for _ in 0..3 {
                node.time.store(rng.below(20) as i64, Ordering::Relaxed);
                let key = rng.below(4).to_string();
                let value = ["", "v", "v"][rng.index(3)];
                node.produce(rng.index(3) as i32, &[(&key, value)]).await;
            }
            if rng.below(8) == 0 {
                node.restart().await;
            }
            node.commit().await;
            assert_eq!(
                node.rows().await,
                node.expected(),
                "seed {seed}, step {step}"
            );
        }
        node.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn another_cleanup_policy_changes_the_table_but_keeps_its_history() {
    let node = Node::new(1, true).await;
    node.produce(0, &[("a", "v"), ("b", "v"), ("b", "v")]).await;
    node.commit().await;
    node.metadata.config.lock().compact = false;
    assert!(!node.commit().await.content.is_upsert);
    assert_eq!(node.keys().await, "abb");
    node.topics.delete_before(TOPIC, 0, Offset(1));
    node.metadata.config.lock().compact = true;
    let error = node.host().commit_lake_table(TOPIC).await.unwrap_err();
    assert_has(&[error.message], &["cleanup.policy", "lake rebuild orders"]);
    let error = node.try_rebuild(false).await.unwrap_err();
    assert_has(&[error.message], &["--accept-loss"]);
    assert_eq!(node.keys().await, "abb");
    assert!(node.try_rebuild(true).await.unwrap().content.is_upsert);
    assert_eq!(node.keys().await, "b");
}

#[tokio::test(start_paused = true)]
async fn damaged_records_stop_only_their_partition() {
    let node = Node::new(1, false).await;
    node.commit().await;
    for (index, key) in [(0, "a"), (0, "b"), (0, "c"), (1, "d")] {
        node.produce(index, &[(key, "v")]).await;
    }
    node.topics.damage(TOPIC, 0, 1..2);
    let error = node.host().commit_lake_table(TOPIC).await.unwrap_err();
    assert_has(&[error.message], &["orders-0 is damaged from offset 1"]);
    assert_eq!(node.keys().await, "ad");
    let error = node.try_rebuild(false).await.unwrap_err();
    assert_has(&[error.message], &["orders-0 is damaged from offset 1"]);
    assert_eq!(node.keys().await, "ad");
    node.topics.damage(TOPIC, 0, 0..0);
    let table = node.rebuild().await;
    assert_eq!((table.content.rows, table.notices.len()), (4, 0));
}

#[tokio::test(start_paused = true)]
async fn without_retention_the_table_has_only_the_rows_of_the_log() {
    let node = Node::new(1, false).await;
    node.metadata.config.lock().lake_retention_ms = 0;
    node.produce(0, &[("a", "v"), ("b", "v")]).await;
    node.commit().await;
    node.topics.delete_before(TOPIC, 0, Offset(2));
    node.produce(0, &[("c", "v")]).await;
    node.commit().await;
    assert_eq!(node.keys().await, "c");
}

#[tokio::test(start_paused = true)]
async fn a_missing_file_is_reported() {
    let node = Node::new(1, true).await;
    node.produce(0, &[("a", "v"), ("b", "v")]).await;
    node.commit().await;
    let file = node.store.objects("/data/").await.remove(0);
    node.store.objects.delete(&file).await.unwrap();
    let mut node = Node {
        store: Harness {
            id: node.store.id.clone(),
            ..node.store.other_node()
        },
        ..node
    };
    node.restart().await;
    node.produce(0, &[("a", "")]).await;
    let error = node.host().commit_lake_table(TOPIC).await.unwrap_err();
    assert_has(&[error.message], &[file.as_ref(), "lake rebuild orders"]);
    node.rebuild().await;
    assert_eq!(node.keys().await, "b");
}

#[tokio::test(start_paused = true)]
async fn the_rows_of_lost_records_stay_until_the_loss_is_accepted() {
    for (compact, rebuilds_first) in [(false, false), (true, false), (false, true)] {
        let mut node = Node::new(1, compact).await;
        node.produce(0, &[("a", "v")]).await;
        node.produce(0, &[("lost", "v")]).await;
        node.commit().await;
        let file = node
            .store
            .snapshot()
            .await
            .files
            .last()
            .unwrap()
            .name
            .clone();
        node.stop().await;
        node.topics.elect(TOPIC, 0, Offset(1));
        if rebuilds_first {
            let stored = Deployment::new(LakeSpec::key(TOPIC), json!({}));
            let accepts_loss = false;
            let mut spec = LakeSpec::new(node.store.id.topic_id);
            spec.rebuild = Some(LakeRebuild::Requested { accepts_loss });
            node.deployments.put(spec.after(&stored)).await.unwrap();
        }
        node.restart().await;
        node.commit().await;
        node.produce(0, &[("b", "v")]).await;
        let warnings = node.rebuild().await.warnings;
        assert_has(&warnings, &["to 1 of partition 0", "snapshot_from_id"]);
        sleep(Duration::from_secs(10)).await;
        assert_eq!(node.keys().await, "ab");
        assert_eq!(node.store.objects(&file).await.len(), 1);
        assert_eq!(node.try_rebuild(true).await.unwrap().warnings, [""; 0]);
        sleep(Duration::from_secs(10)).await;
        assert!(node.store.objects(&file).await.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_compaction_that_the_writer_has_not_seen_sends_queries_to_the_log() {
    let mut node = Node::new(1, false).await;
    node.produce(0, &[("a", "v")]).await;
    node.produce(0, &[("a", "v")]).await;
    node.commit().await;
    node.stop().await;
    node.topics.compact(TOPIC, 0, 0..1);
    node.restart().await;
    node.commit().await;
    let progress = node.store.snapshot().await.progress.clone();
    assert!(progress.partitions[&PartitionIndex(0)].exact_from > Offset(0));
    assert_eq!(node.rebuild().await.notices, [""; 0]);
    assert_eq!(node.keys().await, "aa");
}

#[tokio::test(start_paused = true)]
async fn a_row_that_arrives_after_a_newer_tombstone_stays_deleted() {
    let node = Node::new(1, true).await;
    node.time.store(100, Ordering::Relaxed);
    node.produce(0, &[("a", "")]).await;
    assert_eq!(node.commit().await.notices, [""; 0]);
    node.time.store(1, Ordering::Relaxed);
    node.produce(1, &[("a", "v")]).await;
    node.commit().await;
    assert_eq!(node.keys().await, "");
}

#[tokio::test(start_paused = true)]
async fn a_clamped_timestamp_is_reported() {
    let node = Node::new(1, false).await;
    node.time.store(i64::MAX / 2, Ordering::Relaxed);
    node.produce(0, &[("a", "v")]).await;
    let table = node.commit().await;
    assert_has(&table.warnings, &["1 timestamps or decimals"]);
    assert_eq!(table.notices, [""; 0]);
}
