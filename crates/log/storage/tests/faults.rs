//! Tests damaged files: damage caused by a stop is truncated, other damage is reported, and damaged
//! records are never served.
use crate::fixtures::{id, stop_tasks};
use millstream_record::{Batch, BatchBuilder, Codec, split};
use millstream_runtime::{Disk, Fault, OpenMode, Runtime, SimDisk};
use millstream_storage::{Error, Log, Recovery};
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TimestampMs, TopicConfig};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const FIRST: &str = "data/t-0/00000000000000000000.log";

struct Node {
    disk: Arc<SimDisk>,
    runtime: Runtime,
}

impl Node {
    fn new() -> Self {
        let disk = Arc::new(SimDisk::new());
        Self {
            runtime: Runtime::simulated(1, disk.clone()),
            disk,
        }
    }

    async fn try_open(&self, recovery: Recovery) -> Result<Log, Error> {
        let config = TopicConfig {
            segment_bytes: 2000,
            index_interval_bytes: 200,
            ..TopicConfig::default()
        };
        Log::open(self.runtime.clone(), id(), Arc::new(config), recovery).await
    }

    async fn open(&self, recovery: Recovery) -> Log {
        self.try_open(recovery).await.unwrap()
    }

    async fn background_ends(&mut self) {
        stop_tasks(&self.runtime).await;
        self.runtime = Runtime::simulated(1, self.disk.clone());
    }

    async fn append_raw(&self, path: &str, bytes: &[u8]) {
        let file = self
            .disk
            .open(Path::new(path), OpenMode::Append)
            .await
            .unwrap();
        file.append(&[bytes.to_vec().into()]).await.unwrap();
    }

    async fn len(&self, path: &str) -> usize {
        usize::try_from(
            self.disk
                .open(Path::new(path), OpenMode::Read)
                .await
                .unwrap()
                .len(),
        )
        .unwrap()
    }
}

/// Creates a batch of one record with 100 bytes.
fn batch(number: i64) -> Batch {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(TimestampMs(1000 + number), None, Some(&[7; 100]), []);
    builder.build(Offset(0), LeaderEpoch(0)).unwrap()
}

async fn fill(log: &Log, count: i64) {
    for number in 0..count {
        log.append(&[batch(number)], LeaderEpoch(0)).await.unwrap();
    }
}

async fn offsets(log: &Log) -> Vec<i64> {
    let mut from = log.log_start();
    let mut found = Vec::new();
    while from < log.log_end() {
        let slice = log.read(from, log.log_end(), 1 << 20, true).await.unwrap();
        let bytes = slice.records.unwrap().read().await.unwrap();
        for batch in split(bytes).unwrap() {
            batch.check_crc().unwrap();
            found.push(batch.base_offset().0);
        }
        from = slice.next_offset;
    }
    found
}

#[tokio::test]
async fn a_torn_append_is_truncated() {
    let size = batch(0).size();
    for cut in 1..size {
        let node = Node::new();
        fill(&node.open(Recovery::CLEAN).await, 3).await;
        let torn = batch(3)
            .with_offsets(Offset(3), LeaderEpoch(0), None)
            .concat();
        node.append_raw(FIRST, &torn[..cut]).await;
        let log = node.open(Recovery::KILLED).await;
        // The first bytes of an offset are zeros. A file can end with zeros after its records, so
        // they are not reported.
        let told = if torn[..cut].iter().all(|byte| *byte == 0) {
            0
        } else {
            cut as u64
        };
        assert_eq!(
            (log.log_end(), log.recovery_report().bytes_cut),
            (Offset(3), told)
        );
        assert_eq!(offsets(&log).await, [0, 1, 2]);
        fill(&log, 1).await;
        assert_eq!(offsets(&log).await, [0, 1, 2, 3]);
    }
}

