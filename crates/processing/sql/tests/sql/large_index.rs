//! Tests the index of a view that has moved to disk.

use crate::harness::Harness;
use crate::streams::deployment;
use futures::StreamExt;
use millstream_runtime::{Runtime, SimDisk};
use millstream_sql::{Limits, NoSystem};
use millstream_types::Offset;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

const HOUR: Duration = Duration::from_secs(3600);
const ROWS: i64 = 6000;

/// A view with two partitions whose topic the test writes. Its index leaves the memory at 256 KiB.
struct View {
    harness: Harness,
    folder: TempDir,
    /// Value of `n` by `k`.
    rows: BTreeMap<i64, i64>,
}

impl View {
    async fn new(has_disk: bool) -> Self {
        let limits = Limits {
            memory_bytes_max: 4 << 20,
            read_bytes_max: 64 << 10,
            ..Limits::default()
        };
        let runtime = Runtime::simulated(7, Arc::new(SimDisk::new()));
        let harness = Harness::on(runtime.clone(), limits, Arc::new(NoSystem));
        let columns =
            r#"{"type":"object","properties":{"k":{"type":"integer"},"pad":{"type":"string"}}}"#;
        harness.topic("t", 1, Some(columns)).await;
        let sql = "CREATE MATERIALIZED VIEW v WITH (state_bytes = 1000000) AS SELECT k, count(*) AS n, max(pad) AS pad FROM t GROUP BY k";
        let spec = harness.engine.create_stream_spec(sql).await.unwrap();
        let deployments = tokio::sync::watch::channel(vec![deployment(&spec)]).1;
        harness.engine.watch_views(deployments);
        harness.topic("v", 2, Some(&spec.schema)).await;
        let folder = harness.start_host(runtime, has_disk);
        let rows = BTreeMap::new();
        let mut view = Self {
            harness,
            folder,
            rows,
        };
        view.write(0..ROWS, Some(1), 100).await;
        view
    }

    async fn write(&mut self, keys: Range<i64>, n: Option<i64>, pad_bytes: usize) {
        let mut records = [Vec::new(), Vec::new()];
        for k in keys {
            let value =
                n.map(|n| json!({"k": k, "n": n, "pad": "x".repeat(pad_bytes)}).to_string());
            records[(k % 2) as usize].push((json!({"k": k}).to_string(), value));
            match n {
                Some(n) => self.rows.insert(k, n),
                None => self.rows.remove(&k),
            };
        }
        for (partition, records) in (0..).zip(&records) {
            for batch in records.chunks(100) {
                let batch = batch.iter().map(|(key, value)| {
                    (0, Some(key.as_str()), value.as_deref().map(str::as_bytes))
                });
                self.harness
                    .append("v", partition, &Vec::from_iter(batch))
                    .await;
            }
        }
    }

    async fn check(&self) {
        for k in [0, 1, 77, ROWS - 1, ROWS] {
            let sql = format!("SELECT k, n FROM v WHERE k = {k}");
            let (rows, stats) = self.harness.run(&sql).await.unwrap();
            let expected = Vec::from_iter(self.rows.get(&k).map(|n| (k, *n)));
            assert_eq!(pairs(&rows), expected);
            assert_eq!(stats.rows_read, expected.len() as u64);
        }
        let rows = self.harness.rows("SELECT k, n FROM v").await;
        assert!(pairs(&rows) == Vec::from_iter(self.rows.clone()));
    }

    /// Lets the index become idle, so that its files are closed.
    async fn idle(&self, time: Duration) {
        tokio::time::advance(time).await;
        tokio::time::sleep(Duration::from_secs(120)).await;
    }

    fn files(&self) -> Vec<PathBuf> {
        files(self.folder.path())
    }
}

fn pairs(rows: &[Value]) -> Vec<(i64, i64)> {
    let pair = |row: &Value| (row["k"].as_i64().unwrap(), row["n"].as_i64().unwrap());
    let mut pairs = Vec::from_iter(rows.iter().map(pair));
    pairs.sort_unstable();
    pairs
}

pub fn files(path: &Path) -> Vec<PathBuf> {
    match std::fs::read_dir(path) {
        Ok(entries) => entries
            .flat_map(|one| files(&one.unwrap().path()))
            .collect(),
        Err(_) => Vec::from_iter(path.is_file().then(|| path.to_owned())),
    }
}

#[tokio::test(start_paused = true)]
async fn a_scan_keeps_its_snapshot_while_lookups_apply_changes() {
    let mut view = View::new(true).await;
    view.check().await;
    assert!(!view.files().is_empty());
    let before = Vec::from_iter(view.rows.clone());
    let engine = view.harness.engine.clone();
    let mut scan = engine.query("SELECT k, n FROM v").await.unwrap();
    let mut batches = vec![scan.next().await.unwrap().unwrap()];
    view.write(0..ROWS, Some(2), 100).await;
    view.write(1..1000, None, 0).await;
    view.write(77..78, Some(3), 1 << 20).await;
    view.check().await;
    batches.extend(scan.collect_all().await.unwrap());
    let rows = Vec::from_iter(batches.iter().flat_map(crate::harness::json));
    assert!(pairs(&rows) == before);
    let sql = "SELECT length(pad) AS n FROM v WHERE k = 77";
    assert_eq!(view.harness.rows(sql).await, [json!({"n": 1 << 20})]);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_damaged_or_outdated_copy_is_built_again() {
    let mut view = View::new(true).await;
    view.check().await;
    view.idle(HOUR).await;
    view.harness.topics.reads.lock().clear();
    view.check().await;
    let reads = view.harness.topics.reads.lock().clone();
    assert!(
        !reads.contains(&(0, 0)),
        "an intact copy is kept: {reads:?}"
    );
    view.idle(HOUR).await;
    let size = |path: &PathBuf| path.metadata().unwrap().len();
    for path in view.files().iter().filter(|path| size(path) > 2000) {
        let mut bytes = std::fs::read(path).unwrap();
        let half = bytes.len() / 2;
        bytes[..half].fill(7);
        std::fs::write(path, bytes).unwrap();
    }
    view.check().await;
    // The files are open this time.
    view.files()
        .iter()
        .for_each(|path| drop(std::fs::remove_file(path)));
    view.write(0..ROWS, Some(2), 100).await;
    view.check().await;
    view.idle(HOUR).await;
    // Compaction removes a row and then its tombstone.
    let end = view.harness.topics.inner.records("v", 0).len() as i64;
    view.write(0..1, None, 0).await;
    view.write(2..3, Some(5), 100).await;
    for offsets in [0..ROWS / 2 + 100, end..end + 1] {
        view.harness.topics.inner.compact("v", 0, offsets);
    }
    view.rows.retain(|k, _| *k >= 200 || k % 2 == 1 || *k == 2);
    view.check().await;
}

#[tokio::test(start_paused = true)]
async fn an_index_forgets_the_records_that_an_election_has_lost() {
    for has_disk in [false, true] {
        let mut view = View::new(has_disk).await;
        let before = view.rows.clone();
        view.write(0..ROWS, Some(2), 100).await;
        view.check().await;
        for partition in 0..2 {
            view.harness
                .topics
                .inner
                .elect("v", partition, Offset(ROWS / 2));
        }
        view.rows = before;
        view.write(1..100, Some(3), 100).await;
        view.check().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_build_goes_on_after_its_query_has_given_up() {
    let view = View::new(true).await;
    *view.harness.topics.read_delay.lock() = Duration::from_secs(100);
    let error = view.harness.fails("SELECT n FROM v WHERE k = 1").await;
    let error = error.to_string();
    assert!(error.contains("is still being built"), "{error}");
    assert!(
        !error.contains(" 0 %") && !error.contains("100 %"),
        "{error}"
    );
    tokio::time::sleep(Duration::from_secs(600)).await;
    view.harness.topics.reads.lock().clear();
    view.check().await;
    assert_eq!(*view.harness.topics.reads.lock(), []);
}

#[tokio::test(start_paused = true)]
async fn the_files_of_idle_and_dropped_views_are_removed() {
    let view = View::new(true).await;
    view.check().await;
    for _ in 0..2 {
        view.idle(12 * HOUR).await;
        assert!(!view.files().is_empty());
    }
    view.idle(48 * HOUR).await;
    assert_eq!(view.files(), [] as [PathBuf; 0]);
    view.check().await;
    assert!(!view.files().is_empty());
    view.harness.topics.inner.delete_topic("v");
    view.idle(Duration::ZERO).await;
    assert_eq!(view.files(), [] as [PathBuf; 0]);
}

#[tokio::test(start_paused = true)]
async fn without_room_on_disk_an_index_stays_in_memory_up_to_its_limit() {
    let mut view = View::new(false).await;
    view.check().await;
    view.write(0..ROWS, Some(2), 1000).await;
    let error = view.harness.fails("SELECT count(*) FROM v").await;
    assert!(error.to_string().contains("free disk space"), "{error}");
    view.harness.topics.reads.lock().clear();
    view.harness.fails("SELECT count(*) FROM v").await;
    assert!(view.harness.topics.reads.lock().is_empty());
    tokio::time::advance(Duration::from_secs(60)).await;
    view.harness.fails("SELECT count(*) FROM v").await;
    assert!(!view.harness.topics.reads.lock().is_empty());
}