#[tokio::test]
async fn damage_before_valid_records_is_reported_and_not_truncated() {
    let node = Node::new();
    fill(&node.open(Recovery::CLEAN).await, 5).await;
    let size = batch(0).size();
    let len = node.len(FIRST).await;
    assert!(node.disk.flip(Path::new(FIRST), 2 * size + 70, 1));
    match node.try_open(Recovery::KILLED).await.map(|_| ()) {
        Err(error @ Error::Corrupt { position, .. }) => {
            assert_eq!(position, 2 * size as u64);
            assert!(
                error.to_string().contains("00000000000000000000.log"),
                "{error}"
            );
            assert_eq!(error.kind(), ErrorKind::Corrupt);
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(node.len(FIRST).await, len);
}

#[tokio::test]
async fn the_next_flush_covers_a_segment_created_during_a_folder_sync() {
    for turns in 0..8 {
        let disk = Arc::new(SimDisk::slow());
        disk.create_dir_durable(Path::new("data")).await.unwrap();
        let node = Node {
            runtime: Runtime::simulated(1, disk.clone()),
            disk,
        };
        let log = node.open(Recovery::CLEAN).await;
        fill(&log, 1).await;
        let flushing = log.clone();
        node.runtime
            .tasks
            .spawn("flush", async move { flushing.flush().await.unwrap() });
        for _ in 0..turns {
            tokio::task::yield_now().await;
        }
        fill(&log, 13).await;
        log.flush().await.unwrap();
        let disk = Arc::new(node.disk.after_power_cut(|_| 0));
        let node = Node {
            runtime: Runtime::simulated(1, disk.clone()),
            disk,
        };
        assert_eq!(
            node.open(Recovery::KILLED).await.log_end(),
            Offset(14),
            "begun after {turns} turns"
        );
    }
}

#[tokio::test]
async fn a_power_cut_loses_only_unsynced_records() {
    let size = batch(0).size();
    for (synced, flip, expected) in [(2, 3, Ok(3)), (2, 1, Err(1)), (4, 3, Err(3)), (0, 0, Ok(0))] {
        let node = Node::new();
        let log = node.open(Recovery::CLEAN).await;
        fill(&log, synced).await;
        log.flush().await.unwrap();
        log.checkpoint().await.unwrap();
        fill(&log, 5 - synced).await;
        assert!(node.disk.flip(Path::new(FIRST), flip * size + 80, 0x80));
        match (node.try_open(Recovery::POWER_LOST).await, expected) {
            (Ok(log), Ok(end)) => assert_eq!(log.log_end(), Offset(end)),
            (Err(Error::Corrupt { position, .. }), Err(batch)) => {
                assert_eq!(position, batch * size as u64)
            }
            (other, _) => panic!(
                "synced {synced}, flipped in {flip}: {:?}",
                other.map(|log| log.log_end())
            ),
        }
    }
}

#[tokio::test]
async fn a_segment_that_was_synced_is_not_scanned_after_a_kill() {
    let mut node = Node::new();
    let log = node.open(Recovery::CLEAN).await;
    fill(&log, 60).await;
    let closed = log.segment_count() - 1;
    assert!(closed >= 3);
    log.flush().await.unwrap();
    log.checkpoint().await.unwrap();
    node.background_ends().await;
    let log = node.open(Recovery::KILLED).await;
    assert_eq!(log.recovery_report().segments_checked, 1);
    assert_eq!(offsets(&log).await, (0..60).collect::<Vec<_>>());
}

#[tokio::test]
async fn reads_stay_correct_with_a_corrupt_index() {
    for damage in [
        &[0xff; 64][..],
        &[0, 0, 0, 1, 0, 0, 0, 9][..],
        &[1, 2, 3][..],
    ] {
        let mut node = Node::new();
        let log = node.open(Recovery::CLEAN).await;
        fill(&log, 60).await;
        log.close(None).await.unwrap();
        node.background_ends().await;
        for (path, _) in node.disk.files() {
            if path
                .extension()
                .is_some_and(|extension| extension == "index")
            {
                node.disk.remove_file(&path).await.unwrap();
                node.append_raw(path.to_str().unwrap(), damage).await;
            }
        }
        let log = node.open(Recovery::CLEAN).await;
        assert_eq!(offsets(&log).await, (0..60).collect::<Vec<_>>());
        for offset in 0..60 {
            let slice = log.read(Offset(offset), Offset(60), 1, true).await.unwrap();
            assert_eq!(slice.first_offset, Offset(offset));
        }
    }
}

#[tokio::test]
async fn a_broken_header_is_never_served() {
    let mut node = Node::new();
    let log = node.open(Recovery::CLEAN).await;
    fill(&log, 60).await;
    let first = log.closed_segments().await.unwrap()[0].clone();
    log.close(None).await.unwrap();
    node.background_ends().await;
    // Flip a bit in the length field of the second batch of a closed segment, which a clean start
    // does not read.
    assert!(node.disk.flip(&first.log, batch(0).size() + 8, 0x40));
    let log = node.open(Recovery::CLEAN).await;
    let error = log.read(Offset(1), Offset(60), 1, true).await.unwrap_err();
    assert!(matches!(error, Error::Corrupt { .. }), "{error}");
    assert!(
        log.read(first.next, Offset(60), 1 << 20, true)
            .await
            .is_ok()
    );
}

#[tokio::test]
async fn a_log_whose_new_epoch_does_not_fit_on_the_disk_can_still_delete_records() {
    let node = Node::new();
    let log = node.open(Recovery::CLEAN).await;
    log.append(&[batch(0), batch(1)], LeaderEpoch(1))
        .await
        .unwrap();
    node.disk.set_fault(Some(Fault::Full));
    assert_eq!(log.flush().await.unwrap_err().kind(), ErrorKind::Exhausted);
    assert_eq!(
        log.delete_before(Offset(1)).await.unwrap_err().kind(),
        ErrorKind::Exhausted
    );
    node.disk.set_fault(None);
    log.delete_before(Offset(1)).await.unwrap();
    log.retire().await;
    assert_eq!(node.open(Recovery::KILLED).await.log_start(), Offset(1));
}

/// Found by the model test with seed 6033: the background sync after a roll hits the fault before
/// an append does.
#[tokio::test]
async fn a_log_that_a_failed_sync_took_offline_before_an_append_comes_back() {
    let mut node = Node::new();
    let log = node.open(Recovery::CLEAN).await;
    fill(&log, 3).await;
    // The sync after the roll has a new epoch to store.
    log.append(&[batch(3)], LeaderEpoch(1)).await.unwrap();
    log.roll().await.unwrap();
    node.disk.set_fault(Some(Fault::WriteError));
    let offline = async {
        while log.failure().is_none() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), offline)
        .await
        .expect("the sync meets the fault");
    let error = log.append(&[batch(4)], LeaderEpoch(1)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    node.disk.set_fault(None);
    assert!(log.is_disk_writable().await);
    log.retire().await;
    node.background_ends().await;
    let log = node.open(Recovery::KILLED).await;
    log.rewrite_unsynced().await.unwrap();
    assert_eq!(log.unflushed_records(), 0);
    log.append(&[batch(4), batch(5)], LeaderEpoch(1))
        .await
        .unwrap();
    assert_eq!(offsets(&log).await, [0, 1, 2, 3, 4, 5]);
    assert_eq!(log.latest_epoch(), Some(LeaderEpoch(1)));
}

#[tokio::test]
async fn appends_resume_after_a_full_disk() {
    let node = Node::new();
    let log = node.open(Recovery::CLEAN).await;
    fill(&log, 10).await;
    node.disk.set_fault(Some(Fault::Full));
    // One append within a segment, and one that starts a new segment.
    for count in [1, 30] {
        let batches: Vec<Batch> = (0..count).map(batch).collect();
        let error = log.append(&batches, LeaderEpoch(0)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Exhausted, "{error}");
        assert!(error.to_string().contains("t-0"), "{error}");
        assert_eq!(log.log_end(), Offset(10));
    }
    assert_eq!(offsets(&log).await, (0..10).collect::<Vec<_>>());
    node.disk.set_fault(None);
    fill(&log, 40).await;
    assert_eq!(offsets(&log).await, (0..50).collect::<Vec<_>>());
    log.close(None).await.unwrap();
    assert_eq!(
        offsets(&node.open(Recovery::CLEAN).await).await,
        (0..50).collect::<Vec<_>>()
    );
}

#[tokio::test]
async fn log_creation_can_be_retried_after_a_full_disk() {
    let node = Node::new();
    let folder = Path::new("data/t-0");
    node.disk.create_dir_all(folder).await.unwrap();
    node.disk
        .open(&folder.join("partition.metadata"), OpenMode::CreateNew)
        .await
        .unwrap();
    let log = node.open(Recovery::CLEAN).await;
    fill(&log, 3).await;
    log.close(None).await.unwrap();
    assert_eq!(offsets(&node.open(Recovery::CLEAN).await).await, [0, 1, 2]);
}

#[tokio::test]
async fn after_a_failed_sync_nothing_is_written_any_more() {
    let node = Node::new();
    let log = node.open(Recovery::CLEAN).await;
    fill(&log, 3).await;
    node.disk.set_fault(Some(Fault::WriteError));
    log.flush().await.unwrap_err();
    node.disk.set_fault(None);
    let error = log.append(&[batch(0)], LeaderEpoch(0)).await.unwrap_err();
    assert!(matches!(error, Error::Failed { .. }), "{error}");
    assert_eq!(offsets(&log).await, [0, 1, 2]);
    assert_eq!(log.recovery_point(), Offset(0));
}

/// Disk that refuses to create new files while `refuses` is set.
struct NoNewFiles {
    disk: Arc<SimDisk>,
    refuses: std::sync::atomic::AtomicBool,
}

#[async_trait::async_trait]
impl Disk for NoNewFiles {
    async fn open(
        &self,
        path: &Path,
        mode: OpenMode,
    ) -> std::io::Result<Arc<dyn millstream_runtime::DiskFile>> {
        if self.refuses.load(std::sync::atomic::Ordering::SeqCst) && !self.disk.exists(path).await?
        {
            return Err(std::io::ErrorKind::StorageFull.into());
        }
        self.disk.open(path, mode).await
    }
    async fn read_dir(
        &self,
        path: &Path,
    ) -> std::io::Result<Vec<(String, millstream_runtime::EntryKind)>> {
        self.disk.read_dir(path).await
    }
    async fn create_dir_all(&self, path: &Path) -> std::io::Result<()> {
        self.disk.create_dir_all(path).await
    }
    async fn rename(&self, from: &Path, to: &Path) -> std::io::Result<()> {
        self.disk.rename(from, to).await
    }
    async fn remove_file(&self, path: &Path) -> std::io::Result<()> {
        self.disk.remove_file(path).await
    }
    async fn remove_dir_all(&self, path: &Path) -> std::io::Result<()> {
        self.disk.remove_dir_all(path).await
    }
    async fn sync_dir(&self, path: &Path) -> std::io::Result<()> {
        self.disk.sync_dir(path).await
    }
    async fn sync_all(&self, path: &Path) -> std::io::Result<()> {
        self.disk.sync_all(path).await
    }
    async fn exists(&self, path: &Path) -> std::io::Result<bool> {
        self.disk.exists(path).await
    }
    async fn space(&self, path: &Path) -> std::io::Result<(u64, u64)> {
        self.disk.space(path).await
    }
}

#[tokio::test]
async fn an_append_is_rolled_back_if_its_roll_fails() {
    let mut node = Node::new();
    let disk = Arc::new(NoNewFiles {
        disk: node.disk.clone(),
        refuses: false.into(),
    });
    node.runtime.disk = disk.clone();
    let log = node.open(Recovery::CLEAN).await;
    fill(&log, 2).await;
    let size = log.size();
    disk.refuses
        .store(true, std::sync::atomic::Ordering::SeqCst);
    let batches: Vec<Batch> = (0..30).map(batch).collect();
    log.append(&batches, LeaderEpoch(0)).await.unwrap_err();
    assert_eq!((log.log_end(), log.size()), (Offset(2), size));
    disk.refuses
        .store(false, std::sync::atomic::Ordering::SeqCst);
    log.append(&batches, LeaderEpoch(0)).await.unwrap();
    assert_eq!(offsets(&log).await, (0..32).collect::<Vec<_>>());
}
